"""The statements of the Leader and Followers pattern, each with the runs that show it.

A scenario is a named row of `splitbrain run leader-follower --matrix`; a statement compares figures of a few of
them. The
settings of each scenario are those that show it best: a fixed leader and one paused follower for "one slow node blocks
the cluster", a leader that is cut off again and again for "loses acknowledged writes on failover".
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from splitbrain.harness.interfaces.matrix.figures import Figures
from splitbrain.harness.interfaces.matrix.promise import NamedRow, Statement
from splitbrain.harness.plan import Setting

SAFE: Final[dict[str, Setting]] = {
    "replication": "quorum",
    "election": "raft",
    "lease": "off",
    "read": "leader",
    "fsync": "always",
    "fencing": True,
}
"""The default configuration, which each scenario modifies."""
MODES: Final = ("sync", "quorum", "async")
BLOCKED_SHARE: Final = 0.2
"""Below this share of its usual rate of writes, a cluster counts as blocked; above its complement it does not."""

_FAILOVER: Final[dict[str, Any]] = {"target": "leader", "interval_s": 0.7, "duration_s": 0.9}
_SPACED_FAILOVER: Final[dict[str, Any]] = {**_FAILOVER, "interval_s": 2.0, "time_limit_s": 9.0}
"""Synchronous replication serves nobody during a cut, so it needs time between the cuts to acknowledge writes."""
_REPLACED: Final[dict[str, Any]] = {
    "target": "leader",
    "nodes": 3,
    "interval_s": 0.3,
    "duration_s": 0.6,
    "time_limit_s": 12.0,
    "rate": 400.0,
}
"""Many failovers and many reads, because an old leader serves stale data only briefly before it steps down."""
_SLOW: Final[dict[str, Any]] = {"target": "n3", "interval_s": 0.7, "duration_s": 0.9}
_RIVALS: Final[dict[str, Any]] = {
    "target": "leader",
    "interval_s": 2.0,
    "duration_s": 0.9,
    "op_timeout_s": 0.01,
    "time_limit_s": 9.0,
}
"""The timeout is so short that some clients abandon the old leader and find the new one."""
_SET_CLOCKS: Final[dict[str, Any]] = {
    "target": "followers",
    "interval_s": 0.5,
    "duration_s": 1.2,
    "combine": True,
    "time_limit_s": 15.0,
}
"""The followers are cut off and their clocks jump ahead, so their promises expire before the leader's lease."""
_LAG: Final[dict[str, Any]] = {"target": "random", "interval_s": 0.7, "duration_s": 0.9}


def _with(**switches: Setting) -> dict[str, Setting]:
    return {**SAFE, **switches}


SCENARIOS: Final = (
    *(
        NamedRow(name=f"{mode} at rest", workload="register", configuration=_with(replication=mode, election="none"))
        for mode in MODES
    ),
    *(
        NamedRow(
            name=f"{mode} with one node paused",
            workload="register",
            configuration=_with(replication=mode, election="none"),
            faults=("pause",),
            settings=_SLOW,
        )
        for mode in MODES
    ),
    *(
        NamedRow(
            name=f"{mode} with the leader cut off",
            workload="register",
            configuration=_with(replication=mode),
            faults=("partition",),
            settings=_SPACED_FAILOVER if mode == "sync" else _FAILOVER,
            docker=mode != "sync",
        )
        for mode in MODES
    ),
    NamedRow(
        name="quorum with a minority killed",
        workload="register",
        configuration=_with(),
        faults=("kill",),
        settings={"target": "minority", "nodes": 5, "interval_s": 0.7, "duration_s": 0.9},
        docker=True,
    ),
    *(
        NamedRow(
            name=f"{read} reads",
            workload="session",
            configuration=_with(read=read),
            faults=("partition",),
            settings=_LAG,
            docker=True,
        )
        for read in ("follower", "session")
    ),
    *(
        NamedRow(
            name=f"{read} reads of a leader cut off",
            workload="register",
            configuration=_with(read=read),
            faults=("partition",),
            settings=_REPLACED,
        )
        for read in ("leader", "leader-local")
    ),
    *(
        NamedRow(
            name=f"lease on the {clock} clock",
            workload="register",
            configuration=_with(read="lease", lease=clock),
            faults=("clock", "partition"),
            settings=_SET_CLOCKS,
            options={"lease_ms": 1500},
        )
        for clock in ("monotonic", "wall")
    ),
    *(
        NamedRow(
            name=f"two leaders {word} fencing",
            workload="register",
            configuration=_with(replication="async", fencing=word == "with"),
            faults=("partition",),
            settings=_RIVALS,
        )
        for word in ("with", "without")
    ),
    *(
        NamedRow(
            name=f"power loss with fsync {policy}",
            workload="register",
            configuration=_with(fsync=policy),
            faults=("power",),
            settings={"target": "all", "interval_s": 0.7, "duration_s": 0.7},
        )
        for policy in ("always", "never")
    ),
)


def _describe_losses(name: str, figures: Mapping[str, Figures]) -> str:
    row = figures[name]
    at_least = "at least " if row.lost else ""  # a later write may have covered a loss
    return f"{name}: {at_least}{row.lost:,} of {row.acked:,} acknowledged writes lost"


def _sync_is_slow(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    names = [f"{mode} at rest" for mode in MODES]
    slow, middle, fast = (figures[name].write_ms_p50 for name in names)
    text = ", ".join(f"{mode} {figures[f'{mode} at rest'].write_ms_p50:.1f} ms" for mode in MODES)
    return fast < middle < slow, f"half of the writes acknowledged within: {text}"


def _sync_blocks(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    names = [f"{mode} with one node paused" for mode in MODES]
    shares = [figures[name].acked_per_s_in_faults / max(figures[name].acked_per_s_outside, 1e-9) for name in names]
    text = ", ".join(
        f"{mode} {figures[name].acked_per_s_in_faults:.0f} (otherwise {figures[name].acked_per_s_outside:.0f})"
        for mode, name in zip(MODES, names, strict=True)
    )
    shown = shares[0] < BLOCKED_SHARE and min(shares[1:]) > 1 - BLOCKED_SHARE
    return shown, f"writes acknowledged per second while one node of three is paused: {text}"


def _loses_nothing(mode: str) -> Statement:
    name = f"{mode} with the leader cut off"
    words = {"sync": "Synchronous replication", "quorum": "Replication to a majority"}[mode]
    return Statement(
        f"{words} loses no acknowledged write.",
        (name,),
        lambda figures: (figures[name].lost == 0 and figures[name].acked > 0, _describe_losses(name, figures)),
    )


def _loses_on_failover(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    name = "async with the leader cut off"
    return figures[name].lost > 0, _describe_losses(name, figures)


def _survives(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    name = "quorum with a minority killed"
    row = figures[name]
    text = f"{_describe_losses(name, figures)}; the longest time without any answer was {row.unavailable_s_max:.2f} s"
    return row.lost == 0 and row.acked_per_s_in_faults > 0, text


def _breaks(*pairs: tuple[str, str]) -> Any:
    """Return a judge that requires, for each (row, guarantee), a run that broke the guarantee."""

    def judge(figures: Mapping[str, Figures]) -> tuple[bool, str]:
        text = [f"{guarantee} broken in {_describe_share(figures[name], guarantee)} runs" for name, guarantee in pairs]
        return all(figures[name].broken.get(guarantee, 0) for name, guarantee in pairs), "; ".join(text)

    return judge


def _keeps(name: str, *guarantees: str) -> Any:
    """Return a judge that requires all runs of the row to keep these guarantees."""

    def judge(figures: Mapping[str, Figures]) -> tuple[bool, str]:
        text = [f"{guarantee} broken in {_describe_share(figures[name], guarantee)} runs" for guarantee in guarantees]
        return not any(figures[name].broken.get(guarantee, 0) for guarantee in guarantees), "; ".join(text)

    return judge


def _describe_share(figures: Figures, guarantee: str) -> str:
    return f"{figures.broken.get(guarantee, 0)} of {figures.runs}"


def _contrast(kept: str, broken: str, guarantee: str) -> Any:
    """Return a judge that requires the row `kept` to keep the guarantee, and the row `broken` to break it."""

    def judge(figures: Mapping[str, Figures]) -> tuple[bool, str]:
        text = "; ".join(
            f"{name}: {guarantee} broken in {_describe_share(figures[name], guarantee)} runs" for name in (kept, broken)
        )
        return not figures[kept].broken.get(guarantee) and bool(figures[broken].broken.get(guarantee)), text

    return judge


def _two_leaders(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    names = [f"two leaders {word} fencing" for word in ("with", "without")]
    fenced, unfenced = (figures[name].deposed_acks_clear for name in names)
    text = (
        "writes that a replaced leader acknowledged although it could have known, a second or more after the partition"
        f" was healed: {fenced:,} with fencing, {unfenced:,} without"
    )
    return fenced == 0 < unfenced, text


STATEMENTS: Final = (
    Statement(
        "Synchronous replication has the highest latency, asynchronous the lowest.",
        tuple(f"{mode} at rest" for mode in MODES),
        _sync_is_slow,
    ),
    Statement(
        "One slow node blocks a cluster that replicates synchronously, and no other.",
        tuple(f"{mode} with one node paused" for mode in MODES),
        _sync_blocks,
    ),
    _loses_nothing("sync"),
    _loses_nothing("quorum"),
    Statement(
        "Asynchronous replication loses acknowledged writes when the leader fails.",
        ("async with the leader cut off",),
        _loses_on_failover,
    ),
    Statement("A majority survives the loss of a minority.", ("quorum with a minority killed",), _survives),
    Statement(
        "Reads from followers break read-your-writes and monotonic reads.",
        ("follower reads",),
        _breaks(("follower reads", "read-your-writes"), ("follower reads", "monotonic-reads")),
    ),
    Statement(
        "A version that the client carries restores both.",
        ("session reads",),
        _keeps("session reads", "read-your-writes", "monotonic-reads"),
    ),
    Statement(
        "Without fencing two leaders are accepted.",
        tuple(f"two leaders {word} fencing" for word in ("with", "without")),
        _two_leaders,
    ),
    Statement(
        "A leader that does not ask whether it still leads serves stale reads.",
        ("leader reads of a leader cut off", "leader-local reads of a leader cut off"),
        _contrast("leader reads of a leader cut off", "leader-local reads of a leader cut off", "linearizability"),
    ),
    Statement(
        "A lease keeps a second leader away, but not on a clock that can be set.",
        ("lease on the monotonic clock", "lease on the wall clock"),
        _contrast("lease on the monotonic clock", "lease on the wall clock", "linearizability"),
    ),
    Statement(
        "Only what is synced before it is acknowledged survives a loss of power.",
        ("power loss with fsync always", "power loss with fsync never"),
        _contrast("power loss with fsync always", "power loss with fsync never", "durability"),
    ),
)
