"""What the harness saw of the servers during a run, as stored in `servers.json`.

The file is evidence, as the history is. `harness/health/exits.py` finds violations in it, and
`harness/health/evidence.py` gaps.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from splitbrain.history.audits import Audit

FILE: Final = "servers.json"
SERVER: Final = "server"
"""The name of the program of a system that runs only one."""
STABILITY: Final = "stability"
"""The guarantee that servers neither exit unasked nor stay away."""
RUNNING: Final = "running"
NOT_LISTENING: Final = "not listening"
NOT_SERVING: Final = "not serving"
KILLED: Final = 137
"""The exit status after SIGKILL."""
CRASHED: Final = frozenset({132, 133, 134, 135, 136, 139, 159})
"""The exit statuses after SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGSEGV and SIGSYS."""
KILLED_TO_LIFT: Final = "had its server killed"
"""The evidence of a fault says this of a node if the fault could not be lifted otherwise."""
LAST_LINES: Final = 4
"""How many lines of a log are quoted."""

LimitName = Literal["start", "recovery", "stop"]


class Limit(msgspec.Struct, frozen=True, kw_only=True):
    """How long servers may take for a step of their life (`interfaces/lifecycle.py`).

    Attributes:
        kind: "set" by a plan or a system's file; a file's "estimate"; or our "default", where neither says anything.
    """

    name: LimitName
    seconds: float
    kind: Literal["set", "estimate", "default"]

    @property
    def flag(self) -> str:
        """The option that sets it."""
        return f"--{self.name}-limit"


class Overrun(msgspec.Struct, frozen=True, kw_only=True):
    """Servers that took longer than a limit.

    Attributes:
        node: "" if the whole cluster was not ready.
        detail: A sentence about what was still missing.
        at_s: For a stop, when the server was killed. The clock is that of a `ServerExit`.
    """

    limit: Limit
    node: str = ""
    detail: str
    at_s: float = 0.0

    @classmethod
    def of_stop(cls, limit: Limit, node: str, program: str = SERVER, *, at_s: float) -> Overrun:
        """Describe a stop that ended with a kill."""
        problem = f"had not exited {limit.seconds:g} s after it was asked to, and was killed"
        return cls(limit=limit, node=node, detail=f"{node}: {describe_program(program)} {problem}.", at_s=at_s)


class ServerExit(msgspec.Struct, kw_only=True):
    """A program that ended although the harness had not asked it to, or that crashed when it was asked to.

    A cluster gives times on its event loop's clock. In `Servers`, they count from the beginning of the history.

    Attributes:
        program: Its name among the programs of the node.
        code: Its exit status; 128 plus the number of the signal that killed it; None if the harness lost track of it.
        last_lines: The end of its log, on one line.
        reason: The line of its log that says why; "" if there is none.
        is_normal: Whether the system declares such exits as its normal behaviour.
        has_bad_disk: Whether its disk had failed without a fault: at random, as `--world` asked, or on a full host.
        was_stopping: Whether the harness had asked it to stop.
        started_s, noticed_s: When it was started, and when the harness noticed the exit.
        back_s: When it was started again; None if it never was.
    """

    node: str
    program: str = SERVER
    code: int | None
    last_lines: str
    reason: str = ""
    out_of_memory: bool = False
    is_normal: bool = False
    has_bad_disk: bool = False
    was_stopping: bool = False
    started_s: float
    noticed_s: float
    back_s: float | None = None


class Servers(msgspec.Struct, frozen=True, kw_only=True):
    """The servers of one run.

    Attributes:
        exits: In the order in which they were noticed; None if the environment cannot see exits.
        states: By node, after the final reads: a `ProcessState`, NOT_LISTENING or NOT_SERVING. Unreachable nodes are
            left out.
        last_lines: The end of the log of each node that is NOT_LISTENING or NOT_SERVING.
        restarting: Those of these nodes whose server exited again and again while the run waited for it.
        recovery: The limit that these nodes have overrun; None in runs from before limits could be set.
        overruns: The first start, the stops, and a recovery with a set limit, where they took too long. Also, with any
            limit, a recovery after which no write was accepted.
        late: The nodes that served none of the final reads, but a read after them.
        stalled: Which part of the system did no work at the end (`System.find_stalled`); "" if none.
        wrote_again: Whether the cluster accepted a write after the final reads, having refused the last ones before.
        wrote_only_new_key: Whether it then accepted a write to a new key, but still refused the last write.
        are_nodes_assumed: Whether the client never said which node answered, so that the history names the one asked.
        leaders: The nodes that were seen to lead, one after another. The harness asks at each fault and at the end.
        only_leader_answers: What the system declares.
        audits: The comparisons of the replicas, in order.
        events: The length of the history after the final reads; None if the run did not get that far.
    """

    exits: tuple[ServerExit, ...] | None
    states: dict[str, str]
    last_lines: dict[str, str] = {}
    restarting: tuple[str, ...] = ()
    recovery: Limit | None = None
    overruns: tuple[Overrun, ...] = ()
    late: tuple[str, ...] = ()
    stalled: str = ""
    wrote_again: bool = False
    wrote_only_new_key: bool = False
    are_nodes_assumed: bool = False
    leaders: tuple[str, ...] = ()
    only_leader_answers: bool = False
    audits: tuple[Audit, ...] = ()
    events: int | None

    def find_overruns(self, name: LimitName) -> list[Overrun]:
        """Return the overruns of one limit."""
        return [overrun for overrun in self.overruns if overrun.limit.name == name]


def describe_program(name: str) -> str:
    """Name a program for a sentence: "the server", or "the program sentinel"."""
    return "the server" if name == SERVER else f"the program {name}"


def parse_servers(content: bytes) -> Servers | None:
    """Parse `servers.json`. Returns None if it is empty or damaged."""
    try:
        return msgspec.json.decode(content, type=Servers)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return None


def excuse_kills(servers: Servers) -> Servers:
    """Clear the exit code of each killed server, for a run whose infrastructure failed.

    A node that goes away kills its server, and the server is not to blame for that.

    >>> killed = ServerExit(node="n1", code=KILLED, last_lines="", started_s=0, noticed_s=1)
    >>> crashed = ServerExit(node="n2", code=1, last_lines="", started_s=0, noticed_s=1)
    >>> servers = Servers(exits=(killed, crashed), states={}, events=None)
    >>> [server_exit.code for server_exit in excuse_kills(servers).exits]
    [None, 1]
    """
    if servers.exits is None:
        return servers
    exits = []
    for server_exit in servers.exits:
        if server_exit.code == KILLED and not server_exit.out_of_memory:
            exits.append(msgspec.structs.replace(server_exit, code=None))
        else:
            exits.append(server_exit)
    return msgspec.structs.replace(servers, exits=tuple(exits))


def quote_log(log: str) -> str:
    """Join the last lines that a program wrote into one line.

    >>> quote_log("starting\\n\\nout of disk\\nsplitbrain: the server exited with code 1\\n")
    'starting / out of disk'
    """
    lines = [line.strip() for line in log.splitlines() if line.strip()]
    own_lines = [line for line in lines if not line.startswith("splitbrain: ")]
    return " / ".join(own_lines[-LAST_LINES:]) or "its log is empty"
