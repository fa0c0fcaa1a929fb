"""Torn writes, lost names and failing calls on a real volume. What was synced must stay, however it was synced."""

from __future__ import annotations

import asyncio
import mmap
import os
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from splitbrain.base import undo_log
from splitbrain.harness.environments.linux import torn_writes, unsynced_names
from splitbrain.harness.environments.linux.node_image import sync_faults
from splitbrain.harness.environments.linux.volume import DATA, Volume, plan_volumes
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.products import Start
from splitbrain.interfaces.protocols import CRASH_POINTS, TRACER
from splitbrain.plan import Plan
from tests.support.counting_system import CountingSystem
from tests.support.oracle.single_faults import SingleFaults

pytestmark = pytest.mark.volume

WATCHER = """
import random, runpy, sys
from pathlib import Path
module = runpy.run_path(sys.argv[1])
module["Directories"].undo.__globals__.update(AGE_S_MAX=3600, OLDEST_PROBABILITY=1)
watcher = module["Watcher"](Path(sys.argv[2]))
watcher.directories.scan()
print(flush=True)
watcher.watch()
watcher.directories.undo(random.Random(0))
"""
SERVER = """
import os, sys, time
log = os.open(sys.argv[1] + "/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
os.fsync(os.open(sys.argv[1], os.O_RDONLY))
while True:
    for name, call in ("write", lambda: os.write(log, b"x" * 1000)), ("sync", lambda: os.fsync(log)):
        try:
            call()
        except OSError as error:
            print(name, error.strerror, flush=True)
    time.sleep(0.002)
"""


class Appending(CountingSystem):
    """Appends records of 1000 bytes, syncs each, and logs the calls that fail."""

    def start(self, node, cluster, options):
        return Start([sys.executable, "-I", "-S", "-c", SERVER, node.data])


@pytest.fixture(autouse=True)
def own_undo_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


@pytest.fixture
def volume() -> Iterator[Volume]:
    with undo_log.UndoLog(f"test-torn-{os.getpid()}") as run:
        volume = plan_volumes(run, ["n1"])["n1"]
        volume.make()
        yield volume
        volume.close()


def save(path: Path, text: str) -> None:
    with path.open("w") as file:
        print(text, end="", file=file, flush=True)
        os.fsync(file)


def sync(path: Path) -> None:
    subprocess.run(["sync", path], check=True)


def read_tree(top: Path) -> dict[str, str]:
    return {str(path.relative_to(top)): path.read_text() for path in top.rglob("*") if path.is_file()}


def undo_all(volume: Volume, change: Callable[[], None]) -> dict[str, str]:
    """Let a watcher see a change, however long that takes, and undo all that it may. Returns the files."""
    command = [sys.executable, "-I", "-S", "-c", WATCHER, unsynced_names.__file__, volume.directory / DATA]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as watcher:
        watcher.stdout.readline()
        change()
    assert watcher.returncode == 0
    return read_tree(volume.directory / DATA)


def test_a_power_loss_says_which_directory_entries_it_rolled_back(volume: Volume) -> None:
    data = volume.directory / DATA
    volume.watch_names()
    for seed in range(20):
        for number in range(10 * (seed + 1)):  # the watcher may be slow to start
            save(data / f"{seed}-{number}", "synced")
            time.sleep(0.02)
        before = read_tree(data)
        loss = volume.lose_power_tearing(seed)
        assert loss.limitation == ""
        if gone := before.keys() - read_tree(data).keys():
            assert loss.damage[0].startswith(f"the data directory was not synced: {min(gone)}")
            return
        assert loss.damage == []
    pytest.fail("no name was lost")


def test_a_name_that_is_not_utf_8_is_escaped(volume: Volume) -> None:
    path = volume.directory / DATA / os.fsdecode(b"log-\xff")
    for seed in range(20):
        save(path, "synced")
        sync(path.parent)
        with path.open("a") as file:
            file.write("x" * 10_000)
        if damage := volume.lose_power_tearing(seed).damage:
            assert damage[0].startswith("log-\\udcff ")
            return
    pytest.fail("no file was damaged")


def make_tree(data: Path) -> None:
    for directory in ("a", "a/tree.tmp", "b"):
        (data / directory).mkdir()
    for name in ("a/replaced", "a/removed", "a/renamed", "a/tree.tmp/file", "b/other"):
        save(data / name, f"old {name}")
    (data / "a/link").symlink_to("../b/other")


def change_tree(directory: Path) -> None:
    save(directory / "new", "new")
    (directory / "new").replace(directory / "replaced")
    save(directory / "created", "new")
    (directory / "removed").unlink()
    (directory / "link").unlink()
    (directory / "renamed").rename(directory / "other name")
    (directory / "tree.tmp").rename(directory / "tree")
    (directory / "subdirectory").mkdir()
    save(directory / "subdirectory/file", "new")


def test_directory_entries_are_rolled_back_if_only_files_and_other_directories_were_synced(volume: Volume) -> None:
    data = volume.directory / DATA
    make_tree(data)
    before = read_tree(data)

    def change() -> None:
        change_tree(data / "a")
        sync(data / "b")

    assert undo_all(volume, change) == before


@pytest.mark.parametrize("options", [[], ["--data"], ["--file-system"]])
def test_directory_entries_persist_after_any_sync_of_their_directory(volume: Volume, options: list[str]) -> None:
    data = volume.directory / DATA
    make_tree(data)
    (data / "b/way").symlink_to("../a")
    after = {}

    def change() -> None:
        change_tree(data / "a")
        subprocess.run(["sync", *options, data / "b/way"], check=True)
        after.update(read_tree(data))

    assert undo_all(volume, change) == after
    assert "a/created" in after


@pytest.mark.parametrize("synced", ["a", "b"])
def test_a_file_that_moved_between_directories_is_neither_lost_nor_duplicated(volume: Volume, synced: str) -> None:
    data = volume.directory / DATA
    make_tree(data)

    def change() -> None:
        (data / "b/new").mkdir()
        (data / "a/renamed").rename(data / "b/new/moved")
        sync(data / synced)

    assert list(undo_all(volume, change).values()).count("old a/renamed") == 1


@pytest.mark.parametrize(("synced", "is_kept"), [("", False), ("a", True), ("b", True)])
def test_a_new_file_that_was_moved_is_lost_only_if_neither_directory_was_synced(
    volume: Volume, synced: str, is_kept: bool
) -> None:
    data = volume.directory / DATA
    make_tree(data)

    def change() -> None:
        save(data / "a/draft", "the draft")
        (data / "a/draft").rename(data / "b/final")
        if synced:
            sync(data / synced)

    assert ("the draft" in undo_all(volume, change).values()) == is_kept


def test_a_power_loss_tears_only_unsynced_data(volume: Volume, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(torn_writes, "TORN_PROBABILITY", 1.0)
    data = volume.directory / DATA
    page = mmap.mmap(-1, 4096)
    page.write(b"n" * 4096)
    for name in ("appended", "dsync", "direct", "mapped"):
        save(data / name, "o" * 4096)
    for name, flags in {"dsync": os.O_DSYNC, "direct": os.O_DSYNC | os.O_DIRECT}.items():
        with os.fdopen(os.open(data / name, os.O_WRONLY | flags), "wb", buffering=0) as file:
            file.write(page)
    with (data / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:] = page
        mapped.flush()
    with (data / "appended").open("a") as file:
        file.write("n" * 4000)

    loss = volume.lose_power_tearing(1)

    files = read_tree(data)
    assert files["dsync"] == files["direct"] == files["mapped"] == "n" * 4096
    kept = len(files["appended"]) - 4096
    assert 0 < kept < 4000
    assert files["appended"] == "o" * 4096 + "n" * kept
    assert loss.lost_bytes == 4000 - kept
    assert loss.damage == [f"appended is torn: it kept {kept:,} unsynced bytes"]


def test_a_file_that_keeps_none_of_its_unsynced_writes_is_named(
    volume: Volume, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.harness.environments.linux.torn_writes.TORN_PROBABILITY", 0)
    path = volume.directory / DATA / "log"
    save(path, "synced")
    with path.open("a") as file:
        file.write("unsynced")
    loss = volume.lose_power_tearing(1)
    assert loss.damage == ["log lost its unsynced writes"]


@pytest.mark.parametrize("offset", [0, (1 << 20) - 50_000])
def test_a_file_that_was_extended_has_its_old_size_or_its_new_one(volume: Volume, offset: int) -> None:
    paths = [volume.directory / DATA / f"db-{number}" for number in range(12)]
    for path in paths:
        save(path, "o" * 4096)
    sync(volume.directory / DATA)
    for path in paths:
        os.truncate(path, 1 << 20)
        with path.open("r+") as file:
            file.seek(offset)
            file.write("n" * 50_000)
    volume.lose_power_tearing(1)
    assert {path.stat().st_size for path in paths} == {4096, 1 << 20}


def with_server(test: Callable[[Any, Path], Awaitable[None]], *needs: str) -> None:
    environment = LocalEnvironment()
    environment.no_net = "not asked for"
    environment.needs = frozenset({"disks", *needs})

    async def main() -> None:
        run_id = f"test-torn-{os.getpid()}"
        async with asyncio.timeout(120), environment.cluster(Appending(), ("n1",), {}, run_id) as cluster:
            log = Path(cluster.by_name["n1"].data, "log")
            await wait_until(lambda: log.exists() and log.stat().st_size > 2000)
            await test(cluster, log)

    asyncio.run(main())


async def wait_until(is_true: Callable[[], bool]) -> None:
    while not is_true():  # noqa: ASYNC110 - polls a file
        await asyncio.sleep(0.02)


@pytest.mark.strace
@pytest.mark.real_time
@pytest.mark.parametrize("needs", [(), (CRASH_POINTS,)])
def test_the_power_fails_between_a_write_and_its_sync(needs: tuple[str, ...]) -> None:
    async def test(cluster: Any, log: Path) -> None:
        await cluster.disks.hold_at_sync("n1")
        assert await cluster.disks.power_off("n1") == 1000
        assert cluster.log_tail("n1") == ""

    with_server(test, *needs)


@pytest.mark.strace
def test_a_single_call_of_the_server_fails() -> None:
    async def test(cluster: Any, log: Path) -> None:
        failures = {"write-ENOSPC": "write No space left on device", "sync-EIO": "sync Input/output error"}
        for breakage, line in failures.items():
            await cluster.disks.break_disk("n1", breakage)
            await wait_until(lambda line=line: line in cluster.log_tail("n1"))
            size = log.stat().st_size  # noqa: ASYNC240 - it takes microseconds
            await wait_until(lambda size=size: log.stat().st_size > size + 5000)
            assert await cluster.disks.count_encounters(["n1"]) == 1
            await cluster.disks.repair_disk("n1")
        assert cluster.log_tail("n1").splitlines() == list(failures.values())

    with_server(test)


@pytest.mark.strace
def test_the_writes_before_the_chosen_one_succeed() -> None:
    async def test(cluster: Any, log: Path) -> None:
        await cluster.disks.break_disk("n1", "write-EIO", 5)
        trace = cluster.by_name["n1"].directory / "sync.trace"
        await wait_until(lambda: "INJECTED" in trace.read_text())
        assert trace.read_text().partition("INJECTED")[0].count("= 1000") == 4

    with_server(test)


@pytest.mark.strace
@pytest.mark.parametrize("needs", [(), (CRASH_POINTS,)])
def test_syncs_stay_slow_across_a_power_loss_until_the_disk_is_healed(needs: tuple[str, ...]) -> None:
    async def no_leader() -> None:
        return None

    async def time_syncs(log: Path, count: int) -> float:
        began_s = time.monotonic()
        size = log.stat().st_size  # noqa: ASYNC240 - it takes microseconds
        await wait_until(lambda: log.stat().st_size > size + 1000 * count)
        return (time.monotonic() - began_s) / count

    async def test(cluster: Any, log: Path) -> None:
        nemesis = SingleFaults(Plan(nemesis=("disk-slow", "power"), nodes=1, target="n1"), cluster, no_leader)
        for f in "start-disk-slow", "start-power":
            assert (await nemesis.do(f)).value["proven"]
        assert (await nemesis.do("stop-disk-slow")).error.startswith("not-now")
        assert (await nemesis.do("stop-power")).value["proven"]
        assert await time_syncs(log, 5) >= sync_faults.SLOW_S
        assert (await nemesis.do("stop-disk-slow")).value["reached"]
        assert await time_syncs(log, 100) < sync_faults.SLOW_S

    with_server(test, *needs)


def test_a_tracer_that_does_not_detach_is_killed(tmp_path: Path) -> None:
    stuck = "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print(flush=True); time.sleep(60)"
    with subprocess.Popen([sys.executable, "-c", stuck, tmp_path / "sync.trace"], stdout=subprocess.PIPE) as tracer:
        tracer.stdout.readline()
        (tmp_path / "sync.pid").write_text(str(tracer.pid))
        sync_faults.Strace(tmp_path).end()
    assert tracer.returncode == -signal.SIGKILL


@pytest.mark.strace
def test_faults_that_trace_are_rejected_beside_crash_points() -> None:
    environment = LocalEnvironment()
    assert TRACER not in environment.find_unavailable({})
    environment.needs = frozenset({CRASH_POINTS})
    assert "only one tracer" in environment.find_unavailable({})[TRACER]
