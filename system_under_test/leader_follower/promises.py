"""Which guarantees the store promises, for each configuration and each set of faults.

A guarantee can break for only a few reasons, which `_list_dangers` lists. The first one that applies explains why
it may break. If none applies, the guarantee holds, and a single run that breaks it shows a bug.

    >>> weak = {"replication": "async", "election": "raft", "lease": "off", "read": "leader", "fsync": "always"}
    >>> PROMISES.promise(weak | {"fencing": True}, frozenset({"partition"}), "durability").holds
    False
    >>> PROMISES.promise(weak | {"fencing": True}, frozenset(), "durability").holds
    True

"May break" means that nothing in the design prevents it, not that it is likely.

The faults are `partition`, `pause`, `kill` (the page cache survives), `power` (only synced data survives, and all nodes
may fail at once) and `clock` (the wall clock jumps).

The guarantees are `linearizability`, `read-your-writes` and `monotonic-reads` (both for a session that moves between
nodes), and `durability` (no acknowledged write is lost for good).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from splitbrain.harness.plan import Setting
from splitbrain.harness.promises.promise import Configuration as Options
from splitbrain.harness.promises.promise import Faults, Promise, can_cause
from splitbrain.harness.verdicts.verdict import AnomalyKind

from .configuration import Configuration

DIMENSIONS: Final[dict[str, tuple[Setting, ...]]] = {
    "replication": ("quorum", "sync", "async"),
    "election": ("raft", "paxos", "none"),
    "lease": ("off", "monotonic", "wall"),
    "read": ("leader", "lease", "leader-local", "follower", "session", "bounded"),
    "fsync": ("always", "interval", "never"),
    "fencing": (True, False),
}
FAULTS: Final[tuple[Faults, ...]] = (
    frozenset(),
    frozenset({"partition"}),
    frozenset({"kill"}),
    frozenset({"power"}),
    frozenset({"pause"}),
    frozenset({"clock"}),
    frozenset({"partition", "kill"}),
    frozenset({"partition", "pause"}),
    frozenset({"partition", "clock"}),
    frozenset({"pause", "clock"}),
    frozenset({"pause", "power"}),
    frozenset({"partition", "kill", "pause", "power"}),
    frozenset({"partition", "kill", "pause", "power", "clock"}),
)
GUARANTEES: Final = ("linearizability", "durability", "read-your-writes", "monotonic-reads")
WORKLOADS: Final = ("register", "session")

FAILOVER_FAULTS: Final = frozenset({"partition", "kill", "power", "pause"})
"""The faults that can silence a leader, so that another is elected."""
READ_GUARANTEES: Final = frozenset(GUARANTEES) - {"durability"}
"""The guarantees that a read alone can break."""


def _elects(options: Options) -> bool:
    return options["election"] != "none"


def _list_dangers(options: Options, faults: Faults, guarantee: str) -> Iterator[str]:
    """Yield every reason why a guarantee may break. The first one is reported, so those that need no fault come first.

    A reason that is also given for "durability" is one for which writes are lost.
    """
    read = options["read"]
    is_about_reads = guarantee in READ_GUARANTEES
    # A leader can be replaced without noticing it, so that two nodes act as leader.
    may_fail_over = _elects(options) and bool(faults & FAILOVER_FAULTS)

    if is_about_reads and read == "follower":
        yield "a follower answers at once, and may lag behind"
    if is_about_reads and read == "bounded":
        yield "a node answers although it lags, as long as that is within the bound"
    if guarantee == "linearizability" and read == "session":
        yield "a node catches up with what this session has seen, not with what others wrote"

    if options["fsync"] != "always" and "power" in faults:
        yield 'a node says "done" before the write is synced, and a power cut takes it'
    if options["replication"] == "async" and may_fail_over:
        yield 'a leader says "done" before others know'
    if not options["fencing"] and may_fail_over:
        yield "nodes obey a leader that was replaced, and overwrite what the next one has committed"
    if not options["fencing"] and {"pause", "power"} <= faults:
        yield "a paused node later obeys what the leader sent before it restarted"

    if is_about_reads and read == "leader-local" and may_fail_over:
        yield "a leader that does not know that it was replaced answers from old data"
    if is_about_reads and read == "leader-local" and faults & {"kill", "power"}:
        yield "a leader that has just started answers before it knows what was committed"
    if is_about_reads and read == "lease" and options["lease"] == "wall" and "clock" in faults and may_fail_over:
        yield "another leader can be elected when wall clocks jump, while the old one still trusts its lease"


class StorePromises:
    """Implements `harness.promises.Promises`."""

    dimensions = DIMENSIONS
    workloads = WORKLOADS
    guarantees = GUARANTEES
    faults = FAULTS

    def possible(self, configuration: Options) -> bool:
        """Whether the server's own validation accepts these options."""
        try:
            Configuration.from_options("n1", ("n1", "n2", "n3"), configuration)
        except ValueError:
            return False
        return True

    def level(self, configuration: Options) -> str:
        """Transactions are strictly serializable, because each is a single entry of the log."""
        return "strict-serializable"

    def promise(
        self, configuration: Options, faults: Faults, guarantee: str, kind: AnomalyKind | None = None
    ) -> Promise:
        for reason in _list_dangers(configuration, faults, guarantee):
            loses_writes = reason in _list_dangers(configuration, faults, "durability")
            if kind is None or can_cause(kind, loses_writes=loses_writes):
                return Promise(holds=False, reason=reason)
        return Promise(holds=True, reason=_explain_guarantee(configuration, guarantee))


def _explain_guarantee(options: Options, guarantee: str) -> str:
    """Explain why a guarantee holds. This assumes that nothing endangers it."""
    durability_reason = _explain_durability(options)
    if guarantee == "durability":
        return durability_reason
    return f"{_explain_reads(options)}; {durability_reason}"


def _explain_durability(options: Options) -> str:
    """Explain why acknowledged writes survive."""
    if not _elects(options):
        return "the fixed leader keeps its log"
    if options["replication"] == "sync":
        return "all nodes hold what was acknowledged, including the next leader"
    if options["replication"] == "quorum":
        return "a majority holds what was acknowledged, and no node is elected without one of them"
    return "the leader is never replaced, and it holds all that it acknowledged"


def _explain_reads(options: Options) -> str:
    """Explain why reads are fresh enough."""
    match options["read"]:
        case "session":
            return "a node answers once it has applied what the session's token names"
        case "lease":
            return "while the lease lasts, no other node is elected"
    if options["read"] == "leader-local" or options["replication"] == "async":
        return "no other node leads"
    return "a majority confirms the leader after the read has arrived"


PROMISES: Final = StorePromises()
