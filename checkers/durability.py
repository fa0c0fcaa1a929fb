"""Durability: no acknowledged write is lost for good.

An acknowledged write is lost if every final read of its key returns a value that certainly came before it. Two things
show which value came first:

    real time     some completed operation had written or read the value before the write was invoked
    versions      the value has a smaller version, for keys whose versions are consistent and agree with real time

Final reads are those that were invoked after the last fault was lifted and the last write or cas had ended. Our runs
mark them, after a quiet period. In other histories they must cover every key with an acknowledged write. The end of a
truncated history does not count. A key without a successful final read is undecided, unless the time for the final
reads ran out before its turn: then its writes are merely not verified.

    write 17 → ok (1.9)   …   final reads: 12 (1.4), 12 (1.4)      17 is lost
    write 17 → ok (1.9)   …   final reads: 12 (1.4), 17 (1.9)      17 is there
    write 17 → ok (1.9)   …   final reads: 23 (2.1), 23 (2.1)      23 overwrote it

If a value was written twice, a write counts as lost only if that holds whichever of the two was read.

A write is verified if a final read returns it. An overwritten write is neither verified nor lost, so the number of lost
writes is then a lower bound.

A write is missed if a later read returned an older value, nobody saw it after that, and another write covered it. It
may have been lost, so durability is not shown. But a store with follower reads misses writes all the time and loses
none. So a read does not count if the history shows that it lagged:

- it also missed a write that was seen later; or
- its node did not lead, and either the write had been seen before, or some read is known to have lagged: in that way,
  or by what its node said it had applied.

    write 17 → ok   read on n2: 12   read on n1: 17   write 23 → ok          n2 lagged: 17 was seen later
    write 17 → ok   read on the leader: 12            write 23 → ok          17 is missed: nobody saw it again

A node leads if it has acknowledged a write, and since that began no other node has acknowledged one, and no fault has
begun or ended. A read that names no node is taken for one of the leader. But where followers pass writes on, an
acknowledgement shows no leader. That is assumed if, outside faults, the acknowledging node changed at least ten times,
and at every fifth write or more.

Limits: a system that is still catching up after the quiet period looks like one that lost writes.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from splitbrain.checkers.certificates.durability import verify_durability
from splitbrain.checkers.json_values import Token, token_of
from splitbrain.checkers.missed_writes import KeyAccess, MissedWrite, MissedWrites, Rank, Sighting
from splitbrain.checkers.protocol import REGISTER_MODELS, Budget, CheckerInfo
from splitbrain.checkers.wording import format_key, format_plain, format_version
from splitbrain.harness.base.deadline import with_checkpoints
from splitbrain.harness.history import History, Operations
from splitbrain.harness.history.faults import fault_windows
from splitbrain.harness.history.op import FINAL_READS, READS_CUT, Version
from splitbrain.harness.history.operations import FAIL, INFO, NEVER, OK
from splitbrain.harness.history.verdict import Anomaly, Verdict

ANOMALIES_MAX: Final = 100
KEYS_NAMED_MAX: Final = 5


class LostWrite(NamedTuple):
    """A lost write, the kind of evidence ("versions" or "real-time"), and the newest final read."""

    write: KeyAccess
    by: str
    final: KeyAccess


@dataclass(frozen=True)
class Durability:
    """Acknowledged writes survive every fault."""

    info = CheckerInfo(
        name="durability",
        polls_budget=True,
        models=REGISTER_MODELS,
        cost="O(n log n)",
        source="acknowledged writes against final reads",
    )
    verify = staticmethod(verify_durability)

    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every key that has an acknowledged write."""
        accesses = _accesses_by_key(history)
        if not accesses:
            why_not = "no operation is a read, a write or a cas."
            return Verdict(self.info.name, "unknown", "Nothing was written or read.", reason=why_not)
        keys = {code: own for code, own in accesses.items() if any(map(_is_acknowledged, own))}
        if not keys:
            return Verdict(self.info.name, "unknown", "Nothing was written.", reason="no write was acknowledged.")
        start, why_not = final_round(history)
        judge = _LossFinder(history, self.info.name, keys, start)
        if why_not:
            summary = "There is no final read of what was written."
            return Verdict(self.info.name, "unknown", summary, counts=judge.count(), reason=why_not)
        return judge.verdict(budget)


class _KeyHistory:
    """The accesses of one key, and the order in which its values were written.

    A rank is a version, or else an event index. A value came before a write if its rank is lower.
    """

    def __init__(self, accesses: Sequence[KeyAccess], initial: Token) -> None:
        self.accesses = accesses
        self.initial = initial
        self.writes = [access for access in accesses if _is_acknowledged(access)]
        self.written_by = _find_write_deadlines(accesses, initial)
        self.is_versioned = _are_versions_consistent(accesses) and _versions_follow_real_time(accesses, self.written_by)

    def rank_write(self, write: KeyAccess) -> Rank:
        return _version(write) if self.is_versioned else (0, write.invoke)

    def rank_read(self, read: KeyAccess) -> Rank:
        return _version(read) if self.is_versioned else (0, self.written_by.get(read.token, NEVER))

    def list_sightings(self) -> list[Sighting]:
        """What reads returned, and what successful compare-and-sets replaced."""
        versions: dict[Token, Version] = {}
        for access in self.accesses:
            if self.is_versioned and access.status == OK:
                versions[access.token] = max(versions.get(access.token, _version(access)), _version(access))
        sightings = []
        for access in self.accesses:
            if access.reads:
                sightings.append(Sighting(access, access.token, self.rank_read(access)))
            for token in access.before:
                if self.is_versioned:
                    rank = versions.get(token, (NEVER, NEVER))
                else:
                    rank = (0, self.written_by.get(token, NEVER))
                sightings.append(Sighting(access, token, rank))
        return sightings

    def find_verified(self, finals: Sequence[KeyAccess]) -> list[KeyAccess]:
        """The acknowledged writes that one of these reads certainly returned."""
        if self.is_versioned:
            versions = {read.version for read in finals}
            return [write for write in self.writes if write.version in versions]
        writers = Counter(access.token for access in self.accesses if not access.reads and access.status != FAIL)
        returned = {read.token for read in finals} - {self.initial}
        return [write for write in self.writes if write.token in returned and writers[write.token] == 1]


@dataclass
class _LossFinder:
    """Judges the keys of one history, whose final reads are invoked from event `start` on.

    Attributes:
        keys: By code, the accesses of each key that has an acknowledged write.
        undecided: The keys without a successful final read, apart from those that the time was too short for.
        unread: The acknowledged writes of all keys without a successful final read.
    """

    history: History
    name: str
    keys: dict[int, list[KeyAccess]]
    start: int
    lost: list[LostWrite] = field(default_factory=list)
    verified: int = 0
    unread: int = 0
    undecided: list[Any] = field(default_factory=list)
    missed: list[MissedWrite] = field(default_factory=list)
    certificate: list[dict[str, Any]] = field(default_factory=list)

    def verdict(self, budget: Budget) -> Verdict:
        operations = self.history.operations
        initial = token_of(self.history.header.initial)
        is_cut = any(op.f == READS_CUT for op in self.history.fault_events)
        asked = set(operations.key[operations.invoke >= self.start].tolist())
        search = MissedWrites(self.history, self.start)
        for number, (code, accesses) in enumerate(self.keys.items()):
            if budget.spent():
                return self._conclude(f"the time ran out after {number} of {len(self.keys)} keys")
            key = _KeyHistory(accesses, initial)
            finals = [access for access in accesses if access.reads and access.invoke >= self.start]
            lost: set[int] = set()
            if finals:
                lost = self._judge_key(operations.keys[code], key, finals)
            else:
                self.unread += len(key.writes)
                if code in asked or not is_cut:
                    self.undecided.append(operations.keys[code])
            kept = [(write, key.rank_write(write)) for write in key.writes if write.invoke not in lost]
            search.add_key(kept, key.list_sightings())
        self.missed = search.list_missed()
        return self._conclude("")

    def count(self) -> dict[str, int]:
        writes = sum(map(_is_acknowledged, (access for accesses in self.keys.values() for access in accesses)))
        return {
            "anomalies": len(self.lost),
            "keys": len(self.keys),
            "keys_undecided": len(self.keys) - len(self.certificate),
            "acknowledged_writes": writes,
            "verified_writes": self.verified,
            "lost_writes": len(self.lost),
            "lost_is_lower_bound": int(self.verified + len(self.lost) < writes),
            "missed_writes": len(self.missed),
            "unread_writes": self.unread,
        }

    def _judge_key(self, name: Any, key: _KeyHistory, finals: Sequence[KeyAccess]) -> set[int]:
        """Count the verified and the lost writes of a key. Returns the invocations of the lost ones."""
        final = max(finals, key=key.rank_read)
        by = "versions" if key.is_versioned else "real-time"
        self.certificate.append({"key": name, "by": by, "final": final.invoke})
        self.verified += len(key.find_verified(finals))
        lost = [write for write in key.writes if key.rank_write(write) > key.rank_read(final)]
        self.lost += [LostWrite(write, by, final) for write in lost]
        return {write.invoke for write in lost}

    def _conclude(self, timeout: str) -> Verdict:
        counts = self.count()
        writes = counts["acknowledged_writes"]
        if self.lost:
            at_least = "At least " if counts["lost_is_lower_bound"] else ""
            summary = f"{at_least}{len(self.lost):,} of {writes:,} acknowledged writes were lost"
            summary += f"; {self.verified:,} {'was' if self.verified == 1 else 'were'} verified."
            lost = sorted(self.lost, key=lambda loss: loss.write.invoke)[:ANOMALIES_MAX]
            anomalies = tuple(_explain(self.history.operations, loss) for loss in lost)
            invocations = sorted(loss.write.invoke for loss in self.lost)
            return Verdict(self.name, "invalid", summary, anomalies, counts, certificate={"lost": invocations})
        if self.missed:
            reason = _explain_missed(self.history.operations, self.missed)
            return Verdict(self.name, "unknown", "Durability is not shown.", counts=counts, reason=reason)
        if timeout or self.undecided or (self.unread and not self.verified):
            reason = timeout or self._describe_undecided()
            reason += f"; keys decided, with nothing lost: {len(self.certificate)} of {counts['keys']}."
            return Verdict(self.name, "unknown", "Not every key could be decided.", counts=counts, reason=reason)
        summary = f"No loss found; {self.verified:,} of {writes:,} writes were verified."
        if self.unread:
            summary += f" The time was too short to read back {self.unread:,}."
        return Verdict(self.name, "valid", summary, counts=counts, certificate={"keys": self.certificate})

    def _describe_undecided(self) -> str:
        if not self.undecided:
            return "the time for the final reads ran out before any write was verified"
        examples = ", ".join(map(format_key, self.undecided[:KEYS_NAMED_MAX]))
        more = f" and {len(self.undecided) - KEYS_NAMED_MAX} more" if len(self.undecided) > KEYS_NAMED_MAX else ""
        return f"no final read of {examples}{more} succeeded"


def _accesses_by_key(history: History) -> dict[int, list[KeyAccess]]:
    """Parse reads, writes and compare-and-sets. A failed compare-and-set that returned the current value is a read."""
    o = history.operations
    keys = defaultdict[int, list[KeyAccess]](list)
    values = list(o.values)
    columns = (o.key, o.f, o.status, o.argument, o.result, o.invoke, o.response, o.generation, o.log_index)
    rows = zip(*(column.tolist() for column in columns), strict=True)
    for row, (key, f, status, argument, result, invoke, response, generation, index) in enumerate(
        with_checkpoints(rows)
    ):
        f = o.fs[f]
        argument = values[argument]
        result = values[result]
        common = row, invoke, response, (generation, index) if generation >= 0 else None
        if f == "read" and status == OK:
            keys[key].append(KeyAccess(*common, True, OK, result, token_of(result)))
        elif f == "write":
            keys[key].append(KeyAccess(*common, False, status, argument, token_of(argument)))
        elif f == "cas" and isinstance(argument, list) and len(argument) == 2:
            if status == FAIL and isinstance(result, list) and len(result) == 3 and history.returns_state(row):
                keys[key].append(KeyAccess(*common, True, OK, result[2], token_of(result[2])))
            before = (token_of(argument[0]),) if status == OK else ()
            keys[key].append(KeyAccess(*common, False, status, argument[1], token_of(argument[1]), before))
    return keys


def final_round(history: History) -> tuple[int, str]:
    """Return (the event from which on reads are final, ""), or (0, why there are no final reads)."""
    if history.truncated:
        return 0, "the history was cut off, so its final reads are not all there."
    unlifted = [window.id for window in fault_windows(history.fault_events) if window.stop_index is None]
    if unlifted:
        return 0, f"the fault {unlifted[0]} was never lifted, so no read is final."
    operations = history.operations
    others = operations.f != (operations.fs.index("read") if "read" in operations.fs else -1)
    last_write = max(int(events[others].max(initial=-1)) for events in (operations.invoke, operations.completion))
    fault_events = [op for op in history.fault_events if op.f != READS_CUT]
    start = 1 + max([last_write, *(op.index for op in fault_events)])
    if any(op.f == FINAL_READS and op.index + 1 == start for op in fault_events):
        return start, ""
    written = set(operations.key[others & (operations.status == OK)].tolist())
    read_at_end = set(operations.key[operations.invoke >= start].tolist())
    if missing := len(written - read_at_end):
        return 0, f"{missing} of {len(written)} keys were never read after the last write and the last fault."
    return start, ""


def _is_acknowledged(access: KeyAccess) -> bool:
    return not access.reads and access.status == OK


def _are_versions_consistent(accesses: Sequence[KeyAccess]) -> bool:
    """Whether the versions of a key can be trusted.

    Every successful access must have one, no version may belong to two values or two writes, and a value that was
    written once must have only one version.
    """
    pairs = {(access.version, access.token) for access in accesses if access.status == OK}
    versions = {version for version, _ in pairs}
    writes = [access for access in accesses if not access.reads and access.status != FAIL]
    written = [write.version for write in writes if write.version is not None]
    if None in versions or len(versions) < len(pairs) or len(set(written)) < len(written):
        return False
    write_counts = Counter(write.token for write in writes)
    version_counts = Counter(token for _, token in pairs)
    return all(count == 1 or write_counts[token] != 1 for token, count in version_counts.items())


def _find_write_deadlines(accesses: Sequence[KeyAccess], initial: Token) -> dict[Token, int]:
    """Find the event by which each value had certainly been written. Values without a known write are left out.

    With one writer, that is the first response of an operation that wrote or read the value. With several, a final read
    may have returned any of them, so it is the response of the last writer.
    """
    writers: dict[Token, list[KeyAccess]] = {}
    for access in accesses:
        if not access.reads and access.status != FAIL:
            writers.setdefault(access.token, []).append(access)
    written_by = {token: max(write.response for write in writes) for token, writes in writers.items()}
    written_by.setdefault(initial, -1)
    for access in accesses:
        for token in (access.token,) if access.reads else access.before:
            candidates = writers.get(token, ())
            if len(candidates) == 1 and token != initial and candidates[0].invoke < access.response:
                written_by[token] = min(written_by[token], access.response)
    return written_by


def _versions_follow_real_time(accesses: Sequence[KeyAccess], written_by: dict[Token, int]) -> bool:
    """Whether versions grow along real time: what had certainly been written before a write was invoked is older."""
    shown = sorted(_shown_versions(accesses, written_by))
    newest = (-1, -1)
    index = 0
    for invoke, version in sorted(_written_versions(accesses)):
        while index < len(shown) and shown[index][0] < invoke:
            newest = max(newest, shown[index][1])
            index += 1
        if newest >= version:
            return False
    return True


def _shown_versions(accesses: Sequence[KeyAccess], written_by: dict[Token, int]) -> Iterator[tuple[int, Version]]:
    """Yield (event, version) for versions that had certainly been written by that event.

    A compare-and-set also proves the value that it replaced, if that value had only one version.
    """
    versions: dict[Token, set[Version]] = {}
    for access in accesses:
        if access.status == OK:
            versions.setdefault(access.token, set()).add(_version(access))
            yield access.response, _version(access)
    for access in accesses:
        for token in access.before:
            if len(known := versions.get(token, ())) == 1:
                yield written_by.get(token, NEVER), *known


def _written_versions(accesses: Sequence[KeyAccess]) -> Iterator[tuple[int, Version]]:
    """List the invocation and version of every write, including indeterminate ones whose version a read returned."""
    indeterminate: dict[Token, int] = {}
    acknowledged: set[Version] = set()
    for access in accesses:
        if _is_acknowledged(access):
            acknowledged.add(_version(access))
            yield access.invoke, _version(access)
        elif not access.reads and access.status == INFO:
            indeterminate.setdefault(access.token, access.invoke)
    for access in accesses:
        if access.reads and access.token in indeterminate and access.version not in acknowledged:
            yield indeterminate[access.token], _version(access)


def _version(access: KeyAccess) -> Version:
    assert access.version is not None
    return access.version


def _explain(operations: Operations, loss: LostWrite) -> Anomaly:
    write, by, final = loss
    key = operations.keys[operations.key[write.row]]
    process = operations.names[operations.process[write.row]]
    time_ns = int(operations.response_ns[write.row])
    at = f" at {time_ns / 1e9:.3f} s" if time_ns >= 0 else ""
    node = operations.names[operations.node[final.row]]
    source = "" if node is None else f" from {node}"
    sentence = (
        f"p{process}'s write of {format_plain(write.value)}{_describe_version(write)} to {format_key(key)} was "
        f"acknowledged{at}, then lost. All later reads return older values, at best "
        f"{format_plain(final.value)}{_describe_version(final)}{source}."
    )
    ops = (write.invoke, final.invoke)
    certificate = {"write": write.invoke, "final": final.invoke, "by": by}
    return Anomaly("lost-write", "durability", sentence, key, ops, final.invoke, "", "lost-write", certificate)


def _explain_missed(operations: Operations, missed: Sequence[MissedWrite]) -> str:
    write, sighting = missed[0]
    key = operations.keys[operations.key[write.row]]
    process = operations.names[operations.process[write.row]]
    reader = operations.names[operations.process[sighting.row]]
    node = operations.names[operations.node[sighting.row]]
    source = "" if node is None else f" at {node}"
    count = "1 acknowledged write was" if len(missed) == 1 else f"{len(missed):,} acknowledged writes were"
    return (
        f"{count} missed, never seen again and then overwritten, which may hide a loss. For example, p{process} wrote "
        f"{format_plain(write.value)} to {format_key(key)} (event {write.invoke}), and p{reader} later found an older "
        f"value{source} (event {sighting.invoke}). Keys that are written only once settle this: --write-once 1."
    )


def _describe_version(access: KeyAccess) -> str:
    return f" (version {format_version(access.version)})" if access.version else ""
