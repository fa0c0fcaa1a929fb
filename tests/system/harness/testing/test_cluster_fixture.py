"""The fixture `cluster` from a user's side: pytest runs in a subprocess, on real local servers."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from tests.support import ROOT, documents

pytestmark = [pytest.mark.namespaces, pytest.mark.extended]
MISTAKES = """
import contextlib
import sys
import pytest

SERVER = sys.executable + " -m http.server {port} --bind {host}"
pytestmark = pytest.mark.cluster(nodes=1, quiet_s=0, options={"server": SERVER})

def test_nothing(cluster):
    with cluster.kill("n1") as nodes:
        assert nodes == ("n1",)

def test_only_errors(cluster):
    with cluster.record("write", "k", 1) as call:
        raise TimeoutError("no answer")
    assert call.outcome == "info"

def test_no_result(cluster):
    with contextlib.suppress(Exception), cluster.pause("n1"), cluster.record("read", "k"):
        pass
"""


def run_pytest(directory, store, *words):
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--tb=short", *words]
    environment = {**os.environ, "SPLITBRAIN_STORE": str(store)}
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=300)


def test_the_example_finds_the_bug_and_passes_without_it(tmp_path):
    command, _ = documents.commands(Path("docs/how-to/pytest.md"), "pytest")
    done = run_pytest(ROOT, tmp_path, *command.words[1:])
    assert done.returncode == command.exit_code, done.stdout
    assert "1 failed, 1 passed" in done.stdout
    assert "FAILED examples/own-calls/test_failover.py::test_the_store_survives_a_partition" in done.stdout
    assert "violation: " in done.stdout
    page = Path(re.search(r"report: (\S+)", done.stdout)[1])
    assert page.is_file()
    assert main(["check", str(page.parent)]) == 1


def test_a_test_without_evidence_fails_and_leaves_an_html_report(tmp_path):
    (tmp_path / "test_it.py").write_text(MISTAKES)
    output = run_pytest(tmp_path, tmp_path / "store").stdout
    assert "3 failed" in output
    for text in ("The test recorded nothing", "untested: ", "TimeoutError: no answer", "Set the result of the read"):
        assert text in output
    pages = set(re.findall(r"report: (\S+)", output))
    assert len(pages) == 3
    assert all(Path(page).is_file() for page in pages)


PROBED = """
import sys
import time
import pytest

SERVER = sys.executable + " -m http.server {port} --bind {host}"

@pytest.mark.parametrize("outage_s", [0, 6])
@pytest.mark.cluster(nodes=1, quiet_s=0, options={"server": SERVER, "recovery_limit": 2})
def test_it(cluster, outage_s):
    back_s = 0

    def probe(node):
        assert time.monotonic() > back_s

    def use(value):
        with cluster.record("write", "k", value):
            time.sleep(0.02)
        with cluster.record("read", "k") as call:
            call.value = value

    cluster.probe("writes", probe)
    for value in range(50):
        use(value)
    with cluster.pause("n1"), cluster.record("read", "k"):
        time.sleep(0.3)
        raise TimeoutError
    back_s = time.monotonic() + outage_s
    cluster.recover()
    use(50)
"""


def test_a_probe_callback_checks_the_recovery_limit(tmp_path):
    (tmp_path / "test_it.py").write_text(PROBED)
    output = run_pytest(tmp_path, tmp_path / "store").stdout
    assert "1 failed, 1 passed" in output, output
    assert "no-recovery" in output
