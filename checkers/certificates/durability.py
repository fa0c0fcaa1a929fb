"""Re-checks verdicts on durability.

    valid     for every key, a final read may have returned each acknowledged write or a later one; no write was missed,
              never seen again and then overwritten; and no more writes are counted as verified than were returned
    invalid   each lost write was acknowledged, and no final read can have returned it or a later one

Final reads are those that began after the last fault and the last operation that is not a read. A key needs none if
the history says that their time ran out, and it was not asked for.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import pairwise
from typing import Any

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.accesses import Access, Accesses, accesses_of
from splitbrain.checkers.certificates.events import NEVER, group, json_of
from splitbrain.harness.history import History
from splitbrain.harness.history.faults import fault_windows
from splitbrain.harness.history.op import NEMESIS, READS_CUT
from splitbrain.harness.history.verdict import Anomaly, Verdict


def verify_durability(history: History, verdict: Verdict) -> Checks:
    """Check each key that was written, or each anomaly."""
    accesses = accesses_of(history)
    open_faults = any(window.stop_index is None for window in fault_windows(history.events))
    busy = (op.index for op in history.events if op.f != READS_CUT and (op.process == NEMESIS or op.f != "read"))
    main_phase_end = NEVER if history.truncated or open_faults else max(busy, default=-1)
    keys = {key: _Key(accesses, of_key, main_phase_end) for key, of_key in accesses.by_key.items()}
    if verdict.answer == "invalid":
        return [partial(_check_lost_write, keys, anomaly) for anomaly in verdict.anomalies]
    shown = {json_of(entry.get("key")): entry for entry in verdict.certificate.get("keys", ())}
    due = set(keys)
    if any(op.f == READS_CUT for op in history.fault_events):
        due = {json_of(op.key) for op in history.events if op.index > main_phase_end and op.process != NEMESIS}
    checks = [partial(durable.check_final_read, shown.get(key)) for key, durable in keys.items() if key in due]
    return [*checks, partial(_check_verified, keys, verdict), partial(_check_missed, history, keys, shown)]


class _Key:
    """All reads and writes of one key."""

    def __init__(self, accesses: Accesses, of_key: Sequence[Access], main_phase_end: int) -> None:
        self.accesses, self.of_key = accesses, of_key
        self.finals = {
            access.invoke: access for access in of_key if not access.wrote and access.invoke > main_phase_end
        }
        self.main_phase_end = main_phase_end
        self.writes = {access.invoke: access for access in of_key if access.wrote and access.response != NEVER}

    def check_final_read(self, entry: Mapping[str, Any] | None) -> str:
        """Check that the final read in a certificate's entry is at least as new as every acknowledged write."""
        if not self.writes:
            return ""
        if entry is None or entry["final"] not in self.finals:
            return "no final read of a key is named."
        final = self.finals[entry["final"]]
        late = [index for index, write in self.writes.items() if not self.may_follow(final, write, entry["by"])]
        return f"the final read {final.invoke} is older than the write {late[0]}." if late else ""

    def may_follow(self, final: Access, write: Access, by: str) -> bool:
        """Whether a read may have returned this write or a later one, judged by versions or by real time."""
        if by == "versions":
            return (final.operation.version or ()) >= (write.operation.version or ())
        return self.written_by.get(final.value, self.unwritten(final.value)) >= write.invoke

    def unwritten(self, value: bytes) -> int:
        """When a value that nobody wrote was in place: the initial one from the start, another at any time."""
        return -1 if value == self.accesses.initial else NEVER

    @cached_property
    def observations(self) -> dict[bytes | None, list[Access]]:
        return group((_observed_value(access), access) for access in self.of_key)

    @cached_property
    def written_by(self) -> dict[bytes, int]:
        """For each written value, the event by which it had been written for the last time."""
        deadlines = {}
        for value, writers in group((access.value, access) for access in self.of_key if access.wrote).items():
            deadlines[value] = max(write.response for write in writers)
            if len(writers) == 1 and value != self.accesses.initial:
                # The value was also in place once an operation had observed it.
                ends = [access.response for access in self.observations.get(value, ())]
                deadlines[value] = min([deadlines[value], *(end for end in ends if end > writers[0].invoke)])
        return deadlines

    def last_seen(self, write: Access) -> int:
        return max((access.response for access in self.observations.get(write.value, ())), default=-1)

    def list_misses(self, by: str) -> Iterator[tuple[Access, list[Access]]]:
        """Yield each read before the final ones that missed acknowledged writes, with these."""
        writes = sorted(self.writes.values(), key=lambda write: write.response)
        responses = [write.response for write in writes]
        newest: list[Access] = []  # of the writes up to each one
        for write in writes:
            is_newer = not newest or _place(write, by) > _place(newest[-1], by)
            newest.append(write if is_newer else newest[-1])
        for read in self.of_key:
            count = bisect_left(responses, read.invoke)
            if read.wrote or read.invoke > self.main_phase_end or not count:
                continue
            if not self.may_follow(read, newest[count - 1], by):
                yield read, [write for write in writes[:count] if not self.may_follow(read, write, by)]


def _place(write: Access, by: str) -> tuple[int, ...]:
    return (write.operation.version or ()) if by == "versions" else (write.invoke,)


def _check_verified(keys: Mapping[bytes, _Key], verdict: Verdict) -> str:
    returned = 0
    for durable in keys.values():
        values = {read.value for read in durable.finals.values()}
        returned += sum(write.value in values for write in durable.writes.values())
    verified = verdict.counts.get("verified_writes", 0)
    return f"{verified} writes are called verified, but final reads return {returned}." if verified > returned else ""


def _check_missed(history: History, keys: Mapping[bytes, _Key], shown: Mapping[bytes, Mapping[str, Any]]) -> str:
    """Check that lag explains every read that missed a write. What compare-and-sets replaced is not re-checked."""
    unexplained = []
    reads_lag = False
    for key, durable in keys.items():
        if key not in shown:
            continue
        for read, writes in durable.list_misses(shown[key]["by"]):
            if any(durable.last_seen(write) > read.invoke for write in writes):
                reads_lag = True
            else:
                unexplained.append((read, [write for write in writes if durable.last_seen(write) < write.invoke]))
    acknowledged = [write for durable in keys.values() for write in durable.writes.values()]
    acknowledged.sort(key=lambda write: write.response)
    # Lag may also show at a key that was not read back, in a compare-and-set, or in what a node says it has applied.
    may_lag = reads_lag or len(shown) < len(keys)
    may_lag = may_lag or any(op.f == "cas" or op.applied is not None for op in history.events)
    is_forwarded = bool(unexplained) and _take_turns(history, acknowledged)
    for read, never_seen in unexplained:
        may_lead = not is_forwarded or history.events[read.response].node is None
        if (never_seen and not may_lag) or (may_lead and _is_by_leader(history, read, acknowledged)):
            return f"the read {read.invoke} missed a write that nobody saw later."
    return ""


def _take_turns(history: History, acknowledged: Sequence[Access]) -> bool:
    """Whether, outside faults, the acknowledging node changed ten times or more, and at a fifth of the writes."""
    windows = fault_windows(history.fault_events)
    nodes = []
    for write in acknowledged:
        if not any(window.overlaps(write.response, write.response) for window in windows):
            nodes.append(history.events[write.response].node)
    changes = sum(before != after for before, after in pairwise(nodes))
    return changes >= 10 and 5 * changes >= len(nodes)


def _is_by_leader(history: History, read: Access, acknowledged: Sequence[Access]) -> bool:
    """Whether the read's node acknowledged a write, and since that began there was no fault and no other writer."""
    node = history.events[read.response].node
    if node is None:
        return True
    since = max((op.index for op in history.fault_events if op.index < read.response), default=-1)
    latest = -1
    for index in reversed(range(bisect_left(acknowledged, read.invoke, key=lambda write: write.response))):
        write = acknowledged[index]
        if write.response < max(since, latest):
            break
        if history.events[write.response].node != node:
            return False
        latest = max(latest, write.invoke)
    return latest > since


def _observed_value(access: Access) -> bytes | None:
    """The value that a read returned or a successful compare-and-set replaced."""
    if access.wrote:
        has_compared = access.operation.f == "cas" and access.response != NEVER
        return json_of(access.operation.argument[0]) if has_compared else None
    return access.value


def _check_lost_write(keys: Mapping[bytes, _Key], anomaly: Anomaly) -> str:
    if anomaly.rule != "lost-write":
        return f"there is no rule {anomaly.rule!r}."
    key = json_of(anomaly.key)
    durable, index, by = keys[key], anomaly.certificate["write"], anomaly.certificate["by"]
    if index not in durable.writes:
        return f"{index} is not an acknowledged write of the key."
    if anomaly.certificate["final"] not in durable.finals:
        return f"{anomaly.certificate['final']} is not a final read of the key."
    if by == "versions" and key not in durable.accesses.versioned:
        return "the versions are missing or contradict each other."
    may_show = [read.invoke for read in durable.finals.values() if durable.may_follow(read, durable.writes[index], by)]
    return f"the final read {may_show[0]} may show {index} or what came after it." if may_show else ""
