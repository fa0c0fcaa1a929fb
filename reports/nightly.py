"""Summarizes a nightly run for the terminal, HTML, Markdown and JUnit: a verdict, then one entry per bug."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from splitbrain.archive.completeness import NightlyProblem
from splitbrain.archive.record import Record
from splitbrain.archive.triage import STATES, Triage, TriagedFinding
from splitbrain.base.plugin_files import add_to_command
from splitbrain.base.words import format_abridged, format_count, format_failovers, join_words
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.text import TEXT_LIMIT, format_others, lower_first, sanitize
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.verdict import FAILED

SEEN: Final = ("new", "open", "flaky")
"""The states of findings that still occur, and are not marked as known."""
DETAIL_MAX: Final = 1500
"""How many characters of a problem's detail are shown."""
NAMES_MAX: Final = 6
"""Longer lists of faults or systems are replaced by their length."""
TARGETS: Final = {
    "one": "one node",
    "all": "all nodes",
    "leader": "the leader",
    "followers": "the followers",
    "minority": "a minority",
    "majority": "a majority",
}


def describe_configuration(record: Record) -> str:
    """Return text such as "consul, power loss on all nodes". A run without a name is described by its settings."""
    settings = dict(record.configuration.settings)
    faults = _list_names([name_fault(kind) for kind in record.faults], "fault type") or "no faults"
    if record.faults and "target" in settings:
        target = str(settings.pop("target"))
        faults += f" on {TARGETS.get(target, target)}"
    if settings.pop("search", None):
        faults = f"hunt with {faults}"
    if record.name:
        return sanitize(f"{record.name}, {faults}")
    details = [format_count(nodes, "node")] if isinstance(nodes := settings.pop("nodes", None), int) else []
    details += [f"{name}={value}" for name, value in settings.items()]
    suffix = f" ({', '.join(details)})" if details else ""
    return sanitize(f"{record.configuration.name}, {faults}{suffix}")


def _join_headlines(headlines: Sequence[str]) -> str:
    """Join headlines, and state a common "violated" only once."""
    if all(headline.endswith(" violated") for headline in headlines):
        return f"{join_words([headline.removesuffix(' violated') for headline in headlines])} violated"
    return join_words(headlines)


def _list_names(names: Sequence[str], noun: str) -> str:
    return format_count(len(names), noun) if len(names) > NAMES_MAX else ", ".join(names)


def count_failed_runs(records: Iterable[Record]) -> int:
    """Count the runs with a violation. One run can show several findings, so their counts don't add up."""
    total = 0
    for record in records:
        total += max((finding.failed for finding in record.findings), default=0)
    return total


def count_failovers(records: Iterable[Record]) -> int | None:
    """Add up the failovers of these runs; None if none has a count."""
    counts = [record.failovers for record in records if record.failovers is not None]
    return sum(counts) if counts else None


def list_caveats(records: Sequence[Record]) -> list[str]:
    """Return a sentence for each caveat of the valid runs: "In 2/3 runs, no failover was tested."."""
    counts = Counter(caveat for record in records for caveat in record.caveats)
    runs = sum(record.runs for record in records)
    return [sanitize(f"In {count}/{runs} runs, {caveat}.") for caveat, count in counts.items()]


def find_longest_outage_s(records: Iterable[Record]) -> float | None:
    """Return the longest time without service in any of these runs; None if none measured it."""
    return max((record.unavailable_s for record in records if record.unavailable_s is not None), default=None)


@dataclass(frozen=True)
class NightlyCombination:
    """The runs of one configuration under one fault in this nightly run."""

    configuration: str
    fault: str
    records: tuple[Record, ...]
    findings: tuple[TriagedFinding, ...]

    @property
    def label(self) -> str:
        """What reports call the configuration."""
        return next((record.name for record in self.records if record.name), self.configuration)

    @property
    def description(self) -> str:
        return describe_configuration(self.example)

    @property
    def example(self) -> Record:
        """A run with a finding, or else the first."""
        return next((record for record in self.records if record.findings), self.records[0])

    @property
    def tested(self) -> str:
        """Text such as "3 runs, 4 failovers. In 1/3 runs, no failover was tested."."""
        counts = format_count(sum(record.runs for record in self.records), "run")
        if failovers := format_failovers(count_failovers(self.records)):
            counts += f", {failovers}"
        return " ".join([f"{counts}.", *list_caveats(self.records)])

    @property
    def failed(self) -> int:
        """How many runs show a violation."""
        return count_failed_runs(self.records)

    @property
    def crashed(self) -> list[Record]:
        """The runs that the harness or the infrastructure could not finish."""
        return [record for record in self.records if record.outcome in FAILED or record.failed_runs]

    @property
    def state(self) -> str:
        """The state of the most urgent finding; "valid" without one."""
        return min((finding.state for finding in self.findings), key=STATES.index, default="valid")

    @property
    def result(self) -> str:
        """How the headline counts it: "new failure", "expected", "valid" and so on."""
        if self.state in SEEN:
            return f"{self.state} failure"
        if self.crashed:
            return "error"
        if self.state == "known" and all(finding.is_expected for finding in self.findings):
            return "expected"
        return self.state


@dataclass(frozen=True)
class NightlyEntry:
    """One bug: the anomalies that the same runs show. An untested configuration also gets an entry.

    Attributes:
        findings: The most frequent first. They have the same configuration, faults and state.
        run: A run that shows the first of them, relative to the store.
        reproduce: The command that reruns it; "" if the bug needs no action, or if the run was pruned.
    """

    findings: tuple[TriagedFinding, ...]
    run: str
    reproduce: str

    @property
    def first(self) -> TriagedFinding:
        return self.findings[0]

    @property
    def headline(self) -> str:
        """Text such as "Lost writes and stale reads in 2/2 runs"."""
        if not self.first.anomaly:
            return sanitize(self.first.headline)
        names_by_rate: dict[str, list[str]] = {}
        for finding in self.findings:
            is_capitalized = finding.headline[1:2].islower()  # "G1c" and "CAS" keep their case
            name = lower_first(finding.headline) if names_by_rate and is_capitalized else finding.headline
            names = names_by_rate.setdefault(f"{finding.failed}/{finding.runs}", [])
            if name.lower() not in map(str.lower, names):
                names.append(name)
        text = "; ".join(f"{_join_headlines(names)} in {rate} runs" for rate, names in names_by_rate.items())
        if title := self.first.example.title:
            text = f"{title}: {lower_first(text)}"
        if self.first.since != self.first.last or self.first.state in ("open", "flaky"):
            text += f" since {self.first.since}"
        if not self.first.tonight:
            text = f"Not seen in this nightly run. Earlier: {text}"
        return sanitize(text, DETAIL_MAX)

    @property
    def configuration(self) -> str:
        return describe_configuration(self.first.example)

    @property
    def evidence(self) -> list[str]:
        """A sentence for each anomaly that the steps of a counterexample may not show. For hunts, use `text`."""
        sentences = [
            found.text if finding.example.kind == "hunt" else found.evidence
            for finding in self.findings
            for found in finding.example.findings
            if found.anomaly == finding.anomaly
        ]
        return [sanitize(sentence, DETAIL_MAX) for sentence in sentences if sentence]

    @property
    def why(self) -> str:
        """Why it is expected, known or untested; "" otherwise."""
        reasons = dict.fromkeys(finding.why for finding in self.findings if finding.why)
        return sanitize("; ".join(reasons), TEXT_LIMIT)


@dataclass(frozen=True)
class NightlySummary:
    """One nightly run.

    Attributes:
        nightly: Its date.
        triage: The findings of the store, up to this nightly run.
        problems: Its missing or failed jobs, shards and runs. There is no default, so callers must check for them.
        counterexamples: Those of the findings that still occur, by `NightlyEntry.run`.
        hunt_runs: The run in which a hunt found an anomaly, by the hunt and the anomaly. All paths are relative to
            the store.
        fail_on: "new", or "any" to fail on every finding that is not known.
        store: The path of the store, for commands.
        url: Where the store is published; "" if nowhere.
        known: The file of known findings.
    """

    nightly: str
    triage: Triage
    problems: Sequence[NightlyProblem]
    counterexamples: Mapping[str, Counterexample] = field(default_factory=dict)
    hunt_runs: Mapping[tuple[str, str], str] = field(default_factory=dict)
    fail_on: str = "any"
    store: str = "store"
    url: str = ""
    known: str = "known.toml"

    @property
    def records(self) -> list[Record]:
        """The runs of this nightly run."""
        return [record for record in self.triage.records if record.date == self.nightly]

    @property
    def verdict(self) -> str:
        """Either "FAILED", "INCOMPLETE" or "PASSED", in line with the exit code."""
        if 1 in (self.exit_code(), *(problem.exit_code for problem in self.problems)):
            return "FAILED"
        return "INCOMPLETE" if self.exit_code() else "PASSED"

    @property
    def headline(self) -> str:
        """Text such as "6 configurations: 1 new failure, 1 expected, 4 valid", after the first problem if any."""
        combinations = self.combinations()
        text = format_count(len(combinations), "configuration")
        counts = []
        for result, count in Counter(combination.result for combination in combinations).items():
            counts.append(format_count(count, result) if result.endswith(("failure", "error")) else f"{count} {result}")
        if counts:
            text += f": {', '.join(counts)}"
        if self.problems:
            text = f"{sanitize(self.problems[0].clause)}{format_others(len(self.problems), 'problem')}; {text}"
        return text

    def describe_tested(self) -> str:
        """Return text such as "12 runs of etcd on docker; faults: kill, partition"."""
        text = format_count(sum(record.runs for record in self.records), "run")
        if not self.records:
            return text
        systems = {f"{record.configuration.system_name} on {record.configuration.on}" for record in self.records}
        faults = {kind for record in self.records for kind in record.faults}
        fault_names = _list_names(sorted(faults), "type") or "none"
        return sanitize(f"{text} of {_list_names(sorted(systems), 'system')}; faults: {fault_names}")

    def list_gaps(self) -> list[str]:
        """List the coverage gaps that have no separate entry."""
        gaps = list_caveats(self.records)
        hunts = [record.caveat for record in self.records if record.caveat]
        if len(hunts) == 1:
            gaps.append(f"A hunt {hunts[0]}.")
        elif hunts:
            gaps.append(f"{len(hunts)} hunts or hunt shards had partial coverage; one {hunts[0]}.")
        if dropped := self.triage.dropped:
            names = format_abridged([f"{label} ({fault})" for label, fault in dropped], NAMES_MAX)
            gaps.append(
                f"{format_count(len(dropped), 'configuration')} of the previous nightly run did not run: {names}."
            )
        if undecided := self._count_undecided_runs():
            gaps.append(f"{format_count(undecided, 'run')} reached no verdict.")
        return [sanitize(gap) for gap in gaps]

    def _count_undecided_runs(self) -> int:
        records = self.records
        # An undecided run with a violation is reported as that violation, unless it makes the nightly run incomplete.
        if self.exit_code("new") != 2:
            records = [record for record in records if record.runs > 1 or not record.findings]
        return sum(record.runs - record.decided for record in records)

    def entries(self) -> list[NightlyEntry]:
        """Group the findings that have a run in common, the most urgent first."""
        groups: list[tuple[list[TriagedFinding], set[str]]] = []
        for finding in self.triage.findings:
            runs = self._find_runs(finding)
            for members, member_runs in groups:
                is_alike = (members[0].word, members[0].fault) == (finding.word, finding.fault)
                if is_alike and runs & member_runs:
                    members.append(finding)
                    member_runs.update(runs)
                    break
            else:
                groups.append(([finding], runs))
        return [self._build_entry(members) for members, _ in groups]

    def _find_runs(self, finding: TriagedFinding) -> set[str]:
        """Return the runs that showed a finding in the last nightly run that had it."""
        if finding.example.kind == "hunt":
            run = self.hunt_runs.get((finding.example.run, finding.anomaly))
            return {run} if run else set()
        return {
            record.run
            for record in self.triage.records
            if record.date == finding.last
            and any(found.anomaly == finding.anomaly for found in record.findings)
            and record.combination == finding.example.combination
        }

    def _build_entry(self, findings: Sequence[TriagedFinding]) -> NightlyEntry:
        findings = sorted(findings, key=lambda finding: -finding.failed)
        example = findings[0].example
        run = self.hunt_runs.get((example.run, findings[0].anomaly), example.run)
        path = Path(self.store, run)
        has_plan = example.page and (example.kind == "run" or run != example.run)
        command = ""
        if has_plan and findings[0].state in (*SEEN, "untested"):
            is_simulated = environment_traits(example.configuration.on).is_simulated
            can_replay = is_simulated or example.outcome == "violation"
            arguments = ["replay", str(path)] if can_replay else ["run", str(path / "plan.json")]
            command = sanitize(add_to_command(shlex.join(["splitbrain", *arguments])), DETAIL_MAX)
        return NightlyEntry(findings=tuple(findings), run=run, reproduce=command)

    def combinations(self) -> Sequence[NightlyCombination]:
        """Group the runs by configuration and fault, the most urgent first."""
        records_by_key: dict[tuple[str, str], list[Record]] = {}
        for record in self.records:
            records_by_key.setdefault(record.combination, []).append(record)
        findings_by_key: dict[tuple[str, str], list[TriagedFinding]] = {}
        for finding in self.triage.findings:
            if finding.tonight:
                findings_by_key.setdefault((finding.configuration.key, finding.fault), []).append(finding)

        combinations = []
        for (configuration, fault), records in sorted(records_by_key.items()):
            findings = tuple(findings_by_key.get((configuration, fault), ()))
            combinations.append(
                NightlyCombination(configuration=configuration, fault=fault, records=tuple(records), findings=findings)
            )
        by_urgency = (*STATES, "valid")
        return sorted(combinations, key=lambda combination: by_urgency.index(combination.state))

    def exit_code(self, fail_on: str = "") -> int:
        """Return 1 if a finding fails this nightly run; else 2 if results are missing or untested; else 0."""
        counted_states = ("new",) if (fail_on or self.fail_on) == "new" else SEEN
        if any(finding.tonight for finding in self.triage.of(*counted_states)):
            return 1
        has_crashed = any(combination.crashed for combination in self.combinations())
        if self.problems or has_crashed or self.triage.of("untested") or not self.records:
            return 2
        return 0
