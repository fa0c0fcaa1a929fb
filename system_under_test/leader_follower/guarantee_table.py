"""The guarantees that the store provides, for each configuration and each set of faults.

A guarantee can break for only a few reasons, which `BREAKS` lists. The first one that applies explains why
it may break. If none applies, the guarantee holds, and a single run that breaks it shows a bug.

    >>> weak = {"replication": "async", "election": "raft", "lease": "off", "read": "leader", "fsync": "always"}
    >>> GUARANTEES.status(weak | {"fencing": True}, frozenset({"partition"}), "durability").holds
    False
    >>> GUARANTEES.status(weak | {"fencing": True}, frozenset(), "durability").holds
    True

"May break" means that nothing in the design prevents it, not that it is likely.

The faults are `partition`, `pause`, `kill` (the page cache survives), `power` (only synced data survives, and all nodes
may fail simultaneously) and `clock-skew` (the wall clock jumps).

The guarantees are `linearizability`, `read-your-writes` and `monotonic-reads` (both for a session that moves between
nodes), and `durability` (no acknowledged write is permanently lost).
"""

from __future__ import annotations

from typing import Final

from splitbrain.guarantees.table import AllowedViolation, GuaranteeTable
from splitbrain.guarantees.table import Configuration as Options
from splitbrain.plan import Setting

from .configuration import Configuration

DIMENSIONS: Final[dict[str, tuple[Setting, ...]]] = {
    "replication": ("quorum", "sync", "async"),
    "election": ("raft", "paxos", "none"),
    "lease": ("off", "monotonic", "wall"),
    "read": ("auto", "lease", "leader-local", "follower", "session", "bounded"),  # auto includes leader reads
    "fsync": ("always", "interval", "never"),
    "fencing": (True, False),
}
COMBINED_FAULTS: Final = (
    "partition+kill",
    "partition+pause",
    "partition+clock-skew",
    "pause+clock-skew",
    "pause+power",
    "partition+kill+pause+power",
    "partition+kill+pause+power+clock-skew",
)
GUARANTEE_NAMES: Final = ("linearizability", "durability", "read-your-writes", "monotonic-reads")

VIOLATED_BY_LOST_WRITES: Final = " ".join(GUARANTEE_NAMES)
VIOLATED_BY_STALE_READS: Final = "linearizability read-your-writes monotonic-reads"
FAILOVER_FAULTS: Final = "partition kill power pause"
"""The faults that can silence a leader, so that another is elected and two nodes act as leader."""
ELECTIONS: Final = ("raft", "paxos")

BREAKS: Final = (
    # The first break that applies is reported, so those that need no fault come first.
    AllowedViolation(
        guarantees=VIOLATED_BY_STALE_READS, reason="a follower serves reads locally, and may lag", read=["follower"]
    ),
    AllowedViolation(
        guarantees=VIOLATED_BY_STALE_READS,
        reason="a lagging node serves reads as long as its lag is within the bound",
        read=["bounded"],
    ),
    AllowedViolation(
        guarantees="linearizability",
        reason="a node catches up with what this session has seen, not with what others wrote",
        read=["session"],
    ),
    AllowedViolation(
        guarantees=VIOLATED_BY_LOST_WRITES,
        reason="a node acknowledges a write before fsync, so a power loss can drop it",
        faults="power",
        fsync=["interval", "never"],
    ),
    AllowedViolation(
        guarantees=VIOLATED_BY_LOST_WRITES,
        reason="the leader acknowledges writes before replicating them",
        faults=FAILOVER_FAULTS,
        replication=["async"],
        election=ELECTIONS,
    ),
    AllowedViolation(
        guarantees=VIOLATED_BY_LOST_WRITES,
        reason="followers accept entries from a deposed leader, and overwrite what its successor committed",
        faults=FAILOVER_FAULTS,
        fencing=[False],
        election=ELECTIONS,
    ),
    AllowedViolation(
        guarantees=VIOLATED_BY_LOST_WRITES,
        reason="a paused node later accepts entries that the leader sent before it restarted",
        faults="pause+power",
        fencing=[False],
    ),
    AllowedViolation(
        guarantees=VIOLATED_BY_STALE_READS,
        reason="a deposed leader serves stale reads until it learns of its successor",
        faults=FAILOVER_FAULTS,
        read=["leader-local"],
        election=ELECTIONS,
    ),
    AllowedViolation(
        guarantees=VIOLATED_BY_STALE_READS,
        reason="a new leader serves reads before it knows the commit index",
        faults="kill power",
        read=["leader-local"],
    ),
    AllowedViolation(
        guarantees=VIOLATED_BY_STALE_READS,
        reason="another leader can be elected when wall clocks jump, while the old one still trusts its lease",
        faults="clock-skew+partition clock-skew+kill clock-skew+power clock-skew+pause",
        read=["lease"],
        lease=["wall"],
        election=ELECTIONS,
    ),
)


def is_possible(options: Options) -> bool:
    """Whether the server's own validation accepts these options."""
    try:
        Configuration.from_options("n1", ("n1", "n2", "n3"), options)
    except ValueError:
        return False
    return True


GUARANTEES: Final = GuaranteeTable(
    DIMENSIONS, *BREAKS, faults=COMBINED_FAULTS, guarantees=GUARANTEE_NAMES, possible=is_possible
)
