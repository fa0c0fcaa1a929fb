"""`check` and `report` on an untrusted run directory: links are not followed, and it need not be writable."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from splitbrain.harness.archive.store import Run, create_run
from splitbrain.harness.cli import main
from splitbrain.harness.plan import Plan

LOST = """{"splitbrain":1,"model":"cas-register","workload":"register"}
{"process":0,"type":"invoke","f":"write","key":"k","value":1}
{"process":0,"type":"ok","f":"write","key":"k","value":1}
{"process":1,"type":"invoke","f":"read","key":"k"}
{"process":1,"type":"ok","f":"read","key":"k","value":null}
"""


@pytest.fixture
def run(tmp_path: Path) -> Run:
    stored = create_run(tmp_path / "store", Plan(seed=1))
    (stored.path / "history.jsonl").write_text(LOST)
    assert main(["check", str(stored.path)]) == 1
    return stored


def test_links_in_it_are_replaced_and_never_followed(run: Run, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    names = ("verdict.json", "report.html", "junit.xml", ".verdict.json.part", ".report.html.part", "log.jsonl")
    for name in names:
        (outside / name).write_text("precious")
        (run.path / name).unlink(missing_ok=True)
        (run.path / name).symlink_to(outside / name)
    assert main(["check", str(tmp_path / "store" / "latest")]) == 1
    assert main(["show", str(run.path), "--format", "files"]) == 0
    assert [(outside / name).read_text() for name in names] == ["precious"] * len(names)
    assert json.loads((run.path / "verdict.json").read_text())["outcome"] == "violation"


@pytest.mark.parametrize("name", ["history.jsonl", "plan.json", "nodes", "nodes/n1/server.log"])
def test_inputs_are_not_read_through_a_link(
    name: str, run: Run, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (run.path / "nodes" / "n1").mkdir(parents=True)
    (run.path / "nodes" / "n1" / "server.log").write_text("up\n")
    real = tmp_path / "elsewhere"
    (run.path / name).rename(real)
    (run.path / name).symlink_to(real)
    capsys.readouterr()
    assert main(["check", str(run.path)]) == 254
    assert capsys.readouterr().err == (
        f"splitbrain: {run.path / name} is a symbolic link, and no link in a run directory is followed.\n"
    )


def test_a_run_that_cannot_be_written_to_is_still_judged(run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    (run.path / "verdict.json").unlink()
    (run.path / "verdict.json").mkdir()  # a read-only file would not stop root
    capsys.readouterr()
    assert main(["check", str(run.path)]) == 1
    output = capsys.readouterr()
    assert output.out.startswith("VIOLATION")
    assert (
        output.err == f"Not all of the result was stored. {run.path}/verdict.json: cannot be written: Is a directory.\n"
    )


def test_a_run_of_a_system_that_is_not_installed_is_still_judged(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    stored = create_run(tmp_path, Plan(seed=1, system="not-installed-here"))
    (stored.path / "history.jsonl").write_text(LOST)
    assert main(["check", str(stored.path)]) == 1
    assert capsys.readouterr().out.startswith("VIOLATION")


@pytest.mark.parametrize("name", ["log.jsonl", "shrunk.json"])
def test_the_page_shows_nothing_from_behind_a_link(name: str, run: Run, tmp_path: Path) -> None:
    sizes = dict.fromkeys(("operations", "faults", "clients", "nodes"), 987)
    content = json.dumps({"versions": {"password": "precious"}, "before": sizes, "after": sizes})
    (run.path / name).unlink(missing_ok=True)
    assert main(["show", str(run.path), "--format", "files"]) == 0
    original = run.report_path.read_bytes()
    (tmp_path / "private.json").write_text(content)
    (run.path / name).symlink_to(tmp_path / "private.json")
    assert main(["show", str(run.path), "--format", "files"]) == 0
    assert run.report_path.read_bytes() == original


def test_a_report_does_not_read_logs_through_a_linked_folder(run: Run, tmp_path: Path) -> None:
    run.log("history", clock_ns=0)
    assert main(["show", str(run.path), "--format", "files"]) == 0
    original = run.report_path.read_bytes()
    (tmp_path / "private" / "n1").mkdir(parents=True)
    (tmp_path / "private" / "n1" / "server.log").write_text("1.5 precious\n")
    (run.path / "nodes").symlink_to(tmp_path / "private")
    assert main(["show", str(run.path), "--format", "files"]) == 0
    assert run.report_path.read_bytes() == original
