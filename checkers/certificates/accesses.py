"""Finds the write that each read returned, for the verifiers of session guarantees and durability.

A compare-and-set that succeeded is a write; one that failed and returned the current value is a read. A read returned
the only write of its value that had begun. If there are several, the versions decide, provided they are consistent:
every completed operation on the key has one, no two writes have the same, and each read has that of its write.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.certificates.events import NEVER, Operation, by_key, cache_latest, group, json_of
from splitbrain.checkers.certificates.registers import register_effects
from splitbrain.history import History
from splitbrain.history.op import Version


@dataclass(eq=False, slots=True)
class TracedAccess:
    """A read that returned, or a write that may have happened.

    Attributes:
        key, invoke, response: As in `operation`.
        value: What it wrote or returned, as JSON text.
        version: For a write, None if it is unknown or the key's versions are inconsistent.
        writers: For a read, all writes of its value that had begun.
        source: The write that a read returned; None for the initial value, or if it is unknown.
        traced: Whether the source is known.
    """

    operation: Operation
    key: bytes
    invoke: int
    response: int
    wrote: bool
    value: bytes
    version: Version | None
    writers: Sequence[TracedAccess] = ()
    source: TracedAccess | None = None
    traced: bool = False

    @property
    def must_report_version(self) -> bool:
        """Whether the versions of its key are consistent only if it has one. Other writes get that of their reads."""
        return self.response != NEVER


class Accesses:
    """All reads and writes of a history.

    Attributes:
        timed: Whether the events are in real-time order.
        by_index: The accesses by the index of their invocation.
        versioned: The keys whose versions are consistent.
    """

    def __init__(self, history: History) -> None:
        self.timed = history.header.order != "session"
        self.initial = json_of(history.header.initial)
        self.by_index: dict[int, TracedAccess] = {}
        for op, effect in register_effects(history):
            value = effect.writes or effect.sees
            if value is None:
                continue  # a failed compare-and-set that does not say what it found
            self.by_index[op.invoke] = TracedAccess(
                operation=op,
                key=op.key,
                invoke=op.invoke,
                response=op.response,
                wrote=effect.writes is not None,
                value=value,
                version=op.version,
            )
        self.by_key = by_key(self.by_index.values())
        self.versioned = {
            key for key, accesses in self.by_key.items() if trace_register(accesses, self.initial, timed=self.timed)
        }


def trace_register(accesses: Sequence[TracedAccess], initial: bytes, *, timed: bool) -> bool:
    """Find the sources of the reads of one key, in place. Returns whether its versions are consistent."""
    reads = [access for access in accesses if not access.wrote]
    writes = [access for access in accesses if access.wrote]
    writes_of = group((write.value, write) for write in writes)
    for read in with_deadline_checks(reads):
        read.writers = [write for write in writes_of.get(read.value, ()) if not timed or write.invoke < read.response]
        _choose_only_source(read, read.writers, initial)
    if not _are_versions_consistent(reads, writes):
        for write in writes:
            write.version = None
        return False
    for read in reads:
        if read.traced or not read.writers:
            continue
        same_version = [write for write in read.writers if write.version == read.version]
        if same_version:
            _set_source(read, same_version[0])
        else:  # that leaves the initial value and the writes without a version
            _choose_only_source(read, [write for write in read.writers if not write.must_report_version], initial)
    return True


def _choose_only_source(read: TracedAccess, writes: Sequence[TracedAccess], initial: bytes) -> None:
    if read.value == initial:
        read.traced = not writes
    elif len(writes) == 1:
        _set_source(read, writes[0])


def _set_source(read: TracedAccess, write: TracedAccess) -> None:
    read.source = write
    read.traced = True
    if not write.must_report_version:
        write.version = read.version


def _are_versions_consistent(reads: Sequence[TracedAccess], writes: Sequence[TracedAccess]) -> bool:
    for access in (*reads, *writes):
        if access.must_report_version and access.version is None:
            return False
    by_version: dict[Version | None, TracedAccess] = {}
    for write in writes:
        if write.version is not None and write.version in by_version:
            return False
        by_version[write.version] = write
    for read in reads:
        if read.source is not None and read.source.version != read.version:
            return False
        if read.version and read.version in by_version and by_version[read.version].value != read.value:
            return False
    return True


accesses_of = cache_latest(Accesses)
