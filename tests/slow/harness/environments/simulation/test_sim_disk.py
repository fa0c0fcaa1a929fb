"""What a simulated disk keeps after a power loss, and how it fills up and gets damaged."""

import errno
from itertools import product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.environments.simulation.disk import SimDisk
from splitbrain.harness.environments.simulation.world import World
from splitbrain.randomness.streams import Random, Streams

SEEDS = range(200)
PREFIX = World(survivors="prefix")


def after_power_loss(prepare, observe, world=PREFIX, seeds=SEEDS):
    """The set of results of `observe(disk)` after a power loss, over many seeds."""
    results = set()
    for seed in seeds:
        disk = SimDisk(Random(seed), world=world)
        prepare(disk)
        disk.lose_power()
        results.add(observe(disk))
    return results


def read_log(disk):
    return disk.read("log") if "log" in disk.list() else None


def test_synced_data_survives():
    def prepare(disk):
        disk.append("log", b"ab")
        disk.sync("log")

    assert after_power_loss(prepare, read_log) == {b"ab"}


def test_any_prefix_of_unsynced_appends_may_survive():
    def prepare(disk):
        disk.append("log", b"ab")
        disk.sync("log")
        disk.append("log", b"cd")
        disk.append("log", b"ef")

    assert after_power_loss(prepare, read_log) == {b"abcdef"[:size] for size in range(2, 7)}


def test_a_file_whose_name_was_never_synced_may_be_gone_empty_or_torn():
    assert after_power_loss(lambda disk: disk.append("log", b"ab"), read_log) == {None, b"", b"a", b"ab"}


def test_syncing_another_file_makes_all_names_durable_but_not_their_content():
    def prepare(disk):
        disk.append("log", b"ab")
        disk.append("other", b"")
        disk.sync("other")

    assert after_power_loss(prepare, read_log) == {b"", b"a", b"ab"}


def test_a_rename_is_atomic():
    def prepare(disk):
        disk.write("log", b"old")
        disk.sync("log")
        disk.write("aside", b"new")
        disk.sync("aside")
        disk.rename("aside", "log")

    assert after_power_loss(prepare, lambda disk: (tuple(disk.list()), disk.read("log"))) == {
        (("aside", "log"), b"old"),
        (("log",), b"new"),
    }


def test_renaming_an_unsynced_file_may_leave_it_empty():
    def prepare(disk):
        disk.write("log", b"old")
        disk.sync("log")
        disk.write("aside", b"new")
        disk.rename("aside", "log")

    assert after_power_loss(prepare, read_log) == {b"old", b"", b"n", b"ne", b"new"}


def test_a_removal_may_be_undone_and_a_truncation_too():
    def prepare(disk):
        disk.write("log", b"old")
        disk.sync("log")
        disk.truncate("log", 1)

    assert after_power_loss(prepare, read_log) == {b"old", b"o"}

    def prepare_removal(disk):
        prepare(disk)
        disk.sync("log")
        disk.remove("log")

    assert after_power_loss(prepare_removal, read_log) == {None, b"o"}


def test_the_reported_loss_equals_the_missing_bytes():
    losses = set()
    for seed in SEEDS:
        disk = SimDisk(Random(seed), world=PREFIX)
        disk.append("kept", b"kept")
        disk.append("log", b"ab")
        disk.sync("log")
        disk.sync("kept")
        disk.append("log", b"cdef")
        disk.append("fresh", b"xyz")
        lost = disk.lose_power()
        left = sum(len(disk.read(name)) for name in disk.list())
        written = len(b"kept" + b"ab" + b"cdef" + b"xyz")
        assert lost == written - left
        losses.add(lost)
    assert {0, 7} <= losses


def test_a_second_power_loss_loses_nothing_more():
    for seed in SEEDS:
        disk = SimDisk(Random(seed))
        disk.append("log", b"abcdef")
        disk.lose_power()
        left = read_log(disk)
        assert disk.lose_power() == 0
        assert read_log(disk) == left


def test_a_full_disk_accepts_a_partial_write_and_reports_it():
    disk = SimDisk(Random(1), capacity_bytes=10)
    disk.append("log", b"12345678")
    with pytest.raises(OSError, match="log") as caught:
        disk.append("log", b"abcd")
    assert caught.value.errno == errno.ENOSPC
    assert disk.read("log") == b"12345678ab"
    disk.truncate("log", 5)
    disk.append("log", b"abcde")
    disk.write("log", b"again")
    disk.write("other", b"12345")
    with pytest.raises(OSError, match="more"):
        disk.append("more", b"x")
    disk.rename("other", "log")
    disk.append("log", b"12345")
    disk.remove("log")
    disk.append("log", b"1234567890")
    assert disk.list() == ["log", "more"]


def test_a_power_loss_makes_room_on_a_full_disk():
    rooms = set()
    for seed in SEEDS:
        disk = SimDisk(Random(seed), capacity_bytes=10)
        disk.append("log", b"1234567890")
        disk.lose_power()
        room = 10 - len(read_log(disk) or b"")
        disk.append("log", bytes(room))
        with pytest.raises(OSError, match="log"):
            disk.append("log", b"x")
        rooms.add(room)
    assert {0, 10} <= rooms


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("append"), st.binary(min_size=1, max_size=4)),
        st.just(("sync",)),
        st.tuples(st.just("cut"), st.integers(0, 20)),
    ),
    max_size=20,
)


@settings(max_examples=300, deadline=None)
@given(steps=STEPS, seed=st.integers(0, 2**32))
def test_in_prefix_mode_a_state_since_the_last_sync_survives(steps, seed):
    """The file may be in any state since the last sync, or in the middle of an append."""
    disk = SimDisk(Random(seed), world=PREFIX)
    disk.append("log", b"")
    disk.sync("log")
    current = b""
    allowed = {b""}
    for step in steps:
        match step:
            case ("append", data):
                disk.append("log", data)
                allowed |= {current + data[:size] for size in range(len(data) + 1)}
                current += data
            case ("sync",):
                disk.sync("log")
                allowed = {current}
            case ("cut", size) if size <= len(current):
                disk.truncate("log", size)
                current = current[:size]
                allowed.add(current)
        assert disk.read("log") == current
    disk.lose_power()
    assert disk.read("log") in allowed


def prepare_appends(*pieces):
    """Return a `prepare` that syncs "ab" and then appends `pieces` without a sync."""

    def prepare(disk):
        disk.append("log", b"ab")
        disk.sync("log")
        for piece in pieces:
            disk.append("log", piece)

    return prepare


def test_on_ext4_a_size_can_persist_before_its_data():
    results = after_power_loss(prepare_appends(b"cd", b"ef"), read_log, World(survivors="ext4"), range(4000))
    # Any prefix survives. Zeros may extend it to the size that the file had after a later append.
    expected = set()
    for kept in range(2, 7):
        for size in (kept, 4, 6):
            expected.add(b"abcdef"[:kept].ljust(size, b"\0"))
    assert results == expected
    assert b"ab\0\0\0\0" in results


def test_in_subset_mode_later_writes_survive_without_earlier_ones():
    sectors = World(survivors="subset", torn="sector")
    parts = [b"c" * 510, b"d" * 512, b"e"]  # one for each sector
    results = after_power_loss(prepare_appends(*parts), read_log, sectors)

    # A lost part reads as zeros, and the file ends with the last part that survives.
    expected = set()
    for survives in product((False, True), repeat=len(parts)):
        data = b"ab"
        for part, is_kept in zip(parts, survives, strict=True):
            data += part if is_kept else bytes(len(part))
        expected.add(data.rstrip(b"\0"))
    assert results == expected


def test_writes_tear_at_sectors_if_the_world_allows_it():
    world = World(survivors="prefix", torn="sector")
    results = after_power_loss(prepare_appends(b"x" * 2000), read_log, world, range(400))
    assert {len(data) for data in results} == {2, 512, 1024, 1536, 2002}


def test_a_truncation_may_get_lost_while_later_appends_survive():
    def prepare(disk):
        disk.append("log", b"abcdef")
        disk.sync("log")
        disk.truncate("log", 2)
        disk.append("log", b"XY")

    assert b"abXYef" in after_power_loss(prepare, read_log, World(survivors="subset"))


def test_directory_entries_may_survive_out_of_order_if_the_world_allows_it():
    def prepare(disk):
        disk.write("one", b"1")
        disk.sync("one")
        disk.write("two", b"2")
        disk.rename("one", "three")

    def observe(disk):
        return tuple(disk.list())

    in_order = {("one",), ("one", "two"), ("three", "two")}
    assert after_power_loss(prepare, observe, World(names="prefix")) == in_order
    assert after_power_loss(prepare, observe, World(names="subset")) == in_order | {("three",)}


def test_a_failed_sync_loses_its_data_even_if_the_next_one_succeeds():
    disk = SimDisk(Random(1))
    disk.append("log", b"ab")
    disk.sync("log")
    disk.append("log", b"cd")
    disk.fail_sync("log")
    assert disk.read("log") == b"abcd"
    disk.append("log", b"ef")
    disk.sync("log")
    disk.lose_power()
    assert disk.read("log") == b"ab\0\0ef"


def count_flipped_bits(data, original):
    return sum((a ^ b).bit_count() for a, b in zip(data, original, strict=False))


def test_damage_survives_a_power_loss():
    disk = SimDisk(Random(1))
    disk.append("log-1", b"abcdef")
    disk.append("other", b"abcdef")
    disk.sync("log-1")
    disk.sync("other")
    rng = Streams(3).stream("damage")
    assert disk.damage("log-*", "truncate", 2, rng) == "log-1: truncated from 6 to 4 bytes"
    assert disk.damage("o*", "bitflip", 3, rng).startswith("other: flipped a bit in byte ")
    assert disk.damage("none", "bitflip", 1, rng) is None
    assert disk.damage("*", "truncate", 0, rng).split(":")[0] in ("log-1", "other")
    before = disk.read("log-1"), disk.read("other")
    flipped = [count_flipped_bits(data, b"abcdef") for data in before]
    assert flipped == [0, 3]
    disk.lose_power()
    assert (disk.read("log-1"), disk.read("other")) == before
