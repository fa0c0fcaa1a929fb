"""Staleness by its definition: counts the writes that each read missed."""

from __future__ import annotations

from tests.support.oracle.guarantees import NEVER, Case, Operation


def per_read(case: Case, has_versions: bool) -> dict[int, tuple[int, int]]:
    """Return k and delta (in events) of each read that can be traced, by the event at which it began."""
    # Both are by the beginning of the write that was read.
    first_read_end = {}
    version_read = {}
    for read in case.reads:
        source = case.source(read)
        if source is not None:
            first_read_end[source.begin] = min(first_read_end.get(source.begin, NEVER), read.end)
            version_read[source.begin] = read.version

    def is_newer(write: Operation, read: Operation, source: Operation | None) -> bool:
        if source is None:
            return True
        if has_versions:
            version = write.version or version_read.get(write.begin)
            return version is not None and version > read.version
        return write.begin > min(source.end, first_read_end[source.begin])

    staleness = {}
    for read in case.reads:
        source = case.source(read)
        if source is None and read.value != case.initial:
            continue
        missed_ends = []
        for write in case.writes:
            end = write.end if write.end < NEVER else first_read_end.get(write.begin, NEVER)
            if write.key == read.key and end < read.begin and is_newer(write, read, source):
                missed_ends.append(end)
        delta = read.begin - min(missed_ends, default=read.begin)
        staleness[read.begin] = (1 + len(missed_ends), delta)
    return staleness
