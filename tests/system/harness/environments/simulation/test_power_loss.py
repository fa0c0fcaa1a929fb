"""The simulated disk allows every state that a real ext4 volume shows after a power loss.

Both go through the same random script of appends, writes, truncations, renames, removals and syncs. Then the real one
loses power; its state afterwards must be one of the states that the simulated one allows.
"""

import os

import pytest

from splitbrain.harness.environments.disk import RealDisk
from splitbrain.harness.environments.simulation.disk import SimDisk
from splitbrain.harness.environments.simulation.file import apply, resize
from splitbrain.harness.environments.simulation.world import World
from splitbrain.randomness.streams import Random
from tests.support.volume import ext4_volume

pytestmark = pytest.mark.extended

NAMES = ("a", "b", "c")
SIZES = (1, 3, 100, 600, 3000, 4096, 9000)
SCRIPTS = 2000 if os.environ.get("SPLITBRAIN_TORTURE") else 40


@pytest.fixture(scope="module")
def volume(tmp_path_factory):
    with ext4_volume(tmp_path_factory.mktemp("volume")) as mounted:
        yield mounted


SIZE_GOES_AHEAD = [
    ("append", "a", b"one"),
    ("sync", "a"),
    ("append", "a", b"two"),
    ("append", "b", b"x"),
    ("sync", "b"),
]
"""Leaves zeros on ext4: the journal has the new size of `a`, but its data was never written."""


def random_script(random):
    """Random steps that are valid on both disks."""
    steps = []
    sizes = {}
    for _ in range(random.randint(1, 14)):
        name = random.choice(NAMES)
        other = random.choice(NAMES)
        kind = random.choice(("append", "append", "append", "write", "sync", "sync", "rename", "truncate", "remove"))
        data = bytes([random.randint(1, 255)]) * random.choice(SIZES)
        if kind in ("append", "write"):
            steps.append((kind, name, data))
            sizes[name] = len(data) + (sizes.get(name, 0) if kind == "append" else 0)
        elif name not in sizes:
            continue
        elif kind == "truncate":
            sizes[name] = random.randint(0, sizes[name])
            steps.append((kind, name, sizes[name]))
        elif kind == "rename":
            steps.append((kind, name, other))
            sizes[other] = sizes.pop(name) if other != name else sizes[name]
        else:
            steps.append((kind, name))
            if kind == "remove":
                del sizes[name]
    return steps


def contents(disk):
    return {name: disk.read(name) for name in disk.list()}


def possible_contents(file):
    """The contents that a power loss may leave, derived independently from the model's definition."""
    pending = list(file.pending)
    possible = set()
    states = [bytes(file.synced)]
    for keep, data in pending:
        state = bytearray(states[-1])
        apply(state, keep, data)
        states.append(bytes(state))
    ends = [keep + len(data) for keep, data in pending]
    for kept in range(len(pending) + 1):
        sizes = {len(states[kept]), *ends[max(0, kept - 1) :]}
        for size in sizes:
            whole = bytearray(states[kept])
            resize(whole, size)
            possible.add(bytes(whole))
    return possible, states, ends


def could_leave(file, actual):
    """Whether a power loss may leave this content, torn writes included."""
    whole, states, ends = possible_contents(file)
    if actual in whole:
        return True
    for kept, (_keep, data) in enumerate(file.pending, 1):
        start = len(states[kept]) - len(data)
        for size in {len(actual)} & ({*ends[kept - 1 :]} | set(range(start, len(states[kept]) + 1))):
            same = next((i for i, (x, y) in enumerate(zip(actual, states[kept], strict=False)) if x != y), size)
            if same >= start and not actual[same:].strip(b"\0"):
                return True
    return False


def why_impossible(disk, actual):
    """Why the simulated disk could not have these files after a power loss; None if it could."""
    why = []
    for count in range(len(disk._pending_names) + 1):
        names = dict(disk._synced_names)
        for change in disk._pending_names[:count]:
            for path, file in change:
                if file is None:
                    names.pop(path, None)
                else:
                    names[path] = file
        if sorted(names) != sorted(actual):
            why.append(f"{count} changes of names: {sorted(names)}")
            continue
        wrong = [name for name in names if not could_leave(names[name], actual[name])]
        if not wrong:
            return None
        why.append(f"{count} changes of names: content of {wrong}")
    return "; ".join(why)


def describe_steps(steps):
    return [
        (kind, *(f"{len(part)} x {part[0]}" if isinstance(part, bytes) and part else part for part in rest))
        for kind, *rest in steps
    ]


def describe_files(files):
    return {
        name: (
            len(data),
            [(index, data[index]) for index in range(len(data)) if not index or data[index] != data[index - 1]],
        )
        for name, data in files.items()
    }


@pytest.mark.volume
def test_the_simulated_disk_allows_the_state_of_a_real_volume_after_a_power_loss(volume):
    random = Random(11)
    seen_lost = 0
    seen_zeros = 0
    for number in range(SCRIPTS):
        root = volume.root / f"s{number}"
        root.mkdir()
        volume.sync()
        real = RealDisk(root)
        simulated = SimDisk(Random(number), world=World(survivors="ext4"))
        steps = random_script(random) if number else SIZE_GOES_AHEAD
        for call, *arguments in steps:
            getattr(real, call)(*arguments)
            getattr(simulated, call)(*arguments)
        before = contents(real)
        assert before == contents(simulated)
        volume.lose_power()
        actual = contents(real)
        reason = why_impossible(simulated, actual)
        assert reason is None, (
            f"script {number}: {describe_steps(steps)}\n found {describe_files(actual)}\n but {reason}"
        )
        seen_lost += actual != before
        seen_zeros += any(b"\0" in data for data in actual.values())
    assert seen_lost > SCRIPTS / 5
    assert seen_zeros


def test_the_comparison_can_fail():
    """A synced byte that is gone, a byte that nobody wrote, zeros before what is there, and names out of order."""
    disk = SimDisk(Random(1))
    disk.append("a", b"ab")
    disk.sync("a")
    disk.append("a", b"cd")
    disk.append("b", b"x")
    disk.rename("a", "c")
    assert why_impossible(disk, {"a": b"ab"}) is None
    assert why_impossible(disk, {"c": b"abc\0", "b": b""}) is None
    for actual in ({"a": b"a"}, {"a": b"abX"}, {"a": b"ab\0d"}, {"c": b"ab"}, {"a": b"abcdef"}, {}):
        assert why_impossible(disk, actual) is not None, actual
