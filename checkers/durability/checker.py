"""Checks durability: no acknowledged write is permanently lost. It compares each key's writes with its final reads.

An acknowledged write is lost if every final read of its key returns a value that certainly came before it. Two things
show which value came first:

    real time     some completed operation had written or read the value before the write was invoked
    versions      the value has a smaller version, for keys whose versions are consistent and agree with real time

Final reads are those that were invoked after the last fault was healed and the last write or cas had ended.
splitbrain's runs mark them, after a quiet period. In other histories they must cover every key with an acknowledged
write. The end of a truncated history does not count. A key without a successful final read is undecided, unless the
final reads timed out before they reached it; its writes are then only unverified.

    write 17 → ok (1.9)   …   final reads: 12 (1.4), 12 (1.4)      17 is lost
    write 17 → ok (1.9)   …   final reads: 12 (1.4), 17 (1.9)      17 is there
    write 17 → ok (1.9)   …   final reads: 23 (2.1), 23 (2.1)      23 overwrote it

A final read of a value that no operation tried to write shows no write, so it does not count. If a key has only such
final reads, its last write is reported as lost, and the anomaly is a `garbage-read`.

If a value was written twice, a write counts as lost only if that holds whichever of the two was read.

A write is verified if a final read returns it. An overwritten write is neither verified nor lost, so the number of lost
writes is then a lower bound.

A write is missed if a later read returned an older value, it was never observed after that, and another write overwrote
it. It may have been lost, so the result is "unknown". But a store with follower reads misses writes all the time and
loses none. So a read does not count if the history shows that it lagged:

- it also missed a write that was seen later; or
- its node was not the leader, and either the write had been seen before, or some read is known to have lagged: in that
  way, or by the applied version that its node reported.

    write 17 → ok   read on n2: 12   read on n1: 17   write 23 → ok          n2 lagged: 17 was seen later
    write 17 → ok   read on the leader: 12            write 23 → ok          17 is missed: it is never read again

A node counts as the leader if it has acknowledged a write, and since that began no other node has acknowledged one, and
no fault has begun or ended. A read without a node counts as a read from the leader. But if followers forward
writes, an acknowledgement does not identify the leader. That is assumed if, outside faults, the acknowledging node
changed at least ten times, and at every fifth write or more.

The check takes O(n log n). `missed_writes` implements the search for missed writes.

Limitations: a system that is still catching up after the quiet period looks like one that lost writes.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal, NamedTuple

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.certificates.durability import verify_durability
from splitbrain.checkers.core.examples import EXAMPLES_MAX, group_by_name
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import REGISTER_MODELS, Budget, CheckerInfo
from splitbrain.checkers.core.wording import format_key, format_plain, format_version
from splitbrain.checkers.durability.missed_writes import KeyAccess, MissedWrite, MissedWrites, Rank, ValueRead
from splitbrain.history import History, Operations
from splitbrain.history.op import FINAL_READS, FINAL_READS_TIMED_OUT, OBSERVATIONS, Version
from splitbrain.history.operations import FAIL, INFO, NEVER, OK
from splitbrain.observations.faults import fault_windows
from splitbrain.verdicts.verdict import MISSED_WRITES, Anomaly, Verdict

KEYS_NAMED_MAX: Final = 5

# The values of `KeyAccess.is_read`.
_READ: Final = True
_WRITE: Final = False

Garbage = Literal["none", "some", "all"]


class LostWrite(NamedTuple):
    """A lost write, the type of evidence ("versions" or "real-time"), and the newest final read.

    Attributes:
        garbage: How many of the key's final reads returned values that no operation wrote.
    """

    write: KeyAccess
    evidence: str
    final: KeyAccess
    garbage: Garbage


@dataclass(frozen=True)
class Durability:
    """Checks that acknowledged writes survive every fault, by comparing them with the final reads."""

    info = CheckerInfo(
        name="durability",
        polls_budget=True,
        models=REGISTER_MODELS,
        cost="O(n log n)",
        source="acknowledged writes against final reads",
    )
    verify = staticmethod(verify_durability)

    def check(self, history: History, budget: Budget) -> Verdict:
        name = self.info.name
        accesses_by_key = _parse_accesses(history)
        if not accesses_by_key:
            reason = "no operation is a read, a write or a cas."
            return Verdict(checker=name, answer="unknown", summary="Nothing was written or read.", reason=reason)
        written_keys = {
            code: accesses for code, accesses in accesses_by_key.items() if any(map(_is_acknowledged, accesses))
        }
        if not written_keys:
            reason = "no write was acknowledged."
            return Verdict(checker=name, answer="unknown", summary="Nothing was written.", reason=reason)

        start, missing_reason = _find_final_reads(history)
        finder = _LossFinder(history=history, name=name, keys=written_keys, start=start)
        if missing_reason:
            summary = "There is no final read of what was written."
            return Verdict(
                checker=name, answer="unknown", summary=summary, counts=finder.count(), reason=missing_reason
            )
        return finder.check(budget)


class _KeyHistory:
    """The accesses of one key, and the order in which its values were written.

    A value came before a write if its rank is lower. If the key's versions can be trusted, they are the ranks.
    Otherwise a write has the rank (0, its invocation), and a value (0, the event by which it was certainly written).
    """

    def __init__(self, accesses: Sequence[KeyAccess], initial: Token) -> None:
        self.accesses = accesses
        self.initial = initial
        self.writes = [access for access in accesses if _is_acknowledged(access)]
        self.written_by = _find_write_deadlines(accesses, initial)
        self.is_versioned = _are_versions_consistent(accesses) and _versions_follow_real_time(accesses, self.written_by)

    def rank_write(self, write: KeyAccess) -> Rank:
        if self.is_versioned:
            return _get_version(write)
        return (0, write.invoke)

    def rank_read(self, read: KeyAccess) -> Rank:
        if self.is_versioned:
            return _get_version(read)
        return (0, self.written_by.get(read.token, NEVER))

    def list_value_reads(self) -> list[ValueRead]:
        """List the values that reads returned or successful compare-and-sets replaced."""
        newest_version_of: dict[Token, Version] = {}
        if self.is_versioned:
            for access in self.accesses:
                if access.status == OK:
                    version = _get_version(access)
                    newest_version_of[access.token] = max(version, newest_version_of.get(access.token, version))
        value_reads = []
        for access in self.accesses:
            if access.is_read:
                value_reads.append(ValueRead(access, access.token, self.rank_read(access)))
            for token in access.replaced:
                if self.is_versioned:
                    rank = newest_version_of.get(token, (NEVER, NEVER))
                else:
                    rank = (0, self.written_by.get(token, NEVER))
                value_reads.append(ValueRead(access, token, rank))
        return value_reads

    def drop_garbage(self, reads: Sequence[KeyAccess]) -> list[KeyAccess]:
        """Leave out the reads of values that no operation tried to write."""
        known = {self.initial, *(access.token for access in self.accesses if not access.is_read)}
        return [read for read in reads if read.token in known]

    def find_verified(self, final_reads: Sequence[KeyAccess]) -> list[KeyAccess]:
        """Find the acknowledged writes that one of these reads certainly returned."""
        if self.is_versioned:
            versions = {read.version for read in final_reads}
            return [write for write in self.writes if write.version in versions]
        write_counts = Counter(access.token for access in self.accesses if not access.is_read and access.status != FAIL)
        returned = {read.token for read in final_reads} - {self.initial}
        return [write for write in self.writes if write.token in returned and write_counts[write.token] == 1]


@dataclass
class _LossFinder:
    """Checks the keys of one history, whose final reads are invoked from event `start` on.

    Attributes:
        name: The name of the checker.
        keys: By code, the accesses of each key that has an acknowledged write.
        certificate: One entry for each decided key.
        undecided: The keys without a successful final read, except those that the final reads did not reach in time.
        unread: The number of acknowledged writes of all keys without a successful final read.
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

    def check(self, budget: Budget) -> Verdict:
        operations = self.history.operations
        initial = to_token(self.history.header.initial)
        did_reads_time_out = any(op.f == FINAL_READS_TIMED_OUT for op in self.history.fault_events)
        keys_tried_at_end = set(operations.key[operations.invoke >= self.start].tolist())
        search = MissedWrites(self.history, self.start)
        for done_count, (code, accesses) in enumerate(self.keys.items()):
            if budget.spent():
                return self._build_verdict(timeout=f"the time ran out after {done_count} of {len(self.keys)} keys")
            key = _KeyHistory(accesses, initial)
            final_reads = [access for access in accesses if access.is_read and access.invoke >= self.start]
            lost: set[int] = set()
            if final_reads:
                lost = self._check_key(operations.keys[code], key, final_reads)
            else:
                self.unread += len(key.writes)
                if code in keys_tried_at_end or not did_reads_time_out:
                    self.undecided.append(operations.keys[code])
            other_writes = [(write, key.rank_write(write)) for write in key.writes if write.invoke not in lost]
            search.add_key(other_writes, key.list_value_reads())
        self.missed = search.list_missed()
        return self._build_verdict()

    def count(self) -> dict[str, int]:
        writes = sum(_is_acknowledged(access) for accesses in self.keys.values() for access in accesses)
        return {
            "anomalies": len(self.lost),
            "keys": len(self.keys),
            "keys_undecided": len(self.keys) - len(self.certificate),
            "acknowledged_writes": writes,
            "verified_writes": self.verified,
            "lost_writes": len(self.lost),
            "lost_is_lower_bound": int(self.verified + len(self.lost) < writes),
            MISSED_WRITES: len(self.missed),
            "unread_writes": self.unread,
        }

    def _check_key(self, name: Any, key: _KeyHistory, final_reads: Sequence[KeyAccess]) -> set[int]:
        """Count the verified and the lost writes of a key. Returns the invocations of the lost ones."""
        plausible_reads = key.drop_garbage(final_reads)
        is_all_garbage = not plausible_reads
        newest_read = max(plausible_reads or final_reads, key=key.rank_read)
        evidence = "versions" if key.is_versioned else "real-time"
        self.certificate.append({"key": name, "by": evidence, "final": newest_read.invoke})
        self.verified += len(key.find_verified(final_reads))
        newest_rank = key.rank_read(newest_read)
        lost = (
            key.writes[-1:]
            if is_all_garbage
            else [write for write in key.writes if key.rank_write(write) > newest_rank]
        )
        garbage: Garbage = "all" if is_all_garbage else "some" if len(plausible_reads) < len(final_reads) else "none"
        self.lost += [LostWrite(write=write, evidence=evidence, final=newest_read, garbage=garbage) for write in lost]
        return {write.invoke for write in lost}

    def _build_verdict(self, timeout: str = "") -> Verdict:
        counts = self.count()
        if self.lost:
            return self._report_losses(counts)
        if self.missed:
            summary = "Durability could not be confirmed."
            reason = _describe_missed(self.history.operations, self.missed)
            return Verdict(checker=self.name, answer="unknown", summary=summary, counts=counts, reason=reason)
        if timeout or self.undecided or (self.unread and not self.verified):
            summary = "Not every key could be decided."
            reason = timeout or self._describe_undecided()
            reason += f"; keys decided, with nothing lost: {len(self.certificate)} of {counts['keys']}."
            return Verdict(checker=self.name, answer="unknown", summary=summary, counts=counts, reason=reason)
        acknowledged = counts["acknowledged_writes"]
        summary = f"No loss found; final reads confirm {self.verified:,} of {acknowledged:,} writes."
        if self.verified + self.unread < acknowledged:
            summary = f"{summary.removesuffix('.')} (the others were overwritten)."
        if self.unread:
            summary += f" There was no time to read back {self.unread:,}."
        certificate = {"keys": self.certificate}
        return Verdict(checker=self.name, answer="valid", summary=summary, counts=counts, certificate=certificate)

    def _report_losses(self, counts: dict[str, int]) -> Verdict:
        summary = (
            f"{len(self.lost):,} of {counts['acknowledged_writes']:,} acknowledged writes were lost; "
            f"at least {self.verified:,} survived."
        )
        if counts["lost_is_lower_bound"]:
            summary = f"At least {summary}"
        losses = sorted(self.lost, key=lambda loss: loss.write.invoke)
        return Verdict(
            checker=self.name,
            answer="invalid",
            summary=summary,
            anomalies=tuple(_describe_loss(self.history.operations, loss) for loss in losses[:EXAMPLES_MAX]),
            unlisted=group_by_name(map(_locate_loss, losses[EXAMPLES_MAX:])),
            counts=counts,
            certificate={"lost": [loss.write.invoke for loss in losses]},
        )

    def _describe_undecided(self) -> str:
        if not self.undecided:
            return "the final reads timed out before any write was verified"
        names = ", ".join(map(format_key, self.undecided[:KEYS_NAMED_MAX]))
        if len(self.undecided) > KEYS_NAMED_MAX:
            names += f" and {len(self.undecided) - KEYS_NAMED_MAX} more"
        return f"no final read of {names} succeeded"


def _parse_accesses(history: History) -> dict[int, list[KeyAccess]]:
    """Group reads, writes and compare-and-sets by the code of their key."""
    operations = history.operations
    values = list(operations.values)
    columns = (
        operations.key,
        operations.f,
        operations.status,
        operations.argument,
        operations.result,
        operations.invoke,
        operations.response,
        operations.generation,
        operations.log_index,
    )
    rows = zip(*(column.tolist() for column in columns), strict=True)
    accesses = defaultdict[int, list[KeyAccess]](list)
    # This loop runs once per operation, so it builds its records by position.
    for row, fields in enumerate(with_deadline_checks(rows)):
        key, f_code, status, argument_code, result_code, invoke, response, generation, log_index = fields
        f = operations.fs[f_code]
        argument = values[argument_code]
        result = values[result_code]
        version = (generation, log_index) if generation >= 0 else None
        if f == "read" and status == OK:
            accesses[key].append(KeyAccess(row, invoke, response, version, _READ, OK, result, to_token(result)))
        elif f == "write":
            token = to_token(argument)
            accesses[key].append(KeyAccess(row, invoke, response, version, _WRITE, status, argument, token))
        elif f == "cas" and isinstance(argument, list) and len(argument) == 2:
            # A failed compare-and-set may return [expected, new, current value]. Then it is also a read.
            if status == FAIL and isinstance(result, list) and len(result) == 3 and history.returns_state(row):
                current = result[2]
                accesses[key].append(KeyAccess(row, invoke, response, version, _READ, OK, current, to_token(current)))
            expected, new = argument
            replaced = (to_token(expected),) if status == OK else ()
            accesses[key].append(
                KeyAccess(row, invoke, response, version, _WRITE, status, new, to_token(new), replaced)
            )
    return accesses


def _find_final_reads(history: History) -> tuple[int, str]:
    """Return (the first event of the final reads, ""), or (0, why there are no final reads)."""
    if history.truncated:
        return 0, "the history is truncated, so its final reads are incomplete."
    unhealed = [window.id for window in fault_windows(history.fault_events) if window.stop_index is None]
    if unhealed:
        return 0, f"the fault {unhealed[0]} was never healed, so no read is final."

    operations = history.operations
    read_code = operations.fs.index("read") if "read" in operations.fs else -1
    may_write = operations.f != read_code
    write_events = (operations.invoke[may_write], operations.completion[may_write])
    last_write = max(int(events.max(initial=-1)) for events in write_events)
    fault_events = [op for op in history.fault_events if op.f != FINAL_READS_TIMED_OUT and op.f not in OBSERVATIONS]
    last_fault_event = max((op.index for op in fault_events), default=-1)
    start = max(last_write, last_fault_event) + 1

    is_marked = any(op.f == FINAL_READS and op.index + 1 == start for op in fault_events)
    if is_marked:
        return start, ""
    written_keys = set(operations.key[may_write & (operations.status == OK)].tolist())
    unread_keys = written_keys - set(operations.key[operations.invoke >= start].tolist())
    if unread_keys:
        fraction = f"{len(unread_keys)} of {len(written_keys)}"
        return 0, f"{fraction} keys were never read after the last write and the last fault."
    return start, ""


def _is_acknowledged(access: KeyAccess) -> bool:
    return not access.is_read and access.status == OK


def _are_versions_consistent(accesses: Sequence[KeyAccess]) -> bool:
    """Whether the versions of a key can be trusted.

    Every successful access must have one, no version may belong to two values or two writes, and a value that was
    written once must have only one version.
    """
    pairs = {(access.version, access.token) for access in accesses if access.status == OK}
    versions = {version for version, _ in pairs}
    writes = [access for access in accesses if not access.is_read and access.status != FAIL]
    written_versions = [write.version for write in writes if write.version is not None]
    is_shared_by_values = len(versions) < len(pairs)
    is_shared_by_writes = len(set(written_versions)) < len(written_versions)
    if None in versions or is_shared_by_values or is_shared_by_writes:
        return False
    write_counts = Counter(write.token for write in writes)
    version_counts = Counter(token for _, token in pairs)
    return all(count == 1 for token, count in version_counts.items() if write_counts[token] == 1)


def _find_write_deadlines(accesses: Sequence[KeyAccess], initial: Token) -> dict[Token, int]:
    """Find the event by which each value had certainly been written. Values without a known write are left out.

    With one writer, that is the first response of an operation that wrote or read the value. With several, a final read
    may have returned any of them, so it is the response of the last writer.
    """
    writers: dict[Token, list[KeyAccess]] = {}
    for access in accesses:
        if not access.is_read and access.status != FAIL:
            writers.setdefault(access.token, []).append(access)
    written_by = {token: max(write.response for write in writes) for token, writes in writers.items()}
    written_by.setdefault(initial, -1)
    for access in accesses:
        seen_tokens = (access.token,) if access.is_read else access.replaced
        for token in seen_tokens:
            candidates = writers.get(token, ())
            if len(candidates) == 1 and token != initial and candidates[0].invoke < access.response:
                written_by[token] = min(written_by[token], access.response)
    return written_by


def _versions_follow_real_time(accesses: Sequence[KeyAccess], written_by: dict[Token, int]) -> bool:
    """Whether versions respect real time: a write is newer than every value written before its invocation."""
    proofs = deque(sorted(_list_proven_versions(accesses, written_by)))
    newest = (-1, -1)  # the highest version that was proven before the current write began
    for invoke, version in sorted(_list_written_versions(accesses)):
        while proofs and proofs[0][0] < invoke:
            _, proven_version = proofs.popleft()
            newest = max(newest, proven_version)
        if newest >= version:
            return False
    return True


def _list_proven_versions(accesses: Sequence[KeyAccess], written_by: dict[Token, int]) -> Iterator[tuple[int, Version]]:
    """Yield (event, version) for versions that had certainly been written by that event.

    A compare-and-set also proves the value that it replaced, if that value had only one version.
    """
    versions_of: dict[Token, set[Version]] = {}
    for access in accesses:
        if access.status == OK:
            version = _get_version(access)
            versions_of.setdefault(access.token, set()).add(version)
            yield access.response, version
    for access in accesses:
        for token in access.replaced:
            versions = versions_of.get(token, set())
            if len(versions) == 1:
                [version] = versions
                yield written_by.get(token, NEVER), version


def _list_written_versions(accesses: Sequence[KeyAccess]) -> Iterator[tuple[int, Version]]:
    """Yield (invocation, version) of every write, including indeterminate ones whose version a read returned."""
    indeterminate_starts: dict[Token, int] = {}
    acknowledged: set[Version] = set()
    for access in accesses:
        if _is_acknowledged(access):
            acknowledged.add(_get_version(access))
            yield access.invoke, _get_version(access)
        elif not access.is_read and access.status == INFO:
            indeterminate_starts.setdefault(access.token, access.invoke)
    for access in accesses:
        if access.is_read and access.token in indeterminate_starts and access.version not in acknowledged:
            yield indeterminate_starts[access.token], _get_version(access)


def _get_version(access: KeyAccess) -> Version:
    assert access.version is not None
    return access.version


def _locate_loss(loss: LostWrite) -> tuple[str, int]:
    """Return the name of the anomaly, and the invocation at which reports plot it."""
    if loss.garbage == "all":
        return "garbage-read", loss.final.invoke
    return "lost-write", loss.write.invoke


def _describe_loss(operations: Operations, loss: LostWrite) -> Anomaly:
    write = loss.write
    final = loss.final
    key = operations.keys[operations.key[write.row]]
    process = operations.names[operations.process[write.row]]
    time_ns = int(operations.response_ns[write.row])
    at_time = f" at {time_ns / 1e9:.3f} s" if time_ns >= 0 else ""
    node = operations.names[operations.node[final.row]]
    from_node = "" if node is None else f" from {node}"
    change = "deletion of" if write.value is None else f"write of {_format_versioned(write)} to"
    sentence = f"p{process}'s {change} {format_key(key)} was acknowledged{at_time}, then lost. "
    if loss.garbage == "all":
        sentence += (
            f"The final reads return values that were never written, such as {_format_versioned(final)}{from_node}."
        )
    else:
        values = "older values" if loss.garbage == "none" else "garbage or older values"
        sentence += f"All later reads return {values}, at best {_format_versioned(final)}{from_node}."
    return Anomaly(
        name="garbage-read" if loss.garbage == "all" else "lost-write",
        guarantee="durability",
        sentence=sentence,
        key=key,
        ops=(write.invoke, final.invoke),
        decisive_op=final.invoke,
        rule="lost-write",
        certificate={"write": write.invoke, "final": final.invoke, "by": loss.evidence},
    )


def _describe_missed(operations: Operations, missed: Sequence[MissedWrite]) -> str:
    write, read = missed[0]
    key = operations.keys[operations.key[write.row]]
    writer = operations.names[operations.process[write.row]]
    reader = operations.names[operations.process[read.row]]
    node = operations.names[operations.node[read.row]]
    at_node = "" if node is None else f" at {node}"
    subject = "1 acknowledged write was" if len(missed) == 1 else f"{len(missed):,} acknowledged writes were"
    return (
        f"{subject} missed, never seen again and then overwritten, which may hide a loss. For example, p{writer} wrote "
        f"{format_plain(write.value)} to {format_key(key)} (event {write.invoke}), and p{reader} later found an older "
        f"value{at_node} (event {read.invoke}). To rule this out, use --workload register --write-once 1."
    )


def _format_versioned(access: KeyAccess) -> str:
    """Format a value with its version, if it has one: "17 (version 1.9)"."""
    text = format_plain(access.value)
    if access.version:
        text += f" (version {format_version(access.version)})"
    return text
