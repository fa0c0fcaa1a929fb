"""A private disk for a node that can fail like a real one: an ext4 file system in a file, on a loop device.

    /var/tmp/splitbrain-<run>-<token>/n1.image       the file system; the directory is in the undo log
    /var/tmp/splitbrain-<run>-<token>/n1/disk        where it is mounted; the server's data is in its directory `data`

The directory `n1` is a shared mount. The node's container has it with the propagation "slave", so it sees the file
system come and go. The product's container is new at every start, and mounts the directory `data` as it is at that
time. The undo log unmounts what a killed harness leaves behind.

Power loss uses ext4's shutdown ioctl without flushing the journal: nothing more reaches the disk, and unsynced data is
lost. The next mount replays the journal, as after a real power loss. That preserves more than POSIX requires. So before
it, `unsynced_names.py` undoes unsynced directory changes, and after it a part of the lost data is
written again (`torn_writes.py`).

Another mount namespace may hold a copy of the mount. The dead file system then lives on, and would be mounted again in
place of a new one. In that case we leave it the old image file, and the node continues with a copy.

Limitations: needs Linux, ext4, and root on the engine's machine. A file that is open for writing prevents a read-only
remount. In that case we trigger a file system error, which makes the disk read-only until its next mount.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import json
import os
import socket
import struct
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from splitbrain.base import commands
from splitbrain.base.clock import sleep_s
from splitbrain.base.errors import InfrastructureError
from splitbrain.base.host_resources import list_mounts_below
from splitbrain.base.output import escape_unencodable
from splitbrain.base.undo_log import UndoLog
from splitbrain.harness.environments.linux import unsynced_names
from splitbrain.harness.environments.linux.fork_server import ForkedProcess, ForkServer
from splitbrain.harness.environments.linux.host import ContainerOnHost, has_cgroup_v2, run_on_host
from splitbrain.harness.environments.linux.node_image.disk_tool import find_written_size
from splitbrain.harness.environments.linux.torn_writes import (
    Piece,
    choose_kept_extension,
    choose_kept_pieces,
)
from splitbrain.interfaces.protocols import PowerLoss
from splitbrain.randomness.streams import Streams

SIZE_BYTES: Final = 8 << 30
"""Only what is written takes up space. A server that fills a small disk on its own would be reported as a crash."""
DISK: Final = "disk"
DATA: Final = f"{DISK}/data"
"""Where the server's data is below the node's directory."""
FILLER: Final = "filler"
TOUCHED: Final = "touched"
BLOCK_BYTES: Final = 4096
# The names of these ioctl constants are the kernel's.
EXT4_IOC_SHUTDOWN: Final = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH: Final = 2
FS_IOC_GETVERSION: Final = 0x80087601
FIFREEZE: Final = 0xC0045877
FITHAW: Final = 0xC0045878
BUSY_PAUSES_S: Final = (0.0, 0.02, 0.05, 0.1, 0.2, 0.4, 0.8)
"""Pauses before each attempt to unmount or remount a file system that is busy."""
COMPARED_BYTES_MAX: Final = 64 << 20
COMPARED_FILES_MAX: Final = 100
"""Only the newest files are torn, and their losses counted. The others keep what ext4 has kept."""
MOUNT_OPTIONS: Final = "loop,errors=remount-ro,noauto_da_alloc,nobarrier"
"""Without noauto_da_alloc, ext4 makes up for a missing fsync before a rename. Barriers would sync the image file."""
REVERT_PROBABILITY: Final = 0.8
"""Probability that we choose the lost directory changes. Otherwise ext4 does, and also loses moves."""
UNDO_S: Final = 60.0
PHRASES_MAX: Final = 3
"""How many torn files, and how many directories, the evidence lists."""


class File(NamedTuple):
    """A snapshot of a file.

    Attributes:
        identity: Its inode and that inode's generation, which a rename does not change.
        size: Its whole size. `content` may be shorter.
        holes_end: Where its last unwritten space ends; 0 if it has none.
    """

    identity: tuple[int, bytes]
    content: bytes
    size: int
    holes_end: int


class Tool(NamedTuple):
    """One of our programs that works on a disk, and the socket for its input and output."""

    process: ForkedProcess
    channel: socket.socket

    def finish(self, request: str, timeout_s: float) -> str:
        """Send it a request, and return its output once it has ended. Raises TimeoutError after killing it."""
        self.channel.settimeout(timeout_s)
        output = b""
        try:
            with contextlib.suppress(ConnectionError):  # it has ended already
                self.channel.sendall(request.encode())
            with contextlib.suppress(ConnectionError):  # it has ended without reading
                while piece := self.channel.recv(BLOCK_BYTES):
                    output += piece
        finally:
            self.kill()
        return output.decode(errors="replace")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        self.channel.close()


def why_no_loop_device() -> str:
    """Why root cannot create a volume on this machine, as "problem; remedy"; "" if it can."""
    for program in ("losetup", "mkfs.ext4"):
        if commands.find_program(program) is None:
            return f"{program} is not on this machine; install util-linux and e2fsprogs"
    if not Path("/dev/loop-control").exists():
        return "this machine has no loop devices; load the kernel's module loop"
    return ""


def plan_volumes(undo_log: UndoLog, nodes: Sequence[str]) -> dict[str, Volume]:
    """A volume for each node, not yet created, in a new directory that the undo log removes."""
    directory = undo_log.make_directory(Path(os.environ.get("SPLITBRAIN_VOLUMES") or "/var/tmp"))  # noqa: S108 (ours alone)
    return {node: Volume(node, directory) for node in nodes}


class Volume:
    """One node's disk. All methods block.

    Args:
        directory: An existing directory for all disks of the run.
    """

    def __init__(self, node: str, directory: Path) -> None:
        self.node = node
        self.image = directory / f"{node}.image"
        self.directory = directory / node
        self._mount_point = self.directory / DISK
        self._watches_names = False
        self._watcher: Tool | None = None
        self._fork_server: ForkServer | None = None

    @property
    def parent_directory(self) -> Path:
        """The directory in which all runs keep their disks. An image is sparse, so it grows as it is written."""
        return self.image.parent.parent

    def make(self) -> None:
        """Create and mount the file system; raises InfrastructureError if a step fails."""
        try:
            with self.image.open("wb") as file:
                file.truncate(SIZE_BYTES)
            self.directory.mkdir()
        except OSError as error:
            raise InfrastructureError(f"{self.node}: {self.image} cannot be created: {error.strerror}.") from error
        self._run("mkfs.ext4", "-q", "-F", "-m", "0", "-E", "lazy_journal_init=1", str(self.image))
        self._run("mount", "--bind", str(self.directory), str(self.directory))
        self._run("mount", "--make-shared", str(self.directory))
        self._mount_point.mkdir()
        self.mount()
        (self.directory / DATA).mkdir()
        self._run("sync", "--file-system", str(self._mount_point))

    def mount(self) -> None:
        """Mount the file system. Unmounting it frees the loop device automatically."""
        if self._find_device() is not None:  # another mount namespace holds it
            copy = self.image.with_suffix(".copy")
            self._run("cp", "--sparse=always", str(self.image), str(copy))
            copy.replace(self.image)
        self._run("mount", "-t", "ext4", "-o", MOUNT_OPTIONS, str(self.image), str(self._mount_point))

    def unmount(self) -> None:
        """Unmount the file system, retrying briefly while it is busy."""
        self.stop_watcher()
        for pause_s in BUSY_PAUSES_S:
            sleep_s(pause_s)
            try:
                self._run("umount", str(self._mount_point))
                return
            except InfrastructureError as error:
                if "busy" not in str(error) or pause_s == BUSY_PAUSES_S[-1]:
                    raise

    def start_tool(self, argv: Sequence[str]) -> Tool:
        """Run a Python file. Call `close` at the end."""
        if self._fork_server is None:
            self._fork_server = ForkServer()
        channel, other_end = socket.socketpair()
        with other_end:
            return Tool(self._fork_server.spawn(argv, other_end.fileno(), other_end.fileno()), channel)

    def close(self) -> None:
        """End our processes. The undo log removes the disk."""
        self.stop_watcher()
        if self._fork_server is not None:
            self._fork_server.close()

    def watch_names(self) -> None:
        """From now on, let a power loss undo directory changes. Call `close` at the end."""
        self._watches_names = True
        _keep_tracepoints_enabled()
        self.resume_watcher()

    def resume_watcher(self) -> None:
        """Start `unsynced_names.py`, if it is needed and not running. It ends with this process."""
        if self._watches_names and self._watcher is None:
            self._watcher = self.start_tool([unsynced_names.__file__, str(self.directory / DATA)])

    def stop_watcher(self) -> None:
        """Stop the watcher, which keeps the disk busy and the space of removed files in use."""
        watcher, self._watcher = self._watcher, None
        if watcher is not None:
            watcher.kill()

    def lose_power(self) -> int:
        """Drop what ext4 has not made durable; the server must be dead. Returns the bytes that were lost."""
        before = self._read_files()
        self._shut_down()
        return self._count_lost_bytes(before)

    def lose_power_tearing(self, seed: int) -> PowerLoss:
        """Keep a random part of the unsynced writes and directory changes; the server must be dead."""
        streams = Streams(seed)
        undoes_names = streams.stream("disks/names").random() < REVERT_PROBABILITY
        undone, limitation = self._undo_names(seed) if undoes_names else ([], "")
        random = streams.stream(f"disks/writes/{self.node}")
        before = self._read_files()
        self._shut_down()
        written = {file.identity: file for file in before.values()}
        inodes = {inode for inode, _ in written}
        torn = []
        dropped = []
        for name, entry in self._list_files().items():
            if entry.inode() not in inodes:
                continue
            path = Path(entry)
            file = written.pop(_identify(path), None)
            if file is None:
                continue
            was_extended = file.holes_end > path.stat().st_size  # appends leave no holes
            if was_extended:
                _write_pieces(path, choose_kept_extension(path.stat().st_size, file.size, random))
                if path.stat().st_size < file.size:
                    dropped.append(f"{name} lost its extension to {file.size:,} bytes")
            content = file.content
            durable = _read_start(path, len(content))
            if durable == content:
                continue
            may_survive = content[: len(durable)] if was_extended else content
            kept_bytes = _write_pieces(path, choose_kept_pieces(durable, may_survive, random))
            kept = _read_start(path, len(content))
            if not kept_bytes:
                dropped.append(f"{name} lost its unsynced writes")
            elif kept != content:
                torn.append(f"{name} is torn: it kept {kept_bytes:,} unsynced bytes")
        lost_bytes = self._count_lost_bytes(before)
        self.resume_watcher()
        phrases = [escape_unencodable(phrase) for phrase in (*undone[:PHRASES_MAX], *(torn + dropped)[:PHRASES_MAX])]
        return PowerLoss(lost_bytes, phrases, limitation)

    def fill(self) -> None:
        """Allocate all free space to a filler file."""
        with (self._mount_point / FILLER).open("ab") as file:
            # Halve the piece whenever it no longer fits, until not even one block does.
            piece_bytes = SIZE_BYTES
            while piece_bytes >= BLOCK_BYTES:
                try:
                    os.posix_fallocate(file.fileno(), file.tell(), piece_bytes)
                    file.seek(0, os.SEEK_END)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    piece_bytes //= 2

    def empty(self) -> None:
        """Undo `fill`."""
        (self._mount_point / FILLER).unlink(missing_ok=True)

    def make_read_only(self) -> None:
        """Reject all writes, including those to open files."""
        for pause_s in BUSY_PAUSES_S[:4]:
            sleep_s(pause_s)
            with contextlib.suppress(InfrastructureError):
                self._run("mount", "-o", "remount,ro", str(self._mount_point))
                return
        # A file is open for writing. Because of errors=remount-ro, an error makes the disk read-only anyway.
        (Path("/sys/fs/ext4") / self.device() / "trigger_fs_error").write_text("splitbrain")

    def make_writable(self) -> bool:
        """Accept writes again. Returns False if that needs a new mount."""
        try:
            self._run("mount", "-o", "remount,rw", str(self._mount_point))
            (
                self._mount_point / TOUCHED
            ).touch()  # after a file system error, the remount succeeds but writes still fail
        except (InfrastructureError, OSError):
            return False
        return True

    def freeze(self) -> None:
        """Block all writes."""
        self._ioctl(FIFREEZE)

    def thaw(self) -> None:
        """Undo `freeze`; idempotent."""
        try:
            self._ioctl(FITHAW)
        except OSError as error:
            if error.errno != errno.EINVAL:  # it was not frozen
                raise

    def throttle(self, server: ContainerOnHost, bytes_per_s: int) -> None:
        """Limit the write bandwidth of the server's container; 0 removes the limit."""
        device = (Path("/sys/block") / self.device() / "dev").read_text().strip()
        if has_cgroup_v2():
            limit = server.cgroup("io") / "io.max"
            limit.write_text(f"{device} wbps={bytes_per_s or 'max'}")
        else:
            limit = server.cgroup("blkio") / "blkio.throttle.write_bps_device"
            limit.write_text(f"{device} {bytes_per_s}")

    def device(self) -> str:
        """The name of the loop device, such as "loop3"."""
        device = self._find_device()
        if device is None:
            raise InfrastructureError(f"{self.node}: no loop device holds its disk {self.image}.")
        return device

    def _shut_down(self) -> None:
        self.stop_watcher()
        self._ioctl(EXT4_IOC_SHUTDOWN, struct.pack("=I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        self.unmount()
        self.mount()

    def _undo_names(self, seed: int) -> tuple[list[str], str]:
        """Let the watcher undo directory changes. Returns what it undid, and the reason if it could not."""
        watcher = self._watcher
        if watcher is None:
            return [], ""
        try:
            output = watcher.finish(f"{seed}\n", UNDO_S)
            self._watcher = None
            result = json.loads(output)
        except (
            TimeoutError,
            ValueError,
        ) as error:  # it may have stopped halfway, which must not count against the server
            reason = output[-300:] if isinstance(error, ValueError) else "it took too long"
            raise InfrastructureError(f"{self.node}: its directory changes could not be undone: {reason}") from error
        if "blind" in result:
            return (
                [],
                f"only ext4 dropped directory changes, because their syncs cannot be traced ({result['blind']})",
            )
        return result["undone"], ""

    def _find_device(self) -> str | None:
        for loop in Path("/sys/block").glob("loop*"):
            with contextlib.suppress(OSError):
                if (loop / "loop/backing_file").read_text().strip() == str(self.image):
                    return loop.name
        return None

    def _run(self, *arguments: str) -> None:
        run_on_host(self.node, arguments)

    def _ioctl(self, request: int, argument: bytes = bytes(4)) -> None:
        descriptor = os.open(self._mount_point, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(descriptor, request, argument)
        finally:
            os.close(descriptor)

    def _list_files(self, directory: str = "") -> dict[str, os.DirEntry[str]]:
        """List the regular files by their names below the data directory, without a system call for each."""
        files = {}
        for entry in sorted(os.scandir(self.directory / DATA / directory), key=lambda entry: entry.name):
            if entry.is_dir(follow_symlinks=False):
                files.update(self._list_files(f"{directory}{entry.name}/"))
            elif entry.is_file(follow_symlinks=False):
                files[directory + entry.name] = entry
        return files

    def _read_files(self) -> dict[str, File]:
        """Read the newest data files, up to COMPARED_BYTES_MAX in total, and without reserved zeros."""
        entries = self._list_files()
        newest_first = sorted(entries, key=lambda name: -entries[name].stat().st_mtime_ns)
        bytes_left = COMPARED_BYTES_MAX
        files = {}
        for name in newest_first[:COMPARED_FILES_MAX]:
            if bytes_left <= 0:
                break
            path = Path(entries[name])
            holes_end = _find_holes_end(path)  # first, since allocated space is no hole once it is cached
            size = min(bytes_left, find_written_size(path))
            size += -size % BLOCK_BYTES  # whole blocks, or a sector could be torn
            files[name] = File(_identify(path), _read_start(path, size), path.stat().st_size, holes_end)
            bytes_left -= size
        return files

    def _count_lost_bytes(self, before: Mapping[str, File]) -> int:
        contents = {name: file.content.rstrip(b"\0") for name, file in before.items()}
        after = {}
        for name, entry in self._list_files().items():
            if name in contents:
                after[name] = _read_start(Path(entry), len(contents[name]))
        return count_lost_bytes(contents, after)


@cache
def _keep_tracepoints_enabled() -> None:
    """Open the watchers' tracepoints until this process ends. The kernel delays their last user's exit by 0.15 s."""
    with contextlib.suppress(OSError):  # the watcher reports it
        for name in unsynced_names.TRACEPOINTS:
            unsynced_names.Tracepoint(name, device=0)  # no disk has this number


def _identify(path: Path) -> tuple[int, bytes]:
    with path.open("rb") as file:
        return os.fstat(file.fileno()).st_ino, fcntl.ioctl(file, FS_IOC_GETVERSION, bytes(8))


def _find_holes_end(path: Path) -> int:
    with path.open("rb", buffering=0) as file:
        size = file.seek(0, os.SEEK_END)
        if size == 0 or file.seek(size - 1, os.SEEK_HOLE) < size:
            return size
        end = 0
        while (hole := file.seek(end, os.SEEK_HOLE)) < size:
            end = file.seek(hole, os.SEEK_DATA)
        return end


def _write_pieces(path: Path, pieces: list[Piece]) -> int:
    """Restore part of a file's lost data. Returns the number of bytes."""
    if not pieces:
        return 0
    kept_bytes = 0
    with path.open("r+b", buffering=0) as file:
        try:
            for piece in pieces:
                kept_bytes += os.pwrite(file.fileno(), piece.content, piece.offset)
            os.fsync(file.fileno())
        except OSError as error:
            if error.errno != errno.ENOSPC:  # on a full disk, it just keeps less
                raise
    return kept_bytes


def _read_start(path: Path, size: int) -> bytes:
    with path.open("rb") as file:
        return file.read(size)


def thaw_disks(run_id: str) -> None:
    """Thaw a run's frozen disks, because a process that waits for one cannot be killed."""
    for mount in map(Path, list_mounts_below("/")):
        if mount.name != DISK:
            continue
        node_directory = mount.parent
        run_directory = node_directory.parent
        if run_directory.name.startswith(f"splitbrain-{run_id}-"):
            with contextlib.suppress(PermissionError):  # it belongs to another user
                Volume(node_directory.name, run_directory).thaw()


def count_lost_bytes(before: Mapping[str, bytes], after: Mapping[str, bytes]) -> int:
    """Count the lost bytes: in each file, everything from the first difference on.

    >>> count_lost_bytes({"log": b"abcd", "new": b"xy"}, {"log": b"ab"})
    4
    """
    lost = 0
    for name, content in before.items():
        lost += len(content) - _measure_common_prefix(content, after.get(name, b""))
    return lost


def _measure_common_prefix(first: bytes, second: bytes) -> int:
    """Compare whole blocks first, because comparing megabytes one byte at a time is slow."""
    size = min(len(first), len(second))
    for start in range(0, size, BLOCK_BYTES):
        block = slice(start, min(start + BLOCK_BYTES, size))
        if first[block] != second[block]:
            return next(index for index in range(start, size) if first[index] != second[index])
    return size
