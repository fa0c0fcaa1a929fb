"""The store: one directory per run, written phase by phase, each file atomically.

    store/<system>-<workload>/<utc time>-<id>/
        format  plan.json  history.jsonl  verdict.json  counterexample.json  report.html  junit.xml
        log.jsonl  nodes/<node>/…
        faults.json (what each fault type does)
        certificates/  product.json (version and image of a product)  clients.log (what client libraries logged)
    store/<system>-<workload>/latest and store/latest link to the newest.

Everything that checks or reports starts from such a directory, never from memory, so that a stored run can be checked
again. `history.jsonl` is the one file that grows in place; all others are written atomically. Once the run is over,
`history.jsonl.gz` takes its place.

A run directory may come from someone else, and a symbolic link in it could point to any file of this user. So links are
never followed: readers get their path from `Run.file`, and writers use `Run.write`. Only the directory itself may be a
link, as `store/latest` is.

In a copy of a store, such as a CI artifact, `latest` may be missing or a second copy of its run. So nothing of that
name counts as a run of the store, and `resolve_latest` finds the run that it stands for.
"""

from __future__ import annotations

import contextlib
import errno
import filecmp
import os
import re
import secrets
import shlex
import shutil
import stat
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from splitbrain.archive import trust
from splitbrain.base import clock
from splitbrain.base.errors import StoreError, UsageError
from splitbrain.base.memory import read_bounded
from splitbrain.base.output import escape_unencodable, warn
from splitbrain.base.redaction import redact, redact_file
from splitbrain.formats.files import HISTORY, PACKED, pack
from splitbrain.plan import Plan
from splitbrain.plan.plan import name_system
from splitbrain.verdicts.result import Result

T = TypeVar("T")
FORMAT: Final = 5
"""The version of a run directory's files. Raise it when a change would misread the runs that are already stored."""
FORMAT_FILE: Final = "format"
"""Holds that number. A run directory without this file has format 1."""
LATEST: Final = "latest"
_MEMBERS_MAX: Final = 10_000
"""Readers of a plan make lists of its nodes and clients. No run has this many."""
NO_ACCESS_TO_LOGS: Final = "no-access-to-logs"
"""An empty file in the directory of a node whose environment never has logs."""
MISSING_LOG: Final = "missing.txt"
"""Takes the place of a node's log that could not be collected, and holds the reason."""
SHRUNK_PLAN_FILE: Final = "shrunk.toml"
"""The short plan that `splitbrain shrink` writes beside one of its failing runs."""
OMITTED_FILE: Final = "omitted.txt"
LIMITATIONS_FILE: Final = "limitations.txt"
"""Lists what the run could not test, one sentence per line. Another machine may check the run again."""


@dataclass(frozen=True)
class Run:
    """One run directory.

    Attributes:
        destination: Where it will be stored, if a worker executes it elsewhere. Its reports use that path in commands.
    """

    path: Path
    destination: Path | None = None

    @property
    def run_id(self) -> str:
        """The directory's name."""
        return self.path.name

    @property
    def name_in_store(self) -> str:
        """`<family>/<run>`, as records and manifests name it."""
        return f"{self.path.parent.name}/{self.run_id}"

    @property
    def history_path(self) -> Path:
        """The history: `history.jsonl` during the run, the compressed file afterwards."""
        recorded = self.file(HISTORY)
        packed = self.file(PACKED)
        if packed.exists() and not recorded.exists():
            return packed
        return recorded

    @property
    def report_path(self) -> Path:
        """The path of the HTML report."""
        return self.path / "report.html"

    @property
    def is_shrunk(self) -> bool:
        """Whether `splitbrain shrink` has written its plan."""
        return (self.path / SHRUNK_PLAN_FILE).is_file()

    @property
    def plan_path(self) -> Path:
        """The file for `splitbrain run`: the short plan of a shrunk run, and otherwise the whole plan."""
        return self.path / (SHRUNK_PLAN_FILE if self.is_shrunk else "plan.json")

    def file(self, name: str) -> Path:
        """Return the path of a file or directory in the run, which need not exist; `name` may have directories.

        Raises:
            UsageError: It is outside the run, is a link, lies behind one, or is neither a file nor a directory.
        """
        path = self.path
        for part in Path(name).parts:
            if part in ("..", "/") or "\0" in part:
                raise UsageError(f"{name!r} is not a path inside {self.path}.")
            path = path / part
            if not os.path.lexists(path):
                continue
            kind = stat.S_IFMT(path.lstat().st_mode)
            if kind == stat.S_IFLNK:
                raise UsageError(f"{path} is a symbolic link, and no link in a run directory is followed.")
            if kind not in (stat.S_IFREG, stat.S_IFDIR):
                raise UsageError(f"{path} is no file.")
        return path

    def read_optional(self, name: str) -> bytes:
        """Return a file's content; b"" if it is missing, unreadable, behind a link, or too large (with a warning)."""
        try:
            return read_bounded(self.file(name))
        except (OSError, UsageError) as error:
            if isinstance(error, OSError) and error.errno == errno.EFBIG:
                warn(f"{self.path / name} is ignored: {error.strerror}.")
            return b""

    def first_log_entry(self) -> dict[str, Any]:
        """Return the first line of log.jsonl: when the run began, and with which versions; {} without one."""
        first_line, _, _ = self.read_optional("log.jsonl").partition(b"\n")
        try:
            return msgspec.json.decode(first_line, type=dict[str, Any])
        except (msgspec.MsgspecError, RecursionError):
            return {}

    def read_format(self) -> int:
        """Return the format in which the run was stored."""
        number = self.read_optional(FORMAT_FILE)[:9].strip()
        return int(number) if number.isdigit() else 1

    def plan(self) -> Plan:
        """Read the stored plan.

        Raises:
            UsageError: There is none, or it is malformed.
        """
        plan = self.decode("plan.json", Plan)
        if (
            max(plan.nodes + sum(abs(group.nodes) for group in plan.list_groups().values()), plan.concurrency)
            > _MEMBERS_MAX
        ):
            raise UsageError(f"{self.path / 'plan.json'}: is broken: it has over {_MEMBERS_MAX:,} nodes or clients.")
        return plan

    def result(self) -> Result:
        """Read the stored verdict.

        Raises:
            UsageError: There is none, or it is malformed.
        """
        if self.file("plan.json").exists() and not self.file("verdict.json").exists():
            raise UsageError(
                f"{self.path}/verdict.json is missing: the run is still in progress, was killed, or has lost files."
                " `splitbrain runs list` lists the finished runs."
            )
        return self.decode("verdict.json", Result)

    def product(self) -> dict[str, str]:
        """Read the tested product, version, image and digest; {} where that was not recorded."""
        try:
            return self.decode("product.json", dict[str, str])
        except UsageError:
            return {}

    def client_failures(self) -> str:
        """Return the last error that was logged about client programs or the system's file; "" if there is none."""
        text = self.read_optional("clients.log").decode(errors="replace")
        errors = re.findall(r" ERROR (?:client program|system file): (.*)", text)
        return errors[-1] if errors else ""

    def write_plan(self, plan: Plan) -> None:
        """Write plan.json, and remember that the user runs this plan. Raises `StoreError`, as `write` does."""
        self.write(FORMAT_FILE, b"%d\n" % FORMAT)  # first, because plan.json makes a directory a run
        self.write("plan.json", plan.to_json())
        with contextlib.suppress(UsageError):  # a plan that cannot be read back cannot be shrunk either
            trust.remember(self.plan())

    def write_json(self, name: str, value: object) -> None:
        """Write a value as indented JSON, as `write` does."""
        self.write(name, msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n")

    def write(self, name: str, content: bytes, *, is_external: bool = False) -> Path:
        """Write a file atomically and without secrets. A link of that name is replaced, not followed.

        Args:
            name: It may include directories.
            is_external: Whether another program wrote the content (see `base/redaction.py`).

        Raises:
            StoreError: It names the file and the reason.
        """
        if not name.endswith(".gz"):
            content = redact_file(content, is_external=is_external)
        target = self.path / name
        temporary = f".{target.name}.part"
        try:
            with self._open_directory(Path(name).parent) as directory:
                with contextlib.suppress(FileNotFoundError):  # left by a killed harness, or a planted link
                    os.unlink(temporary, dir_fd=directory)
                try:
                    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666, dir_fd=directory)
                    with os.fdopen(descriptor, "wb") as file:
                        file.write(content)
                        file.flush()
                        os.fsync(file.fileno())
                    os.replace(temporary, target.name, src_dir_fd=directory, dst_dir_fd=directory)
                except OSError:
                    with contextlib.suppress(OSError):
                        os.unlink(temporary, dir_fd=directory)
                    raise
        except OSError as error:
            raise StoreError(f"{target}: cannot be written: {error.strerror}.") from error
        return target

    @contextlib.contextmanager
    def _open_directory(self, name: Path) -> Iterator[int]:
        """Open a subdirectory, creating it if needed. Each level is opened with O_NOFOLLOW to prevent symlink races."""
        self.path.mkdir(parents=True, exist_ok=True)
        with contextlib.ExitStack() as stack:
            directory = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, directory)
            for part in name.parts:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(part, dir_fd=directory)
                directory = os.open(part, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=directory)
                stack.callback(os.close, directory)
            yield directory

    def pack_history(self) -> None:
        """Compress the history. Only the process that recorded it may call this, once nothing more is recorded.

        A process that is killed meanwhile, or a full disk, leaves the history as it was recorded.
        """
        with contextlib.suppress(OSError, StoreError, UsageError):
            recorded = self.file(HISTORY)
            self.write(PACKED, pack(recorded))
            recorded.unlink()

    def log(self, event: str, **facts: Any) -> None:
        """Append one line to log.jsonl, with the wall clock. A full disk must not abort the run."""
        entry = {"at": clock.utc_now().isoformat(timespec="milliseconds"), "event": event}
        for name, fact in facts.items():
            entry[name] = escape_unencodable(redact(fact)) if isinstance(fact, str) else fact
        line = msgspec.json.encode(entry)
        with contextlib.suppress(OSError, UsageError), self.file("log.jsonl").open("ab") as file:
            file.write(line + b"\n")

    def durations(self) -> list[tuple[str, float]]:
        """List every phase and every checker with the seconds that it took, the longest first."""
        starts: list[tuple[str, datetime]] = []
        with contextlib.suppress(msgspec.MsgspecError, KeyError, ValueError):
            for line in self.read_optional("log.jsonl").splitlines():
                entry = msgspec.json.decode(line)
                if entry["event"] in ("phase", "checker", "end"):
                    starts.append((str(entry.get("name", "")), datetime.fromisoformat(entry["at"])))
        durations = []
        for (name, began), (_, next_began) in pairwise(starts):
            durations.append((name, (next_began - began).total_seconds()))
        return sorted(durations, key=lambda duration: duration[1], reverse=True)

    def decode(self, name: str, kind: type[T]) -> T:
        """Read a JSON file of the run as a value of type `kind`.

        Raises:
            UsageError: It is missing, a link, too large or malformed.
        """
        file = self.file(name)
        try:
            content = read_bounded(file)
            value = msgspec.json.decode(content, type=kind)
        except OSError as error:
            raise UsageError(f"{file}: cannot be read: {error.strerror}.") from error
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise UsageError(f"{file}: is broken: {error}.") from error
        if re.search(rb"\d{19}", content) and _has_huge_integer(value):  # the search only saves time
            raise UsageError(f"{file}: is broken: a time or a count does not fit into 64 bits.")
        return value


def _has_huge_integer(value: object) -> bool:
    """Whether a time or a count would overflow. Seeds and untyped fields, such as a client's values, are exempt."""
    if isinstance(value, msgspec.Struct):
        types = type(value).__annotations__
        value = [getattr(value, name) for name in types if "Any" not in str(types[name]) and name != "seed"]
    elif isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list | tuple):
        return any(map(_has_huge_integer, value))
    return isinstance(value, int) and value.bit_length() > 63


def create_run(store: Path, plan: Plan, run_id: str = "") -> Run:
    """Create a new run directory for a plan, with its plan.json, and point the `latest` links at it.

    Args:
        run_id: Its name, if a worker has chosen one already.

    Raises:
        StoreError: It names the directory and the reason.
    """
    run = create_directory(store, f"{name_system(plan.system, plan.options)}-{plan.workload}", run_id)
    run.write_plan(plan)
    _update_link(run, store / LATEST, Path(run.path.parent.name) / run.run_id)
    return run


def create_directory(store: Path, family: str, run_id: str = "") -> Run:
    """Create a new directory `store/<family>/<utc time>-<id>`, and point its family's `latest` at it.

    Raises:
        StoreError: It names the directory and the reason.
    """
    name = run_id or f"{clock.utc_now():%Y%m%dT%H%M%S}-{secrets.token_hex(3)}"
    run = Run(store / family / name)
    if os.path.islink(store / family):  # noqa: PTH114 - Path raises if the store is inaccessible
        raise StoreError(f"{store / family} is a symbolic link, and no link in a store is followed.")
    try:
        run.path.mkdir(parents=True)
    except OSError as error:
        raise StoreError(f"{run.path}: the run directory cannot be made: {error.strerror}.") from error
    _update_link(run, store / family / LATEST, Path(name))
    return run


def open_run(path: Path) -> Run:
    """Open an existing run directory.

    Raises:
        UsageError: It is not one, or it has another format.
    """
    if not (path / "plan.json").is_file():
        raise UsageError(f"{path} is not a run directory: it has no plan.json.")
    run = Run(path.resolve())
    if (number := run.read_format()) != FORMAT:
        history = shlex.quote(str(path / run.history_path.name))
        raise UsageError(
            f"{path} is a run directory of format {number}, but this version of splitbrain reads only format {FORMAT}."
            f" Its history can still be checked as a file: splitbrain check {history}"
        )
    return run


def reject_planted_link(output: Path) -> None:
    """Raise `UsageError` if an output file is a link that leads out of a directory with a plan, index or history."""
    leads_out = not Path(os.path.realpath(output)).is_relative_to(os.path.realpath(output.parent))
    patterns = ("plan.json", "hunt.json", "index.jsonl", "history.*")
    if output.is_symlink() and leads_out and any(any(output.parent.glob(pattern)) for pattern in patterns):
        raise UsageError(f"{output} is a symbolic link, and no link in a run directory is followed.")


def find_runs(store: Path) -> list[Path]:
    """List the run directories of a store, newest last."""
    return find_directories(store, "*/*/plan.json")


def find_directories(root: Path, *patterns: str) -> list[Path]:
    """List the directories of the files that match a pattern, newest last, without links and their copies."""
    found = {file.parent for pattern in patterns for file in root.glob(pattern)}
    originals = [path for path in found if LATEST not in path.relative_to(root).parts and not path.is_symlink()]
    return sorted(originals, key=lambda path: (path.name, path))


def latest_run(store: Path) -> Path:
    """Find the directory of the run that began last.

    Raises:
        UsageError: The store has no run.
    """
    latest = store / LATEST
    is_run = (latest / "plan.json").is_file()
    if is_run and latest.is_symlink():
        return latest
    if directories := find_runs(store):
        return _find_newest(directories)
    if is_run:
        return latest
    raise UsageError(f"There is no run in {store} yet. Start one with `splitbrain run`, or name a directory.")


def resolve_latest(path: Path) -> Path:
    """Replace `latest` in a path with its run or hunt, if a copy of the store has followed or dropped that link."""
    if LATEST not in path.parts:
        return path
    if path.name != LATEST:
        return resolve_latest(path.parent) / path.name
    if path.is_dir():
        return _find_original(path) or path
    targets = _list_targets(path)
    return _find_newest(targets) if targets else path


def _list_targets(link: Path) -> list[Path]:
    """List the directories that a `latest` may stand for. Their names begin with a date."""
    return find_directories(link.parent, "[0-9]*/plan.json", "[0-9]*/hunt.json", "*/[0-9]*/plan.json")


def _find_newest(directories: list[Path]) -> Path:
    """The names, by which `directories` are sorted, give only the second. Within it, the logs decide."""
    second, _, _ = directories[-1].name.partition("-")
    tied = [path for path in reversed(directories) if path.name.startswith(second)]
    return max(tied, key=lambda path: str(Run(path).first_log_entry().get("at", "")))


def _find_original(latest: Path) -> Path | None:
    """Return the directory of which `latest` is a copy; None if it is a link, or the only copy."""

    def identify(path: Path) -> tuple[object, ...]:
        run = Run(path)
        return run.first_log_entry(), run.read_optional("plan.json"), run.read_optional("hunt.json")

    if latest.is_symlink() or not any(identity := identify(latest)):
        return None
    return next((path for path in reversed(_list_targets(latest)) if identify(path) == identity), None)


def _remove_copy(copy: Path, original: Path) -> None:
    """Delete a copy of a run. If it has anything that the original lacks, move it into the original instead."""
    names = [str(path.relative_to(copy)) for path in copy.rglob("*") if not path.is_dir()]
    equal, _, _ = filecmp.cmpfiles(copy, original, names, shallow=False)
    if len(equal) == len(names):
        shutil.rmtree(copy)
    else:
        copy.rename(original / f"copy-{secrets.token_hex(3)}")


def _update_link(run: Run, link: Path, target: Path) -> None:
    """Atomically point a symbolic link at a run. On file systems without links, there is no `latest`."""
    temporary = run.path / ".latest"
    with contextlib.suppress(OSError):
        original = _find_original(link)
        if original is not None and original != run.path:
            _remove_copy(link, original)
        temporary.symlink_to(target)
        try:
            temporary.replace(link)
        finally:
            temporary.unlink(missing_ok=True)


def default_store() -> Path:
    """Return $SPLITBRAIN_STORE, or else ./store."""
    return Path(os.environ.get("SPLITBRAIN_STORE") or "store")
