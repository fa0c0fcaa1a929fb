"""The verdict of a checker about a history.

`valid < unknown < invalid`; merging takes the worst. Every definite verdict carries a certificate, and every invalid
one names the fewest operations that show it, with a plain-language explanation.

Sentences and the checker's name are for people. Code reads the other fields, which hold all that the analysis and the
reports need. So a stored run can be shown where its checker is not installed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, Literal, get_args

import msgspec

Answer = Literal["valid", "unknown", "invalid"]
_ORDER: Final[dict[Answer, int]] = {"valid": 0, "unknown": 1, "invalid": 2}

Role = Literal["guarantee", "advisory", "measure", "coverage"]
"""How a checker's result affects the outcome. "invalid" is a violation in every role.

    role        valid                        unknown
    guarantee   its guarantees held          the run is inconclusive
    advisory    its guarantees held          nothing
    measure     nothing: it gives figures    the run is inconclusive
    coverage    the run tested something     the run is untested
"""
UNDECIDED_KEYS_MAX: Final = 100
USUAL_SEVERITY: Final = 48
"""Less severe than lost or corrupt data, and more severe than an unclassified anomaly."""

Cause = Literal["stale read", "lost write", "missing at the end", "corruption"]
"""The mildest failure that can cause an anomaly type. It determines which weak settings make the anomaly expected.

    cause                 expected if a setting allows              example
    stale read            stale reads, or lost writes               a read misses an acknowledged write
    lost write            lost writes                               two updates contradict each other
    missing at the end    lost writes; stale reads leave it open    the last read of a set misses an element
    corruption            none                                      a value never written, a crash
"""
Witness = Literal["lost change", "missed change", "other"]
"""The form of an anomaly's witness: a change that is gone or was missed, and then a read without it."""

CHECKER_FAILURES: Final = "checker_failures"
"""The name in `Verdict.counts` that is 1 if the checker raised an error, or its process failed."""
SEARCH_INCOMPLETE: Final = "search_incomplete"
"""The name in `Verdict.counts` that is 1 if the checker stopped looking for further anomalies."""
NO_OPERATION: Final = -1
"""The location of an anomaly that no operation shows, such as a crash."""
NO_READS_CHECKED: Final = "no reads were checked"
"""The `Verdict.caveat` of session guarantees that no read of the history could have violated."""
MISSED_WRITES: Final = "missed_writes"
"""The name in `Verdict.counts` of the writes that reads missed, if that leaves open whether they were lost."""


class AnomalyKind(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """An anomaly type: what can cause it, and how reports describe it.

    Attributes:
        name: As in `Anomaly.name`.
        headline: Of a run whose worst anomaly is of this type: "Lost writes".
        one, many: The phrase after a count, in singular and plural: "acknowledged writes are gone".
        single: The headline if there is exactly one such anomaly; "" for the same.
        severity: From 0 to 100. The most severe type gives a run its headline.
        counted: The name in `Verdict.counts` of the number of these anomalies; "" if there is none.
        out_of: The name in `Verdict.counts` of the total, as in "3 of 100".
        lower_bound: The name in `Verdict.counts` that is 1 if there may be more of them than were counted.
        breaks: The guarantee that every such anomaly violates, whichever checker found it; "" if that varies.
        cause: The mildest failure that can cause it: "stale read", "lost write", "missing at the end", or "corruption",
            which is never expected.
        forbidden_from: The weakest isolation level that forbids it, if that depends neither on sessions nor on real
            time. By default every level forbids a corruption, and any other anomaly names its level as its guarantee.
        witness: "lost change" if its first operation is an acknowledged change that is gone, "missed change" if a read
            only missed that change, else "other". Reports then choose and word its example accordingly.
        alone: The headline if its example is a single operation; "" for the same.
    """

    name: str
    headline: str
    one: str
    many: str
    single: str = ""
    severity: int = USUAL_SEVERITY
    counted: str = ""
    out_of: str = ""
    lower_bound: str = ""
    breaks: str = ""
    cause: Cause = "corruption"
    forbidden_from: str = ""
    witness: Witness = "other"
    alone: str = ""

    def __post_init__(self) -> None:
        if self.cause not in get_args(Cause):
            raise ValueError(f"the cause of an anomaly is one of {get_args(Cause)}, not {self.cause!r}")
        if self.witness not in get_args(Witness):
            raise ValueError(f"the witness of an anomaly is one of {get_args(Witness)}, not {self.witness!r}")

    @property
    def is_lost_write(self) -> bool:
        """Whether its first operation is an acknowledged write that the system has certainly lost."""
        return self.witness == "lost change" and self.breaks == "durability"

    def choose_headline(self, count: int) -> str:
        """Return the headline for this number of anomalies."""
        return self.single if count == 1 and self.single else self.headline

    def choose_phrase(self, count: int, total: int = 0) -> str:
        """Return the words after a count, as in "of 29 writes are gone". `total` is 0 if it is unknown."""
        if total >= count > 0:
            return f"of {total:,} {self.many}"
        return self.one if count == 1 else self.many

    def describe_count(self, count: int, total: int = 0, *, at_least: bool = False) -> str:
        """Describe a count: "at least 8 of 29 writes are gone"."""
        text = f"{count:,} {self.choose_phrase(count, total)}"
        return f"at least {text}" if at_least else text


class Anomaly(msgspec.Struct, frozen=True, omit_defaults=True):
    """One violation of a guarantee.

    Attributes:
        name: Its usual name: "non-linearizable", "stale-read", "lost-write", "read-your-writes", ...
        guarantee: The guarantee that it violates: "linearizability", "read-your-writes", "monotonic-reads",
            "durability".
        sentence: A plain-language explanation that names the processes and values.
        key: The object, where there are several.
        ops: Indices (`Op.index`) of the invocations of the operations that demonstrate it: a small set, in history
            order.
        decisive_op: Index of the invocation of the operation that exposes it; one of `ops`.
        before: The only states possible when the window opens, in words ("3", "1 or 2"); "" where that means nothing.
        rule: The rule of the certificate, for the checker's verifier, see `checkers.certificates`.
        certificate: JSON data from which that verifier re-derives the violation on raw events.
        signature: Text that distinguishes it from anomalies of the same name with another cause, and is stable across
            runs: the line with which a server exited, without its numbers. "" if only the name is known.
        proven_ns: The time by which it is proven, if its proof needs nothing later; null for the end of the history.
            No exemption that begins later covers it.
        faults: For a server that failed, the ids of the faults that the sentence names.
    """

    name: str
    guarantee: str
    sentence: str
    key: Any = None
    ops: tuple[int, ...] = ()
    decisive_op: int | None = None
    before: str = ""
    rule: str = ""
    certificate: dict[str, Any] = msgspec.field(default_factory=dict)
    signature: str = ""
    proven_ns: int | None = None
    faults: tuple[str, ...] = ()

    @property
    def identity(self) -> str:
        """Its name with its signature. Anomalies of different runs are one finding if this is equal."""
        return name_finding(self.name, self.signature)

    def locate(self, witness: Witness) -> int:
        """Return the invocation index at which reports plot it, or NO_OPERATION. `witness` is that of its kind."""
        if not self.ops:
            return NO_OPERATION
        if witness == "lost change" or self.decisive_op is None:
            return self.ops[0]  # the lost change itself, not the read that misses it
        return self.decisive_op


def name_finding(name: str, signature: str) -> str:
    """Join the name of an anomaly and its signature, as in "server-exit: panic: the log is empty"."""
    return f"{name}: {signature}" if signature else name


class SymptomCase(msgspec.Struct, frozen=True, omit_defaults=True):
    """The few operations that show a symptom once. Each is named by the index of its invocation.

    Attributes:
        decisive_op: The operation whose result is wrong.
        earlier: The operation that this result contradicts; None if there is none.
        context: One more operation that helps to understand the case; None if there is none.
        key: The object.
        value: The value that `earlier` wrote, if it matters.
    """

    decisive_op: int
    earlier: int | None = None
    context: int | None = None
    key: Any = None
    value: Any = None


class Symptom(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """How a violation looks to the clients, where that is simpler than the anomalies that prove it.

    A checker reports what its algorithm finds, such as a cycle of transactions. The same history often shows
    something simpler, such as an appended value that is gone. No verifier checks it, so it decides no verdict.

    Reports fill in `$client` and `$answer` of the decisive op, `$earlier_client`, the `$delay` between
    the two ("35 ms later"), `$value`, `$key` ("key 7") and `$name` ("7").

    Attributes:
        kind: What its cases have in common.
        relation: To the anomalies that `anomaly` names. "adds": they stay, and come after it. "splits": each case is
            one of them. "replaces": it stands for all of them; without cases, it only renames them. "explains":
            its cases cause anomalies of many types, so it stands for all that its checker has found.
        anomaly: The name of those anomalies; "" if it adds.
        cases: Every case that was found.
        guarantee: If it adds, the guarantee that it violates.
        out_of: The total, as in "8 of 29 appended values are gone"; 0 if there is none.
        yields_to: The name of an anomaly that is more informative than this symptom, and so comes before it.
        shows_missing_value: Whether the decisive operation misses the value that `earlier` wrote.
        summary: One case in words.
        ending: The end of the sentence about the decisive operation; "" for its plain result.
        context_ending: The same for the operation `context`.
    """

    kind: AnomalyKind
    relation: Literal["adds", "splits", "replaces", "explains"] = "adds"
    anomaly: str = ""
    cases: tuple[SymptomCase, ...] = ()
    guarantee: str = ""
    out_of: int = 0
    yields_to: str = ""
    shows_missing_value: bool = False
    summary: str = ""
    ending: str = ""
    context_ending: str = ""


class Obligations(msgspec.Struct, frozen=True):
    """The reads that could have violated a session guarantee. For a long history file, these are lower bounds.

    Attributes:
        reads: How many reads had to reflect an earlier write.
        on_other_node: How many of them went to another node than the operation that obliged them.
    """

    reads: int
    on_other_node: int


class Verdict(msgspec.Struct, frozen=True, omit_defaults=True):
    """The verdict of one checker.

    A checker may omit `role`, `guarantees`, `title`, `per_key` and `kinds`: they are filled in from its info.

    Attributes:
        checker: Its registered name.
        answer: "valid", "invalid", or "unknown" if the checker could not decide.
        summary: One human-readable sentence.
        anomalies: Examples, worst first, at most 100; `counts["anomalies"]` has the true number.
        unlisted: The other anomalies, by name. Each is the index of the invocation that shows it, or -1 if none does.
        counts: Named integers (ops checked, keys decided, ...).
        measures: Named real numbers, units in the name (`unavailable_s_max`).
        reason: For "unknown": why, and how much was decided.
        caveat: For "valid": a doubt that belongs in the headline of a run, as a clause that can follow "but".
        advice: For "invalid": a sentence that names the option to change if the check was too strict.
        certificate: For "valid": JSON data that the verifier replays (per key a linearization, ...); may be large.
        not_rechecked: How much of the certificate was verified ("verified 12 of 40 keys"), or why nothing was; ""
            if all of it was, or if there is nothing to verify.
        is_refuted: Whether the result was withdrawn, because the verifier refuted its certificate.
        parts: Verdicts of the parts of a composed checker.
        role: What the result means for the outcome: "guarantee", "advisory", "measure" or "coverage".
        guarantees: The result for each guarantee that was checked, the most general one first.
        title: What was checked, in words; "" if the names of the guarantees say it.
        level: The isolation level that was checked; "" if the verdict is not about one.
        definition: By which definition it was checked, in words, where there are several.
        shared_order: Whether that definition requires one order of writes for all sessions.
        per_key: Whether each key was checked independently, with at most one anomaly.
        undecided_keys: The keys that could not be decided, at most 100.
        kinds: How reports describe its anomalies, including its parts' anomalies.
        symptoms: How its violation looks to the clients, the most informative first.
        obligations: For each session guarantee that was checked, the reads that tested it.
    """

    checker: str
    answer: Answer
    summary: str = ""
    anomalies: tuple[Anomaly, ...] = ()
    counts: dict[str, int] = msgspec.field(default_factory=dict)
    measures: dict[str, float] = msgspec.field(default_factory=dict)
    reason: str = ""
    caveat: str = ""
    advice: str = ""
    certificate: dict[str, Any] = msgspec.field(default_factory=dict)
    not_rechecked: str = ""
    is_refuted: bool = False
    parts: tuple[Verdict, ...] = ()
    role: Role = "guarantee"
    guarantees: dict[str, Answer] = msgspec.field(default_factory=dict)
    title: str = ""
    definition: str = ""
    shared_order: bool = False
    per_key: bool = False
    undecided_keys: tuple[Any, ...] = ()
    kinds: tuple[AnomalyKind, ...] = ()
    symptoms: tuple[Symptom, ...] = ()
    level: str = ""
    unlisted: dict[str, tuple[int, ...]] = msgspec.field(default_factory=dict)
    obligations: dict[str, Obligations] = msgspec.field(default_factory=dict)


def pick_worst_result(answers: Iterable[Answer]) -> Answer:
    """Return the worst result, or "valid" if there are none."""
    return max(answers, key=_ORDER.__getitem__, default="valid")


def flatten_verdicts(verdicts: Iterable[Verdict]) -> Iterator[Verdict]:
    """Yield each verdict, followed by the verdicts of its parts."""
    for verdict in verdicts:
        yield verdict
        yield from flatten_verdicts(verdict.parts)


def results_by_guarantee(verdicts: Iterable[Verdict]) -> dict[str, Answer]:
    """Collect the result for each guarantee. Where several checkers checked one, the worst result counts."""
    answers: dict[str, Answer] = {}
    for verdict in flatten_verdicts(verdicts):
        for guarantee, answer in verdict.guarantees.items():
            answers[guarantee] = pick_worst_result([answer, answers.get(guarantee, "valid")])
    return answers


def withdraw_result(verdict: Verdict, reason: str) -> Verdict:
    """Withdraw the result of a verdict, for all of its guarantees."""
    guarantees: dict[str, Answer] = dict.fromkeys(verdict.guarantees, "unknown")
    return msgspec.structs.replace(verdict, answer="unknown", reason=reason, guarantees=guarantees, unlisted={})


Outcome = Literal["valid", "violation", "inconclusive", "untested", "infrastructure", "harness"]
"""The outcome of a whole run. The last two mean that the environment or splitbrain itself failed."""
FAILED: Final = ("infrastructure", "harness")
"""The outcomes of runs that could not be completed."""


def are_enough_decided(decided: int, runs: int) -> bool:
    """Whether a series of runs is conclusive: at least half of them must be valid or a violation.

    >>> are_enough_decided(4, 8), are_enough_decided(1, 8), are_enough_decided(0, 0)
    (True, False, False)
    """
    return decided > 0 and 2 * decided >= runs


EXIT_CODES: Final[dict[Outcome, int]] = {
    "valid": 0,
    "violation": 1,
    "inconclusive": 2,
    "untested": 2,
    "infrastructure": 255,
    "harness": 255,
}
INTERRUPTED_CODE: Final = 130
"""The exit code of a run that a user interrupted before it showed a violation."""
