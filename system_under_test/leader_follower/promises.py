"""Which guarantees the store promises, for each configuration and each set of faults.

A guarantee can break for only a few reasons, which `RULES` lists. The first rule that applies explains why it may
break. If no rule applies, the guarantee holds, and a single run that breaks it shows a bug.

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

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from splitbrain.harness.interfaces.matrix.anomalies import can_explain
from splitbrain.harness.interfaces.matrix.promise import Configuration as Options
from splitbrain.harness.interfaces.matrix.promise import Faults, NamedRow, Promise, Statement
from splitbrain.harness.plan import Setting

from .configuration import Configuration
from .statements import SCENARIOS, STATEMENTS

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


@dataclass(frozen=True)
class Rule:
    """A reason why a guarantee may break. `applies` takes the store's options, the faults and the guarantee.

    A rule that applies to "durability" is one under which writes are lost.
    """

    applies: Callable[[Options, Faults, str], bool]
    reason: str


def _elects(options: Options) -> bool:
    return options["election"] != "none"


def _may_fail_over(options: Options, faults: Faults) -> bool:
    """Return whether a leader can be replaced without noticing it, so that two nodes act as leader."""
    return _elects(options) and bool(faults & FAILOVER_FAULTS)


def _reads_by(mode: str) -> Callable[[Options, Faults, str], bool]:
    return lambda options, _, guarantee: options["read"] == mode and guarantee in READ_GUARANTEES


RULES: Final = (
    Rule(_reads_by("follower"), "a follower answers at once, and may lag behind"),
    Rule(_reads_by("bounded"), "a node answers although it lags, as long as that is within the bound"),
    Rule(
        lambda options, _, guarantee: options["read"] == "session" and guarantee == "linearizability",
        "a node catches up with what this session has seen, not with what others wrote",
    ),
    Rule(
        lambda options, faults, _: options["fsync"] != "always" and "power" in faults,
        'a node says "done" before the write is synced, and a power cut takes it',
    ),
    Rule(
        lambda options, faults, _: options["replication"] == "async" and _may_fail_over(options, faults),
        'a leader says "done" before others know',
    ),
    Rule(
        lambda options, faults, _: not options["fencing"] and _may_fail_over(options, faults),
        "nodes obey a leader that was replaced, and overwrite what the next one has committed",
    ),
    Rule(
        lambda options, faults, _: not options["fencing"] and {"pause", "power"} <= faults,
        "a paused node later obeys what the leader sent before it restarted",
    ),
    Rule(
        lambda options, faults, guarantee: (
            options["read"] == "leader-local" and guarantee in READ_GUARANTEES and _may_fail_over(options, faults)
        ),
        "a leader that does not know that it was replaced answers from old data",
    ),
    Rule(
        lambda options, faults, guarantee: (
            options["read"] == "leader-local" and guarantee in READ_GUARANTEES and bool(faults & {"kill", "power"})
        ),
        "a leader that has just started answers before it knows what was committed",
    ),
    Rule(
        lambda options, faults, guarantee: (
            options["read"] == "lease"
            and options["lease"] == "wall"
            and guarantee in READ_GUARANTEES
            and "clock" in faults
            and _may_fail_over(options, faults)
        ),
        "another leader can be elected when wall clocks jump, while the old one still trusts its lease",
    ),
)
"""The first matching rule wins, so rules that need no fault come first."""


class StorePromises:
    """Implements `harness.interfaces.matrix.Promises`."""

    dimensions = DIMENSIONS
    workloads = WORKLOADS
    guarantees = GUARANTEES
    faults = FAULTS
    scenarios: tuple[NamedRow, ...] = SCENARIOS
    statements: tuple[Statement, ...] = STATEMENTS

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

    def promise(self, configuration: Options, faults: Faults, guarantee: str, anomaly: str = "") -> Promise:
        for rule in RULES:
            loses_writes = rule.applies(configuration, faults, "durability")
            if rule.applies(configuration, faults, guarantee) and can_explain(anomaly, loses_writes=loses_writes):
                return Promise(False, rule.reason)
        return Promise(True, _explain_guarantee(configuration, guarantee))


def _explain_guarantee(options: Options, guarantee: str) -> str:
    """Explain why a guarantee holds. This assumes that no rule applies."""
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
