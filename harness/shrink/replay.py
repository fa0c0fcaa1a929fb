"""Repeats a stored simulated run, and compares history, verdict and everything that happened on the event loop."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.environments.ledger import temporary_folder
from splitbrain.harness.history.files import digest_of, read_content
from splitbrain.harness.runs import keep
from splitbrain.harness.runs.resolve import select
from splitbrain.harness.runs.simulated import Judged, run_judged
from splitbrain.harness.shrink.keeping import require_simulated
from splitbrain.harness.shrink.story import tell


def replay(run: Run, *, record: bool = False) -> tuple[dict[str, Any], Judged]:
    """Repeat a run in a temporary folder.

    Args:
        run: A simulated run.
        record: Whether to record everything that happens, for `render_trace`.

    Returns:
        What is equal, with the digests of both runs; and the new run.

    Raises:
        UsageError: The run was not simulated.
        SplitbrainError: It failed this time.
    """
    plan = require_simulated(run.plan(), run.path)
    with temporary_folder() as folder:
        again = Run(folder)
        judged = run_judged(plan, keep=again, record=record)
        if judged.result is None:
            raise SplitbrainError(f"{run.path}: the replay failed: {judged.failure}")
        verdict = keep.without_certificates(judged.result).to_json()
        digests = {
            "history": (_history_digest(run), _history_digest(again)),
            "verdict": (_digest(run.file("verdict.json")), hashlib.sha256(verdict).hexdigest()[:32]),
            "loop": (_logged_digest(run), judged.digest),
        }
        return {
            "run": str(run.path),
            "outcome": judged.result.outcome,
            "same": all(not stored or stored == now for stored, now in digests.values()),
            "digests": {name: {"stored": stored, "again": now} for name, (stored, now) in digests.items()},
            "first_difference": _first_difference(run.history_path, again.history_path),
        }, judged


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
    lines, others = read_content(stored).splitlines(), read_content(again).splitlines()
    for number, (line, other) in enumerate(zip(lines, others, strict=False), 1):
        if line != other:
            return f"line {number}: stored {line.decode()[:200]}, again {other.decode()[:200]}"
    return "" if len(lines) == len(others) else f"stored {len(lines)} lines, again {len(others)}"


def render_trace(judged: Judged, form: str) -> bytes:
    """A recorded run as a trace.

    Args:
        judged: The run.
        form: "chrome" for Perfetto and chrome://tracing, or "text".
    """
    assert judged.history is not None and judged.recording is not None
    if form == "text":
        return "".join(_format_text_trace(judged)).encode()
    from splitbrain.reports.traces.chrome_trace import chrome_trace

    events = judged.history.events
    return msgspec.json.encode(chrome_trace(events, judged.logs, judged.started_ns, judged.recording.events))


def _format_text_trace(judged: Judged) -> Iterator[str]:
    """The story, then every event of the loop."""
    from splitbrain.reports.traces.full_trace import lines

    assert judged.history is not None and judged.recording is not None
    patterns = getattr(select(judged.plan).system, "events", {})
    anomaly = next(iter(judged.anomalies()), None)
    yield tell(judged.history.events, anomaly, judged.logs, patterns, judged.started_ns, everything=True)
    yield f"\nEverything, on the nodes' clock, which showed {judged.started_ns / 1e9:.6f} s when the history began:\n\n"
    yield from (f"{line}\n" for line in lines(judged.recording.events, judged.recording.left_out))
