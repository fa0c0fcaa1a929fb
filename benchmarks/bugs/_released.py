"""The bugs of released/bugs.toml, and how to match a finding to one of them."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

DIRECTORY = Path(__file__).resolve().parent / "released"


@dataclass(frozen=True)
class Finding:
    """An anomaly that splitbrain called a bug.

    Attributes:
        run: The directory of the run that shows it.
        found_s: Seconds from the start of the hunt; None for a single run.
    """

    anomaly: str
    run: Path
    found_s: float | None = None


@dataclass(frozen=True)
class ReleasedBug:
    """An entry of bugs.toml, whose header explains the fields."""

    name: str
    summary: str
    report: str
    needs: str
    buggy: str
    fixed: str
    anomalies: str = ".*"
    log: str = ""
    nodes: int = 0
    is_ambiguous: bool = False

    @property
    def plan(self) -> Path:
        """Its hand-written plan."""
        return DIRECTORY / "plans" / f"{self.name}.toml"

    def is_shown_by(self, finding: Finding) -> bool:
        """Whether a finding has the full signature of this bug."""
        kind, _, _cause = finding.anomaly.partition(":")
        if not re.fullmatch(self.anomalies, kind):
            return False
        plan = json.loads((finding.run / "plan.json").read_text(encoding="utf-8"))
        if self.nodes and plan["nodes"] != self.nodes:
            return False
        if not self.log:
            return True
        logs = finding.run.glob("nodes/*/*.log")
        return any(re.search(self.log, log.read_text(encoding="utf-8", errors="replace")) for log in logs)

    def find_first(self, findings: Sequence[Finding]) -> Finding | None:
        """Return the first finding that has the signature of this bug."""
        return next(filter(self.is_shown_by, findings), None)


def load_bugs() -> list[ReleasedBug]:
    """Read bugs.toml."""
    entries = tomllib.loads((DIRECTORY / "bugs.toml").read_text(encoding="utf-8"))
    return [ReleasedBug(name, **entry) for name, entry in entries.items()]


def read_hunt(report: dict[str, Any]) -> list[Finding]:
    """Return the findings in the JSON of `splitbrain hunt`."""
    return [Finding(entry["anomaly"], Path(entry["run"]), entry["found_s"]) for entry in report["findings"]]


def read_run(run: Path) -> list[Finding]:
    """Return the findings of a run, without those that its configuration allows."""
    verdict = json.loads((run / "verdict.json").read_text(encoding="utf-8"))
    entries = [entry for entry in verdict["findings"] if entry["guaranteed"] is not False]
    return [Finding(entry["kind"]["name"], run) for entry in entries]
