"""Runs and checks a built-in fault under an alias, to show that nothing depends on the name."""

import codecs
import difflib
import shutil
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain import execute, resolve
from splitbrain.archive.store import Run
from splitbrain.base import plugin_files
from splitbrain.harness.publishing.counterexamples import load_stored
from splitbrain.harness.runs.preparation import resolve_stored
from splitbrain.harness.runs.read_back import read_and_check
from splitbrain.randomness.streams import Streams
from splitbrain.reports.counterexample import build_counterexample
from splitbrain.reports.counterexample.listing import list_run
from splitbrain.reports.coverage import list_untested
from splitbrain.verdicts.fault_facts import FAULTS_FILE
from splitbrain.verdicts.result import Result

WEAK_STORE = {"nodes": 3, "seed": 2, "rate": 40.0, "time_limit_s": 3.0, "options": {"replication": "async"}}
"""A short run in which a failover may lose writes, so that some faults lead to a counterexample."""
DAMAGED_STORE = {"nemesis": ["corrupt"], "target": "all", "seed": 1, "rate": 40.0, "time_limit_s": 6.0}
"""A run in which a correct server rejects its damaged file, and exits."""


def register_again(name: str, second_name: str, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Register a fault under an alias too, with the same random draws."""
    file = directory / "renamed.py"
    file.write_text(
        f"from splitbrain.base import registry\nFAULTS = {{{second_name!r}: registry.load('faults', {name!r})}}"
    )
    monkeypatch.setenv(plugin_files.VARIABLE, str(file))
    open_stream = Streams.stream
    monkeypatch.setattr(Streams, "stream", lambda self, label: open_stream(self, label.replace(second_name, name)))


def compare_runs(name: str, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Assert that simulated runs with a fault and with its alias are equal, apart from the name."""
    second_name = _disguise(name)
    register_again(name, second_name, directory, monkeypatch)
    outputs = []
    for kind in (name, second_name):
        target = "all" if name == "corrupt" else "leader"  # only one node may be damaged
        fields = {**WEAK_STORE, "nemesis": [kind], "target": target, "interval_s": 0.5, "duration_s": 1.0}
        finished = execute(resolve(fields), directory / kind)
        assert any(fault.kind == kind for fault in finished.result.faults)
        outputs.append(_describe(finished.run, finished.result).replace(second_name, name))
    _assert_equal(*outputs)


def compare_judgements(name: str, damaged_run: Path, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The same for a fault that the simulation cannot inject: it takes the place of `corrupt` in a recorded run."""
    second_name = _disguise(name)
    register_again(name, second_name, directory, monkeypatch)
    outputs = []
    for kind in (name, second_name):
        run = Run(shutil.copytree(damaged_run, directory / kind, ignore=shutil.ignore_patterns(FAULTS_FILE)))
        for file in (run.history_path, run.file("plan.json")):
            file.write_text(file.read_text().replace("corrupt", kind))
        _, result = read_and_check(resolve_stored(run), run.path)
        assert [fault.kind for fault in result.faults] == [kind]
        outputs.append(_describe(run, result).replace(second_name, name))
    _assert_equal(*outputs)


def record_damaged_run(directory: Path) -> Path:
    """Record DAMAGED_STORE in a directory, with its plan."""
    finished = execute(resolve(DAMAGED_STORE), directory)
    finished.run.write_plan(finished.plan)
    return directory


def _assert_equal(original: str, renamed: str) -> None:
    assert original == renamed, "\n".join(difflib.unified_diff(original.splitlines(), renamed.splitlines(), n=1))


def _disguise(name: str) -> str:
    """Return a name of the same length that shares no word with `name`."""
    return codecs.encode(name, "rot13")


def _describe(run: Run, result: Result) -> str:
    """Return the verdict, the counterexample, the list of events and the limits of a run as one text."""
    sources = load_stored(run, result).sources
    parts: list[Any] = [result, build_counterexample(result, sources), list_untested(result)]
    text = msgspec.json.format(msgspec.json.encode(parts)).decode() + list_run(result, sources, None)
    return text.replace(str(run.path), "RUN")
