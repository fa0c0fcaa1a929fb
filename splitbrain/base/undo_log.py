"""The undo log: every change to this machine or to the user's system is recorded here before it is applied.

    with UndoLog(run_id) as undo_log:
        change = undo_log.add(UndoEntry("namespace", f"splitbrain-{run_id}-n1"))
        ...                     # create it
        change.undo()           # optional: leaving the block undoes whatever is left

An entry is removed only after its undo has succeeded. A process holds a lock on its undo log, which the kernel releases
however the process ends. So the entries of an unlocked undo log are leftovers, and `undo_leftovers` takes them over:
for `splitbrain cleanup`, for a campaign whose worker died, and for the next run against the same target.

An undo log decides what is deleted and which commands run. So undo logs are stored only in directories that belong to
this user and that no other user can open. They hold no credentials.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import pwd
import re
import secrets
import stat
import tempfile
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from pkgutil import resolve_name
from typing import IO, Final

import msgspec
from msgspec.structs import replace

from splitbrain.base import output, passwords, redaction, shutdown
from splitbrain.base.errors import InfrastructureError, SplitbrainError, UndoError

UNDO_FUNCTIONS: Final = {
    "paused container": "splitbrain.harness.environments.compose.undo:resume_container",
    "stopped container": "splitbrain.harness.environments.compose.undo:start_container",
    "fault": "splitbrain.harness.runs.custom_faults:heal_fault",
    "firewall rules": "splitbrain.harness.environments.compose.undo:remove_rules",
    "clock skew": "splitbrain.harness.environments.compose.undo:reset_clock",
    "test data": "splitbrain.harness.runs.leftover_data:remove_test_data",
    "link": "splitbrain.base.host_resources:remove_link",
    "namespace": "splitbrain.base.host_resources:remove_namespace",
    "directory": "splitbrain.base.host_resources:remove_directory",
}
"""The function that undoes each type of entry. It takes the entry, and returns whether there was anything to undo.

Entries are undone in this order. Data can be removed only once the faults are healed. Links come before namespaces,
because the kernel removes the links of a deleted namespace only some time later.
"""
FAULT_KINDS: Final = ("paused container", "stopped container", "fault", "firewall rules", "clock skew")
"""The entry types that are faults. No run starts while one of them is left over."""
MANUAL: Final = "manual"
"""The entry type for a change that splitbrain cannot undo. It is removed once it has been reported to the user."""
NO_RUN: Final = "work"
"""The run id of temporary resources that belong to no stored run."""


class UndoEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """One line of an undo log.

    Attributes:
        kind: A key of `UNDO_FUNCTIONS`, or `MANUAL`.
        name: The changed resource. Messages show it after the type.
        remedy: How to undo the change by hand; "" if it is not in the user's system.
        details: Arguments of the undo function.
        commands: More arguments: the user's commands and URLs. The file has them without their credentials.
        variables: From `fingerprint_variables`. With other values, the undo might act on another system.
        lacks_credentials: Whether any were removed from `commands`, so that the undo cannot work.
        targets: As in `UndoLog`, which sets it.
    """

    kind: str
    name: str
    remedy: str = ""
    details: dict[str, str] = {}
    commands: dict[str, str] = {}
    variables: dict[str, str] = {}
    lacks_credentials: bool = False
    targets: tuple[str, ...] = ()


class Change:
    """An entry, and its place in an open undo log file.

    Attributes:
        is_undone: Whether the entry has been removed.
        failure: Why the last attempt to undo it failed; "" if none has.
    """

    def __init__(self, entry: UndoEntry, file: IO[bytes], offset: int) -> None:
        self.entry = entry
        self.run_id = _parse_run_id(Path(file.name))
        self.is_undone = False
        self.failure = ""
        self._file = file
        self._offset = offset
        self._undoing = threading.Lock()

    def __str__(self) -> str:
        what = self.entry.name if self.entry.kind == MANUAL else f"{self.entry.kind} {self.entry.name}"
        return what if self.run_id == NO_RUN else f"{what}, of the run {self.run_id}"

    def affects(self, targets: Iterable[str]) -> bool:
        """Whether it was made to one of these targets."""
        return not set(targets).isdisjoint(self.entry.targets)

    def undo(self) -> bool:
        """Undo the change and remove its entry. Returns whether there was anything to undo. Any thread may call it.

        Raises:
            UndoError: The undo failed, and the entry stays.
        """
        with self._undoing:
            if self.is_undone:
                return False
            try:
                if self.entry.lacks_credentials:
                    raise InfrastructureError("that needs credentials, which are not stored.")
                for name, fingerprint in self.entry.variables.items():
                    if _fingerprint(name) != fingerprint:
                        raise InfrastructureError(f"the variable ${name} has changed since the run.")
                was_in_effect: bool = resolve_name(UNDO_FUNCTIONS[self.entry.kind])(self.entry)
            except Exception as error:  # a damaged entry must not prevent the others from being undone
                self.mark_failed(str(error) if isinstance(error, SplitbrainError | OSError) else repr(error))
                raise UndoError(self.failure) from error
            self.mark_undone()
            return was_in_effect

    def mark_undone(self) -> None:
        """Remove the entry. Its first byte is overwritten, which needs no space on a full disk."""
        self.is_undone = True
        self.failure = ""
        shutdown.leftovers.pop((self._file.name, self._offset), None)
        with contextlib.suppress(OSError):  # the undo would only be repeated
            os.pwrite(self._file.fileno(), b"#", self._offset)

    def mark_failed(self, reason: str) -> None:
        """Record why the undo failed."""
        self.failure = f"Cannot undo {self}: {redaction.redact(reason).rstrip('.')}."
        self.report_at_exit()

    def describe_manual_undo(self) -> str:
        """Return the message for a change of type `MANUAL`."""
        return f"Left in place: {self}. To undo that, {self.entry.remedy}."

    def report_at_exit(self) -> None:
        """Make this process report the change, and how to undo it, if it exits before that is done."""
        is_manual = self.entry.kind == MANUAL
        if not self.entry.remedy or (is_manual and not self.failure):
            return
        stored = _without_credentials(self.entry)
        lines = [f"May still be in effect: {self}."]
        if not is_manual and not stored.lacks_credentials:
            lines.append(f"  To undo it: splitbrain cleanup --run {self.run_id}")
        lines.append(f"  By hand:    {stored.remedy.replace(passwords.MASK, 'REDACTED')}")  # a shell would expand ***
        lines.append(f"              then delete its line in {self._file.name}")
        shutdown.leftovers[self._file.name, self._offset] = "\n".join(lines)


class UndoLog:
    """The undo log of a run or a temporary directory. Use as a context manager. The first entry creates the file.

    Args:
        targets: Names of the user's systems that the run changes, from `Environment.list_targets`.

    Raises:
        UndoError: On exit, if a change could not be undone.
    """

    def __init__(self, run_id: str = NO_RUN, targets: Iterable[str] = ()) -> None:
        self.targets = tuple(targets)
        self.run_id = run_id
        self._changes: list[Change] = []
        self._file: IO[bytes] | None = None
        self._writing = threading.Lock()

    def __enter__(self) -> UndoLog:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if self._file is None:
            return
        with self._file:
            self.undo(UNDO_FUNCTIONS)
            if all(change.is_undone for change in self._changes):
                Path(self._file.name).unlink(missing_ok=True)
        try:
            _raise_failures(self._changes)
        except UndoError as failure:
            if error is None or isinstance(error, UndoError):
                raise
            error.add_note(str(failure))

    def add(self, entry: UndoEntry) -> Change:
        """Record a change before applying it. Any thread may call it.

        Raises:
            InfrastructureError: It cannot be recorded, and so must not be applied.
        """
        entry = replace(entry, targets=self.targets)
        line = msgspec.json.encode(_without_credentials(entry)) + b"\n"
        with self._writing:
            try:
                file = self._file = self._file or self._create_file()
                offset = file.tell()
                if file.write(line) != len(line):  # an almost full disk causes a short write without an error
                    file.seek(offset)
                    raise InfrastructureError(f"{file.name} cannot be written: the disk is full.")
                if entry.remedy:  # the user's system outlives a crash of this machine
                    os.fsync(file.fileno())
            except OSError as error:
                raise InfrastructureError(f"The undo log cannot be written: {error}.") from error
            change = Change(entry, file, offset)
            self._changes.append(change)
        change.report_at_exit()
        return change

    def list_changes(self, kinds: Collection[str]) -> list[Change]:
        """List the changes of these types that are not undone, oldest first."""
        return [change for change in self._changes if change.entry.kind in kinds and not change.is_undone]

    def undo(self, kinds: Collection[str]) -> None:
        """Undo the changes of these types, except those whose undo has failed before. Failures are raised on exit."""
        list(_undo_all([change for change in self.list_changes(kinds) if not change.failure]))

    def make_directory(self, where: Path | None = None) -> Path:
        """Create an empty directory that only this user can open.

        Args:
            where: The parent directory; by default the system's temporary directory.
        """
        parent = Path(os.path.realpath(where or tempfile.gettempdir()))  # as the kernel names mounts and disks
        directory = parent / f"splitbrain-{self.run_id}-{secrets.token_hex(4)}"
        self.add(UndoEntry("directory", str(directory)))
        try:
            mode = parent.stat().st_mode
            is_world_writable = mode & stat.S_IWOTH
            is_sticky = mode & stat.S_ISVTX
            if is_world_writable and not is_sticky:
                raise InfrastructureError(f"{parent}: the directory is world-writable; choose another.")
            directory.mkdir(mode=0o700)
        except OSError as error:
            raise InfrastructureError(f"The directory {directory} cannot be created: {error.strerror}.") from error
        return directory

    def _create_file(self) -> IO[bytes]:
        directory = choose_state_directory()
        while True:
            file = (directory / f"{self.run_id}-{secrets.token_hex(4)}.jsonl").open("xb", buffering=0)
            with contextlib.suppress(OSError):  # some network file systems have no locks; then it counts as in use
                fcntl.flock(file, fcntl.LOCK_EX)
            was_removed = os.fstat(file.fileno()).st_nlink == 0
            if not was_removed:
                return file
            file.close()  # a cleanup removed the file before we locked it, so try another


@contextlib.contextmanager
def temporary_directory(where: Path | None = None) -> Iterator[Path]:
    """Create a directory that is removed on exit, or by `splitbrain cleanup` after a SIGKILL."""
    with UndoLog() as undo_log:
        yield undo_log.make_directory(where)


def fingerprint_variables(text: str, implicit: Iterable[str]) -> dict[str, str]:
    """Return a fingerprint of each environment variable that a command or a URL names, and of the `implicit` ones."""
    names = {*re.findall(r"\$\{?([A-Za-z]\w*)", redaction.redact_command(text)), *implicit} - {"PATH", "PWD", "OLDPWD"}
    return {name: _fingerprint(name) for name in sorted(names)}


def _fingerprint(name: str) -> str:
    """A 16-bit hash detects nearly every change. A credential may be renewed, so it need only be set."""
    value = os.environ.get(name, "")
    # A name such as LEADER_KEY may also identify which object a command changes.
    if (
        value
        and passwords.is_credential_name(name)
        and re.search("(?i)pass|pwd|token|secret|(?:api|access)_?key", name)
    ):
        return "set"
    return value and hashlib.sha256(os.fsencode(value)).hexdigest()[:4]


def _without_credentials(entry: UndoEntry) -> UndoEntry:
    if not entry.commands:
        return entry
    commands = {name: redaction.redact_command(text) for name, text in entry.commands.items()}
    lacks_credentials = entry.lacks_credentials or commands != entry.commands
    return replace(
        entry, commands=commands, remedy=redaction.redact_command(entry.remedy), lacks_credentials=lacks_credentials
    )


def _undo_all(changes: list[Change]) -> Iterator[Change]:
    """Try to undo every change, the newest of each type first. Yield those that were in effect, and no longer are."""
    for kind in UNDO_FUNCTIONS:
        for change in reversed(changes):
            with contextlib.suppress(UndoError):
                if change.entry.kind == kind and change.undo():
                    yield change


def _raise_failures(changes: Iterable[Change]) -> None:
    failures = dict.fromkeys(change.failure for change in changes if change.failure)
    if failures:
        raise UndoError(" ".join([*failures, "`splitbrain cleanup` retries, or explains how to undo it manually."]))


# ── the leftovers of other processes ─────────────────────────────────────────────────────────────────────────────────


def list_leftovers() -> list[Change]:
    """List the changes that terminated runs have not undone. They can only be inspected."""
    leftovers = []
    for path in _list_undo_logs():
        with _open_leftovers(path, includes_live=False) as changes:
            leftovers += changes
    return leftovers


def list_live_runs() -> set[str]:
    """Return the ids of the runs that hold an undo log now."""
    live = set()
    for path in _list_undo_logs():
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            if not _is_abandoned(file):
                live.add(_parse_run_id(path))
    return live - {NO_RUN}


def undo_leftovers(
    is_wanted: Callable[[Change], bool],
    *,
    includes_live: bool = False,
    amend: Callable[[UndoEntry], UndoEntry] = lambda entry: entry,
    report_manual: Callable[[str], None] | None = None,
) -> Iterator[Change]:
    """Undo what terminated runs have left behind, and yield each change that was still in effect.

    Args:
        includes_live: Whether to undo those of live runs too.
        amend: Returns the entry to use in place of a stored one, for a caller that has its credentials.
        report_manual: Reports a change that has no undo. Without it, such entries stay.

    Raises:
        UndoError: At the end, if an undo failed. All others have been tried.
    """
    attempted = []
    for path in _list_undo_logs():
        with _open_leftovers(path, includes_live=includes_live) as changes:
            if not any(map(is_wanted, changes)):
                continue
        # Another cleanup may be working on this undo log. So wait for it, and read again.
        with excluding_other_cleanups(), _open_leftovers(path, includes_live=includes_live) as changes:
            wanted = list(filter(is_wanted, changes))
            for change in wanted:
                change.entry = amend(change.entry)
                change.report_at_exit()
                if change.entry.kind == MANUAL and report_manual is not None:
                    report_manual(change.describe_manual_undo())
                    change.mark_undone()
            yield from _undo_all(wanted)
            attempted += wanted
    _raise_failures(attempted)


def _list_undo_logs() -> list[Path]:
    """Newest run first: its faults may prevent the data of an older run from being removed."""
    undo_logs = []
    for directory in _list_candidate_directories():
        with contextlib.suppress(OSError):
            paths = sorted(directory.glob("*.jsonl"), reverse=True)
            if _is_private(directory):
                undo_logs += paths
            elif paths:
                output.warn(
                    f"The undo logs in {directory} are ignored: it must be a directory of yours with mode 0700."
                )
    return undo_logs


def _parse_run_id(path: Path) -> str:
    return path.name.rpartition("-")[0]


@contextlib.contextmanager
def _open_leftovers(path: Path, *, includes_live: bool) -> Iterator[list[Change]]:
    """Yield the changes in an undo log, or none if its owner is alive. Afterwards delete it, if nothing is left."""
    try:
        file = path.open("r+b", buffering=0)
    except FileNotFoundError:
        yield []
        return
    with file:
        is_abandoned = _is_abandoned(file)
        changes = list(_read_changes(file)) if is_abandoned or includes_live else []
        yield changes
        if is_abandoned and all(change.is_undone for change in changes):
            path.unlink(missing_ok=True)


def _is_abandoned(file: IO[bytes]) -> bool:
    """The owner holds an exclusive lock. Readers take a shared one, so that they do not mistake each other for it."""
    try:
        fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError:
        return False
    return True


def _read_changes(file: IO[bytes]) -> Iterator[Change]:
    """Skip removed entries, and a torn last one, whose change was never made."""
    offset = 0
    for line in file.read().splitlines(keepends=True):
        entry = _decode_entry(line)
        if entry is None and line.endswith(b"\n") and line.strip() and not line.startswith(b"#"):
            text = output.escape_line(line.decode(errors="replace").strip())
            entry = UndoEntry(MANUAL, "a change whose undo entry cannot be read", f"follow the entry by hand: {text}")
        if entry is not None:
            yield Change(entry, file, offset)
        offset += len(line)


def _decode_entry(line: bytes) -> UndoEntry | None:
    try:
        entry = msgspec.json.decode(line, type=UndoEntry)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None
    return entry if entry.kind in (*UNDO_FUNCTIONS, MANUAL) else None


@contextlib.contextmanager
def excluding_other_cleanups() -> Iterator[None]:
    """Wait for this user's other cleanups, and make new ones wait until the block ends. It cannot be nested."""
    with contextlib.ExitStack() as stack:
        for directory in filter(_is_private, _list_candidate_directories()):
            descriptor = os.open(directory, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            with contextlib.suppress(OSError):  # some network file systems have no locks
                fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield


# ── where undo logs are stored ────────────────────────────────────────────────────────────────────────────────────────


def choose_state_directory() -> Path:
    """Return the first candidate directory that is private and writable, creating it if necessary."""
    for directory in _list_candidate_directories():
        with contextlib.suppress(OSError):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if _is_private(directory) and os.access(directory, os.W_OK):
            return directory
    candidates = ", ".join(map(str, _list_candidate_directories()))
    raise InfrastructureError(
        f"There is no safe place for the undo log: none of {candidates} is a directory of yours with mode 0700."
    )


def _list_candidate_directories() -> list[Path]:
    """$XDG_STATE_HOME (by default in the home directory), then the temporary directory.

    The home directory comes from the password database: under `sudo`, $HOME may belong to another user.
    """
    fallback = Path(tempfile.gettempdir()) / f"splitbrain-{os.geteuid()}"
    state = Path(os.environ.get("XDG_STATE_HOME", ""))
    if not state.is_absolute():
        try:
            state = Path(pwd.getpwuid(os.geteuid()).pw_dir) / ".local" / "state"
        except KeyError:  # a container may run as a user that it does not know
            return [fallback]
    return [state / "splitbrain", fallback]


def _is_private(directory: Path) -> bool:
    try:
        status = directory.lstat()
    except OSError:
        return False
    is_ours = status.st_uid == os.geteuid()
    return is_ours and stat.S_ISDIR(status.st_mode) and stat.S_IMODE(status.st_mode) == 0o700
