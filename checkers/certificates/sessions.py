"""Re-checks verdicts on session guarantees, PRAM and causal consistency.

    valid     in the order of writes that the certificate names, every read returned the last write of its key that it
              had to see, and the order respects sessions, versions and real time as far as the definition asks for that
    invalid   the steps of every anomaly hold and form a cycle: each says that one write comes before another

The writes that a read must see are a bit set: an integer with one bit per write.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise
from typing import Any, Final

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.accesses import Access, Accesses, accesses_of
from splitbrain.checkers.certificates.events import NEVER, group, json_of, operations, select, timeline
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict

RYW, MR, MW, WFR = "read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads"
ALL: Final = {RYW, MR, MW, WFR}
LEVELS: Final = {"pram": {RYW, MR, MW}, "causal-convergent": ALL, "causal": ALL}
"""The guarantees that make up each level."""


def verify_sessions(history: History, verdict: Verdict) -> Checks:
    """Check the order of writes, or each anomaly."""
    accesses = accesses_of(history)
    if verdict.answer == "valid":
        return [lambda: next(_check_valid(accesses, set(verdict.guarantees), verdict.certificate), "")]
    return [partial(_check_anomaly, history, accesses, anomaly) for anomaly in verdict.anomalies]


def _parse_definition(certificate: Mapping[str, Any]) -> Mapping[str, Any]:
    """The definition that was checked: guarantees, order and per_key. Raises ValueError if it is unknown."""
    definition: Mapping[str, Any] = certificate["asked"]
    known = set(definition["guarantees"]) <= ALL and definition["order"] in ("real-time", "convergent", "weak")
    if not known or type(definition["per_key"]) is not bool:
        raise ValueError("it asks for unknown guarantees")
    return definition


# ── valid: an order of writes that explains every read ───────────────────────────────────────────────────────────────


def _check_valid(accesses: Accesses, claimed: set[str], certificate: Mapping[str, Any]) -> Iterator[str]:
    """Why a certificate does not show that the guarantees hold."""
    definition, ops = _parse_definition(certificate), accesses.by_index
    guarantees = set(definition["guarantees"])
    needed = {guarantee for name in claimed for guarantee in LEVELS.get(name, {name})}
    if guarantees != needed:
        yield "its certificate is about other guarantees."
    if untraced := [op.invoke for op in ops.values() if not op.traced and not op.wrote]:
        yield f"no single write explains the read {untraced[0]}."
    if certificate["by"] == "closure" and claimed == {"causal"}:
        positions = {index: position for position, index in enumerate(ops)}
        yield from _Replay(accesses, definition, positions).overwritten()
    elif certificate["by"] == "versions":
        if accesses.by_key.keys() - accesses.versioned:
            yield "the versions are missing or contradict each other."
            return
        known = [op for op in ops.values() if op.wrote and op.version is not None]
        order = [op.invoke for op in sorted(known, key=lambda op: op.version or ())]
        # Only MW and WFR relate writes of different keys. Per-key orders that respect real time can always be merged.
        per_key = definition["per_key"] or guarantees <= {RYW, MR}
        yield from _check_order(accesses, {**definition, "per_key": per_key}, order)
    elif certificate["by"] == "orders" and definition["order"] == "weak":
        orders = {json_of(session): order for session, order in certificate["orders"]}
        for session in {json_of(op.operation.session) for op in ops.values() if not op.wrote}:
            yield from _check_order(accesses, definition, orders[session], session)
    else:
        yield from _check_order(accesses, definition, certificate["order"], by_version=claimed != {"causal"})


def _check_order(
    accesses: Accesses,
    definition: Mapping[str, Any],
    order: Sequence[int],
    session: bytes = b"",
    *,
    by_version: bool = True,
) -> Iterator[str]:
    """Why an order of writes does not explain the reads.

    Args:
        accesses: All reads and writes.
        definition: See `_parse_definition`.
        order: Invocations of writes.
        session: The session whose reads must fit, as JSON; "" for all sessions.
        by_version: Whether the order must agree with the versions.
    """
    ops, positions = accesses.by_index, {index: position for position, index in enumerate(order)}
    if len(positions) < len(order) or not all(ops[index].wrote for index in order):
        yield "the order names a write twice, or an operation that is not a write."
    needed = {op.invoke for op in ops.values() if op.wrote and op.response != NEVER}
    needed |= {op.source.invoke for op in ops.values() if op.source is not None}
    if missing := needed - positions.keys():
        yield f"the order leaves out the write {min(missing)}."
        return
    versions = group((ops[index].key, version) for index in order if (version := ops[index].version) is not None)
    if by_version and any(first >= then for of_key in versions.values() for first, then in pairwise(of_key)):
        yield "the order is not that of the versions."
    yield from _Replay(accesses, definition, positions).problems(session)


class _Replay:
    """Follows every session event by event, with the exact set of writes that it has to see.

    A write's bit is its position in the order, so `writes >= bit` means that the set has this write or a later one.
    Where there is no order, a second bit marks a write as overwritten: another write of its key has seen it.
    """

    def __init__(self, accesses: Accesses, definition: Mapping[str, Any], positions: Mapping[int, int]) -> None:
        self.accesses, self.definition, self.positions = accesses, definition, positions
        self.ryw, self.mr, self.mw, self.wfr = (name in definition["guarantees"] for name in (RYW, MR, MW, WFR))
        self.of_key = defaultdict[bytes, int](int)
        for op in accesses.by_index.values():
            self.of_key[op.key] |= self._bit(op) if op.wrote else 0
        self.implied: dict[int, int] = {}
        """For each write, the other writes that a reader of it must see too."""
        self.replaced_from = 0
        """The position at which the bits for overwritten writes begin; 0 if they are not used."""

    def _bit(self, write: Access | None) -> int:
        return 0 if write is None or write.invoke not in self.positions else 1 << self.positions[write.invoke]

    def _closure(self, write: Access | None) -> int:
        """A write, and all writes that a reader of it must see too."""
        past = 0 if write is None else self.implied.get(write.invoke, 0)
        if write is not None and self.replaced_from:
            past |= (past & self.of_key[write.key]) << self.replaced_from
        return past | self._bit(write)

    def problems(self, session: bytes) -> Iterator[str]:
        """What the order does not explain; see `_check_order`."""
        finished = 0
        self._reach_fixpoint()
        for op, ends, sees in self._events():
            checkpoint()
            bit, of_key = self._bit(op), self.of_key[op.key]
            if op.wrote and ends:
                finished |= bit
            elif op.wrote and bit:
                before = sees | (finished if self.definition["order"] == "real-time" else 0)
                if (before & of_key if self.definition["per_key"] else before) >= bit:
                    yield f"the write {op.invoke} does not come after all that it has to follow."
            elif ends and session in (b"", json_of(op.operation.session)):
                next_newer = max(1, 2 * self._bit(op.source))
                if sees & of_key >= next_newer:
                    yield f"the read {op.invoke} returned something older than it had to see."

    def overwritten(self) -> Iterator[str]:
        """Reads that returned what their session knew to be overwritten, whatever the order of writes."""
        self.replaced_from = len(self.positions)
        self._reach_fixpoint()
        for op, ends, sees in self._events():
            replaced = self.of_key[op.key] if op.source is None else self._bit(op.source) << self.replaced_from
            if ends and not op.wrote and sees & replaced:
                yield f"the read {op.invoke} returned what its session knew to be overwritten."

    def _reach_fixpoint(self) -> None:
        """Without real time, a read may be listed before its write. Replay until `implied` stops growing."""
        before = None
        while not self.accesses.timed and before != self.implied:
            checkpoint()
            before = dict(self.implied)
            for _ in self._events():
                pass

    def _events(self) -> Iterator[tuple[Access, bool, int]]:
        """Yield (access, whether it ends, writes): a starting write's predecessors, or what an ending read must see."""
        ops = self.accesses.by_index.values()
        by_writes, by_reads, direct = (defaultdict[Any, int](int) for _ in range(3))
        required: dict[int, int] = {}
        reads_left = Counter(op.source.invoke for op in ops if op.source is not None)
        for moment, op in timeline(ops):
            session, ends = (op.operation.session, op.key if self.definition["per_key"] else b""), moment != op.invoke
            if op.wrote and not ends:
                past = (by_writes[session] if self.mw else 0) | (by_reads[session] if self.wfr else 0)
                self.implied[moment] = self.implied.get(moment, 0) | past
                yield op, False, direct[session]
            elif not ends:
                required[moment] = (by_writes[session] if self.ryw else 0) | (by_reads[session] if self.mr else 0)
            elif op.wrote:
                by_writes[session] |= self._closure(op)
                direct[session] |= self._bit(op) if self.mw else 0
                yield op, True, 0
            else:
                seen = self._closure(op.source)
                by_reads[session] |= seen
                direct[session] |= self._bit(op.source) if self.wfr else 0
                yield op, True, required.pop(op.invoke) | seen
                reads_left.subtract([] if op.source is None else [op.source.invoke])
            write = op if op.wrote else op.source
            if ends and self.accesses.timed and write and not reads_left[write.invoke] and write.response <= moment:
                del self.implied[write.invoke]  # it isn't needed any more, and these sets are large


# ── invalid: steps that form a cycle ─────────────────────────────────────────────────────────────────────────────────


def _check_anomaly(history: History, accesses: Accesses, anomaly: Anomaly) -> str:
    certificate = anomaly.certificate
    if anomaly.culprit not in anomaly.ops:
        return "the culprit is not among its operations."
    if anomaly.rule in ("stale-read", "write-cycle"):
        return _Steps(accesses, anomaly).problem(certificate["steps"])
    read = accesses.by_index[certificate["read"]]
    rule = ""
    if not read.wrote and not read.traced and not read.writers:
        failed = select(operations(history), "write", "cas", kinds=["fail"])
        values = ((op.key, op.argument if op.f == "write" else op.argument[1]) for op in failed)
        aborted = any(key == read.key and json_of(value) == read.value for key, value in values)
        later = accesses.values.get((read.key, read.value))
        rule = "future-read" if later else "aborted-read" if aborted else "garbage-read"
    return "" if rule == anomaly.rule else f"{read.invoke} is no {anomaly.rule}."


class _Steps:
    """The steps of one anomaly. A step names two writes, of which the first must come before the second."""

    def __init__(self, accesses: Accesses, anomaly: Anomaly) -> None:
        self.by_index, self.definition = accesses.by_index, _parse_definition(anomaly.certificate)
        self.causal = anomaly.guarantee == "causal"

    def problem(self, steps: Sequence[Mapping[str, Any]]) -> str:
        """Describe why the steps do not form a cycle, or return ""."""
        for step, following in pairwise([*steps, *steps[:1]]):
            if step["after"] != following["before"] or step["before"] == step["after"]:
                return f"the step to {step['after']} and the next do not meet."
        for step in steps:
            if not self.holds(step):
                return f"{step['before']} need not come before {step['after']}."
        readers = {self.by_index[step["read"]].operation.session for step in steps if step["rule"] == "sees"}
        if self.definition["order"] == "weak" and len(readers) > 1:
            return "it uses the reads of several sessions, each of which has an order of its own."
        return "" if steps else "there is no step."

    def holds(self, step: Mapping[str, Any]) -> bool:
        """Whether one write has to come before another.

        None stands for the write of the initial value. A path leads from an operation to a write that it has to see.
        """
        rule, after = step["rule"], None if step["after"] is None else self.by_index[step["after"]]
        if step["before"] is None:
            return rule == "initial" and after is not None and after.wrote
        before = self.by_index[step["before"]]
        if rule == "sees":
            read = self.by_index[step["read"]]
            returned = read.traced and read.source is after and read.key == before.key
            return returned and self._leads(read, step["path"], before)
        if after is None or (self.definition["per_key"] and before.key != after.key):
            return False
        if rule == "version":
            known = before.version is not None and after.version is not None
            return known and before.key == after.key and (before.version or ()) < (after.version or ())
        if rule == "real-time":
            return self.definition["order"] == rule and before.wrote and after.wrote and before.response < after.invoke
        if rule == "session":
            return self._hop(after, ["earlier-write", step["before"]]) is before
        if rule == "read-before":
            return self._hop(after, ["read-before", step["before"], step["read"]]) is before
        return rule == "causal" and self.causal and self._leads(after, step["path"], before)

    def _leads(self, start: Access, path: Sequence[Sequence[Any]], write: Access) -> bool:
        here: Access | None = start
        for position, hop in enumerate(path):
            here = None if here is None or (position and hop[0] in _FROM_READS) else self._hop(here, hop)
        return len(path) > 0 and here is write

    def _hop(self, here: Access, hop: Sequence[Any]) -> Access | None:
        """Follow a hop [rule, write, read?] from an operation to a write that it must see; None if invalid."""
        rule, there = hop[0], self.by_index[hop[1]]
        by = self.by_index[hop[2]] if len(hop) > 2 else there
        if here.wrote == (rule in _FROM_READS) or not there.wrote or (by is not there and by.source is not there):
            return None
        if rule == "returned":
            return there if by is here else None
        guarantee = _GUARANTEES[rule]
        follows = guarantee in self.definition["guarantees"] and (by is not there) == (guarantee in (MR, WFR))
        keys_fit = by.key == here.key or not self.definition["per_key"]
        together = by.operation.session == here.operation.session and keys_fit
        return there if follows and together and by.response < here.invoke else None


_FROM_READS: Final = ("returned", "own-write", "earlier-read")
_GUARANTEES: Final = {"own-write": RYW, "earlier-read": MR, "earlier-write": MW, "read-before": WFR}
