"""A private disk for a node that can fail like a real one: an ext4 file system in a file, on a loop device.

    /var/tmp/splitbrain-<run>-<token>/n1.image       the file system; the folder is in the ledger
    /var/tmp/splitbrain-<run>-<token>/n1/disk        where it is mounted; the server's data is in its folder `data`

The folder `n1` is a shared mount. The node's container has it with the propagation "slave", so it sees the file system
come and go; the product's container, which is new at every start, mounts the folder `data` as it is then. The ledger
unmounts what a killed harness leaves.

Power loss uses ext4's shutdown ioctl without flushing the journal: nothing more reaches the disk, and unsynced data is
lost. The next mount replays the journal, as after a real power loss.

Another mount namespace may hold a copy of the mount. The dead file system then lives on, and would be mounted again in
place of a new one. So it keeps the old image file, and the node goes on with a copy.

Limits: needs Linux, ext4, and root on the engine's machine. A file that is open for writing prevents a read-only
remount. In that case we trigger a file system error, which makes the disk read-only until its next mount.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import struct
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from splitbrain.harness.base import commands
from splitbrain.harness.base.clock import sleep_s
from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.host import CGROUPS, Host, command
from splitbrain.harness.environments.docker.node_image.disk_tool import find_written_size
from splitbrain.harness.environments.ledger import Ledger, mounted_below

SIZE_BYTES: Final = 256 << 20
DISK: Final = "disk"
DATA: Final = f"{DISK}/data"
"""Where the server's data is below the node's folder."""
FILLER: Final = "filler"
TOUCHED: Final = "touched"
BLOCK_BYTES: Final = 4096
SHUTDOWN: Final = 0x8004587D
WITHOUT_LOG: Final = 2
FREEZE: Final = 0xC0045877
THAW: Final = 0xC0045878
BUSY_S: Final = (0.0, 0.02, 0.05, 0.1, 0.2, 0.4, 0.8)
COMPARED_BYTES_MAX: Final = 64 << 20
OPTIONS: Final = "loop,errors=remount-ro,noauto_da_alloc,nobarrier"
"""Without noauto_da_alloc, ext4 makes up for a missing fsync before a rename. Barriers would sync the image file."""


def why_no_loop_device() -> str:
    """Why root cannot make a volume on this machine, as "problem; remedy"; "" if it can."""
    for program in ("losetup", "mkfs.ext4"):
        if commands.find_program(program) is None:
            return f"{program} is not on this machine; install util-linux and e2fsprogs"
    if not Path("/dev/loop-control").exists():
        return "this machine has no loop devices; load the kernel's module loop"
    return ""


def plan_volumes(ledger: Ledger, nodes: Sequence[str], size_bytes: int = SIZE_BYTES) -> dict[str, Volume]:
    """A volume for each node, not yet made, in a new folder that the ledger removes."""
    folder = ledger.make_folder(Path(os.environ.get("SPLITBRAIN_VOLUMES") or "/var/tmp"))  # noqa: S108 (ours alone)
    return {node: Volume(node, folder, size_bytes) for node in nodes}


class Volume:
    """One node's disk. All methods block.

    Args:
        node: The node's name.
        folder: An existing folder for all disks of the run.
        size_bytes: The size of the file system.
    """

    def __init__(self, node: str, folder: Path, size_bytes: int = SIZE_BYTES) -> None:
        self.node = node
        self.image = folder / f"{node}.image"
        self.folder = folder / node
        self._size = size_bytes
        self._top = self.folder / DISK

    @property
    def place(self) -> Path:
        """The folder in which all runs keep their disks. An image is sparse, so it grows as it is written."""
        return self.image.parent.parent

    def make(self) -> None:
        """Create and mount the file system; raises InfrastructureError if a step fails."""
        try:
            with self.image.open("wb") as file:
                file.truncate(self._size)
            self.folder.mkdir()
        except OSError as error:
            raise InfrastructureError(f"{self.node}: {self.image} cannot be made: {error.strerror}.") from error
        self._run("mkfs.ext4", "-q", "-F", "-m", "0", "-E", "lazy_journal_init=1", str(self.image))
        self._run("mount", "--bind", str(self.folder), str(self.folder))
        self._run("mount", "--make-shared", str(self.folder))
        self._top.mkdir()
        self.mount()
        (self.folder / DATA).mkdir()
        self._run("sync", "--file-system", str(self._top))

    def mount(self) -> None:
        """Mount the file system. Unmounting it frees the loop device automatically."""
        if self._find_device() is not None:  # another mount namespace holds it
            copy = self.image.with_suffix(".copy")
            self._run("cp", "--sparse=always", str(self.image), str(copy))
            copy.replace(self.image)
        self._run("mount", "-t", "ext4", "-o", OPTIONS, str(self.image), str(self._top))

    def unmount(self) -> None:
        """Unmount the file system, retrying briefly while it is busy."""
        for pause_s in BUSY_S:
            sleep_s(pause_s)
            try:
                self._run("umount", str(self._top))
                return
            except InfrastructureError as error:
                if "busy" not in str(error) or pause_s == BUSY_S[-1]:
                    raise

    def lose_power(self) -> int:
        """Drop what was not synced; the server must be gone. Returns the bytes that were lost."""
        before = self._read_files()
        self._ioctl(SHUTDOWN, struct.pack("=I", WITHOUT_LOG))
        self.unmount()
        self.mount()
        return lost_bytes(before, self._read_files())

    def fill(self) -> None:
        """Allocate all free space to a filler file."""
        with (self._top / FILLER).open("ab") as file:
            piece = self._size
            while piece >= BLOCK_BYTES:
                try:
                    os.posix_fallocate(file.fileno(), file.tell(), piece)
                    file.seek(0, os.SEEK_END)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    piece //= 2

    def empty(self) -> None:
        """Undo `fill`."""
        (self._top / FILLER).unlink(missing_ok=True)

    def make_read_only(self) -> None:
        """Reject all writes, including those to open files."""
        for pause_s in BUSY_S[:4]:
            sleep_s(pause_s)
            with contextlib.suppress(InfrastructureError):
                self._run("mount", "-o", "remount,ro", str(self._top))
                return
        (Path("/sys/fs/ext4") / self.device() / "trigger_fs_error").write_text("splitbrain")

    def make_writable(self) -> bool:
        """Accept writes again. Returns False if that needs a new mount."""
        try:
            self._run("mount", "-o", "remount,rw", str(self._top))
            (self._top / TOUCHED).touch()  # after a file system error, the remount succeeds but writes still fail
        except (InfrastructureError, OSError):
            return False
        return True

    def freeze(self) -> None:
        """Block all writes."""
        self._ioctl(FREEZE)

    def thaw(self) -> None:
        """Undo `freeze`; idempotent."""
        try:
            self._ioctl(THAW)
        except OSError as error:
            if error.errno != errno.EINVAL:  # it was not frozen
                raise

    def throttle(self, server: Host, bytes_per_s: int) -> None:
        """Limit the write bandwidth of the server's container; 0 lifts the limit."""
        device = (Path("/sys/block") / self.device() / "dev").read_text().strip()
        if (CGROUPS / "cgroup.controllers").exists():
            (server.cgroup("io") / "io.max").write_text(f"{device} wbps={bytes_per_s or 'max'}")
        else:
            limit = server.cgroup("blkio") / "blkio.throttle.write_bps_device"
            limit.write_text(f"{device} {bytes_per_s}")

    def device(self) -> str:
        """The name of the loop device, such as "loop3"."""
        device = self._find_device()
        if device is None:
            raise InfrastructureError(f"{self.node}: no loop device holds its disk {self.image}.")
        return device

    def _find_device(self) -> str | None:
        for loop in Path("/sys/block").glob("loop*"):
            with contextlib.suppress(OSError):
                if (loop / "loop/backing_file").read_text().strip() == str(self.image):
                    return loop.name
        return None

    def _run(self, *arguments: str) -> None:
        command(self.node, arguments)

    def _ioctl(self, request: int, argument: bytes = bytes(4)) -> None:
        descriptor = os.open(self._top, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(descriptor, request, argument)
        finally:
            os.close(descriptor)

    def _read_files(self) -> dict[str, bytes]:
        """Read all data files, up to COMPARED_BYTES_MAX in total, without the zeros that are only reserved."""
        top = self.folder / DATA
        left = COMPARED_BYTES_MAX
        files = {}
        for path in sorted(top.rglob("*")):
            if path.is_file() and not path.is_symlink():
                with path.open("rb") as file:
                    files[path.relative_to(top).as_posix()] = content = file.read(min(left, find_written_size(path)))
                left -= len(content)
        return files


def release(run_id: str) -> None:
    """Thaw a run's frozen disks, because a process that waits for one cannot be killed."""
    for mount in map(Path, mounted_below("/")):
        if mount.name == DISK and mount.parents[1].name.startswith(f"splitbrain-{run_id}-"):
            with contextlib.suppress(PermissionError):  # another user's
                Volume(mount.parent.name, mount.parents[1]).thaw()


def lost_bytes(before: Mapping[str, bytes], after: Mapping[str, bytes]) -> int:
    """Count the lost bytes: in each file, everything from the first difference on.

    >>> lost_bytes({"log": b"abcd", "new": b"xy"}, {"log": b"ab"})
    4
    """
    return sum(len(content) - same_bytes(content, after.get(name, b"")) for name, content in before.items())


def same_bytes(first: bytes, second: bytes) -> int:
    """The length of the common prefix."""
    size = min(len(first), len(second))
    for start in range(0, size, BLOCK_BYTES):
        block = slice(start, min(start + BLOCK_BYTES, size))
        if first[block] != second[block]:
            return next(index for index in range(start, size) if first[index] != second[index])
    return size
