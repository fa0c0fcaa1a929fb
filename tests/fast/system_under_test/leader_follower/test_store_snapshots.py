"""Snapshots survive a crash at any disk operation, and reach followers that are behind."""

import pytest

from splitbrain.harness.environments.simulation.disk import SimDisk
from splitbrain.randomness.streams import Random
from splitbrain.system_under_test.leader_follower.core.log import Log
from splitbrain.system_under_test.leader_follower.core.messages import Entry, Snapshot
from splitbrain.system_under_test.leader_follower.server.state_files import load_snapshot, save_snapshot
from splitbrain.system_under_test.leader_follower.server.wal import CorruptLog, WriteAheadLog
from tests.support.leader_follower.memory_disk import MemoryDisk

SEGMENT_BYTES = 200
"""So small that a few entries fill a segment."""


def entry(index, generation=1):
    return Entry(generation, index, ["write", "k", f"value {index} of {generation}"])


def snapshot(index, generation=1):
    return Snapshot(
        version=(generation, index), members_version=(0, 0), members=("n1", "n2"), state=f'"state at {index}"'
    )


class PowerCut(Exception):
    """The disk has lost power."""


class FailingDisk:
    """A disk that raises PowerCut after a given number of modifying operations."""

    def __init__(self, disk, operations):
        self.disk = disk
        self.operations_left = operations

    def __getattr__(self, name):
        method = getattr(self.disk, name)
        if name in ("read", "list"):
            return method

        def change(*arguments):
            if self.operations_left == 0:
                raise PowerCut
            self.operations_left -= 1
            return method(*arguments)

        return change


def open_log(disk):
    """Recover as a node does. Returns the log, the version of its snapshot, and the entries after the snapshot."""
    saved, first_segment = load_snapshot(disk)
    base = saved.version if saved else (0, 0)
    wal, entries = WriteAheadLog.open(disk, SEGMENT_BYTES, first=first_segment, base=base)
    return wal, base, entries


def write(wal, entries):
    for record in entries:
        wal.append([record])
        wal.write()
        wal.sync()


def write_and_snapshot(disk, durable):
    """Take one snapshot and install another, between writes. Records each version in `durable`."""
    wal, _, _ = open_log(disk)
    for index in range(1, 13):
        write(wal, [entry(index)])
        durable.append((1, index))
    segment = wal.segment_after(9)
    save_snapshot(disk, snapshot(9), segment)
    wal.remove_before(segment)
    write(wal, [entry(13)])
    durable.append((1, 13))
    save_snapshot(disk, snapshot(40, 2), wal.next_segment())
    durable.append((2, 40))
    wal.start_over()
    for index in range(41, 45):
        write(wal, [entry(index, 2)])
        durable.append((2, index))


@pytest.mark.parametrize("seed", range(6))
def test_a_power_loss_at_every_operation_loses_nothing_that_was_durable(seed):
    finished = False
    operations = 0
    while not finished:
        disk = SimDisk(Random(seed * 1000 + operations))
        durable = []
        try:
            write_and_snapshot(FailingDisk(disk, operations), durable)
            finished = True
        except PowerCut:
            pass
        disk.lose_power()
        wal, base, entries = open_log(disk)
        recovered = Log(entries, base).last_version()
        last_durable = durable[-1] if durable else (0, 0)
        assert recovered >= last_durable
        # The step that the power loss interrupted may have survived too: the next entry, or the installed snapshot.
        durable_generation, durable_index = last_durable
        next_entry = (max(durable_generation, 1), durable_index + 1)
        assert recovered <= next_entry or recovered == (2, 40)

        # The recovered log accepts more entries.
        generation, index = recovered
        write(wal, [entry(index + 1, generation + 1)])
        _, base, entries_after = open_log(disk)
        assert Log(entries_after, base).last_version() == (generation + 1, index + 1)
        operations += 1
    assert operations > 40


def test_a_log_that_ends_before_its_snapshot_continues_from_the_snapshot():
    disk = MemoryDisk()
    wal, _, _ = open_log(disk)
    write(wal, [entry(1), entry(2)])
    save_snapshot(disk, snapshot(7), wal.segment_after(7))
    wal, base, entries = open_log(disk)
    assert (base, entries) == ((1, 7), [])
    write(wal, [entry(8)])
    assert open_log(disk)[1:] == ((1, 7), [entry(8)])


def test_whole_segments_before_the_snapshot_are_removed_and_no_others():
    disk = MemoryDisk()
    wal, _, _ = open_log(disk)
    write(wal, [entry(index) for index in range(1, 30)])
    before = disk.list()
    segment = wal.segment_after(20)
    save_snapshot(disk, snapshot(20), segment)
    wal.remove_before(segment)
    removed = [name for name in before if name not in disk.list()]
    assert removed
    assert removed == before[: len(removed)]
    assert open_log(disk)[2] == [entry(index) for index in range(21, 30)]


def test_a_damaged_snapshot_and_one_that_does_not_fit_its_log_are_rejected():
    disk = MemoryDisk()
    save_snapshot(disk, snapshot(3), 1)
    whole = disk.files["snapshot"]
    for offset in range(len(whole)):
        flipped = bytearray(whole)
        flipped[offset] ^= 1 << (offset % 8)
        with pytest.raises(CorruptLog, match="snapshot is damaged"):
            load_snapshot(MemoryDisk({"snapshot": bytes(flipped)}))
    write(open_log(disk)[0], [entry(index, 2) for index in range(4, 6)])
    save_snapshot(disk, snapshot(4), 1)
    with pytest.raises(CorruptLog, match="where the snapshot ends with"):
        open_log(disk)


def test_a_partial_snapshot_is_removed_from_a_full_disk():
    disk = SimDisk(Random(1), capacity_bytes=40)
    with pytest.raises(OSError, match="No space"):
        save_snapshot(disk, snapshot(3), 1)
    assert "snapshot.new" not in disk.list()
    assert load_snapshot(disk) == (None, 1)
