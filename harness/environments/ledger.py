"""Records what a run is about to create on this machine, so that it can be removed even after a SIGKILL.

    with Ledger(run_id) as ledger:
        folder = ledger.make_folder()                      # /tmp/splitbrain-<run>-<token>
        ledger.add("namespace", f"splitbrain-{run_id}-n1")
        ...                                                # make it

On exit, the listed resources are removed, and then the ledger. A process holds a lock on its ledger while it lives. So
an unlocked ledger was left by a harness that was killed, and `splitbrain cleanup` removes what it lists. This works
across containers and reboots, because the kernel releases the lock however the process ends.

A ledger decides what gets deleted. So ledgers are kept only in folders that belong to this user and that no other user
can open, and an entry is removed only if its name follows splitbrain's naming scheme.

A fault from the user's commands is such a resource too. Its entry has the command that lifts it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import pwd
import re
import secrets
import shutil
import signal
import stat
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from types import TracebackType
from typing import IO, Final, Literal

import msgspec

from splitbrain.harness.base import commands
from splitbrain.harness.base.clock import sleep_s
from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.base.shell import ShellCommand

ResourceKind = Literal["fault", "link", "namespace", "folder"]
NO_RUN: Final = "work"
"""The run id of temporary things that belong to no stored run."""
MOUNTS: Final = Path("/proc/self/mountinfo")
RETRIES_S: Final = (0.0, 0.05, 0.2, 0.5)
"""Pauses before each attempt to remove a folder: a process that is being killed may still write to it."""


class LiftingCommand(msgspec.Struct, frozen=True):
    """The user's shell command that lifts a fault, the folder in which it runs, and its time limit."""

    text: str
    folder: str
    timeout_s: float


class LedgerEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """One line of a ledger: a resource that is about to be created."""

    kind: ResourceKind
    name: str
    lift: LiftingCommand | None = None


class Ledger:
    """The file of one run, or of one temporary folder. Use as a context manager.

    Raises:
        InfrastructureError: No safe folder exists for the ledger, or something could not be removed on exit.
    """

    def __init__(self, run_id: str = NO_RUN) -> None:
        self._run_id = run_id

    def __enter__(self) -> Ledger:
        folder = choose_state_directory()
        while True:
            self._path = folder / f"{self._run_id}-{secrets.token_hex(4)}.jsonl"
            try:
                self._file = self._path.open("xb", buffering=0)
            except OSError as error:
                raise InfrastructureError(f"{self._path} cannot be written: {error.strerror}.") from error
            with contextlib.suppress(OSError):  # some network file systems have no locks; then it counts as in use
                fcntl.flock(self._file, fcntl.LOCK_EX)
            was_removed = os.fstat(self._file.fileno()).st_nlink == 0
            if not was_removed:
                return self
            self._file.close()  # a cleanup removed the file before we locked it, so try another

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._file.closed:  # it was discarded
            return
        with self._file:
            _remove_all(self._path)

    def discard(self) -> None:
        """Remove the ledger without removing what it lists, because that is gone already."""
        self._path.unlink(missing_ok=True)
        self._file.close()

    def add(self, kind: ResourceKind, name: str, lift: LiftingCommand | None = None) -> None:
        """Record a resource before creating it. A fault needs `lift`."""
        line = msgspec.json.encode(LedgerEntry(kind=kind, name=name, lift=lift)) + b"\n"
        try:
            written = self._file.write(line)
        except OSError as error:
            raise InfrastructureError(f"{self._path} cannot be written: {error.strerror}.") from error
        if written != len(line):  # an almost full disk causes a short write without an error
            raise InfrastructureError(f"{self._path} cannot be written: the disk is full.")

    def make_folder(self, where: Path | None = None) -> Path:
        """Make an empty folder that only this user can open.

        Args:
            where: The parent folder; by default the system's temporary folder.
        """
        parent = Path(os.path.realpath(where or tempfile.gettempdir()))  # as the kernel names mounts and disks
        folder = parent / f"splitbrain-{self._run_id}-{secrets.token_hex(4)}"
        self.add("folder", str(folder))
        try:
            mode = parent.stat().st_mode
            is_world_writable = mode & stat.S_IWOTH
            is_sticky = mode & stat.S_ISVTX
            if is_world_writable and not is_sticky:
                raise InfrastructureError(f"{parent}: everybody can replace what is in this folder; name another.")
            folder.mkdir(mode=0o700)
        except OSError as error:
            raise InfrastructureError(f"The folder {folder} cannot be made: {error.strerror}.") from error
        return folder


@contextlib.contextmanager
def temporary_folder(where: Path | None = None) -> Iterator[Path]:
    """Create a folder that is removed on exit, or by `splitbrain cleanup` after a SIGKILL."""
    with Ledger() as ledger:
        yield ledger.make_folder(where)


def remove_leftovers(run_id: str | None = None, everything: bool = False) -> Iterator[str]:
    """Remove what killed harnesses left on this machine, and yield a description of each removed item.

    Args:
        run_id: Remove only what belongs to this run.
        everything: Include runs that are still alive.

    Raises:
        InfrastructureError: Something could not be removed. Its ledger is kept, and the other ledgers are cleaned.
    """
    failures = []
    for folder in filter(_is_private, _list_candidate_folders()):
        for path in sorted(folder.glob("*.jsonl")):
            if run_id in (None, _parse_run_id(path)):
                try:
                    yield from _remove_unless_alive(path, everything)
                except InfrastructureError as error:
                    failures.append(str(error))
    if failures:
        raise InfrastructureError(" ".join(failures))


def _remove_unless_alive(path: Path, everything: bool) -> list[str]:
    with contextlib.suppress(FileNotFoundError), path.open("r+b") as file:  # another cleanup may be quicker
        if _try_lock(file) or everything:
            return _remove_all(path)
    return []


def _parse_run_id(path: Path) -> str:
    return path.name.rpartition("-")[0]


def _try_lock(file: IO[bytes]) -> bool:
    """Try to lock a ledger until the file is closed. Success means that its owner is gone."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return False
    return True


def _remove_all(path: Path) -> list[str]:
    """Remove everything that a ledger lists, and then the ledger."""
    run = _parse_run_id(path)
    suffix = "" if run == NO_RUN else f", of the run {run}"
    removed = []
    failures = []
    # Links first: the kernel removes a deleted namespace's links only some time later.
    removal_order = ["fault", *_REMOVERS]
    for entry in sorted(_read_entries(path), key=lambda entry: removal_order.index(entry.kind)):
        try:
            if _remove(entry, path):
                removed.append(f"{entry.kind} {entry.name}{suffix}")
        except InfrastructureError as error:
            failures.append(str(error))
    if failures:
        raise InfrastructureError(" ".join(failures))
    path.unlink(missing_ok=True)
    return removed


def _read_entries(path: Path) -> list[LedgerEntry]:
    """Read a ledger. Torn lines are skipped: their resources were never created."""
    if not path.exists():  # `cleanup --everything` may have removed it
        return []
    entries = []
    for line in path.read_bytes().splitlines():
        with contextlib.suppress(msgspec.MsgspecError, UnicodeDecodeError):
            entries.append(msgspec.json.decode(line, type=LedgerEntry))
    return entries


# ── removing ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def _remove(entry: LedgerEntry, ledger: Path) -> bool:
    """Remove a resource, and return whether it was there."""
    if entry.kind != "fault":
        pattern, remove = _REMOVERS[entry.kind]
        return re.fullmatch(pattern, entry.name) is not None and remove(entry.name)
    if entry.lift is None:
        return False
    advice = f"`splitbrain cleanup` tries again. If you lift it by hand, delete {ledger}."
    try:
        with ShellCommand(entry.lift.text, entry.lift.folder) as command:
            if command.wait(entry.lift.timeout_s) == 0:
                return True
            problem = f"`lift` {command.describe()}."
    except InfrastructureError as error:
        problem = str(error)
    raise InfrastructureError(f"The fault {entry.name} may still be in force. {problem} {advice}")


def _remove_link(name: str) -> bool:
    if commands.find_program("ip") is None:
        return False
    return commands.run(["ip", "link", "delete", name]).returncode == 0


def _remove_namespace(name: str) -> bool:
    """Kill the processes in a network namespace, such as the packet queue, and delete it."""
    if commands.find_program("ip") is None:
        return False
    for pid in commands.run(["ip", "netns", "pids", name]).stdout.split():
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGKILL)
    return commands.run(["ip", "netns", "delete", name]).returncode == 0


def _remove_folder(name: str) -> bool:
    """Remove a folder of this user, after unmounting its file systems and detaching its loop devices."""
    folder = Path(name)
    try:
        status = folder.lstat()
    except FileNotFoundError:
        return False
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid():
        return False
    folder = folder.resolve()
    for mount_point in list_mounts_below(str(folder)):
        commands.run(["umount", "--lazy", mount_point])
    for device in _find_loop_devices(folder):
        commands.run(["losetup", "--detach", device])
    for pause_s in RETRIES_S:
        sleep_s(pause_s)
        shutil.rmtree(folder, ignore_errors=True)
        if not folder.exists():
            return True
    raise InfrastructureError(f"The folder {folder} could not be removed.")


def list_mounts_below(folder: str) -> list[str]:
    """The mount points at or below a folder, most recent first."""
    if not MOUNTS.exists():
        return []
    prefix = folder.rstrip("/") + "/"
    mount_points = []
    for line in reversed(MOUNTS.read_bytes().splitlines()):
        # "36 35 7:0 / /mnt/my\040disk rw - ext4 ...": the fifth field is the mount point, with octal escapes.
        escaped = line.split(b" ")[4]
        unescaped = re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), escaped)
        mount_point = os.fsdecode(unescaped)
        if f"{mount_point}/".startswith(prefix):
            mount_points.append(mount_point)
    return mount_points


def _find_loop_devices(folder: Path) -> Iterator[str]:
    for file in Path("/sys/block").glob("loop*/loop/backing_file"):
        with contextlib.suppress(OSError):  # it was detached meanwhile
            if file.read_text().startswith(f"{folder}/"):
                device = file.parents[1].name  # /sys/block/loop3/loop/backing_file
                yield f"/dev/{device}"


_REMOVERS: Final[dict[ResourceKind, tuple[str, Callable[[str], bool]]]] = {
    "link": (r"sb[0-9a-f]{6}\d{1,3}", _remove_link),
    "namespace": (r"splitbrain-[\w.-]+", _remove_namespace),
    "folder": (r"/(?:.*/)?splitbrain-[\w.-]+", _remove_folder),
}
"""For each kind, in removal order: the pattern of the names that we use, and the function that removes one."""


# ── where ledgers are kept ───────────────────────────────────────────────────────────────────────────────────────────


def choose_state_directory() -> Path:
    """Return the first candidate folder that is private and writable, creating it if necessary."""
    for folder in _list_candidate_folders():
        with contextlib.suppress(OSError):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if _is_private(folder) and os.access(folder, os.W_OK):
            return folder
    candidates = ", ".join(map(str, _list_candidate_folders()))
    raise InfrastructureError(
        "There is no safe place to write down what this run makes:"
        f" none of {candidates} is a folder of yours with mode 0700."
    )


def _list_candidate_folders() -> list[Path]:
    """$XDG_STATE_HOME (by default in the home folder), then the temporary folder.

    The home folder comes from the password database: under `sudo`, $HOME may belong to another user.
    """
    fallback = Path(tempfile.gettempdir()) / f"splitbrain-{os.geteuid()}"
    state = Path(os.environ.get("XDG_STATE_HOME", ""))
    if not state.is_absolute():
        try:
            state = Path(pwd.getpwuid(os.geteuid()).pw_dir) / ".local" / "state"
        except KeyError:  # a container may run as a user that it does not know
            return [fallback]
    return [state / "splitbrain", fallback]


def _is_private(folder: Path) -> bool:
    try:
        status = folder.lstat()
    except OSError:
        return False
    is_ours = status.st_uid == os.geteuid()
    return is_ours and stat.S_ISDIR(status.st_mode) and stat.S_IMODE(status.st_mode) == 0o700
