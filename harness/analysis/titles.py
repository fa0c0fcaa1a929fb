"""Names what the failovers of a run did to its registers: a split brain, or lost writes.

To the linearizability checker, both are stale reads. A title changes no verdict: it heads the report of a violation on
the same keys. Lost writes that violate no checked guarantee become a note.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from splitbrain.base.memory import gc_paused
from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.checkers.core.protocol import REGISTER_MODELS
from splitbrain.checkers.durability.checker import Durability
from splitbrain.harness.analysis.exemptions import CheckedRun
from splitbrain.harness.analysis.findings import EARLY
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS, Op
from splitbrain.observations.failovers import Failover, list_failovers
from splitbrain.observations.servers import ONE_LEADER
from splitbrain.verdicts.result import STANDALONE, CoverageGap, Finding, GuaranteeRow, RequirementResult, Title
from splitbrain.verdicts.verdict import AnomalyKind, Symptom, SymptomCase, flatten_verdicts
from splitbrain.workloads.read_back import is_write_once_key

LOST_WRITES: Final = replace(next(kind for kind in COMMON_KINDS if kind.name == "lost-write"), breaks="")
SPLIT_BRAIN: Final = AnomalyKind(
    name="split-brain",
    headline="Split brain",
    one="failover left two primaries that acknowledged writes",
    many="failovers left two primaries that acknowledged writes",
    cause="lost write",
)
STANDALONE_MISSES_MIN: Final = 10
STANDALONE_WARNING: Final = CoverageGap(
    "No node returned a key that another node had created. The servers may not have formed a cluster:"
    " check their arguments and their logs.",
    "Read the servers' logs, under nodes/ in the run's directory.",
    is_tolerated=True,
    rule=STANDALONE,
    is_warning=True,
)


class _Success(NamedTuple):
    """A successful operation: the index of its invocation, and its completion."""

    invoke: int
    completion: Op


class _Registers:
    """The successful operations of a history.

    Attributes:
        writes: The writes and compare-and-sets, in the order of their completions.
        reads: The same for the reads of each write-once key.
    """

    @gc_paused()
    def __init__(self, history: History) -> None:
        self.writes: list[_Success] = []
        self.reads: dict[Any, list[_Success]] = defaultdict(list)
        invocations: dict[int | str, int] = {}
        for event in history.events:
            if event.type == "invoke":
                invocations[event.process] = event.index
            elif event.type == "ok" and isinstance(event.key, str):
                if event.f != "read":
                    self.writes.append(_Success(invocations[event.process], event))
                elif is_write_once_key(event.key):
                    self.reads[event.key].append(_Success(invocations[event.process], event))

    def list_writes(self, start_index: int, end_index: int) -> list[_Success]:
        """List the writes that began and ended between two events."""
        first = bisect_left(self.writes, start_index, key=lambda write: write.completion.index)
        last = bisect_left(self.writes, end_index, key=lambda write: write.completion.index)
        return [write for write in self.writes[first:last] if write.invoke > start_index]

    def list_misses(self, write: _Success) -> list[_Success]:
        """List the reads of a write-once key since it was acknowledged, and last returned."""
        if not is_write_once_key(write.completion.key):
            return []
        misses: list[_Success] = []
        for read in self.reads[write.completion.key]:
            if read.completion.value is not None:
                misses = []
            elif read.invoke > write.completion.index:
                misses.append(read)
        return misses


def find_titles(run: CheckedRun, findings: Sequence[Finding]) -> tuple[list[Title], list[str]]:
    """Return the titles of a run's violation, split brain first, and notes on what the titles leave out."""
    history = run.history
    if not run.faults or run.plan.nodes == 1 or history.header.model not in REGISTER_MODELS:
        return [], []
    registers = _Registers(history)
    notes: list[str] = []
    titles = []
    split_brain, split_keys = _find_split_brain(history, registers)
    if title := _make_title(run, findings, split_brain, split_keys):
        titles.append(title)
        notes += _describe_lasting_claims(run)
    if all(verdict.checker != Durability.info.name for verdict in run.verdicts):  # else it reports the loss itself
        loss = _find_loss(history, registers)
        if title := _make_title(run, findings, loss, {case.key for case in loss.cases}):
            titles.append(title)
        elif loss.cases:
            count = LOST_WRITES.describe_count(len(loss.cases), loss.out_of)
            notes.append(f"At least {count}. To make that a violation, add durability to --check.")
    return titles, notes


def mention_loss(row: GuaranteeRow, titles: Sequence[Title]) -> GuaranteeRow:
    """Mention lost writes in the durability row. That title exists only if durability was not checked."""
    if row.guarantee == "durability" and any(title.symptom.kind == LOST_WRITES for title in titles):
        return replace(row, detail=f"{row.detail} The other checks found lost writes.")
    return row


def warn_of_standalone_servers(run: CheckedRun, findings: Sequence[Finding]) -> Iterator[RequirementResult]:
    """Yield a warning if the findings may only show that the servers never formed a cluster."""
    if findings and run.history.header.model in REGISTER_MODELS and _look_standalone(_Registers(run.history)):
        yield RequirementResult(name="cluster", gaps=(STANDALONE_WARNING,))


def _look_standalone(registers: _Registers) -> bool:
    """Whether the writes of several nodes were read on other nodes, and never found there."""
    missed_writers = []
    for write in registers.writes:
        for read in registers.reads.get(write.completion.key, ()):
            if read.completion.node == write.completion.node:
                continue
            if read.completion.value is not None:
                return False
            missed_writers.append(write.completion.node)
    return len(missed_writers) >= STANDALONE_MISSES_MIN and len(set(missed_writers)) > 1


def _describe_lasting_claims(run: CheckedRun) -> Iterator[str]:
    """Yield a note if several nodes still claimed to be the leader when the recovery time was over."""
    probes = () if run.servers is None else run.servers.probes
    for result in probes:
        if result.probe == ONE_LEADER and result.ending == "timed out":
            claims = run.plan.name_services(result.problem)
            yield f"There was still a split brain {result.waited_s:.0f} s after the last fault: {claims}."


def _find_loss(history: History, registers: _Registers) -> Symptom:
    """Find the write-once keys that all their final reads miss. On other keys, the next write hides a loss."""
    end_index = len(history.events)
    final_index = next((op.index for op in history.fault_events if op.f == FINAL_READS), end_index)
    failovers = list_failovers(history.fault_events)
    cases = []
    for write in registers.writes:
        misses = registers.list_misses(write)
        key = write.completion.key
        final_reads = [read for read in registers.reads[key] if read.invoke > final_index] if misses else []
        if final_reads and final_reads[0] in misses:
            # A follower's miss may be only a stale read, so it is a poor example.
            miss = next((read for read in misses if _is_from_successor(read, failovers)), final_reads[0])
            cases.append(SymptomCase(miss.invoke, write.invoke, key=key, value=write.completion.value))
    return Symptom(
        kind=LOST_WRITES,
        cases=tuple(cases),
        out_of=len(registers.writes),
        shows_missing_value=True,
        summary="$earlier_client's write of $value to $name was acknowledged. $delay it was gone.",
        ending=". $value is gone.",
    )


def _is_from_successor(read: _Success, failovers: Sequence[Failover]) -> bool:
    count = bisect_left(failovers, read.invoke, key=lambda failover: failover.start_index)
    return count > 0 and failovers[count - 1].new == read.completion.node


def _find_split_brain(history: History, registers: _Registers) -> tuple[Symptom, set[Any]]:
    """Return one case for each failover that left two primaries, and the keys that their successors missed."""
    cases = []
    keys: set[Any] = set()
    for failover in list_failovers(history.fault_events):
        misses = list(_list_divergent_writes(failover, registers, failover.end_index or len(history.events)))
        cases += misses[:1]
        keys.update(case.key for case in misses)
    symptom = Symptom(
        kind=SPLIT_BRAIN,
        cases=tuple(cases),
        shows_missing_value=True,
        summary="Two primaries acknowledged writes. The new one never had the old one's write of $value to $name.",
        ending=". The new primary never had $value.",
    )
    return symptom, keys


def _list_divergent_writes(failover: Failover, registers: _Registers, end_index: int) -> Iterator[SymptomCase]:
    """Yield the writes that the old leader acknowledged after its successor's first, and that the successor never had.

    An old leader that has stepped down may forward writes, but then its successor has them.
    """
    writes = registers.list_writes(failover.start_index, end_index)
    rival = next((write for write in writes if write.completion.node == failover.new), None)
    if rival is None:
        return
    for write in writes:
        is_late = write.completion.node == failover.old and write.invoke > rival.completion.index
        if not is_late or not is_write_once_key(write.completion.key):
            continue
        reads = [read for read in registers.reads[write.completion.key] if read.completion.node == failover.new]
        misses = [read for read in reads if write.completion.index < read.invoke < end_index]
        if misses and all(read.completion.value is None for read in reads):
            yield SymptomCase(
                misses[0].invoke, write.invoke, rival.invoke, write.completion.key, write.completion.value
            )


def _make_title(run: CheckedRun, findings: Sequence[Finding], symptom: Symptom, keys: set[Any]) -> Title | None:
    """Make a symptom the title of a finding on one of its keys. It must not hide a crash or another bug."""
    if not keys or not findings or findings[0].kind.cause == "corruption":
        return None
    for finding in findings:
        if finding.is_unclear or finding.reason == EARLY or keys.isdisjoint(_list_keys(run, finding)):
            continue
        titled = replace(
            finding, kind=symptom.kind, count=len(symptom.cases), out_of=symptom.out_of, at_least=bool(symptom.out_of)
        )
        if explanation := run.explain(titled):
            titled = replace(titled, **explanation._asdict())
        if titled.guaranteed == findings[0].guaranteed:
            return Title(finding=titled, symptom=symptom)
    return None


def _list_keys(run: CheckedRun, finding: Finding) -> Iterator[str]:
    """Yield the keys of a finding's anomalies, including those that have no example."""
    name = finding.kind.name
    yield from (str(anomaly.key) for anomaly in run.anomalies if anomaly.name == name)
    for verdict in flatten_verdicts(run.verdicts):
        yield from (str(run.history.events[index].key) for index in verdict.unlisted.get(name, ()))
