"""The result of a run, as stored in `verdict.json`. Its schema is docs/reference/verdict.schema.json.

It depends only on the plan and on what the run recorded, so checking a stored run again gives the same bytes.
Wall-clock times go to `log.jsonl` instead.
"""

from __future__ import annotations

from typing import Any, Final, Literal

import msgspec

from splitbrain.verdicts.fault_facts import UNKNOWN, FaultFacts
from splitbrain.verdicts.verdict import EXIT_CODES, INTERRUPTED_CODE, AnomalyKind, Outcome, Symptom, Verdict

RowOutcome = Literal["valid", "violation", "inconclusive", "untested"]
STANDALONE: Final = "standalone"
"""The `CoverageGap.rule` of servers that may not have formed a cluster."""
UNCHANGED_LEADER: Final = "unchanged_leader"
"""The rule of a gap that says no more than that no failover was observed."""
REQUIRED_BY_PLAN: Final = "--check requires it"
"""The `Finding.reason` of a bug in a system without a guarantee table."""
ALWAYS_REFUSED: Final = "always_refused"
"""The `CoverageGap.rule` of a fault type that the system always refused, in a run with scenarios."""
MOSTLY_UNAVAILABLE: Final = "mostly_unavailable"
"""The `CoverageGap.rule` of a cluster that did serve, but for less than half of the time in which it could have."""


class FaultEvidence(msgspec.Struct, frozen=True):
    """One fault, with its evidence and its effect on availability.

    Attributes:
        fault: Its id, such as "partition-3".
        kind: Its type, such as "partition" or "kill".
        nodes: The nodes that it affected.
        detail: A human-readable description, such as the shape of a partition.
        start_ns: When it was injected, from the start of the run.
        stop_ns: When it was healed; null if it never was.
        proven: Whether there is evidence for both its injection and its healing, and none that the servers missed it.
        evidence: That evidence, as sentences.
        roles: The role of each node at the injection; empty if unknown.
        phase: What the cluster was doing at the injection; empty if unknown.
        first_success_s: The time from its injection to the first success of an operation that began after it.
        recovery_s: The time from its healing until reads and writes were back at their baseline; in a history file,
            until the first success. Null if that was not seen.
        read_outage_s, write_outage_s: The longest time without a successful read, or write, that overlaps it. An empty
            poll is no success. Null if none was tried.
        read_dip, write_dip: The fraction by which these successes per second dropped, compared with before the fault.
        sides: The groups of nodes that a complete partition separates; empty for any other fault or shape.
        program: The only program of its nodes that it affected; empty if it affected whole nodes.
        crash_point: The file system call that it waited for, as in "just after `dump` is renamed"; else empty.
        file_damage: Each node and what a power loss rolled back or tore there, as in ["n1", "log is torn"].
        killed_to_heal: The nodes whose servers had to be killed to heal it.
        offset_ms: The largest clock offset that was measured on its nodes, without a sign; 0 if none was.
        facts: The properties of its fault type.
    """

    fault: str
    kind: str
    nodes: tuple[str, ...] = ()
    detail: str = ""
    start_ns: int = 0
    stop_ns: int | None = None
    proven: bool = False
    evidence: tuple[str, ...] = ()
    roles: tuple[str, ...] = ()
    phase: str = ""
    first_success_s: float | None = None
    recovery_s: float | None = None
    read_outage_s: float | None = None
    write_outage_s: float | None = None
    read_dip: float | None = None
    write_dip: float | None = None
    sides: tuple[tuple[str, ...], ...] = ()
    program: str = ""
    crash_point: str = ""
    file_damage: tuple[tuple[str, str], ...] = ()
    killed_to_heal: tuple[str, ...] = ()
    offset_ms: float = 0.0
    facts: FaultFacts = UNKNOWN


class FaultHits(msgspec.Struct, frozen=True):
    """The number of verified faults per fault type, node role and phase; see `splitbrain.observations.circumstances`.

    Attributes:
        kind, role, phase: The circumstance.
        count: The number of faults; 0 if the circumstance was never tested.
    """

    kind: str
    role: str
    phase: str
    count: int


class Counts(msgspec.Struct, frozen=True):
    """Client operations by how they ended; `running` never completed."""

    operations: int
    ok: int
    fail: int
    info: int
    running: int = 0


class CoverageGap(msgspec.Struct, frozen=True, omit_defaults=True):
    """A coverage gap: missing evidence for a coverage requirement; see `harness/health/requirements.py`.

    Attributes:
        detail: A sentence about what was not tested.
        advice: A sentence about what to change.
        is_tolerated: Whether the run can still be valid.
        caveat: For a tolerated gap that belongs in the headline, a clause such as "no change of leader was tested".
        rule: The name of the rule that found it, such as "final_reads". It is the same in every run.
        is_warning: Whether every report shows it, even beside a violation or in a hunt.
    """

    detail: str
    advice: str = ""
    is_tolerated: bool = False
    caveat: str = ""
    rule: str = ""
    is_warning: bool = False


class RequirementResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """A coverage requirement: something that a run must exercise for its verdict to be meaningful.

    Attributes:
        name: What it is about, such as "faults" or "recovery".
        shown: How it was met, with figures; "" if it was not.
        gaps: Its coverage gaps; empty if it was met.
    """

    name: str
    shown: str = ""
    gaps: tuple[CoverageGap, ...] = ()


class ErrorCount(msgspec.Struct, frozen=True):
    """How many operations ended with one error.

    Attributes:
        error: The error, as the history has it.
        count: The number of operations.
    """

    error: str
    count: int

    def __str__(self) -> str:
        return f'"{self.error}" ({self.count:,})'


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """All anomalies of one type in a run, and whether they are a bug.

    Attributes:
        kind: The anomaly type.
        count: How many there are. If some of them count, the exempted ones are left out.
        at_least: Whether there may be more.
        out_of: The total, as in "3 of 100 writes are gone"; 0 if there is none.
        checker: The checker that found most of them.
        guarantees: The guarantees that they violate, the most specific first.
        guaranteed: True if the system guarantees that this does not happen, so that it is a bug. False if exemptions
            cover all of them. Null if the system declares no guarantee.
        is_unclear: Whether an exemption makes it neither a bug nor expected.
        reason: Why it is guaranteed or exempted; "" if the system declares no guarantee.
        option: The setting that allows it, such as "--replication async"; "" if no single one does.
        remedy: What to use instead of that setting, such as "--replication quorum".
    """

    kind: AnomalyKind
    count: int
    at_least: bool = False
    out_of: int = 0
    checker: str
    guarantees: tuple[str, ...]
    guaranteed: bool | None = None
    is_unclear: bool = False
    reason: str = ""
    option: str = ""
    remedy: str = ""

    @property
    def headline(self) -> str:
        """Its title in reports, such as "Lost writes"."""
        return self.kind.choose_headline(self.count)

    @property
    def text(self) -> str:
        """Its count as a phrase, such as "856 of 2,923 acknowledged writes are gone"."""
        return self.kind.describe_count(self.count, self.out_of, at_least=self.at_least)


class Title(msgspec.Struct, frozen=True, kw_only=True):
    """What a failover did to cause a violation, such as a split brain. Reports show it before the findings.

    Attributes:
        finding: Its count, and whether it is a bug.
        symptom: The operations that show it.
    """

    finding: Finding
    symptom: Symptom


class GuaranteeRow(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The result for one guarantee.

    Attributes:
        guarantee: Such as "read-your-writes" or "serializable".
        outcome: "untested" if it was not checked, or if the evidence that it was tested is missing.
        detail: What was checked or found, or why it was not tested.
        checker: The checker, or its part, that decided it; "" if it was not checked.
        is_required: Whether the result cannot be valid without it, usually because the user named it.
        advice: How to test it, if it is untested for a reason of its own, and not for one of the whole run.
    """

    guarantee: str
    outcome: RowOutcome
    detail: str
    checker: str = ""
    is_required: bool = False
    advice: str = ""

    @property
    def is_missing(self) -> bool:
        """Whether it alone makes a result without a violation untested."""
        return self.is_required and bool(self.advice)


class ExplainedOutcome(msgspec.Struct, frozen=True):
    """An outcome with its reason.

    Attributes:
        outcome, reason: As in a result.
    """

    outcome: Outcome
    reason: str = ""


class Result(msgspec.Struct, frozen=True):
    """The result of analyzing one run or one history file.

    Attributes:
        schema: Version of this layout.
        outcome: See `splitbrain.verdicts.verdict.Outcome`; exit_code: what the command exits with.
        headline: One sentence.
        reason: Why it is inconclusive, untested, infrastructure or harness; "" otherwise.
        without_expected: For a violation whose findings are all expected, the outcome without them; else null.
        failure: How the run itself failed; null if it did not. A violation stands if the infrastructure failed.
        title: "leader-follower / register" or the file's name.
        plan: The plan as JSON data; empty for a foreign history.
        duration_ns: Time of the last event.
        repeat: The command that reproduces the run; "" for a foreign history.
        faults: Every fault with its evidence, in order.
        coverage: The fault count for every combination of fault type (planned or injected), role and phase; empty if
            there were none, or if the circumstances are unknown.
        requirements: The coverage requirements, met or not; empty for a foreign history.
        guarantees: One row for each guarantee. Unlike the answer of a verdict, it says whether that was tested.
        exit_count: How often a server exited.
        omitted: The workload's operations that the client does not support, as sentences.
        limitations: The classes of bugs that the run's environment cannot detect, and how to test for them, as
            sentences.
        errors: For an untested run, the three commonest errors of its operations.
        verdicts: One per checker, in the requested order.
        findings: One for each anomaly type: bugs first, and then the most severe first.
        symptoms: Like `findings`, for the symptoms in the verdicts, which reports and records name first.
        titles: What the failovers did to cause the findings. They are not used to match bugs across runs.
        interrupted: Whether the user interrupted the run.
        truncated: A sentence when the history was truncated, the run was interrupted, or the system didn't recover
            before the final reads; else "".
        notes: Sentences on how a file was read: its ignored fields, or the verdict and the settings of its run
            directory. For a run, on unchecked lost writes or a lasting split brain.
    """

    outcome: Outcome
    headline: str
    title: str
    counts: Counts
    verdicts: tuple[Verdict, ...]
    findings: tuple[Finding, ...] = ()
    symptoms: tuple[Finding, ...] = ()
    titles: tuple[Title, ...] = ()
    schema: int = 1
    reason: str = ""
    plan: dict[str, Any] = msgspec.field(default_factory=dict)
    duration_ns: int = 0
    repeat: str = ""
    faults: tuple[FaultEvidence, ...] = ()
    coverage: tuple[FaultHits, ...] = ()
    requirements: tuple[RequirementResult, ...] = ()
    guarantees: tuple[GuaranteeRow, ...] = ()
    exit_count: int = 0
    omitted: tuple[str, ...] = ()
    limitations: tuple[str, ...] = ()
    errors: tuple[ErrorCount, ...] = ()
    truncated: str = ""
    interrupted: bool = False
    notes: tuple[str, ...] = ()
    without_expected: ExplainedOutcome | None = None
    failure: ExplainedOutcome | None = None

    @property
    def for_campaigns(self) -> ExplainedOutcome:
        """The outcome that hunts and nightly runs use: expected anomalies do not count as violations."""
        return self.without_expected or ExplainedOutcome(self.outcome, self.reason)

    @property
    def exit_code(self) -> int:
        """0 valid, 1 violation, 2 inconclusive or untested, 255 infrastructure or harness, 130 interrupted."""
        if self.interrupted and self.outcome != "violation":
            return INTERRUPTED_CODE
        return EXIT_CODES[self.outcome]

    @property
    def gaps(self) -> list[CoverageGap]:
        """All coverage gaps, tolerated or not."""
        return [gap for requirement in self.requirements for gap in requirement.gaps]

    @property
    def has_duration(self) -> bool:
        """False for a history without times, and for a run that ended before its first operation or fault."""
        return self.duration_ns > 0 and bool(self.counts.operations or self.faults)

    @property
    def is_worth_shrinking(self) -> bool:
        """Whether it is a violation that faults may explain. False if the cluster never started or formed."""
        return self.outcome == "violation" and all(gap.rule not in ("start", STANDALONE) for gap in self.gaps)

    @property
    def descriptions(self) -> tuple[Finding, ...]:
        """The titles and the symptoms: the other names of the findings."""
        return (*(title.finding for title in self.titles), *self.symptoms)

    @property
    def caveats(self) -> tuple[str, ...]:
        """The clauses that qualify a valid outcome, such as "no failover was tested"."""
        return tuple(dict.fromkeys(gap.caveat for gap in self.gaps if gap.caveat)) if self.outcome == "valid" else ()

    @property
    def failovers(self) -> int | None:
        """How many failovers were observed. None instead of 0 if there was no known leader, or no fault."""
        for verdict in self.verdicts:
            count = verdict.counts.get("changes_of_leader")
            if count or (self.faults and verdict.counts.get("has_known_leader")):
                return count
        return None

    def to_json(self) -> bytes:
        """Encode the result and its exit code as JSON, with sorted keys."""
        data = msgspec.to_builtins(self)
        data["exit_code"] = self.exit_code
        return msgspec.json.format(msgspec.json.encode(data, order="deterministic"), indent=1)
