"""One short run on containers for each fault that `doctor` lists: it is injected, healed, verified and survived.

The store writes to a majority and syncs always, so it keeps its guarantees under each of them. Damage by `corrupt`
falls on one node of three; an fsync that lies loses nothing while the power stays on.

A run mostly waits, so the runs ahead in the list execute while an earlier one is checked.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

import pytest

from splitbrain.harness.environments.doctor import examine_docker
from splitbrain.harness.faults.catalogue import general_faults
from splitbrain.harness.faults.targets import ROLES
from splitbrain.harness.planning.default_faults import CLIENT_KINDS
from tests.support.containers import made_by
from tests.support.fault_evidence import assert_faults_are_proven
from tests.support.torture import gate_or_torture

pytestmark = [pytest.mark.docker, pytest.mark.loop, pytest.mark.extended]

SPLITBRAIN: Final = (sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())")
SHORT: Final = (
    *("--on", "docker", "--nodes", "3", "--disk", "loop", "--replication", "quorum", "--fsync", "always"),
    *("--time-limit", "4", "--interval", "0.4", "--fault-duration", "0.8", "--quiet-period", "1.5", "--seed", "1"),
)
TARGETS: Final = dict.fromkeys(("corrupt", *CLIENT_KINDS), "all")
"""`corrupt` itself limits the damage to a minority, and clients hardly talk to a follower."""
IN_GATE: Final = ("clock-skew", "corrupt", "disk-full", "kill", "latency", "membership", "partition", "pause", "power")
"""test_docker_every_fault.py verifies the others for every commit, on one cluster."""
AT_ONCE: Final = 3
RUN_S: Final = 150


class Runs:
    """Starts the selected runs a few tests ahead of the one that needs them."""

    def __init__(self, directory: Path, kinds: list[str], threads: ThreadPoolExecutor) -> None:
        self._directory = directory
        self._kinds = kinds
        self._threads = threads
        self._begun: dict[str, Future[subprocess.CompletedProcess[str]]] = {}

    def of(self, kind: str) -> tuple[Path, subprocess.CompletedProcess[str]]:
        """The store and the outcome of the run under this fault."""
        index = self._kinds.index(kind)
        for ahead in self._kinds[index : index + AT_ONCE]:
            if ahead not in self._begun:
                self._begun[ahead] = self._threads.submit(self._run, ahead)
        return self._directory / kind, self._begun[kind].result(timeout=RUN_S * 2)

    def _run(self, kind: str) -> subprocess.CompletedProcess[str]:
        words = [
            *SHORT,
            "--nemesis",
            kind,
            "--target",
            TARGETS.get(kind, "one"),
            "--store",
            str(self._directory / kind),
        ]
        return subprocess.run([*SPLITBRAIN, "run", "--json", *words], capture_output=True, text=True, timeout=RUN_S)


@pytest.fixture(scope="module")
def runs(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Runs]:
    selected = [
        item.callspec.params["kind"]
        for item in request.session.items
        if item.path == request.path and isinstance(item, pytest.Function) and hasattr(item, "callspec")
    ]
    with ThreadPoolExecutor(AT_ONCE) as threads:
        yield Runs(tmp_path_factory.mktemp("runs"), selected, threads)


@pytest.fixture(scope="module")
def missing() -> dict[str, str]:
    """The faults that `doctor` reports as unavailable here, with the reasons."""
    return {finding.capability: finding.detail for finding in examine_docker() if not finding.available}


@pytest.mark.parametrize("kind", gate_or_torture(sorted(general_faults().keys() - {"switchover"}), IN_GATE))
@pytest.mark.real_time
def test_a_run_under_one_fault_verifies_it_and_satisfies_every_guarantee(
    kind: str, runs: Runs, missing: dict[str, str]
) -> None:
    store, done = runs.of(kind)
    if kind in missing:
        assert done.returncode in (254, 255) and kind in done.stderr
        return
    assert done.stdout, done.stderr
    result: dict[str, Any] = json.loads(done.stdout)
    assert (done.returncode, result["outcome"]) == (0, "valid"), (result.get("reason"), result["verdicts"])
    assert_faults_are_proven(result)
    for fault in result["faults"]:
        assert fault["kind"] == kind
        assert len(fault["evidence"]) >= 2
        assert fault["stop_ns"] > fault["start_ns"]
        assert fault["nodes"]
        assert set(fault["roles"]) <= {"leader", "follower", *ROLES}
    assert {verdict["checker"] for verdict in result["verdicts"]} >= {"linearizability", "durability", "coverage"}
    assert result["counts"]["ok"] > 50
    [run] = store.glob("*/2*")
    assert made_by(run.name) == []
