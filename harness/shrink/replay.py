"""Repeats a stored simulated run, and compares history, verdict and everything that happened on the event loop."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import SplitbrainError, UsageError
from splitbrain.harness.environments.simulation.recording import Recording
from splitbrain.harness.history.files import digest_of, read_content
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.runs.execute import execute, scratch_folder
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.keep import without_certificates
from splitbrain.harness.runs.resolve import Test, resolve
from splitbrain.harness.runs.scenario.language import read_stored_scenario
from splitbrain.harness.runs.stories import list_finished


def resolve_simulated(run: Run) -> Test:
    """Return the test of a stored run, to run it again.

    Raises:
        UsageError: The run was not simulated, or cannot run here.
    """
    plan = run.plan()
    if not environment_traits(plan.on).is_simulated:
        raise UsageError(f"{run.path} ran on {plan.on}. Only simulated runs can be repeated exactly.")
    return replace(resolve(plan), scenario=read_stored_scenario(run))


def replay(run: Run, trace_form: str | None = None) -> tuple[dict[str, Any], bytes]:
    """Repeat a run in a scratch folder.

    Args:
        run: A simulated run.
        trace_form: "chrome" for Perfetto and chrome://tracing, "text", or None for no trace.

    Returns:
        What is equal, with the digests of both runs; and the trace.

    Raises:
        UsageError: The run was not simulated.
        SplitbrainError: It recorded no history this time.
    """
    test = resolve_simulated(run)
    with scratch_folder() as folder:
        again = execute(test, folder, record="everything" if trace_form else "nothing")
        if not again.history_digest or (trace_form and again.history is None):
            raise SplitbrainError(f"{run.path}: the replay failed: {again.result.reason}")
        verdict = without_certificates(again.result).to_json()
        digests = {
            "history": (_history_digest(run), _history_digest(again.run)),
            "verdict": (_digest(run.file("verdict.json")), hashlib.sha256(verdict).hexdigest()[:32]),
            "loop": (_logged_digest(run), again.digest),
        }
        facts = {
            "run": str(run.path),
            "outcome": again.result.outcome,
            "same": all(not stored or stored == now for stored, now in digests.values()),
            "digests": {name: {"stored": stored, "again": now} for name, (stored, now) in digests.items()},
            "first_difference": _first_difference(run.history_path, again.run.history_path),
        }
        return facts, _render_trace(again, trace_form) if trace_form else b""


def _history_digest(run: Run) -> str:
    return digest_of(run.history_path)[:32] if run.history_path.is_file() else ""


def _digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()[:32] if path.is_file() else ""


def _logged_digest(run: Run) -> str:
    """The digest of the event loop in the run's log; "" if there is none."""
    log = run.file("log.jsonl")
    lines = map(msgspec.json.decode, log.read_bytes().splitlines() if log.is_file() else [])
    return next((str(line["digest"]) for line in reversed(list(lines)) if line.get("event") == "digest"), "")


def _first_difference(stored: Path, again: Path) -> str:
    """The first line that differs, in both files; "" if none does."""
    lines = read_content(stored).splitlines()
    others = read_content(again).splitlines()
    for number, (line, other) in enumerate(zip(lines, others, strict=False), 1):
        if line != other:
            return f"line {number}: stored {line.decode()[:200]}, again {other.decode()[:200]}"
    return "" if len(lines) == len(others) else f"stored {len(lines)} lines, again {len(others)}"


def _render_trace(finished: FinishedRun, form: str) -> bytes:
    assert finished.history is not None and finished.recording is not None
    if form == "text":
        return _format_text_trace(finished, finished.recording).encode()
    from splitbrain.reports.traces.chrome_trace import chrome_trace

    trace = chrome_trace(finished.history.events, finished.logs, finished.started_ns, finished.recording.events)
    return msgspec.json.encode(trace)


def _format_text_trace(finished: FinishedRun, recording: Recording) -> str:
    """The listing of the run, the logs of its nodes, then every event of the loop."""
    from splitbrain.reports.traces.full_trace import lines

    began_s = finished.started_ns / 1e9
    parts = [list_finished(finished, next(iter(finished.anomalies()), None))]
    for node, log in finished.logs.items():
        parts += [f"The log of {node}:\n", *log, ""]
    parts.append(f"Everything, on the nodes' clock, which showed {began_s:.6f} s when the history began:\n")
    parts += lines(recording.events, recording.left_out)
    return "\n".join(parts) + "\n"
