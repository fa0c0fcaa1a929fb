"""A private disk for a node that can fail like a real one: an ext4 file system in a file, on a loop device.

    /var/tmp/splitbrain-<run>-<token>/n1.image       the file system; the folder is in the ledger
    /var/tmp/splitbrain-<run>-<token>/n1/disk        where it is mounted; the server's data is in its folder `data`

The folder `n1` is a shared mount. The node's container has it with the propagation "slave", so it sees the file system
come and go. The product's container is new at every start, and mounts the folder `data` as it is at that time. The
ledger unmounts what a killed harness leaves behind.

Power loss uses ext4's shutdown ioctl without flushing the journal: nothing more reaches the disk, and unsynced data is
lost. The next mount replays the journal, as after a real power loss.

Another mount namespace may hold a copy of the mount. The dead file system then lives on, and would be mounted again in
place of a new one. In that case we leave it the old image file, and the node continues with a copy.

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
from splitbrain.harness.environments.docker.host import ContainerOnHost, has_cgroup_v2, run_on_host
from splitbrain.harness.environments.docker.node_image.disk_tool import find_written_size
from splitbrain.harness.environments.ledger import Ledger, list_mounts_below

SIZE_BYTES: Final = 256 << 20
DISK: Final = "disk"
DATA: Final = f"{DISK}/data"
"""Where the server's data is below the node's folder."""
FILLER: Final = "filler"
TOUCHED: Final = "touched"
BLOCK_BYTES: Final = 4096
# The names of these ioctl constants are the kernel's.
EXT4_IOC_SHUTDOWN: Final = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH: Final = 2
FIFREEZE: Final = 0xC0045877
FITHAW: Final = 0xC0045878
BUSY_PAUSES_S: Final = (0.0, 0.02, 0.05, 0.1, 0.2, 0.4, 0.8)
"""Pauses before each attempt to unmount or remount a file system that is busy."""
COMPARED_BYTES_MAX: Final = 64 << 20
MOUNT_OPTIONS: Final = "loop,errors=remount-ro,noauto_da_alloc,nobarrier"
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
        folder: An existing folder for all disks of the run.
        size_bytes: The size of the file system.
    """

    def __init__(self, node: str, folder: Path, size_bytes: int = SIZE_BYTES) -> None:
        self.node = node
        self.image = folder / f"{node}.image"
        self.folder = folder / node
        self._size = size_bytes
        self._mount_point = self.folder / DISK

    @property
    def parent_folder(self) -> Path:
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
        self._mount_point.mkdir()
        self.mount()
        (self.folder / DATA).mkdir()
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
        for pause_s in BUSY_PAUSES_S:
            sleep_s(pause_s)
            try:
                self._run("umount", str(self._mount_point))
                return
            except InfrastructureError as error:
                if "busy" not in str(error) or pause_s == BUSY_PAUSES_S[-1]:
                    raise

    def lose_power(self) -> int:
        """Drop what was not synced; the server must be gone. Returns the bytes that were lost."""
        before = self._read_files()
        self._ioctl(EXT4_IOC_SHUTDOWN, struct.pack("=I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        self.unmount()
        self.mount()
        return count_lost_bytes(before, self._read_files())

    def fill(self) -> None:
        """Allocate all free space to a filler file."""
        with (self._mount_point / FILLER).open("ab") as file:
            # Halve the piece whenever it no longer fits, until not even one block does.
            piece_bytes = self._size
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
        """Limit the write bandwidth of the server's container; 0 lifts the limit."""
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

    def _read_files(self) -> dict[str, bytes]:
        """Read all data files, up to COMPARED_BYTES_MAX in total, without the zeros that are only reserved."""
        top = self.folder / DATA
        bytes_left = COMPARED_BYTES_MAX
        files = {}
        for path in sorted(top.rglob("*")):
            if path.is_file() and not path.is_symlink():
                with path.open("rb") as file:
                    content = file.read(min(bytes_left, find_written_size(path)))
                files[path.relative_to(top).as_posix()] = content
                bytes_left -= len(content)
        return files


def thaw_disks(run_id: str) -> None:
    """Thaw a run's frozen disks, because a process that waits for one cannot be killed."""
    for mount in map(Path, list_mounts_below("/")):
        if mount.name != DISK:
            continue
        node_folder = mount.parent
        run_folder = node_folder.parent
        if run_folder.name.startswith(f"splitbrain-{run_id}-"):
            with contextlib.suppress(PermissionError):  # it belongs to another user
                Volume(node_folder.name, run_folder).thaw()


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
