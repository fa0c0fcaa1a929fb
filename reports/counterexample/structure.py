"""Defines the counterexample of a run as data: what `counterexample.json` holds, and what every report renders.

Times are nanoseconds since the first event of the history, as in `Op.time`; None where the history has no times. An
operation is named by the index of its invocation event, as in `Anomaly.ops`. Every text is sanitized: it holds no
control character, so a terminal may show it as it is (HTML still has to be escaped). Objects (`keys`, `key`) are values
as they are in the history.

The counterexample says only what history, verdicts and node logs show. Where they show nothing, a field has its default
value, and is left out of the file.

`docs/reference/counterexample.schema.json` is made from these types.
"""

from __future__ import annotations

from typing import Any, Literal

import msgspec

from splitbrain.reports.text import format_json
from splitbrain.verdicts.fault_facts import Family
from splitbrain.verdicts.result import GuaranteeRow

Form = Literal[
    "fault", "healed", "election", "deletion", "snapshot", "exit", "restart", "upgrade", "group", "operation", "audit"
]
State = Literal["leader", "replaced", "follower"]


class LogLine(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of a node's log.

    Attributes:
        node: the node that wrote it.
        file: relative to `nodes/`.
        line: counted from 1.
        text: the line, shortened.
        is_time_ambiguous: whether the node's skewed clock makes its time ambiguous.
    """

    node: str
    file: str
    line: int
    text: str
    is_time_ambiguous: bool = False

    @property
    def marked_text(self) -> str:
        """The text for a list of log lines by time."""
        return f"[time ambiguous] {self.text}" if self.is_time_ambiguous else self.text


class Step(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """One numbered step of the counterexample.

    Attributes:
        number: from 1; the picture marks the step with the same number.
        time_ns: when it happened, or began.
        stop_ns: when it ended, if it lasted.
        form: what event type it is; "group" for a step that counts several events.
        text: one or two sentences.
        nodes: the nodes involved, with the acting one first.
        operation: the operation that the line describes.
        fault: the id of the fault that the line describes, as in `FaultEvidence.fault`.
        decisive: whether a client or an audit sees here that something is wrong. It is true for at most one step.
        log: the server's own line that shows it.
    """

    number: int
    time_ns: int | None
    form: Form
    text: str
    stop_ns: int | None = None
    nodes: tuple[str, ...] = ()
    operation: int | None = None
    fault: str = ""
    decisive: bool = False
    log: LogLine | None = None


class CounterexampleOperation(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """An operation of the example.

    Attributes:
        index: the index of its invocation event.
        moment: the number of the line that describes it; 0 if none does.
        client: such as "p5".
        name: such as "T1", for a transaction that the counterexample names; else "".
        text: in a few words: "write 1543", "read: nothing".
        status: "ok", "fail", "info", or "running" when no response was recorded.
        node: the node that responded, "" when unknown.
        start_ns, stop_ns: from the invocation to the response; stop is None when the outcome is unknown.
        start_event, stop_event: the same as event indices, for histories without times.
        decisive: whether it reveals the anomaly.
        is_source: whether it only shows where a value came from.
        lines: the lines of its events in a file of Jepsen; empty for any other history.
    """

    index: int
    client: str
    text: str
    status: str
    start_event: int
    moment: int = 0
    name: str = ""
    node: str = ""
    start_ns: int | None = None
    stop_ns: int | None = None
    stop_event: int | None = None
    decisive: bool = False
    is_source: bool = False
    lines: tuple[int, ...] = ()


class CycleLink(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Why one transaction comes before another, in a cycle.

    Attributes:
        source, target: names of transactions, "T1".
        kind: "wr", "ww", "rw", "so" (same session), "rt" (real time) or "cm" (forced by a third transaction).
        text: the reason in words.
        key: the object that it is about.
    """

    source: str
    target: str
    kind: str
    text: str
    key: Any = None


class RoleSpan(msgspec.Struct, frozen=True, omit_defaults=True):
    """An interval in which a node had a role.

    Attributes:
        state: "replaced" is a node that still acts as leader although another one leads a newer generation.
        start_ns, stop_ns: stop is the end of the run for the last span.
        generation: of its leadership, or of the leader that it follows; 0 when the log does not say.
        is_time_ambiguous: whether the node's skewed clock makes its start or its end ambiguous.
        is_inferred: whether the harness guessed the leader, because the system does not name it.
    """

    state: State
    start_ns: int
    stop_ns: int
    generation: int = 0
    is_time_ambiguous: bool = False
    is_inferred: bool = False


class NodeFault(msgspec.Struct, frozen=True, omit_defaults=True):
    """An interval in which a verified fault hit a node.

    Attributes:
        condition: "cut off", "paused", "off" (killed, or without power), or the kind of any other fault.
        start_ns, stop_ns: stop is None when the fault was never healed.
        fault: the id of the fault, or "upgrade".
        family: decides how it is drawn.
    """

    condition: str
    start_ns: int
    stop_ns: int | None
    fault: str
    family: Family = "other"


class LogMark(msgspec.Struct, frozen=True, omit_defaults=True):
    """An event in a node's log.

    Attributes:
        form: "deleted" (entries of its log), "candidate" (it stands for election), "started" or "error".
        time_ns: when it happened.
        count: how many entries the node deleted.
        log: the line that shows it.
    """

    form: str
    time_ns: int
    count: int = 0
    log: LogLine | None = None


class VersionSpan(msgspec.Struct, frozen=True):
    """An interval in which a node ran one version, in a run with a rolling upgrade.

    Attributes:
        version: as the node reported it; if it reports none, its image, or "old" and "new".
        start_ns, stop_ns: stop is the end of the run for the last span.
        is_proven: false if the node was started as this version, but never reported it.
    """

    version: str
    start_ns: int
    stop_ns: int
    is_proven: bool


class NodeRow(msgspec.Struct, frozen=True, omit_defaults=True):
    """One node over the whole run.

    Attributes:
        node: its name.
        roles: by time and without overlap; empty when nothing is known.
        troubles: the faults that hit it; they may overlap.
        marks: the events in its log, by time.
        place: its position in the counterexample's picture, from 1; 0 if the counterexample does not involve it.
        versions: by time; empty unless the run has a rolling upgrade.
        service: the name of its service, if services have roles.
    """

    node: str
    roles: tuple[RoleSpan, ...] = ()
    troubles: tuple[NodeFault, ...] = ()
    marks: tuple[LogMark, ...] = ()
    place: int = 0
    versions: tuple[VersionSpan, ...] = ()
    service: str = ""


class Why(msgspec.Struct, frozen=True, omit_defaults=True):
    """Whether the violation is a bug, or expected in this configuration.

    Attributes:
        guaranteed: whether the guarantee holds in this configuration under these faults; then the anomaly is a bug.
        text: one sentence.
        reason: the system's own reason why the guarantee holds or does not.
        option: the setting that gives the guarantee up, such as "--replication async".
        remedy: the setting that would keep the guarantee.
        is_unclear: whether the anomaly is neither a bug nor expected.
    """

    guaranteed: bool
    text: str
    reason: str = ""
    option: str = ""
    remedy: str = ""
    is_unclear: bool = False


class GroupPart(msgspec.Struct, frozen=True, omit_defaults=True):
    """The anomalies of a group that happened under the same circumstances.

    Attributes:
        count: how many there are.
        text: the circumstances, such as "acknowledged by n1 while it was partitioned".
        fault: the id of the fault, if any.
        start_ns, stop_ns: when the first and the last of them happened.
    """

    count: int
    text: str
    fault: str = ""
    start_ns: int | None = None
    stop_ns: int | None = None


class AnomalyGroup(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Anomalies of one type: what a reader would treat as one finding.

    Attributes:
        name: the anomaly type: "lost-write".
        guarantee: the guarantee that they break.
        checker: the checker that found them.
        count: how many there are.
        at_least: whether there may be more.
        limit: why the history may have more than the checker located, as a clause; "" if it located all.
        headline: the headline of a run whose worst finding this is: "Lost writes".
        text: a summary: "856 of 2,923 acknowledged writes are gone".
        phrase: the words of the summary after the count.
        guarantees: the names under which a system may guarantee that this does not happen, the most exact first.
        cause: what all of them have in common: "all acknowledged by a leader that was partitioned"; "" for nothing.
        more: what else is known: "another 825 were deleted, but later writes cover them".
        keys: the objects concerned, as far as they are known.
        parts: the same anomalies by node state; their counts add up to the number that is known in detail.
        ops: the decisive operation of each anomaly, the verdict's examples first.
        density: how many of the operations that are known in detail happened in each hundredth of the run.
    """

    name: str
    guarantee: str
    checker: str
    count: int = 0
    headline: str = ""
    text: str = ""
    phrase: str = ""
    guarantees: tuple[str, ...] = ()
    at_least: bool = False
    limit: str = ""
    cause: str = ""
    more: str = ""
    keys: tuple[Any, ...] = ()
    parts: tuple[GroupPart, ...] = ()
    ops: tuple[int, ...] = ()
    density: tuple[int, ...] = ()


class Counterexample(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """What happened in a run.

    Attributes:
        schema: version of this layout.
        headline: the finding in a few words; for a run without one, "No anomalies found" or the main coverage gap.
        summary: the next line: what one client experienced; "" when the counterexample has no example.
        moments: the numbered lines, by time, at most nine.
        context_ns: from the last evidence that all was well until the damage showed; None without a finding or times.
        conclusion: one sentence that ends the counterexample; "" when the decisive step says what is wrong.
        explanation: the deciding facts and the faults that no step shows.
        operations: the example's operations, by time.
        links: for a cycle of transactions, why each comes before the next.
        nodes: a row for each node of the cluster.
        why: what the configuration does not guarantee, or that this is a bug; None when the system does not say.
        tried: what experiments showed about the cause, as sentences; empty if none were made.
        forced_kills: a sentence for each kill that was no fault of the plan, such as at the end of a slow stop.
        exchanges: the HTTP request and response of each step that has them, shortened and redacted.
        disturbed: the exchanges with dependencies that faults disturbed nearest to the example.
        warnings: what is no violation but needs attention, such as a service that crashed during a fault.
        groups: all anomalies by type, the most serious first.
        guarantees: one result for each guarantee that was requested, checked or left out.
        untested: what never happened, in sentences.
    """

    schema: int = 2
    headline: str
    summary: str = ""
    moments: tuple[Step, ...] = ()
    context_ns: tuple[int, int] | None = None
    conclusion: str = ""
    explanation: str = ""
    operations: tuple[CounterexampleOperation, ...] = ()
    links: tuple[CycleLink, ...] = ()
    nodes: tuple[NodeRow, ...] = ()
    why: Why | None = None
    tried: tuple[str, ...] = ()
    forced_kills: tuple[str, ...] = ()
    exchanges: tuple[str, ...] = ()
    disturbed: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    groups: tuple[AnomalyGroup, ...] = ()
    guarantees: tuple[GuaranteeRow, ...] = ()
    untested: tuple[str, ...] = ()

    @property
    def witness(self) -> tuple[CounterexampleOperation, ...]:
        """The operations that show the anomaly, without the sources of their values."""
        return tuple(operation for operation in self.operations if not operation.is_source)

    def to_json(self) -> bytes:
        """Encode the counterexample as canonical JSON: equal runs give equal bytes."""
        return msgspec.json.format(format_json(self).encode(), indent=1)
