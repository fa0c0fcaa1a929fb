"""Re-checks verdicts on session guarantees, PRAM and causal consistency.

Definition (Terry et al., "Session guarantees for weakly consistent replicated data", 1994). The writes have an order.
Each read sees some of them, and returns the last of these on its key. The four guarantees say which it must see:

    read-your-writes     a read sees the earlier writes of its session
    monotonic-reads      a read sees what the earlier reads of its session saw
    monotonic-writes     a write follows the earlier writes of its session, and who sees it sees them too
    writes-follow-reads  a write follows what the earlier reads of its session saw, and who sees it sees that too

PRAM is the first three, and causal consistency is all four (Brzeziński et al., "From session causality to causal
consistency", 2004). A certificate says which variant was checked; see `_SessionDefinition`.

    valid     in the order of writes that the certificate names, every read returned the last write of its key that it
              had to see, and the order respects sessions, versions and real time as far as the definition asks for that
    invalid   the steps of every anomaly hold and form a cycle: each says that one write comes before another
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import pairwise
from typing import Any, Final

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.accesses import Accesses, TracedAccess, accesses_of
from splitbrain.checkers.certificates.events import NEVER, group, json_of, operations, select, timeline
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict

READ_YOUR_WRITES: Final = "read-your-writes"
MONOTONIC_READS: Final = "monotonic-reads"
MONOTONIC_WRITES: Final = "monotonic-writes"
WRITES_FOLLOW_READS: Final = "writes-follow-reads"
ALL_GUARANTEES: Final = {READ_YOUR_WRITES, MONOTONIC_READS, MONOTONIC_WRITES, WRITES_FOLLOW_READS}
GUARANTEES_OF_LEVEL: Final = {
    "pram": {READ_YOUR_WRITES, MONOTONIC_READS, MONOTONIC_WRITES},
    "causal-convergent": ALL_GUARANTEES,
    "causal": ALL_GUARANTEES,
}


def verify_sessions(history: History, verdict: Verdict) -> Checks:
    """Check the order of writes, or each anomaly."""
    accesses = accesses_of(history)
    if verdict.answer == "valid":
        return [partial(_check_valid, accesses, set(verdict.guarantees), verdict.certificate)]
    return [partial(_check_anomaly, history, accesses, anomaly) for anomaly in verdict.anomalies]


@dataclass(frozen=True)
class _SessionDefinition:
    """The variant of the definition that a certificate is about.

    Attributes:
        guarantees: Some of the four.
        order: "convergent": all sessions share one order of writes. "real-time": it also respects real time.
            "weak": each session has an order of its own.
        per_key: Whether the guarantees relate only operations on the same key.
    """

    guarantees: frozenset[str]
    order: str
    per_key: bool


def _parse_definition(certificate: Mapping[str, Any]) -> _SessionDefinition:
    asked = certificate["asked"]
    guarantees = frozenset(asked["guarantees"])
    is_known = guarantees <= ALL_GUARANTEES and asked["order"] in ("real-time", "convergent", "weak")
    if not is_known or not isinstance(asked["per_key"], bool):
        raise ValueError("it asks for unknown guarantees")
    return _SessionDefinition(guarantees=guarantees, order=asked["order"], per_key=asked["per_key"])


# ── valid: an order of writes that explains every read ───────────────────────────────────────────────────────────────


def _check_valid(accesses: Accesses, claimed: set[str], certificate: Mapping[str, Any]) -> str:
    """Check that a certificate shows the `claimed` guarantees and levels."""
    definition = _parse_definition(certificate)
    needed: set[str] = set()
    for name in claimed:
        needed |= GUARANTEES_OF_LEVEL.get(name, {name})
    if definition.guarantees != needed:
        return "its certificate is about other guarantees."
    for op in accesses.by_index.values():
        if not op.wrote and not op.traced:
            return f"no single write explains the read {op.invoke}."

    is_causal = claimed == {"causal"}  # which, unlike causal convergence, needs no order of concurrent writes
    if certificate["by"] == "closure" and is_causal:
        positions = {index: position for position, index in enumerate(accesses.by_index)}
        return _SessionReplay(accesses, definition, positions).check_without_order()
    if certificate["by"] == "versions":
        return _check_version_order(accesses, definition)
    if certificate["by"] == "orders" and definition.order == "weak":
        return _check_order_per_session(accesses, definition, certificate["orders"])
    return _check_order(accesses, definition, certificate["order"], must_match_versions=not is_causal)


def _check_version_order(accesses: Accesses, definition: _SessionDefinition) -> str:
    """Check the order that the versions give to the writes."""
    if accesses.by_key.keys() - accesses.versioned:
        return "the versions are missing or contradict each other."
    writes = [op for op in accesses.by_index.values() if op.wrote and op.version is not None]
    writes.sort(key=lambda write: write.version or ())
    # These two do not relate writes of different keys, and per-key orders that respect real time can be merged.
    if definition.guarantees <= {READ_YOUR_WRITES, MONOTONIC_READS}:
        definition = replace(definition, per_key=True)
    return _check_order(accesses, definition, [write.invoke for write in writes])


def _check_order_per_session(accesses: Accesses, definition: _SessionDefinition, pairs: Sequence[Any]) -> str:
    """Check pairs (session, order), each against the reads of that session."""
    orders = {json_of(session): order for session, order in pairs}
    readers = {json_of(op.operation.session) for op in accesses.by_index.values() if not op.wrote}
    for session in readers:
        if problem := _check_order(accesses, definition, orders[session], only_session=session):
            return problem
    return ""


def _check_order(
    accesses: Accesses,
    definition: _SessionDefinition,
    order: Sequence[int],
    *,
    only_session: bytes | None = None,
    must_match_versions: bool = True,
) -> str:
    """Check that an order of writes explains the reads of all sessions, or of the one whose JSON text is given."""
    ops = accesses.by_index
    positions = {index: position for position, index in enumerate(order)}
    if len(positions) < len(order) or not all(ops[index].wrote for index in order):
        return "the order names a write twice, or an operation that is not a write."

    acknowledged = {op.invoke for op in ops.values() if op.wrote and op.response != NEVER}
    returned = {op.source.invoke for op in ops.values() if op.source is not None}
    missing = (acknowledged | returned) - positions.keys()
    if missing:
        return f"the order leaves out the write {min(missing)}."

    if must_match_versions:
        writes = (ops[index] for index in order)
        versions = group((write.key, write.version) for write in writes if write.version is not None)
        for of_key in versions.values():
            if any(earlier >= later for earlier, later in pairwise(of_key)):
                return "the order is not that of the versions."
    return _SessionReplay(accesses, definition, positions).check_with_order(only_session)


class _SessionReplay:
    """Follows every session event by event, with the exact set of writes that it has to see.

    A set of writes is an integer with one bit per write. The bit is the write's position in the order, so
    `writes >= bit` means that the set has this write or a later one. Example: 0b101 has the first and the third write.

    Where there is no order, each write has a second, higher bit, which marks it as overwritten: the set has another
    write of its key that has seen it.

    Attributes:
        writes_of_key: The set of all writes of each key.
        implied: For each write, the set of other writes that a reader of it must see too.
        overwritten_shift: How far the second bit is from the first; 0 if it is not used.
    """

    def __init__(self, accesses: Accesses, definition: _SessionDefinition, positions: Mapping[int, int]) -> None:
        self.accesses = accesses
        self.definition = definition
        self.positions = positions
        self.writes_of_key = defaultdict[bytes, int](int)
        for op in accesses.by_index.values():
            if op.wrote:
                self.writes_of_key[op.key] |= self._bit(op)
        self.implied: dict[int, int] = {}
        self.overwritten_shift = 0

    def check_with_order(self, only_session: bytes | None) -> str:
        """Check that each write comes after those that it must follow, and each read returned the last that it saw."""
        self._reach_fixpoint()
        acknowledged = 0
        for op, is_end, required in self._follow_sessions():
            checkpoint()
            if op.wrote and is_end:
                acknowledged |= self._bit(op)
            elif op.wrote:
                if self.definition.order == "real-time":
                    required |= acknowledged
                if self.definition.per_key:
                    required &= self.writes_of_key[op.key]
                if op.invoke in self.positions and required >= self._bit(op):
                    return f"the write {op.invoke} does not come after all that it has to follow."
            elif only_session is None or only_session == json_of(op.operation.session):
                # Every write is newer than the initial value.
                first_newer = 1 if op.source is None else self._bit(op.source) << 1
                if (required & self.writes_of_key[op.key]) >= first_newer:
                    return f"the read {op.invoke} returned something older than it had to see."
        return ""

    def check_without_order(self) -> str:
        """Check that no read returned what its session knew to be overwritten."""
        self.overwritten_shift = len(self.positions)
        self._reach_fixpoint()
        for op, _, required in self._follow_sessions():
            if op.wrote:
                continue
            if op.source is None:
                forbidden = self.writes_of_key[op.key]  # any write overwrites the initial value
            else:
                forbidden = self._bit(op.source) << self.overwritten_shift
            if required & forbidden:
                return f"the read {op.invoke} returned what its session knew to be overwritten."
        return ""

    def _bit(self, write: TracedAccess | None) -> int:
        """The set with only this write; empty for the initial value, and for a write that is not in the order."""
        if write is None or write.invoke not in self.positions:
            return 0
        return 1 << self.positions[write.invoke]

    def _with_implied(self, write: TracedAccess | None) -> int:
        """The set with a write, and all writes that a reader of it must see too."""
        if write is None:
            return 0
        past = self.implied.get(write.invoke, 0)
        if self.overwritten_shift:
            overwritten = past & self.writes_of_key[write.key]
            past |= overwritten << self.overwritten_shift
        return past | self._bit(write)

    def _reach_fixpoint(self) -> None:
        """Without real time, a read may be listed before its write. Replay until `implied` stops growing."""
        if self.accesses.timed:
            return
        before = None
        while before != self.implied:
            checkpoint()
            before = dict(self.implied)
            for _ in self._follow_sessions():
                pass

    def _follow_sessions(self) -> Iterator[tuple[TracedAccess, bool, int]]:
        """Yield (access, whether this is its end, a set of writes), in the order of events.

        A write begins with the set that it directly follows, and ends with the empty set. A read is yielded only at
        its end, with the set that it must see.
        """
        guarantees = self.definition.guarantees
        ops = self.accesses.by_index.values()
        # By session, or by session and key: what it wrote, and what it read, both with the writes that these imply.
        written = defaultdict[Any, int](int)
        read = defaultdict[Any, int](int)
        precedes_next_write = defaultdict[Any, int](int)
        required_by_open_read: dict[int, int] = {}
        readers_left = Counter(op.source.invoke for op in ops if op.source is not None)

        for index, op in timeline(ops):
            session = (op.operation.session, op.key if self.definition.per_key else b"")
            is_end = index != op.invoke
            if op.wrote and not is_end:
                past = self.implied.get(op.invoke, 0)
                if MONOTONIC_WRITES in guarantees:
                    past |= written[session]
                if WRITES_FOLLOW_READS in guarantees:
                    past |= read[session]
                self.implied[op.invoke] = past
                yield op, False, precedes_next_write[session]
            elif op.wrote:
                written[session] |= self._with_implied(op)
                if MONOTONIC_WRITES in guarantees:
                    precedes_next_write[session] |= self._bit(op)
                yield op, True, 0
                self._forget_if_unused(op, index, readers_left)
            elif not is_end:
                required = 0
                if READ_YOUR_WRITES in guarantees:
                    required |= written[session]
                if MONOTONIC_READS in guarantees:
                    required |= read[session]
                required_by_open_read[op.invoke] = required
            else:
                seen = self._with_implied(op.source)
                read[session] |= seen
                if WRITES_FOLLOW_READS in guarantees:
                    precedes_next_write[session] |= self._bit(op.source)
                yield op, True, required_by_open_read.pop(op.invoke) | seen
                if op.source is not None:
                    readers_left[op.source.invoke] -= 1
                    self._forget_if_unused(op.source, index, readers_left)

    def _forget_if_unused(self, write: TracedAccess, now: int, readers_left: Mapping[int, int]) -> None:
        """Save memory: the sets are large, and with real time the history is replayed only once."""
        if self.accesses.timed and write.response <= now and not readers_left[write.invoke]:
            del self.implied[write.invoke]


# ── invalid: a value that nobody wrote, or steps that form a cycle ───────────────────────────────────────────────────

_HOPS_FROM_READS: Final = ("returned", "own-write", "earlier-read")
_GUARANTEE_OF_HOP: Final = {
    "own-write": READ_YOUR_WRITES,
    "earlier-read": MONOTONIC_READS,
    "earlier-write": MONOTONIC_WRITES,
    "read-before": WRITES_FOLLOW_READS,
}


def _check_anomaly(history: History, accesses: Accesses, anomaly: Anomaly) -> str:
    if anomaly.culprit not in anomaly.ops:
        return "the culprit is not among its operations."
    if anomaly.rule in ("stale-read", "write-cycle"):
        return _WriteCycle(accesses, anomaly).check(anomaly.certificate["steps"])
    read = accesses.by_index[anomaly.certificate["read"]]
    if _classify_read(history, accesses, read) != anomaly.rule:
        return f"{read.invoke} is no {anomaly.rule}."
    return ""


def _classify_read(history: History, accesses: Accesses, read: TracedAccess) -> str:
    """The rule that a read breaks if no write can explain its value; otherwise ""."""
    if read.wrote or read.traced or read.writers:
        return ""
    if (read.key, read.value) in accesses.writes_of:
        return "future-read"
    for op in select(operations(history), "write", "cas", kinds=["fail"]):
        value = op.argument if op.f == "write" else op.argument[1]
        if op.key == read.key and json_of(value) == read.value:
            return "aborted-read"
    return "garbage-read"


class _WriteCycle:
    """The steps of one anomaly. A step says that the write `before` must precede the write `after`, by a rule:

    initial      `before` is None, which stands for the write of the initial value
    sees         `read` returned `after`, although by `path` it must see `before`, a write of the same key
    version      both write one key, and `before` has the lower version
    real-time    `before` ended before `after` began
    session      `before` is an earlier write of the same session
    read-before  `read`, an earlier read of the same session as `after`, returned `before`
    causal       by `path`, whoever sees `after` must see `before`
    """

    def __init__(self, accesses: Accesses, anomaly: Anomaly) -> None:
        self.ops = accesses.by_index
        self.definition = _parse_definition(anomaly.certificate)
        self.is_causal = anomaly.guarantee == "causal"

    def check(self, steps: Sequence[Mapping[str, Any]]) -> str:
        """Describe why the steps do not form a cycle, or return ""."""
        if not steps:
            return "there is no step."
        for step, following in pairwise([*steps, steps[0]]):
            if step["after"] != following["before"] or step["before"] == step["after"]:
                return f"the step to {step['after']} and the next do not meet."
        for step in steps:
            if not self._holds(step):
                return f"{step['before']} need not come before {step['after']}."
        readers = {self.ops[step["read"]].operation.session for step in steps if step["rule"] == "sees"}
        if self.definition.order == "weak" and len(readers) > 1:
            return "it uses the reads of several sessions, each of which has an order of its own."
        return ""

    def _holds(self, step: Mapping[str, Any]) -> bool:
        rule = step["rule"]
        after = None if step["after"] is None else self.ops[step["after"]]
        if step["before"] is None:
            return rule == "initial" and after is not None and after.wrote
        before = self.ops[step["before"]]
        if rule == "sees":
            read = self.ops[step["read"]]
            returned_after = read.traced and read.source is after
            return returned_after and read.key == before.key and self._path_leads(read, step["path"], before)

        if after is None:
            return False
        if self.definition.per_key and before.key != after.key:
            return False
        if rule == "version":
            if before.version is None or after.version is None:
                return False
            return before.key == after.key and before.version < after.version
        if rule == "real-time":
            are_writes = before.wrote and after.wrote
            return self.definition.order == "real-time" and are_writes and before.response < after.invoke
        if rule == "session":
            return self._follow_hop(after, ["earlier-write", step["before"]]) is before
        if rule == "read-before":
            return self._follow_hop(after, ["read-before", step["before"], step["read"]]) is before
        if rule == "causal":
            return self.is_causal and self._path_leads(after, step["path"], before)
        return False

    def _path_leads(self, start: TracedAccess, path: Sequence[Sequence[Any]], write: TracedAccess) -> bool:
        """Whether a path of one or more hops leads from an operation to a write that it must see."""
        here = start
        for position, hop in enumerate(path):
            if position > 0 and hop[0] in _HOPS_FROM_READS:
                return False  # every hop ends at a write
            there = self._follow_hop(here, hop)
            if there is None:
                return False
            here = there
        return len(path) > 0 and here is write

    def _follow_hop(self, here: TracedAccess, hop: Sequence[Any]) -> TracedAccess | None:
        """Follow a hop from an operation to a write that it must see; None if the hop does not hold.

        A hop is [rule, write], or [rule, write, a read that returned it].
        """
        rule = hop[0]
        write = self.ops[hop[1]]
        via = self.ops[hop[2]] if len(hop) > 2 else write
        is_via_read = via is not write
        must_start_at_read = rule in _HOPS_FROM_READS
        if here.wrote == must_start_at_read or not write.wrote:
            return None
        if is_via_read and via.source is not write:
            return None
        if rule == "returned":
            return write if via is here else None

        guarantee = _GUARANTEE_OF_HOP[rule]
        if guarantee not in self.definition.guarantees:
            return None
        if is_via_read != (guarantee in (MONOTONIC_READS, WRITES_FOLLOW_READS)):
            return None
        if self.definition.per_key and via.key != here.key:
            return None
        is_earlier_in_session = via.operation.session == here.operation.session and via.response < here.invoke
        return write if is_earlier_in_session else None
