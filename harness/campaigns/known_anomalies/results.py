"""What the runs of a known anomaly showed. It is stored as `known-anomalies/NAME.json` after every run."""

from __future__ import annotations

import datetime
import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import StoreError
from splitbrain.harness.campaigns.known_anomalies.entries import KnownAnomaly
from splitbrain.harness.verdicts.verdict import Outcome

FOLDER: Final = "known-anomalies"
ATTEMPTS: Final = 3
"""The most runs that try to show an anomaly."""
CONTROLS: Final = 2
"""How many runs of its control must be valid."""
SPARE_CONTROLS: Final = 2
"""How many untested or inconclusive runs of a control are replaced. A violation is never replaced."""


class Trial(msgspec.Struct, frozen=True):
    """One run that reached a verdict: an attempt to show the anomaly, or a run of its control.

    Attributes:
        arguments, seed: What `splitbrain run` was given.
        date: When the run ended, in UTC.
        duration_s: How long it took, with starting and judging.
        outcome, reason: As in `Result`.
        findings: A description of each kind of anomaly that it showed, by the kind's name.
        run: Its directory, relative to the store.
    """

    arguments: str
    seed: int
    date: datetime.date
    duration_s: int
    outcome: Outcome
    reason: str
    findings: dict[str, str]
    run: str

    def describe(self) -> str:
        """Return the outcome, with its findings or its reason."""
        detail = "; ".join(self.findings.values()) or self.reason.rstrip(".")
        return f"{self.outcome} ({detail})" if detail else self.outcome


@dataclass
class AnomalyResults:
    """The trials of one entry, oldest first. `controls_wanted` runs of its control must be valid."""

    entry: KnownAnomaly
    controls_wanted: int = CONTROLS
    trials: list[Trial] = field(default_factory=list)

    @property
    def attempts(self) -> list[Trial]:
        return [trial for trial in self.trials if trial.arguments == self.entry.run]

    @property
    def controls(self) -> list[Trial]:
        return [trial for trial in self.trials if trial.arguments == self.entry.control]

    @property
    def is_found(self) -> bool:
        return any(self._list_expected_findings(attempt) for attempt in self.attempts)

    @property
    def is_control_broken(self) -> bool:
        return any(control.outcome == "violation" for control in self.controls)

    @property
    def is_control_valid(self) -> bool:
        valid = sum(control.outcome == "valid" for control in self.controls)
        return valid >= self.controls_wanted and not self.is_control_broken

    def next_run(self) -> tuple[str, int] | None:
        """Return the arguments and the seed of the next run, or None if none is left. Seeds count from 1."""
        if not self.is_found and len(self.attempts) < ATTEMPTS:
            return self.entry.run, len(self.attempts) + 1
        is_decided = self.is_control_valid or self.is_control_broken
        if not is_decided and len(self.controls) < self.controls_wanted + SPARE_CONTROLS:
            return self.entry.control, len(self.controls) + 1
        return None

    def describe_attempts(self) -> str:
        """Say when the anomaly was found, or what the attempts showed instead."""
        for attempt in self.attempts:
            findings = self._list_expected_findings(attempt)
            if findings:
                return f"found on {attempt.date} in attempt {attempt.seed}: {'; '.join(findings)}"
        if not self.attempts:
            return "not run yet"
        return f"not found: {_describe_trials(self.attempts)}"

    def describe_controls(self) -> str:
        """Name the outcome of every run of the control."""
        return _describe_trials(self.controls) if self.controls else "not run yet"

    def _list_expected_findings(self, attempt: Trial) -> list[str]:
        if attempt.outcome != "violation":
            return []
        return [text for name, text in attempt.findings.items() if name in self.entry.finds]


def _describe_trials(trials: list[Trial]) -> str:
    return ", ".join(f"{trial.describe()} on {trial.date}" for trial in trials)


def summarize(all_results: list[AnomalyResults]) -> str:
    """Count the anomalies that were found, and the controls that were run, by their outcome."""
    total = len(all_results)
    found = sum(results.is_found for results in all_results)
    tried = sum(bool(results.controls) for results in all_results)
    broken = sum(results.is_control_broken for results in all_results)
    valid = sum(results.is_control_valid for results in all_results)
    text = f"Anomalies found: {found} of {total}."
    text += f" Controls run: {tried} of {total}; {broken or 'none'} showed a violation."
    unfinished = tried - broken - valid
    if unfinished:
        return f"{text} Controls valid: {valid}, and {unfinished} with too few valid runs to count yet."
    return f"{text} Controls valid: {valid}."


def read_trials(store: Path, entry: KnownAnomaly) -> list[Trial]:
    """Read an entry's trials. Skip trials whose command has changed since.

    Raises:
        StoreError: The file is unreadable or broken.
    """
    path = Run(store / FOLDER).file(f"{entry.name}.json")
    try:
        trials = msgspec.json.decode(path.read_bytes(), type=list[Trial])
    except FileNotFoundError:
        return []
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}. Choose another folder with --store.") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise StoreError(f"{path} cannot be read: {error}. --fresh replaces it.") from error
    return [trial for trial in trials if trial.arguments in (entry.run, entry.control)]


def write_trials(store: Path, results: AnomalyResults) -> None:
    """Replace an entry's file atomically."""
    content = msgspec.json.format(msgspec.json.encode(results.trials), indent=1)
    Run(store / FOLDER).write(f"{results.entry.name}.json", content)


@contextmanager
def lock_entry(store: Path, entry: KnownAnomaly) -> Iterator[None]:
    """Wait until no other process works on the entry. The kernel releases the lock of a process that is killed."""
    path = Run(store / FOLDER).file(f".{entry.name}.lock")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        lock = path.open("ab")
    except OSError as error:
        raise StoreError(f"{path} cannot be written: {error.strerror}.") from error
    with lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
