"""Replays a stored simulated run, and compares history, verdict and everything that happened on the event loop."""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.archive.store import Run
from splitbrain.base.errors import SplitbrainError, UsageError
from splitbrain.formats.files import digest_of, read_content
from splitbrain.harness.publishing.counterexamples import list_finished
from splitbrain.harness.publishing.saving import without_certificates
from splitbrain.harness.runs.execute import execute, scratch_directory
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.recording import Recording
from splitbrain.reports.traces.chrome_trace import build_chrome_trace
from splitbrain.reports.traces.full_trace import format_events
from splitbrain.verdicts.result import Result

DIGEST_CHARACTERS = 32


def replay(run: Run, trace_form: str | None = None) -> tuple[dict[str, Any], bytes]:
    """Replay a run in a scratch directory.

    Args:
        run: A simulated run.
        trace_form: "chrome" for Perfetto and chrome://tracing, "text", or None for no trace.

    Returns:
        The comparison as JSON data, with the digests of both runs, and the trace (empty without `trace_form`).

    Raises:
        UsageError: The run cannot be executed here.
        SplitbrainError: It recorded no history this time.
    """
    test = prepare_test(run.plan())
    with scratch_directory() as directory:
        replayed = execute(test, directory, record="everything" if trace_form else "nothing")
        if not replayed.history_digest or (trace_form and replayed.history is None):
            raise SplitbrainError(f"{run.path}: the replay failed: {replayed.result.reason}")
        digests = {
            "history": {"stored": _hash_history(run), "again": _hash_history(replayed.run)},
            "verdict": _hash_verdicts(run, replayed.result),
            "loop": {"stored": _read_loop_digest(run), "again": replayed.digest},
        }
        # A digest that the stored run lacks cannot differ.
        is_same = all(pair["stored"] in ("", pair["again"]) for pair in digests.values())
        facts = {
            "run": str(run.path),
            "outcome": replayed.result.outcome,
            "same": is_same,
            "digests": digests,
            "first_difference": _describe_first_difference(run.history_path, replayed.run.history_path),
        }
        trace = _render_trace(replayed, trace_form) if trace_form else b""
        return facts, trace


def _hash_history(run: Run) -> str:
    return digest_of(run.history_path)[:DIGEST_CHARACTERS] if run.history_path.is_file() else ""


def _hash_verdicts(run: Run, replayed: Result) -> dict[str, str]:
    """Return the digests of the stored verdict and of the new one."""
    stored = run.read_optional("verdict.json")
    with suppress(UsageError):  # the command depends on the plugins of whoever last checked the run
        replayed = msgspec.structs.replace(replayed, repeat=run.result().repeat)
    new = without_certificates(replayed).to_json()
    return {"stored": _hash_bytes(stored) if stored else "", "again": _hash_bytes(new)}


def _hash_bytes(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:DIGEST_CHARACTERS]


def _read_loop_digest(run: Run) -> str:
    """Return the last digest of the event loop in the run's log; "" if there is none."""
    digest = ""
    for line in run.read_optional("log.jsonl").splitlines():
        entry = msgspec.json.decode(line)
        if entry.get("event") == "digest":
            digest = str(entry["digest"])
    return digest


def _describe_first_difference(stored: Path, replayed: Path) -> str:
    """Quote the first line in which two histories differ; "" if they are equal."""
    stored_lines = read_content(stored).splitlines()
    new_lines = read_content(replayed).splitlines()
    for number, (stored_line, new_line) in enumerate(zip(stored_lines, new_lines, strict=False), 1):
        if stored_line != new_line:
            return f"line {number}: stored {stored_line.decode()[:200]}, replayed {new_line.decode()[:200]}"
    if len(stored_lines) != len(new_lines):
        return f"stored {len(stored_lines)} lines, replayed {len(new_lines)}"
    return ""


def _render_trace(finished: FinishedRun, form: str) -> bytes:
    assert finished.history is not None and finished.recording is not None
    if form == "text":
        return _format_text_trace(finished, finished.recording).encode()
    trace = build_chrome_trace(finished.history.events, finished.logs, finished.started_ns, finished.recording.events)
    return msgspec.json.encode(trace)


def _format_text_trace(finished: FinishedRun, recording: Recording) -> str:
    """Format the listing of the run, then the logs of its nodes, then every event of the loop."""
    began_s = finished.started_ns / 1e9
    smallest_anomaly = next(iter(finished.anomalies()), None)
    parts = [list_finished(finished, smallest_anomaly)]
    for node, log in finished.logs.items():
        parts += [f"The log of {node}:\n", *log, ""]
    parts.append(f"All events, on the nodes' clock, which read {began_s:.6f} s when the history began:\n")
    parts += format_events(recording.events, recording.left_out)
    return "\n".join(parts) + "\n"
