"""The harness's observations of the servers during a run, as `info` events of the nemesis.

    f             value         recorded
    audit         Audit         when the audit ends
    probe         ProbeResult   when the wait for the probe ends
    series        Series        when the last probe has ended
    server-exit   ServerExit    at the end of the run, with its own times: only then is its restart known
    overrun       Overrun       likewise
    end           Servers       last, without the fields that the other events fill

`read_servers` collects them. `harness/health/` finds violations and gaps in the result.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Annotated, Any, Final, Literal, NamedTuple

import msgspec

from splitbrain.history.functions import Access
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.audits import Audit, Seconds
from splitbrain.observations.log_notes import EXIT_NOTE

SERVER: Final = "server"
"""The name of the program of a system that runs only one."""
STABILITY: Final = "stability"
"""The guarantee that servers do not crash, and start and stop in time."""
RUNNING: Final = "running"
CLUSTER: Final = ""
"""Takes the place of a node's name where the whole cluster is meant."""
READY: Final = "ready"
RUNS: Final = "runs"
LISTENS: Final = "listens"
ONE_LEADER: Final = "one leader"
AGREES: Final = "agrees"
"""The names of probes (`harness/runs/probes.py`, `harness/runs/monitors/audits.py`)."""
END: Final = "end"
"""The `f` of a run's last event."""
KILLED: Final = 137
"""The exit status after SIGKILL."""
CRASHED: Final = frozenset({132, 133, 134, 135, 136, 139, 159})
"""The exit statuses after SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGSEGV and SIGSYS."""
LAST_LINES: Final = 4
"""How many lines of a log are quoted."""

LimitName = Literal["start", "recovery", "stop"]
Ending = Literal["passed", "timed out", "crash loop", "abandoned"]
"""How the wait for a probe ended. One that was "abandoned" did not get all its time, as when other servers are dead."""


class Limit(msgspec.Struct, frozen=True, kw_only=True):
    """How long servers may take for a lifecycle phase (`interfaces/lifecycle.py`).

    Attributes:
        kind: "set" by a plan or a system's file; a file's "estimate"; or our "default", if neither specifies one.
    """

    name: LimitName
    seconds: float
    kind: Literal["set", "estimate", "default"]

    @property
    def flag(self) -> str:
        """The option that sets it."""
        return f"--{self.name}-limit"


class Overrun(msgspec.Struct, frozen=True, kw_only=True):
    """Servers that took longer than the limit for a start or a stop.

    Attributes:
        node: "" if the whole cluster was not ready.
        detail: A sentence about what was still missing.
        at_s: For a stop, when the server was killed. The clock is that of a `ServerExit`.
    """

    limit: Limit
    node: str = ""
    detail: str
    at_s: Seconds = 0.0

    @classmethod
    def of_stop(cls, limit: Limit, node: str, program: str = SERVER, *, at_s: float) -> Overrun:
        """Describe a stop that ended with a kill."""
        problem = f"had not exited {limit.seconds:g} s after the stop signal, and was killed"
        return cls(limit=limit, node=node, detail=f"{node}: {describe_program(program)} {problem}.", at_s=at_s)


class ServerExit(msgspec.Struct, kw_only=True):
    """A program that exited unexpectedly, or crashed during a graceful shutdown.

    A cluster gives times on its event loop's clock. In `Servers`, they count from the beginning of the history.

    Attributes:
        program: Its name among the programs of the node.
        code: Its exit status; 128 plus the number of the signal that killed it; None if the harness lost track of it.
        last_lines: The end of its log, on one line.
        reason: The log line that explains the exit; "" if there is none.
        is_normal: Whether the system declares such exits as its normal behaviour.
        has_bad_disk: Whether its disk had failed without a fault: at random, as configured by `--world`, or on a full
            host.
        was_stopping: Whether the harness was stopping it.
        started_s, noticed_s: When it was started, and when the harness noticed the exit.
        back_s: When it was restarted; None if it never was.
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
    started_s: Seconds
    noticed_s: Seconds
    back_s: Seconds | None = None


class ProbeResult(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The result of one probe on one node, or on the CLUSTER.

    Attributes:
        is_required: Whether it must pass for the run to be valid.
        problem: Why it last failed, as a clause; "" if it passed.
        waited_s: From the end of the last fault, or else of the main phase, until the wait ended.
        failed_s: When it last failed, on the history's clock; None if that never happened.
        last_lines: The end of the node's log, if it did not pass.
    """

    probe: str
    node: str = CLUSTER
    ending: Ending
    is_required: bool = True
    problem: str = ""
    waited_s: float = 0.0
    failed_s: float | None = None
    last_lines: str = ""

    @property
    def has_passed(self) -> bool:
        return self.ending == "passed"


class Sample(NamedTuple):
    """One request. Its times are on the history's clock."""

    sent_s: Seconds
    completed_s: Seconds
    is_served: bool
    error: str = ""

    @property
    def latency_s(self) -> float:
        return self.completed_s - self.sent_s


class Series(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Requests of one function to one node, or to the CLUSTER.

    Attributes:
        key: The workload's key, if the series is about only that one.
        expected: A lower bound of their success rate before the first fault.
        is_assumed: Whether the baseline leaves open if the node has to serve. An outage is then no violation.
        spacing_s: For probes: the longest time from one to the next while they are due, even if they get no response.
        samples: In the order in which they were sent.
    """

    access: Access
    f: str
    node: str = CLUSTER
    key: str = ""
    expected: Annotated[float, msgspec.Meta(ge=0.001, le=0.999)]
    is_assumed: bool = False
    spacing_s: Annotated[float, msgspec.Meta(ge=0)] = 0.0
    samples: list[Sample]


class Servers(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The servers of one run.

    Attributes:
        exits: In the order in which they were noticed; None if the environment cannot see exits.
        overruns: The first start and the stops, where they took too long.
        probes: In the order in which they were polled.
        series: The requests of the probes `reads` and `writes`.
        are_nodes_assumed: Whether the client never reported the responding node, so that the history names the
            requested one.
        leaders: The observed leaders, in order. The harness queries them at each fault and at the end.
        only_leader_answers: As in `System`.
        elects: As in `Lifecycle`.
        audits: The comparisons of the replicas, in order.
        events: The length of the history; None if the run did not complete its phases.
    """

    exits: tuple[ServerExit, ...] | None
    recovery: Limit
    overruns: tuple[Overrun, ...] = ()
    probes: tuple[ProbeResult, ...] = ()
    series: tuple[Series, ...] = ()
    are_nodes_assumed: bool = False
    leaders: tuple[str, ...] = ()
    only_leader_answers: bool = False
    elects: bool = True
    audits: tuple[Audit, ...] = ()
    events: int | None

    def find_overruns(self, name: LimitName) -> list[Overrun]:
        """Return the overruns of one limit."""
        return [overrun for overrun in self.overruns if overrun.limit.name == name]


def describe_program(name: str) -> str:
    """Name a program for a sentence: "the server", or "the program sentinel"."""
    return "the server" if name == SERVER else f"the program {name}"


_FUNCTIONS: Final[Mapping[type, str]] = {
    ServerExit: "server-exit",
    Overrun: "overrun",
    Audit: "audit",
    ProbeResult: "probe",
    Series: "series",
    Servers: END,
}
_FIELDS: Final = {
    "server-exit": "exits",
    "overrun": "overruns",
    "audit": "audits",
    "probe": "probes",
    "series": "series",
}


def to_event(observation: ServerExit | Overrun | Audit | ProbeResult | Series | Servers) -> Op:
    """Return the event that records an observation."""
    value = msgspec.json.decode(msgspec.json.encode(observation))
    return Op(process=NEMESIS, type="info", f=_FUNCTIONS[type(observation)], value=value)


def read_servers(events: Iterable[Op]) -> Servers | None:
    """Collect the observations among some events; None if the last one is missing, or one is malformed."""
    lists: dict[str, list[Any]] = {}
    for op in events:
        if op.process == NEMESIS and op.f in _FIELDS:
            lists.setdefault(_FIELDS[op.f], []).append(op.value)
        elif op.process == NEMESIS and op.f == END and isinstance(op.value, dict):
            try:
                return msgspec.convert(op.value | lists, Servers)
            except msgspec.ValidationError:
                return None
    return None


def find_unready(events: Iterable[Op]) -> Op | None:
    """Return the event which records that the cluster was not ready before the final reads, if there is one."""
    for op in events:
        is_probe = op.f == _FUNCTIONS[ProbeResult] and isinstance(op.value, dict)
        if is_probe and op.value.get("probe") == READY and op.value.get("problem"):
            return op
    return None


def exempt_kills(servers: Servers) -> Servers:
    """Clear the exit code of each killed server, for a run whose infrastructure failed.

    A node that goes away kills its server, which is not a bug in the server.

    >>> killed = ServerExit(node="n1", code=KILLED, last_lines="", started_s=0, noticed_s=1)
    >>> crashed = ServerExit(node="n2", code=1, last_lines="", started_s=0, noticed_s=1)
    >>> servers = Servers(exits=(killed, crashed), recovery=Limit(name="recovery", seconds=9, kind="set"), events=None)
    >>> [server_exit.code for server_exit in exempt_kills(servers).exits]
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

    The lines that underline code in a traceback are left out:

    >>> quote_log("    parse(line)\\n    ~~~~~^^^^^^\\nValueError")
    'parse(line) / ValueError'
    """
    lines = [line.strip() for line in log.splitlines() if line.strip().strip("^~")]
    own_lines = [line for line in lines if not EXIT_NOTE.match(line)]
    return " / ".join(own_lines[-LAST_LINES:]) or "its log is empty"
