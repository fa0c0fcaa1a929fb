"""The claims of the Leader and Followers pattern, each with the runs that demonstrate it.

A scenario is a named row of `splitbrain run leader-follower --matrix`, and a statement compares the figures of a few
rows. Each scenario has the settings that show its effect best: a fixed leader and one paused follower for "one slow
node blocks the cluster", or a leader that is cut off again and again for "failover loses acknowledged writes".
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from splitbrain.harness.plan import Setting
from splitbrain.harness.promises.figures import Figures
from splitbrain.harness.promises.promise import NamedRow, Statement

Judge = Callable[[Mapping[str, Figures]], tuple[bool, str]]
"""Takes the figures of each row by its name. Returns whether they show the statement, and the evidence in words."""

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
"""A cluster is blocked if its write rate falls below this share, and unaffected if it falls by less than this share."""

_FAILOVER: Final[dict[str, Any]] = {"target": "leader", "interval_s": 0.7, "duration_s": 0.9}
_SPACED_FAILOVER: Final[dict[str, Any]] = {**_FAILOVER, "interval_s": 2.0, "time_limit_s": 9.0}
"""Synchronous replication serves nobody during a cut, so it needs time between the cuts to acknowledge writes."""
_FREQUENT_FAILOVER: Final[dict[str, Any]] = {
    "target": "leader",
    "nodes": 3,
    "interval_s": 0.3,
    "duration_s": 0.6,
    "time_limit_s": 12.0,
    "rate": 400.0,
}
"""Many failovers and many reads, because an old leader serves stale data only briefly before it steps down."""
_SLOW_FOLLOWER: Final[dict[str, Any]] = {"target": "n3", "interval_s": 0.7, "duration_s": 0.9}
_RIVAL_LEADERS: Final[dict[str, Any]] = {
    "target": "leader",
    "interval_s": 2.0,
    "duration_s": 0.9,
    "op_timeout_s": 0.01,
    "time_limit_s": 9.0,
}
"""The timeout is so short that some clients abandon the old leader and find the new one."""
_CLOCK_JUMPS: Final[dict[str, Any]] = {
    "target": "followers",
    "interval_s": 0.5,
    "duration_s": 1.2,
    "combine": True,
    "time_limit_s": 15.0,
}
"""The followers are cut off and their clocks jump ahead, so their promises expire before the leader's lease."""
_RANDOM_CUTS: Final[dict[str, Any]] = {"target": "random", "interval_s": 0.7, "duration_s": 0.9}


def _safe_except(**options: Setting) -> dict[str, Setting]:
    return {**SAFE, **options}


def _build_replication_rows() -> list[NamedRow]:
    """Compare the replication modes: without faults, with a slow follower, and during failover."""
    rows = []
    for mode in MODES:
        fixed_leader = _safe_except(replication=mode, election="none")
        rows.append(NamedRow(name=f"{mode} at rest", workload="register", configuration=fixed_leader))
    for mode in MODES:
        rows.append(
            NamedRow(
                name=f"{mode} with one node paused",
                workload="register",
                configuration=_safe_except(replication=mode, election="none"),
                faults=("pause",),
                settings=_SLOW_FOLLOWER,
            )
        )
    for mode in MODES:
        settings = _SPACED_FAILOVER if mode == "sync" else _FAILOVER
        rows.append(
            NamedRow(
                name=f"{mode} with the leader cut off",
                workload="register",
                configuration=_safe_except(replication=mode),
                faults=("partition",),
                settings=settings,
                docker=mode != "sync",
            )
        )
    rows.append(
        NamedRow(
            name="quorum with a minority killed",
            workload="register",
            configuration=_safe_except(),
            faults=("kill",),
            settings={"target": "minority", "nodes": 5, "interval_s": 0.7, "duration_s": 0.9},
            docker=True,
        )
    )
    return rows


def _build_follower_read_row(read: str) -> NamedRow:
    return NamedRow(
        name=f"{read} reads",
        workload="session",
        configuration=_safe_except(read=read),
        faults=("partition",),
        settings=_RANDOM_CUTS,
        docker=True,
    )


def _build_leader_read_row(read: str) -> NamedRow:
    return NamedRow(
        name=f"{read} reads of a leader cut off",
        workload="register",
        configuration=_safe_except(read=read),
        faults=("partition",),
        settings=_FREQUENT_FAILOVER,
    )


def _build_lease_row(clock: str) -> NamedRow:
    return NamedRow(
        name=f"lease on the {clock} clock",
        workload="register",
        configuration=_safe_except(read="lease", lease=clock),
        faults=("clock", "partition"),
        settings=_CLOCK_JUMPS,
        options={"lease_ms": 1500},
    )


def _build_fencing_row(name: str, *, fencing: bool) -> NamedRow:
    return NamedRow(
        name=name,
        workload="register",
        configuration=_safe_except(replication="async", fencing=fencing),
        faults=("partition",),
        settings=_RIVAL_LEADERS,
    )


def _build_power_loss_row(fsync: str) -> NamedRow:
    return NamedRow(
        name=f"power loss with fsync {fsync}",
        workload="register",
        configuration=_safe_except(fsync=fsync),
        faults=("power",),
        settings={"target": "all", "interval_s": 0.7, "duration_s": 0.7},
    )


SCENARIOS: Final = (
    *_build_replication_rows(),
    _build_follower_read_row("follower"),
    _build_follower_read_row("session"),
    _build_leader_read_row("leader"),
    _build_leader_read_row("leader-local"),
    _build_lease_row("monotonic"),
    _build_lease_row("wall"),
    _build_fencing_row("two leaders with fencing", fencing=True),
    _build_fencing_row("two leaders without fencing", fencing=False),
    _build_power_loss_row("always"),
    _build_power_loss_row("never"),
)


def _describe_losses(name: str, figures: Mapping[str, Figures]) -> str:
    row = figures[name]
    at_least = "at least " if row.lost else ""  # a later write may have covered a loss
    return f"{name}: {at_least}{row.lost:,} of {row.acked:,} acknowledged writes lost"


def _judge_latency(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    median_ms = {mode: figures[f"{mode} at rest"].write_ms_p50 for mode in MODES}
    text = ", ".join(f"{mode} {median_ms[mode]:.1f} ms" for mode in MODES)
    is_shown = median_ms["async"] < median_ms["quorum"] < median_ms["sync"]
    return is_shown, f"half of the writes acknowledged within: {text}"


def _judge_paused_node(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    share = {}  # of the usual write rate, during the pause
    rates = []
    for mode in MODES:
        row = figures[f"{mode} with one node paused"]
        share[mode] = row.acked_per_s_in_faults / max(row.acked_per_s_outside, 1e-9)
        rates.append(f"{mode} {row.acked_per_s_in_faults:.0f} (otherwise {row.acked_per_s_outside:.0f})")
    is_shown = share["sync"] < BLOCKED_SHARE and min(share["quorum"], share["async"]) > 1 - BLOCKED_SHARE
    return is_shown, f"writes acknowledged per second while one node of three is paused: {', '.join(rates)}"


def _require_no_loss(name: str) -> Judge:
    """Return a judge that requires the row to acknowledge writes, and to lose none."""

    def judge(figures: Mapping[str, Figures]) -> tuple[bool, str]:
        return figures[name].lost == 0 and figures[name].acked > 0, _describe_losses(name, figures)

    return judge


def _judge_async_failover(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    name = "async with the leader cut off"
    return figures[name].lost > 0, _describe_losses(name, figures)


def _judge_minority_killed(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    name = "quorum with a minority killed"
    row = figures[name]
    text = f"{_describe_losses(name, figures)}; the longest time without any answer was {row.unavailable_s_max:.2f} s"
    return row.lost == 0 and row.acked_per_s_in_faults > 0, text


def _require_broken(name: str, *guarantees: str) -> Judge:
    """Return a judge that requires each guarantee to be broken in some run of the row."""

    def judge(figures: Mapping[str, Figures]) -> tuple[bool, str]:
        row = figures[name]
        text = "; ".join(_describe_broken(row, guarantee) for guarantee in guarantees)
        return all(_is_broken(row, guarantee) for guarantee in guarantees), text

    return judge


def _require_kept(name: str, *guarantees: str) -> Judge:
    """Return a judge that requires all runs of the row to keep these guarantees."""

    def judge(figures: Mapping[str, Figures]) -> tuple[bool, str]:
        row = figures[name]
        text = "; ".join(_describe_broken(row, guarantee) for guarantee in guarantees)
        return not any(_is_broken(row, guarantee) for guarantee in guarantees), text

    return judge


def _require_contrast(guarantee: str, *, kept_in: str, broken_in: str) -> Judge:
    """Return a judge that requires one row to keep the guarantee, and another to break it."""

    def judge(figures: Mapping[str, Figures]) -> tuple[bool, str]:
        text = "; ".join(f"{name}: {_describe_broken(figures[name], guarantee)}" for name in (kept_in, broken_in))
        return not _is_broken(figures[kept_in], guarantee) and _is_broken(figures[broken_in], guarantee), text

    return judge


def _is_broken(row: Figures, guarantee: str) -> bool:
    return row.broken.get(guarantee, 0) > 0


def _describe_broken(row: Figures, guarantee: str) -> str:
    return f"{guarantee} broken in {row.broken.get(guarantee, 0)} of {row.runs} runs"


def _judge_fencing(figures: Mapping[str, Figures]) -> tuple[bool, str]:
    fenced = figures["two leaders with fencing"].deposed_acks_clear
    unfenced = figures["two leaders without fencing"].deposed_acks_clear
    text = (
        "writes that a replaced leader acknowledged although it could have known, a second or more after the partition"
        f" was healed: {fenced:,} with fencing, {unfenced:,} without"
    )
    return fenced == 0 and unfenced > 0, text


STATEMENTS: Final = (
    Statement(
        sentence="Synchronous replication has the highest latency, asynchronous the lowest.",
        scenarios=tuple(f"{mode} at rest" for mode in MODES),
        judge=_judge_latency,
    ),
    Statement(
        sentence="One slow node blocks a cluster that replicates synchronously, and no other.",
        scenarios=tuple(f"{mode} with one node paused" for mode in MODES),
        judge=_judge_paused_node,
    ),
    Statement(
        sentence="Synchronous replication loses no acknowledged write.",
        scenarios=("sync with the leader cut off",),
        judge=_require_no_loss("sync with the leader cut off"),
    ),
    Statement(
        sentence="Replication to a majority loses no acknowledged write.",
        scenarios=("quorum with the leader cut off",),
        judge=_require_no_loss("quorum with the leader cut off"),
    ),
    Statement(
        sentence="Asynchronous replication loses acknowledged writes when the leader fails.",
        scenarios=("async with the leader cut off",),
        judge=_judge_async_failover,
    ),
    Statement(
        "A majority survives the loss of a minority.", ("quorum with a minority killed",), _judge_minority_killed
    ),
    Statement(
        sentence="Reads from followers break read-your-writes and monotonic reads.",
        scenarios=("follower reads",),
        judge=_require_broken("follower reads", "read-your-writes", "monotonic-reads"),
    ),
    Statement(
        sentence="A version that the client carries restores both.",
        scenarios=("session reads",),
        judge=_require_kept("session reads", "read-your-writes", "monotonic-reads"),
    ),
    Statement(
        sentence="Without fencing two leaders are accepted.",
        scenarios=("two leaders with fencing", "two leaders without fencing"),
        judge=_judge_fencing,
    ),
    Statement(
        sentence="A leader that does not ask whether it still leads serves stale reads.",
        scenarios=("leader reads of a leader cut off", "leader-local reads of a leader cut off"),
        judge=_require_contrast(
            "linearizability",
            kept_in="leader reads of a leader cut off",
            broken_in="leader-local reads of a leader cut off",
        ),
    ),
    Statement(
        sentence="A lease keeps a second leader away, but not on a clock that can be set.",
        scenarios=("lease on the monotonic clock", "lease on the wall clock"),
        judge=_require_contrast(
            "linearizability", kept_in="lease on the monotonic clock", broken_in="lease on the wall clock"
        ),
    ),
    Statement(
        sentence="Only what is synced before it is acknowledged survives a loss of power.",
        scenarios=("power loss with fsync always", "power loss with fsync never"),
        judge=_require_contrast(
            "durability", kept_in="power loss with fsync always", broken_in="power loss with fsync never"
        ),
    ),
)
