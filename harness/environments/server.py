"""Runs on a node: starts the programs under test, and stops, continues or ends all processes of each.

    python3 server.py start NAME        run a program in the background, appending its output to its log
    python3 server.py kill NAME         SIGKILL; without a name, to all programs and commands
    python3 server.py stop NAME         its stop signal; the caller decides how long to wait
    python3 server.py pause NAME        SIGSTOP
    python3 server.py resume NAME       SIGCONT
    python3 server.py state NAME        print running, paused or stopped
    python3 server.py exit NAME         print the exit status and the end of the log; nothing while it runs
    python3 server.py note NAME LINE    append a line to the log
    python3 server.py run SECONDS       run a command to its end, for at most that long
    python3 server.py attend PID        run a command to its end, or until the parent process PID ends (0: any)
    python3 server.py missing           print the first executable that is not installed
    python3 server.py own DIRECTORY USER   give a directory to a user
    python3 server.py ask ID SIGNAL     in the background, ask the server in a container to exit

`start`, `run` and `attend` read a `ServerCommand` as JSON from stdin, and `missing` the arguments of `find_missing`.

A supervisor process starts the program and stays the ancestor of all that the program starts: Linux gives it
every descendant that loses its parent. So a database that puts each connection into a separate process, session or user
is signalled as a whole. When the program's first process ends, the supervisor kills the others, as a container would.
The exception is a server that puts itself into the background: the supervisor follows it there (`find_daemon`). During
a stop it waits for them instead (`stop_gracefully`).

Every verb but `run`, `attend` and `note` is idempotent, and except for `stop` returns once /proc shows the new state.
The pid file also has the supervisor's start time, so that a process that reuses the pid is never signalled.
"""

from __future__ import annotations

import contextlib
import ctypes
import glob
import json
import os
import pwd
import re
import shutil
import signal
import subprocess
import sys
import threading
import time  # noqa: TID251 - runs on a node, where there is no harness
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

RUN_DIRECTORY = Path("/run/splitbrain/programs")
LOG_DIRECTORY = Path("/var/log/splitbrain")
PROC = Path("/proc")
PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
CLONE_NEWUSER = 0x10000000
CLONE_NEWNS = 0x20000
CLONE_NEWUTS = 0x4000000
MS_BIND = 0x1000
MS_REC = 0x4000
MS_SLAVE = 0x80000
BOOT_ID = "/proc/sys/kernel/random/boot_id"
DOMAIN_NAME = "/proc/sys/kernel/domainname"
TRIES = 1250
POLL_S = 0.004
"""A bounded wait polls TRIES times at this interval, for five seconds in total."""
TAIL_BYTES = 16384
STAT_BYTES = 4096
NOBODY = 65534
CANNOT_START = 127
"""The exit status for a command that cannot be started, as in a shell."""
SUPERVISOR_KILLED = -1
"""Stands for the exit status of a program whose supervisor was killed."""
SYSTEM_PATH = ("/usr/local/sbin", "/usr/sbin", "/sbin")
"""Where distributions install servers. A user's PATH often lacks these directories."""
SIGNALS = {"kill": signal.SIGKILL, "pause": signal.SIGSTOP, "resume": signal.SIGCONT}
STOPPED_STATES = "Tt"
ENDED_STATES = "ZXx"
"""State letters of /proc/PID/stat."""
DETACH_S = 10.0
"""A start script ends within this time. Later, only a process with a new session counts as a daemon."""
CLEAN_SCANS = 2
"""One scan may miss a process that was just forked or adopted, so `signal_all` needs this many in a row."""
SHELLS = ("sh", "ash", "bash", "dash", "ksh", "zsh")
STOP_POLL_S = 0.05
LINGER_S = 1.0
"""How long a stopped server's remaining processes may take to exit before they are signalled."""


class ProcessStatus(NamedTuple):
    """Some fields of /proc/PID/stat.

    Attributes:
        started: In clock ticks since boot.
        blocked, caught: Sets of signals. Bit 0 stands for signal 1.
    """

    state: str
    parent: int
    session: int
    started: str
    blocked: int
    caught: int


class ServerCommand(NamedTuple):
    """The command that a supervisor runs.

    Attributes:
        words: The command line (argv).
        environment: Variables to add to the supervisor's own.
        user: A name, "uid" or "uid:gid"; "" for the supervisor's own user.
        directory: The working directory.
        search_path: Directories to search before PATH; they may be globs.
        stop_signal: The name of the signal that asks it to shut down.
        boot_id: The boot id that it sees, which needs root; "" for the kernel's own.
        may_detach: Whether it is a server, which may continue in the background after its first process has ended.
    """

    words: Sequence[str]
    environment: dict[str, str]
    user: str
    directory: str
    search_path: Sequence[str]
    stop_signal: str = "SIGTERM"
    boot_id: str = ""
    may_detach: bool = False

    def to_json(self) -> bytes:
        return json.dumps(self._asdict()).encode()


# ── executables and users ────────────────────────────────────────────────────────────────────────────────────────────


def extend_path(path: str, search_path: Sequence[str]) -> str:
    """Put the directories of `search_path` before a PATH. If a glob matches several, the newest version comes first."""
    directories = []
    for pattern in search_path:
        directories += sorted(glob.glob(pattern), key=_extract_numbers, reverse=True)  # noqa: PTH207 (the pattern is absolute)
    return os.pathsep.join([*directories, path, *SYSTEM_PATH])


def _extract_numbers(text: str) -> list[int]:
    return [int(digits) for digits in re.findall(r"\d+", text)]


def find_missing(executables: Sequence[str], search_path: Sequence[str]) -> str:
    """Return the first name that is not on the path, or absolute glob that matches nothing; "" if there is none.

    A file without a suffix is a program, and counts only if it may be executed. A jar or a library need not be.
    """
    path = extend_path(os.environ.get("PATH", os.defpath), search_path)
    for name in executables:
        if name.startswith("/"):
            files = glob.glob(name)  # noqa: PTH207 (the pattern is absolute)
            is_installed = any(Path(file).suffix or os.access(file, os.X_OK) for file in files)
        else:
            is_installed = shutil.which(name, path=path) is not None
        if not is_installed:
            return name
    return ""


def find_user(user: str) -> tuple[int, int]:
    """Return uid and gid. An account that exists only in the product's image is replaced by nobody."""
    name, _, group = user.partition(":")
    if name.isdecimal():
        uid = int(name)
        gid = int(group) if group.isdecimal() else uid
        return uid, gid
    try:
        account = pwd.getpwnam(name)
    except KeyError:
        return NOBODY, NOBODY
    return account.pw_uid, account.pw_gid


def has_other_users() -> bool:
    """Whether this process can act as another user. The root of an ordinary user's namespace cannot."""
    if os.geteuid() != 0:
        return False
    mapped_users = 0
    for line in (PROC / "self/uid_map").read_text().splitlines():
        _inside, _outside, count = line.split()
        mapped_users += int(count)
    return mapped_users > 1


def switch_user(user: str) -> None:
    """Change the user of this process, as far as it can be changed."""
    if not user or os.geteuid() != 0:
        return
    uid, gid = find_user(user)
    if has_other_users():
        os.setgroups([])
        os.setgid(gid)
        os.setuid(uid)
        return
    # Root is the only user of this namespace, and servers such as PostgreSQL refuse to run as root. In a nested
    # namespace, the same user has another number and no rights.
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWUSER) != 0:
        raise OSError(ctypes.get_errno(), "unshare failed")
    (PROC / "self/setgroups").write_text("deny")
    (PROC / "self/uid_map").write_text(f"{uid} 0 1")
    (PROC / "self/gid_map").write_text(f"{gid} 0 1")


def set_boot_id(boot_id: str) -> None:
    """Give this process and its future children another boot id.

    The kernel has only one, so another file is mounted over it. libmdbx trusts only a file of /proc, and the NIS
    domain name is one whose text can be chosen for each namespace.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    if (
        libc.unshare(CLONE_NEWNS | CLONE_NEWUTS) != 0
        or libc.mount(None, b"/", None, MS_REC | MS_SLAVE, None) != 0  # or the whole machine would see the mount
        or libc.setdomainname(boot_id.encode(), len(boot_id)) != 0
        or libc.mount(DOMAIN_NAME.encode(), BOOT_ID.encode(), None, MS_BIND, None) != 0
    ):
        raise OSError(ctypes.get_errno(), "the boot id cannot be changed")


def chown_directory(directory: str, user: str) -> None:
    """Make a directory belong to the user that `switch_user` changes to."""
    if user and has_other_users():
        os.chown(directory, *find_user(user))


# ── processes ────────────────────────────────────────────────────────────────────────────────────────────────────────


def read_stat(pid: int | str) -> ProcessStatus | None:
    """Read /proc/PID/stat; None if there is no such process.

    A process whose main thread has ended looks like a zombie there. It gets the state of a thread that lives.
    """
    status = _read_thread_stat(pid)
    if status is None or status.state not in ENDED_STATES:
        return status
    thread = _read_thread_stat(find_living_thread(int(pid)))
    return status if thread is None else status._replace(state=thread.state)


def find_living_thread(pid: int) -> int:
    """The id of a process's oldest thread that has not ended; `pid` if there is none. It works in /proc like a pid."""
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"{PROC}/{pid}/task"):  # noqa: PTH208 (faster than pathlib)
            status = _read_thread_stat(thread)
            if status is not None and status.state not in ENDED_STATES:
                return int(thread)
    return pid


def _read_thread_stat(thread: int | str) -> ProcessStatus | None:
    try:
        with open(f"{PROC}/{thread}/stat", "rb", buffering=0) as file:  # noqa: PTH123 (several times as fast as pathlib)
            line = file.read(STAT_BYTES)
    except OSError:
        return None
    # "14 (a name, maybe with parentheses) S 7 14 14 ...": after the name come state, parent, group and session.
    fields = line.rpartition(b")")[2].decode().split()
    if not fields:
        return None
    return ProcessStatus(
        state=fields[0],
        parent=int(fields[1]),
        session=int(fields[3]),
        started=fields[19],
        blocked=int(fields[29]),
        caught=int(fields[31]),
    )


class ProcessTree:
    """The parents of all processes. Reading them takes milliseconds, so each is remembered while that parent exists."""

    def __init__(self) -> None:
        # A process is its pid and the inode of its directory in /proc, which differs when the pid is reused.
        self._parents: dict[tuple[int, int], tuple[int, int]] = {}

    def list_children(self) -> dict[int, list[int]]:
        """The pids of the children of each process. An orphan may count as its parent's until that is reaped."""
        inodes = {int(entry.name): entry.inode() for entry in os.scandir(PROC) if entry.name.isdecimal()}
        parents = {}
        children: dict[int, list[int]] = {}
        for pid, inode in inodes.items():
            parent, parent_inode = self._parents.get((pid, inode), (0, 0))
            if inodes.get(parent) != parent_inode:
                status = _read_thread_stat(pid)
                parent = status.parent if status else 0
            parents[pid, inode] = (parent, inodes.get(parent, 0))
            children.setdefault(parent, []).append(pid)
        self._parents = parents
        return children


PROCESS_TREE = ProcessTree()


def find_descendants(supervisor: int) -> dict[int, str]:
    """The state letter of every living descendant of a process, by pid, except those in its own session.

    A program has a session of its own. So `supervisor` may also be the tracer above a supervisor (`file_calls.py`).
    """
    children = PROCESS_TREE.list_children()
    states = {}
    unvisited = [supervisor]
    while unvisited:
        for pid in children.get(unvisited.pop(), ()):
            unvisited.append(pid)
            status = read_stat(pid)
            if status and status.session != supervisor and status.state not in ENDED_STATES:
                states[pid] = status.state
    return states


def is_descendant(pid: int, supervisor: int) -> bool:
    """Whether a process descends from another. Unlike `find_descendants`, this does not read every process."""
    while status := read_stat(pid):
        pid = status.parent
        if pid == supervisor:
            return True
    return False


def read_state(supervisor: int) -> Literal["running", "paused", "stopped"]:
    """The state of a supervisor's program: "paused" only if every process is stopped, "stopped" only if none lives."""
    return summarize_state(find_descendants(supervisor) or find_descendants(supervisor))  # see CLEAN_SCANS


def summarize_state(descendants: dict[int, str]) -> Literal["running", "paused", "stopped"]:
    """Like `read_state`, from the result of `find_descendants`."""
    letters = descendants.values()
    if not letters:
        return "stopped"
    if all(letter in STOPPED_STATES for letter in letters):
        return "paused"
    return "running"


def parse_signal(text: str) -> int:
    """Return the number of a signal such as "SIGINT" or "37"."""
    return int(text) if text.isdecimal() else signal.Signals[text]


def send_signal(pids: Iterable[int], signal_number: int) -> None:
    """Signal the processes that still exist."""
    for pid in pids:
        with contextlib.suppress(OSError):
            os.kill(pid, signal_number)


def signal_all(supervisor: int, signal_number: signal.Signals) -> None:
    """Signal all of the server's processes until each is in the expected state.

    Raises:
        TimeoutError: Some processes are still in another state after five seconds.
    """
    clean_scans = 0
    targets: list[int] = []
    for attempt in range(TRIES):
        descendants = find_descendants(supervisor)
        # The first attempt signals every process, because a traced one looks stopped during a call.
        if signal_number == signal.SIGKILL or attempt == 0:
            targets = list(descendants)
        elif signal_number == signal.SIGSTOP:
            targets = [pid for pid, letter in descendants.items() if letter not in STOPPED_STATES]
        else:
            targets = [pid for pid, letter in descendants.items() if letter in STOPPED_STATES]

        if targets:
            clean_scans = 0
            send_signal(targets, signal_number)
            time.sleep(POLL_S)
        else:
            clean_scans += 1
            if clean_scans == CLEAN_SCANS:
                return
    pids = " ".join(map(str, targets))
    raise TimeoutError(f"{signal_number.name} did not work on the server's processes {pids}")


def kill_orphans(log: Path) -> None:
    """Kill the orphans of a killed supervisor: the processes that write to the log, and their descendants."""
    log = log.resolve()
    for _ in range(TRIES):
        orphans = set()
        for process in PROC.glob("[0-9]*"):
            with contextlib.suppress(OSError):
                stdout = (process / "fd/1").readlink()
                stderr = (process / "fd/2").readlink()
                if log in (stdout, stderr):
                    pid = int(process.name)
                    orphans |= {pid, *find_descendants(pid)}
        if not orphans:
            return
        send_signal(orphans, signal.SIGKILL)
        time.sleep(POLL_S)


def apply_action(supervisor: int, action: str) -> None:
    """Kill, pause or resume all processes of a supervisor, or ask them to stop."""
    if action != "stop":
        signal_all(supervisor, SIGNALS[action])
        return
    with contextlib.suppress(ProcessLookupError):
        os.kill(supervisor, signal.SIGTERM)  # the supervisor passes on the program's stop signal


def find_daemon(old_session: int | None) -> int | None:
    """Find the daemon left by a process that has just exited with 0: this supervisor's youngest adopted child.

    Args:
        old_session: Its processes do not count; they are helpers of a server that has really ended.
    """
    adopted = []
    # A child that has ended counts too: it may have forked once more, and its exit is the next to be reaped.
    for process in PROC.glob("[0-9]*"):
        status = read_stat(process.name)
        if status is not None and status.parent == os.getpid() and status.session != old_session:
            adopted.append((int(status.started), int(process.name)))
    return max(adopted)[1] if adopted else None


def supervise(command: ServerCommand, started: Callable[[], object]) -> int:
    """Start the command, call `started`, and return its exit status when none of its processes is left."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # Reports assume that log timestamps are in UTC unless they specify a zone.
    environment = {**os.environ, "TZ": "UTC", **command.environment}
    environment["PATH"] = extend_path(environment.get("PATH", os.defpath), command.search_path)
    try:
        if command.boot_id:
            set_boot_id(command.boot_id)
        first = subprocess.Popen(  # noqa: S603 - the system's own command line
            command.words,
            stdin=subprocess.DEVNULL,
            stderr=subprocess.STDOUT,
            env=environment,
            cwd=command.directory,
            start_new_session=True,
            preexec_fn=partial(switch_user, command.user),
        )
    except (OSError, subprocess.SubprocessError) as error:
        _write_note(f"{command.words[0]} cannot be started: {error}")
        return CANNOT_START
    # The stop runs on a thread, because the processes that end must be reaped meanwhile.
    list_pids = partial(find_descendants, os.getpid())
    stop = threading.Thread(target=stop_gracefully, args=(list_pids, parse_signal(command.stop_signal)), daemon=True)
    is_stopping = False

    def begin_stop(*_: object) -> None:
        nonlocal is_stopping
        if not is_stopping:
            is_stopping = True
            stop.start()

    signal.signal(signal.SIGTERM, begin_stop)
    started()

    # Reap every descendant, until none is left.
    code = 0
    main: int | None = first.pid  # the process whose exit is the program's
    detach_until_s = time.monotonic() + DETACH_S
    while True:
        try:
            ended, status = os.wait()
        except ChildProcessError:
            return code
        if ended != main:
            continue
        if os.WIFSIGNALED(status):
            code = 128 + os.WTERMSIG(status)  # as a shell reports it
        else:
            code = os.WEXITSTATUS(status)
        first.returncode = code
        main = None
        if code == 0 and command.may_detach and not is_stopping:
            is_late = ended == first.pid and time.monotonic() > detach_until_s
            main = find_daemon(old_session=first.pid if is_late else None)
        if main is not None:
            continue
        others = find_descendants(os.getpid())
        if others and not is_stopping:
            _write_note(f"The server's first process ended, so the {len(others)} others are killed.")
            with contextlib.suppress(TimeoutError):  # one that waits for a hung disk dies later
                signal_all(os.getpid(), signal.SIGKILL)


def supervise_while_parent_lives(parent: int, command: ServerCommand) -> int:
    """As `supervise`, for a command that must not outlive the process that started its supervisor."""
    signal.signal(signal.SIGHUP, lambda *_: signal_all(os.getpid(), signal.SIGKILL))
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGHUP, 0, 0, 0)
    if parent not in (0, os.getppid()):  # it ended before the line above took effect
        return CANNOT_START
    return supervise(command, lambda: None)


def supervise_with_timeout(seconds: float, command: ServerCommand) -> int:
    """As `supervise`, for a command that is killed after a time, or by the verb `kill`."""
    name = f"command-{os.getpid()}"
    signal.signal(signal.SIGALRM, lambda *_: signal_all(os.getpid(), signal.SIGKILL))
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        return supervise(command, partial(write_pid_file, name))
    finally:
        (RUN_DIRECTORY / f"{name}.pid").unlink(missing_ok=True)


def read_tail(log: Path) -> str:
    """The end of a log; "" if it cannot be read."""
    try:
        with log.open("rb") as file:
            file.seek(max(0, log.stat().st_size - TAIL_BYTES))
            return file.read(TAIL_BYTES).decode(errors="replace")
    except OSError:
        return ""


# ── asking a program to exit ─────────────────────────────────────────────────────────────────────────────────────────


def stop_gracefully(list_pids: Callable[[], Iterable[int]], stop_signal: int) -> None:
    """Send the stop signal to the server among a program's processes, and later to what it leaves behind.

    In `sh -c "./server | tee log"`, the shell would die of the signal without passing it on, and `tee` would take the
    server's output with it. So the server is signalled first, and the others only if they outlive it. Each process is
    signalled once, because many servers abort their shutdown on a second signal.

    Args:
        list_pids: Returns the pids of the program's living processes.
    """
    remaining = set(list_pids())  # a process that the server starts in order to shut down is left alone
    while remaining:
        servers = find_servers(remaining, stop_signal)
        if not servers:  # only shells are left, which may have started their next command by now
            send_signal(list_pids(), stop_signal)
            return
        send_signal(servers, stop_signal)
        while not servers.isdisjoint(list_pids()):
            time.sleep(STOP_POLL_S)
        remaining_s = LINGER_S
        while remaining_s > 0 and not remaining.isdisjoint(list_pids()):
            time.sleep(STOP_POLL_S)
            remaining_s -= STOP_POLL_S
        remaining.intersection_update(list_pids())


def find_servers(pids: Iterable[int], stop_signal: int) -> set[int]:
    """Choose the topmost processes that handle the signal. If none does, choose the topmost that are not shells."""
    statuses = {pid: status for pid in pids if (status := read_stat(pid))}
    handlers = set()
    programs = set()
    for pid, status in statuses.items():
        if _is_shell(pid):
            # A shell catches SIGINT for its own purposes, but SIGTERM only for a `trap`.
            is_handled = _has_signal(status.caught, signal.SIGTERM)
        else:
            programs.add(pid)
            is_handled = _has_signal(status.caught | status.blocked, stop_signal)  # signalfd needs it blocked
        if is_handled:
            handlers.add(pid)
    candidates = handlers or programs
    return {pid for pid in candidates if not any(is_descendant(pid, other) for other in candidates)}


def _is_shell(pid: int) -> bool:
    try:
        argv = (PROC / str(pid) / "cmdline").read_bytes().split(b"\0")
    except OSError:
        return False
    return Path(os.fsdecode(argv[0])).name in SHELLS


def _has_signal(signals: int, signal_number: int) -> bool:
    return bool(signals >> (signal_number - 1) & 1)


def list_container(container: str) -> dict[int, ProcessStatus]:
    """The living processes whose control group is named after a container's id."""
    statuses = {}
    for process in PROC.glob("[0-9]*"):
        with contextlib.suppress(OSError):
            status = read_stat(process.name)
            if status and status.state not in ENDED_STATES and container in (process / "cgroup").read_text():
                statuses[int(process.name)] = status
    return statuses


def stop_container_gracefully(container: str, stop_signal: int) -> None:
    """As `stop_gracefully`, for a container that shares our processes.

    The engine kills all its processes when the first one ends. So if that is only a shell around the server, it is
    held back until the others are gone.
    """
    statuses = list_container(container)
    if not statuses:
        return
    first = min(statuses, key=lambda pid: (int(statuses[pid].started), pid))
    if not _is_shell(first) or first in find_servers(statuses, stop_signal):
        stop_gracefully(partial(list_container, container), stop_signal)
        return

    def list_others() -> set[int]:
        return list_container(container).keys() - {first}

    send_signal([first], signal.SIGSTOP)
    stop_gracefully(list_others, stop_signal)
    while list_others():
        time.sleep(STOP_POLL_S)
    send_signal([first], signal.SIGCONT)
    time.sleep(LINGER_S)  # it usually exits now, with the server's status
    send_signal(list_container(container), stop_signal)


def run_in_background(work: Callable[[], object]) -> None:
    """Do the work in a process that outlives this one, and the connection that started it."""
    if os.fork() != 0:
        return
    try:
        os.setsid()
        for descriptor in (0, 1, 2):
            os.dup2(os.open(os.devnull, os.O_RDWR), descriptor)
        work()
    finally:
        os._exit(0)


# ── programs in the background ───────────────────────────────────────────────────────────────────────────────────────


def start(name: str, command: ServerCommand) -> None:
    """Start a supervisor in the background. Returns when the program runs, or has ended already."""
    pid_file = RUN_DIRECTORY / f"{name}.pid"
    exit_file = RUN_DIRECTORY / f"{name}.exit"
    wait_for_supervisor(name)
    pid_file.unlink(missing_ok=True)
    exit_file.unlink(missing_ok=True)
    supervisor = os.fork()
    if supervisor == 0:
        try:
            os.setsid()
            with Path(os.devnull).open("rb") as devnull, (LOG_DIRECTORY / f"{name}.log").open("ab") as log:
                os.dup2(devnull.fileno(), 0)
                os.dup2(log.fileno(), 1)
                os.dup2(log.fileno(), 2)
            code = supervise(command, partial(write_pid_file, name))
            exit_file.write_text(str(code))
        finally:
            os._exit(0)
    while not pid_file.exists():
        ended, _ = os.waitpid(supervisor, os.WNOHANG)
        if ended:
            return
        time.sleep(POLL_S)


def wait_for_supervisor(name: str) -> None:
    """Wait until the supervisor has recorded the exit status and ended, a moment after its program's last process."""
    for _ in range(TRIES):
        if not read_pid_file(name):
            return
        time.sleep(POLL_S)


def format_exit(name: str) -> str:
    """The exit status of a program that has ended, and the end of its log on the following lines."""
    wait_for_supervisor(name)
    exit_file = RUN_DIRECTORY / f"{name}.exit"
    recorded = exit_file.read_text() if exit_file.exists() else ""
    log = LOG_DIRECTORY / f"{name}.log"
    if not recorded:
        kill_orphans(log)
    return f"{recorded or SUPERVISOR_KILLED}\n{read_tail(log)}"


def write_pid_file(name: str) -> None:
    """Atomically record the supervisor's pid and start time."""
    status = read_stat(os.getpid())
    assert status is not None
    temporary = RUN_DIRECTORY / f"{name}.new"
    temporary.write_text(f"{os.getpid()} {status.started}\n")
    temporary.replace(RUN_DIRECTORY / f"{name}.pid")


def read_pid_file(name: str) -> int:
    """The pid of a program's running supervisor; 0 if there is none."""
    try:
        pid, started = (RUN_DIRECTORY / f"{name}.pid").read_text().split()
    except (OSError, ValueError):
        return 0
    status = read_stat(pid)
    if status is None or status.state in ENDED_STATES or status.started != started:
        return 0
    return int(pid)


def control(verb: str, name: str) -> None:
    """Run a verb that takes only the name of a program."""
    supervisor = read_pid_file(name)
    state = read_state(supervisor) if supervisor else "stopped"
    if verb == "state":
        sys.stdout.write(f"{state}\n")
    elif verb == "start":
        command = _read_command()
        if state == "stopped":
            start(name, command)
    elif verb == "exit":
        if state == "stopped":
            sys.stdout.buffer.write(format_exit(name).encode())
    elif state != "stopped":
        apply_action(supervisor, verb)


def _read_command() -> ServerCommand:
    return ServerCommand(**json.load(sys.stdin.buffer))


def main(verb: str, arguments: Sequence[str]) -> int:
    """Run one of the commands in the module docstring, and return the exit status."""
    if verb == "attend":
        return supervise_while_parent_lives(int(arguments[0]), _read_command())
    if verb == "run":
        return supervise_with_timeout(float(arguments[0]), _read_command())
    if verb == "missing":
        sys.stdout.write(find_missing(**json.load(sys.stdin.buffer)))
    elif verb == "ask":
        container, signal_name = arguments
        run_in_background(partial(stop_container_gracefully, container, parse_signal(signal_name)))
    elif verb == "own":
        chown_directory(*arguments)
    elif verb == "note":
        name, line = arguments
        with (LOG_DIRECTORY / f"{name}.log").open("a") as log:
            log.write(f"{line}\n")
    else:
        names = arguments or [file.stem for file in RUN_DIRECTORY.glob("*.pid")]
        for name in names:
            control(verb, name)
    return 0


def _write_note(text: str) -> None:
    """Add a line to the server's log, with the prefix of `splitbrain/observations/log_notes.py`."""
    os.write(1, f"splitbrain: {text}\n".encode())


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1], sys.argv[2:]))
    except OSError as error:
        sys.exit(str(error))
