"""One run as the index of a store records it.

A finding is a configuration, a fault type and an anomaly type, never a seed. A nightly run is a date in UTC; the runs
of a batch belong to the date on which it began. A batch that is repeated on that date is another nightly run
(`name_nightly`).
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterable, Mapping
from datetime import datetime, timedelta
from typing import Final, Literal

import msgspec

from splitbrain.plan import Setting
from splitbrain.plan.plan import name_system
from splitbrain.verdicts.verdict import Outcome

NO_FAULT: Final = "none"
DECIDED: Final = ("valid", "violation")
BETWEEN_NIGHTLIES: Final = timedelta(hours=12)
"""After a pause of this length, runs no longer belong to the same nightly run, nor repeat it."""

Expect = Literal["holds", "shows", "may break"]
"""The expected outcome of a configuration in a nightly run.

- "holds": no run shows a violation, not even of a property that the system does not guarantee.
- "shows": some run shows one of certain anomalies.
- "may break": a run may show what the system does not guarantee.
"""


class RecordedAnomaly(msgspec.Struct, frozen=True, omit_defaults=True):
    """One anomaly type in a run.

    Attributes:
        anomaly: Its name, "lost-write", with its signature if it has one: "server-exit: panic: the log is empty".
        headline: Such as "Lost writes".
        text: Such as "856 of 2,923 acknowledged writes are gone".
        guaranteed: Whether the configuration guarantees that this does not happen; None if the system declares nothing.
        failed: How many runs show it, where the record stands for several.
        evidence: One case in a sentence, if no operations show it, as for replicas that differ; else "".
        implied_by: The anomaly types of the same run from which it follows.
    """

    anomaly: str
    headline: str
    text: str = ""
    guaranteed: bool | None = None
    failed: int = 1
    evidence: str = ""
    implied_by: tuple[str, ...] = ()

    @property
    def kind(self) -> str:
        """Its name without the signature."""
        return self.anomaly.partition(": ")[0]


class RunConfiguration(msgspec.Struct, frozen=True, omit_defaults=True):
    """The tested configuration, apart from versions, faults, seeds and the load.

    Attributes:
        system: Its name, without a version.
        workload, on: As in the plan.
        settings: The non-default settings.
    """

    system: str
    workload: str = ""
    on: str = ""
    settings: dict[str, Setting] = {}

    @property
    def system_name(self) -> str:
        """What reports call the system. `key` does not use it, because known findings are filed under the key."""
        return name_system(self.system, self.settings)

    @property
    def name(self) -> str:
        """Such as "leader-follower / register on sim"."""
        return self._format_name(self.system_name)

    def _format_name(self, system: str) -> str:
        name = " / ".join(part for part in (system, self.workload) if part)
        if self.on:
            name += f" on {self.on}"
        return name

    @property
    def details(self) -> str:
        """The settings, such as "replication async, read follower"; "" for the defaults."""
        return format_settings(self.settings)

    @property
    def key(self) -> str:
        """An identifier that equal configurations share."""
        name = self._format_name(self.system)
        return f"{name}, {self.details}" if self.settings else name

    def with_setting(self, name: str, value: Setting) -> RunConfiguration:
        """Return a configuration whose findings are kept apart from this one's."""
        return msgspec.structs.replace(self, settings=dict(sorted({**self.settings, name: value}.items())))


class Record(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """One run, or all runs of a hunt.

    Attributes:
        run: The run directory, relative to the store.
        at: When it began: ISO 8601, UTC.
        configuration: What was tested.
        outcome: See `Outcome`.
        name: That of its plan; "" if it has none.
        faults: The fault types, sorted; empty for none.
        variant: The parameters that may differ between the plans of one configuration, such as the version and the
            load.
        headline: The result in one sentence.
        reason: Why the run has no verdict, if so.
        caveat: The partial coverage of a hunt without a finding: "covered 4/33 fault scenarios"; else "".
        title: The headline of its first `Title`, such as "Split brain"; "" if it has none.
        caveats, failovers: As in `Result`.
        findings: The anomaly types, the most serious first.
        symptoms: The names of further anomaly types, which follow from the findings.
        runs: How many runs this stands for.
        decided: How many of them reached a verdict.
        failed_runs: How many runs of a batch crashed or hung. `reason` then says why.
        kind: The type of run.
        expect: Its expected outcome in the nightly run.
        finds: With "shows": the anomalies of which the nightly run expects one.
        nightly: The nightly run of its batch; "" for the date of `at`.
        file: The path of its nightly file, relative to the store; "" without one.
        page: The file in `run` to show; "" once it was removed to save space.
        versions: Of splitbrain, Python and the system, with commits and image digests.
        operations: The number of client operations.
        ok_share: The fraction of them that succeeded.
        unavailable_s: The longest time without service.
        p50_ms, p99_ms: The median latency, and the 99th percentile.
    """

    run: str
    at: str
    configuration: RunConfiguration
    outcome: Outcome
    name: str = ""
    faults: tuple[str, ...] = ()
    variant: dict[str, Setting] = {}
    headline: str = ""
    reason: str = ""
    caveat: str = ""
    title: str = ""
    caveats: tuple[str, ...] = ()
    failovers: int | None = None
    findings: tuple[RecordedAnomaly, ...] = ()
    symptoms: tuple[str, ...] = ()
    seed: int | None = None
    runs: int = 1
    decided: int = 1
    failed_runs: int = 0
    kind: Literal["run", "hunt"] = "run"
    expect: Expect = "may break"
    finds: tuple[str, ...] = ()
    nightly: str = ""
    file: str = ""
    page: str = "report.html"
    versions: dict[str, str] = {}
    operations: int = 0
    duration_s: float = 0.0
    ok_share: float | None = None
    unavailable_s: float | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None

    @property
    def date(self) -> str:
        """The nightly run that it belongs to: "2026-12-18"."""
        return self.nightly or day_of(self.at)

    @property
    def label(self) -> str:
        """What reports call its configuration."""
        return self.name or self.configuration.key

    @property
    def fault(self) -> str:
        """All fault types in it: "kill + partition"."""
        return name_faults(self.faults)

    @property
    def combination(self) -> tuple[str, str]:
        """The configuration and the faults: what is compared between nightly runs."""
        return self.configuration.key, self.fault

    @property
    def shows_expected(self) -> bool:
        """Whether it shows one of the anomalies in `finds`."""
        shown = {*(found.kind for found in self.findings), *self.symptoms}
        return not shown.isdisjoint(self.finds)

    def explain_allowed(self, found: RecordedAnomaly) -> str:
        """Return why one of its findings does not count; "" if it counts."""
        if any(name in self.finds for name in (found.kind, *found.implied_by)):
            return "the nightly run expects it"
        if found.guaranteed is False and self.expect != "holds":
            return "the configuration does not guarantee it"
        return ""

    def to_line(self) -> bytes:
        """Encode the record as a line of the index."""
        return msgspec.json.encode(self, order="deterministic") + b"\n"


def day_of(nightly: str) -> str:
    """Return the date that a nightly run's name, or a time in ISO 8601, begins with.

    >>> day_of("2026-12-18T143005")
    '2026-12-18'
    """
    return nightly[: len("YYYY-MM-DD")]


def name_faults(kinds: Iterable[str]) -> str:
    """Join fault types: "kill + partition"."""
    return " + ".join(sorted(kinds)) or NO_FAULT


def name_nightly(
    began: datetime,
    combinations: Container[tuple[str, str]],
    earlier: Iterable[Record],
    seeds: Container[tuple[tuple[str, str], int | None]] | None = None,
    file: str = "",
) -> str:
    """Name the nightly run of a batch: "2026-12-18", or "2026-12-18T143005" if it repeats a batch of that date.

    Batches that test different things share a nightly run. Names sort by time.

    Args:
        began: When the batch began, in UTC.
        combinations: What it tests.
        earlier: The runs that the store has.
        seeds: For a shard: its combinations with their seeds. It repeats a batch only if it repeats one of these.
        file: Its nightly file, if it has one. Unless it is a shard, it repeats the runs of that file whatever their
            options. It never repeats the runs of another file.
    """
    day = began.date().isoformat()
    batches = [record for record in earlier if record.nightly.startswith(day)]
    current = max((record.nightly for record in batches), default=day)
    related = [record for record in batches if record.nightly == current and record.file in ("", file)]
    similar = [record for record in related if record.combination in combinations]
    repeats = any(seeds is None or (record.combination, record.seed) in seeds for record in similar)
    repeats_file = bool(file) and seeds is None and any(record.file == file for record in related)
    return f"{day}T{began:%H%M%S}" if repeats or repeats_file else current


def finding_id(configuration: str, fault: str, anomaly: str) -> str:
    """Hash the names of a `configuration`, a `fault` and an `anomaly` to the eight hex digits that name a finding."""
    return hashlib.sha256(f"{configuration}\n{fault}\n{anomaly}".encode()).hexdigest()[:8]


def format_settings(settings: Mapping[str, Setting]) -> str:
    """Join settings: "replication async, read follower"."""
    return ", ".join(f"{name.replace('_', ' ')} {_format_setting(value)}" for name, value in settings.items())


def _format_setting(value: Setting) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        return f"{value:g}"
    return str(value)
