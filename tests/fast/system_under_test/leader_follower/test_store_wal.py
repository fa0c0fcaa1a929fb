"""What survives a crash: torn tails are truncated at every byte, damage in the middle is rejected."""

import errno

import pytest

from splitbrain.system_under_test.leader_follower.core.messages import Entry
from splitbrain.system_under_test.leader_follower.server.state_files import load_hard_state, save_hard_state
from splitbrain.system_under_test.leader_follower.server.wal import HEADER, CorruptLog, WriteAheadLog, frame_at
from tests.support.leader_follower.memory_disk import MemoryDisk


def entry(index, generation=1):
    return Entry(generation, index, ["write", "k", f"value {index} of {generation}"])


def disk_with(batches, segment_bytes=1 << 20, disk=None):
    disk = disk or MemoryDisk()
    wal, _ = WriteAheadLog.open(disk, segment_bytes)
    for batch in batches:
        wal.append(batch)
        wal.write()
        wal.sync()
    return disk


def read_log(disk):
    _, entries = WriteAheadLog.open(disk)
    return entries


def test_a_reopened_log_has_its_entries_and_accepts_more():
    disk = disk_with([[entry(1), entry(2)], [entry(3)]])
    wal, entries = WriteAheadLog.open(disk)
    assert entries == [entry(1), entry(2), entry(3)]
    wal.append([entry(4)])
    assert wal.write() == (1, 4)
    assert read_log(disk) == [entry(index) for index in (1, 2, 3, 4)]


def test_a_torn_tail_is_truncated_at_every_byte():
    whole = disk_with([[entry(1), entry(2)], [entry(3)], [entry(4), entry(5)]]).files["log-00000001"]
    frame_ends = [0]
    offset = 0
    while (payload := frame_at(whole, offset)) is not None:
        offset += HEADER.size + len(payload)
        frame_ends.append(offset)
    # Each batch is one frame, and the batches have 2, 1 and 2 entries.
    entries_up_to = dict(zip(frame_ends, (0, 2, 3, 5), strict=True))

    for size in range(len(whole) + 1):
        disk = MemoryDisk({"log-00000001": whole[:size]})
        kept_bytes = max(end for end in frame_ends if end <= size)
        assert len(read_log(disk)) == entries_up_to[kept_bytes]
        assert len(disk.files["log-00000001"]) == kept_bytes
        wal, entries = WriteAheadLog.open(disk)
        wal.append([entry(len(entries) + 1)])
        wal.write()
        assert len(read_log(disk)) == len(entries) + 1


def test_a_tail_of_zeros_is_truncated():
    disk = disk_with([[entry(1)]])
    disk.files["log-00000001"] += bytes(4096)
    assert read_log(disk) == [entry(1)]


def test_a_flipped_bit_anywhere_is_rejected():
    whole = disk_with([[entry(1)], [entry(2)]]).files["log-00000001"]
    for bit in range(len(whole) * 8):
        damaged = bytearray(whole)
        damaged[bit // 8] ^= 1 << (bit % 8)
        with pytest.raises(CorruptLog, match="not a torn write"):
            read_log(MemoryDisk({"log-00000001": bytes(damaged)}))


def test_a_last_frame_with_holes_is_truncated():
    whole = disk_with([[entry(1)], [entry(2)]]).files["log-00000001"]
    last_frame = max(offset for offset in range(len(whole)) if frame_at(whole, offset))
    for hole_start in range(last_frame, len(whole) - 1):
        if hole_start < last_frame + HEADER.size:
            hole_sizes = (1000,)  # a hole that starts in the header reaches to the end of the file
        else:
            hole_sizes = (2, 7, 1000)
        for size in hole_sizes:
            hole_end = min(hole_start + size, len(whole))
            holed = whole[:hole_start] + bytes(hole_end - hole_start) + whole[hole_end:]
            assert read_log(MemoryDisk({"log-00000001": holed})) == [entry(1)]


def test_without_checksums_damaged_values_are_accepted():
    whole = disk_with([[entry(1)], [entry(2)]]).files["log-00000001"]
    damaged = MemoryDisk({"log-00000001": whole.replace(b"value 1", b"value 3")})
    _, entries = WriteAheadLog.open(damaged, checked=False)
    assert [loaded.command[2] for loaded in entries] == ["value 3 of 1", "value 2 of 1"]
    broken = MemoryDisk({"log-00000001": whole.replace(b"[", b"{", 1)})
    with pytest.raises(CorruptLog, match="has no entries at byte 0"):
        WriteAheadLog.open(broken, checked=False)


def test_a_damaged_segment_that_is_not_the_last_is_rejected_and_so_is_a_missing_one():
    disk = disk_with([[entry(index)] for index in range(1, 30)], segment_bytes=200)
    assert len(disk.files) > 3
    assert read_log(disk) == [entry(index) for index in range(1, 30)]
    cut = MemoryDisk(disk.files)
    cut.truncate("log-00000002", len(cut.files["log-00000002"]) - 1)
    with pytest.raises(CorruptLog, match="not the last segment"):
        read_log(cut)
    missing = MemoryDisk(disk.files)
    missing.remove("log-00000002")
    with pytest.raises(CorruptLog, match="log-00000002 of the log is missing"):
        read_log(missing)


def test_a_later_entry_replaces_the_tail_also_after_reopening():
    disk = disk_with([[entry(1), entry(2), entry(3)], [entry(2, generation=2)]])
    assert read_log(disk) == [entry(1), entry(2, generation=2)]


def test_a_gap_is_rejected():
    with pytest.raises(CorruptLog, match="entry 3 where 2 was due"):
        read_log(disk_with([[entry(1)], [entry(3)]]))


def test_a_write_to_a_full_disk_is_completed_later():
    disk = disk_with([[entry(1)]])
    wal, _ = WriteAheadLog.open(disk)
    disk.room = 10
    wal.append([entry(2)])
    for _ in range(2):
        with pytest.raises(OSError, match="no space") as caught:
            wal.write()
        assert caught.value.errno == errno.ENOSPC
    disk.room = None
    wal.append([entry(3)])
    assert wal.write() == (1, 3)
    assert read_log(disk) == [entry(1), entry(2), entry(3)]


def test_one_batch_is_one_sync_and_large_batches_are_several_frames():
    disk = MemoryDisk()
    wal, _ = WriteAheadLog.open(disk)
    many = [Entry(1, index, ["write", "k", "x" * 8000]) for index in range(1, 201)]
    wal.append(many)
    wal.write()
    wal.sync()
    wal.sync()
    assert disk.syncs == 1
    assert read_log(disk) == many


def test_data_that_a_killed_process_left_unsynced_is_synced_after_the_restart():
    disk = MemoryDisk()
    wal, _ = WriteAheadLog.open(disk)
    wal.append([entry(1)])
    wal.write()
    wal, _ = WriteAheadLog.open(disk)
    wal.sync()
    assert disk.syncs == 1
    save_hard_state(disk, 3, "n2")
    before = disk.syncs
    load_hard_state(disk)
    assert disk.syncs == before + 1


def test_hard_state_is_replaced_atomically():
    disk = MemoryDisk()
    assert load_hard_state(disk) == (0, None)
    save_hard_state(disk, 3, "n2")
    save_hard_state(disk, 4, None)
    assert load_hard_state(disk) == (4, None)
    disk.files["hard-state.new"] = b"\x93torn"
    assert load_hard_state(disk) == (4, None)
    disk.files["hard-state"] = disk.files["hard-state"][:-1]
    with pytest.raises(CorruptLog, match="hard-state is damaged"):
        load_hard_state(disk)
