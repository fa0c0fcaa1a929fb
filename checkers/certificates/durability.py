"""Verifies verdicts on durability.

Definition (the D of ACID: Härder and Reuter, "Principles of transaction-oriented database recovery", 1983). A write
that was acknowledged survives every later fault: a final read of its key returns it, or a write that may be later. A
value that no operation tried to write is neither.

Final reads are those that began after the last fault and the last operation that is not a read. A certificate's field
`by` says what "later" means for a key:

    versions    a higher version; to show a loss, the key's versions must be consistent (see `accesses`)
    real-time   a write that had not certainly taken effect before this one began

An anomaly has the rule `lost-write`: `write` was acknowledged, and no final read can have returned it or a later write.

A verdict is valid if

1. for each key, the read `final` may have returned each acknowledged write or a later one. A key needs no final read
   if the history records that the final reads timed out before they reached the key;
2. it counts no more writes as verified than final reads returned;
3. no write was lost and then overwritten. The evidence for such a write is an earlier read that missed it:
   the read began after its acknowledgement, and returned an older value. Lag explains the miss if a missed write
   was seen later. Otherwise the verdict is refuted if
   a. the leader served the read, since a leader does not lag behind itself; or
   b. a missed write was never seen at all, and nothing in the history suggests that reads lag.

The leader is the node that has acknowledged the latest writes, with no fault since they began.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import pairwise
from typing import Any, Final

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.accesses import Accesses, TracedAccess, accesses_of
from splitbrain.checkers.certificates.events import NEVER, group, json_of
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS_TIMED_OUT, NEMESIS, OBSERVATIONS
from splitbrain.observations.faults import fault_windows
from splitbrain.verdicts.verdict import Anomaly, Verdict

NODE_CHANGES_MIN: Final = 10
WRITES_PER_NODE_CHANGE_MAX: Final = 5
"""If the acknowledging node changes this often without a fault, nodes forward writes, and the leader is unknown."""


def verify_durability(history: History, verdict: Verdict) -> Checks:
    """Check each key that was written, or each anomaly."""
    accesses = accesses_of(history)
    main_phase_end = _find_main_phase_end(history)
    tried = _find_tried_writes(history)
    keys = {key: _DurableKey(accesses, key, main_phase_end, tried) for key in accesses.by_key}
    if verdict.answer == "invalid":
        return [partial(_check_lost_write, keys, anomaly) for anomaly in verdict.anomalies]

    entries = {json_of(entry.get("key")): entry for entry in verdict.certificate.get("keys", ())}
    required_keys = set(keys)
    if any(event.f == FINAL_READS_TIMED_OUT for event in history.fault_events):
        final_events = (event for event in history.events if event.index > main_phase_end)
        required_keys = {json_of(event.key) for event in final_events if event.process != NEMESIS}
    checks = [partial(_check_final_read, keys[key], entries.get(key)) for key in keys if key in required_keys]
    checks.append(partial(_check_verified_count, keys, verdict))
    checks.append(partial(_check_missed_writes, history, keys, entries))
    return checks


def _find_main_phase_end(history: History) -> int:
    """The index of the last event before the final reads; NEVER if the run did not get that far."""
    if history.truncated or any(window.stop_index is None for window in fault_windows(history.events)):
        return NEVER
    end = -1
    for event in history.events:
        if (
            event.f != FINAL_READS_TIMED_OUT
            and event.f not in OBSERVATIONS
            and (event.process == NEMESIS or event.f != "read")
        ):
            end = max(end, event.index)
    return end


def _find_tried_writes(history: History) -> set[tuple[bytes, bytes]]:
    """The key and the value of each write and compare-and-set, even if it failed."""
    tried = set()
    for event in history.events:
        if event.type == "invoke" and event.f == "write":
            tried.add((json_of(event.key), json_of(event.value)))
        elif event.type == "invoke" and event.f == "cas" and isinstance(event.value, list) and event.value:
            tried.add((json_of(event.key), json_of(event.value[-1])))
    return tried


class _DurableKey:
    """All reads and writes of one key. `final_reads` and `acknowledged` writes are by invocation."""

    def __init__(self, accesses: Accesses, key: bytes, main_phase_end: int, tried: set[tuple[bytes, bytes]]) -> None:
        self._tried = tried
        self.initial = accesses.initial
        self.is_versioned = key in accesses.versioned
        self.accesses = accesses.by_key[key]
        self.final_reads: dict[int, TracedAccess] = {}
        self.acknowledged: dict[int, TracedAccess] = {}
        for access in self.accesses:
            if access.wrote and access.response != NEVER:
                self.acknowledged[access.invoke] = access
            elif not access.wrote and access.invoke > main_phase_end:
                self.final_reads[access.invoke] = access

    def is_confirmed_by(self, read: TracedAccess, write: TracedAccess, by: str) -> bool:
        """Whether a final read is consistent with this write having survived."""
        is_garbage = read.value != self.initial and (read.key, read.value) not in self._tried
        return not is_garbage and self.may_reflect(read, write, by)

    def may_reflect(self, read: TracedAccess, write: TracedAccess, by: str) -> bool:
        """Whether a read may have returned this write or a later one."""
        if by == "versions":
            return (read.operation.version or ()) >= (write.operation.version or ())
        if read.value in self.written_by:
            return self.written_by[read.value] >= write.invoke
        # The value was never written. The initial one precedes every write; any other may have appeared at any time.
        return read.value != self.initial

    @cached_property
    def readers(self) -> dict[bytes | None, list[TracedAccess]]:
        """Value → the reads that returned it, and the successful compare-and-sets that replaced it."""
        return group((_observed_value(access), access) for access in self.accesses)

    @cached_property
    def written_by(self) -> dict[bytes, int]:
        """Value → the event by which it had been written for the last time."""
        writers = group((access.value, access) for access in self.accesses if access.wrote)
        deadlines = {}
        for value, writes in writers.items():
            deadline = max(write.response for write in writes)
            if len(writes) == 1 and value != self.initial:
                # The only write of a value had taken effect once an operation had observed it.
                for reader in self.readers.get(value, ()):
                    if reader.response > writes[0].invoke:
                        deadline = min(deadline, reader.response)
            deadlines[value] = deadline
        return deadlines

    def find_last_seen(self, write: TracedAccess) -> int:
        """The last event at which an operation had observed the write's value, or -1."""
        return max((reader.response for reader in self.readers.get(write.value, ())), default=-1)

    def list_misses(self, by: str) -> Iterator[tuple[TracedAccess, list[TracedAccess]]]:
        """Yield (read, the acknowledged writes that it missed) for each read that is not final and missed any."""
        writes = sorted(self.acknowledged.values(), key=lambda write: write.response)
        responses = [write.response for write in writes]
        # newest[i] is the newest of writes[: i + 1]. A read that reflects it reflects them all.
        newest: list[TracedAccess] = []
        for write in writes:
            if not newest or _rank(write, by) > _rank(newest[-1], by):
                newest.append(write)
            else:
                newest.append(newest[-1])
        for read in self.accesses:
            if read.wrote or read.invoke in self.final_reads:
                continue
            count = bisect_left(responses, read.invoke)  # of the writes that ended before the read began
            if count and not self.may_reflect(read, newest[count - 1], by):
                yield read, [write for write in writes[:count] if not self.may_reflect(read, write, by)]


def _rank(write: TracedAccess, by: str) -> tuple[int, ...]:
    if by == "versions":
        return write.operation.version or ()
    return (write.invoke,)


def _observed_value(access: TracedAccess) -> bytes | None:
    if not access.wrote:
        return access.value
    if access.operation.f == "cas" and access.response != NEVER:
        return json_of(access.operation.argument[0])
    return None


# ── invalid ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def _check_lost_write(keys: Mapping[bytes, _DurableKey], anomaly: Anomaly) -> str:
    if anomaly.rule != "lost-write":
        return f"there is no rule {anomaly.rule!r}."
    key = keys[json_of(anomaly.key)]
    index = anomaly.certificate["write"]
    by = anomaly.certificate["by"]
    if index not in key.acknowledged:
        return f"operation {index} is not an acknowledged write of the key."
    if anomaly.certificate["final"] not in key.final_reads:
        return f"operation {anomaly.certificate['final']} is not a final read of the key."
    if by == "versions" and not key.is_versioned:
        return "the versions are missing or contradict each other."
    for read in key.final_reads.values():
        if key.is_confirmed_by(read, key.acknowledged[index], by):
            return f"the final read {read.invoke} may show the write {index} or a later one."
    return ""


# ── valid ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _check_final_read(key: _DurableKey, entry: Mapping[str, Any] | None) -> str:
    """Clause 1: the final read in a certificate's entry is at least as new as every acknowledged write."""
    if not key.acknowledged:
        return ""
    if entry is None or entry["final"] not in key.final_reads:
        return "the certificate lists no final read for a key."
    read = key.final_reads[entry["final"]]
    by = entry["by"] if key.is_versioned else "real-time"  # inconsistent versions prove nothing
    for write in key.acknowledged.values():
        if entry["by"] == "versions" and write.operation.version is None:
            return f"the write {write.invoke} has no version to compare."
        if not key.is_confirmed_by(read, write, by):
            return f"the final read {read.invoke} shows neither the write {write.invoke} nor a later one."
    return ""


def _check_verified_count(keys: Mapping[bytes, _DurableKey], verdict: Verdict) -> str:
    """Clause 2."""
    returned = 0
    for key in keys.values():
        final_values = {read.value for read in key.final_reads.values()}
        returned += sum(write.value in final_values for write in key.acknowledged.values())
    verified = verdict.counts.get("verified_writes", 0)
    if verified > returned:
        return f"{verified} writes are counted as verified, but final reads return {returned}."
    return ""


def _check_missed_writes(
    history: History, keys: Mapping[bytes, _DurableKey], entries: Mapping[bytes, Mapping[str, Any]]
) -> str:
    """Clause 3: lag explains every read that missed a write. What compare-and-sets replaced is not verified."""
    suspects = []  # (a read whose missed writes were not seen later, whether one of them was never seen at all)
    is_lag_seen = False
    for name, key in keys.items():
        if name not in entries:
            continue
        for read, missed in key.list_misses(entries[name]["by"]):
            if any(key.find_last_seen(write) > read.invoke for write in missed):
                is_lag_seen = True
            else:
                is_never_seen = any(key.find_last_seen(write) < write.invoke for write in missed)
                suspects.append((read, is_never_seen))
    if not suspects:
        return ""

    # Lag may also show at a key that was not read back, in a compare-and-set, or in the applied version that a node
    # reports.
    may_lag = (
        is_lag_seen
        or len(entries) < len(keys)
        or any(event.f == "cas" or event.applied is not None for event in history.events)
    )
    acknowledged: list[TracedAccess] = []
    for key in keys.values():
        acknowledged.extend(key.acknowledged.values())
    acknowledged.sort(key=lambda write: write.response)
    are_writes_forwarded = _are_writes_forwarded(history, acknowledged)
    for read, is_never_seen in suspects:
        is_only_node = history.events[read.response].node is None  # the history does not record nodes
        is_by_leader = is_only_node or (not are_writes_forwarded and _is_by_leader(history, read, acknowledged))
        if is_by_leader:  # 3a
            return f"the leader's read {read.invoke} missed a write that was never observed later."
        if is_never_seen and not may_lag:  # 3b
            return f"the read {read.invoke} missed a write that was never observed later."
    return ""


def _are_writes_forwarded(history: History, acknowledged: Sequence[TracedAccess]) -> bool:
    """Whether, outside faults, the acknowledging node changes too often to be the leader."""
    windows = fault_windows(history.fault_events)
    nodes = []
    for write in acknowledged:
        if not any(window.overlaps(write.response, write.response) for window in windows):
            nodes.append(history.events[write.response].node)
    changes = sum(before != after for before, after in pairwise(nodes))
    return changes >= NODE_CHANGES_MIN and len(nodes) <= WRITES_PER_NODE_CHANGE_MAX * changes


def _is_by_leader(history: History, read: TracedAccess, acknowledged: Sequence[TracedAccess]) -> bool:
    """Whether the read's node acknowledged a write, and since that began there was no fault and no other writer.

    `acknowledged` has the writes of all keys, sorted by response.
    """
    node = history.events[read.response].node
    fault_events = (event for event in history.fault_events if event.f not in OBSERVATIONS)
    last_fault = max((event.index for event in fault_events if event.index < read.response), default=-1)
    count = bisect_left(acknowledged, read.invoke, key=lambda write: write.response)
    last_invoke = -1  # of the node's writes that ended before the read began
    for position in reversed(range(count)):
        write = acknowledged[position]
        if write.response < max(last_fault, last_invoke):
            break
        if history.events[write.response].node != node:
            return False
        last_invoke = max(last_invoke, write.invoke)
    return last_invoke > last_fault
