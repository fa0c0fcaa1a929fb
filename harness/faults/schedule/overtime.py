"""Extends the main phase until every fault type has happened, if faults take longer than planned.

    time limit 15 s, on containers that start slowly:

      0 s      kill ├──────────────────┤              15 s
                                          partition ├──────────┤
                                                      overtime ↑ the main phase ends here

A run that misses one of its types would be untested. In the simulation, faults keep their times, so there is no
overtime.

On real nodes an injection can take seconds. The clients also keep working until the current injection has ended, or the
fault would meet idle servers. Likewise, they keep working until a rolling upgrade is over, and until a scenario
has had its follow-up, without which its damage would stay hidden.

If the user has set no time limit, the limit also moves while the first failover is awaited, and ends no sooner than
`AFTER_FAILOVER_NS` after it, or half the time limit if that is shorter.

Limitations: overtime is at most as long as the main phase itself.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec

from splitbrain.generator import BUSY, Context, Generator
from splitbrain.generator.lift import Next, next_op
from splitbrain.generator.timing import SECOND_NS, TimeLimit
from splitbrain.harness.faults.schedule.script import RETRIED
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.upgrades import UPGRADE_OVER

LATE_SHARE: Final = 0.95
"""On real nodes, a fault that starts after this fraction of the time limit needs overtime to last long enough."""
AFTER_FAILOVER_NS: Final = 15 * SECOND_NS
"""How long clients keep working after a slow failover, while the old leader rejoins."""


class WithOvertime(msgspec.Struct, frozen=True):
    """A time limit that restarts once if some fault types have not happened yet, or one is being injected.

    Attributes:
        limited: The generator of client operations and faults, with its time limit.
        missing: Fault types that were neither started within the time limit nor healed in overtime.
        awaits_injection: Whether an injection that is in progress is a reason for overtime.
        is_injecting: Whether there is such an injection.
        before_follow_ups: As from `FaultScript.find_before_follow_ups`.
        awaits_follow_up: Whether the latest fault of a scenario was one of these.
        failover_waits_ns: By the index of each attempt at the first failover, its wait, if that may move the limit.
    """

    limited: TimeLimit
    missing: frozenset[str]
    awaits_injection: bool = False
    is_injecting: bool = False
    awaits_upgrade: bool = False
    before_follow_ups: frozenset[int] = frozenset()
    awaits_follow_up: bool = False
    failover_waits_ns: Mapping[int, int] = {}
    is_overtime: bool = False

    def op(self, ctx: Context) -> Next:
        needs_time = bool(self.missing) or self.is_injecting or self.awaits_upgrade or self.awaits_follow_up
        if self.is_overtime and not needs_time:
            return None
        step = self.limited.op(ctx)
        if step is not None:
            op, rest = step
            return op, msgspec.structs.replace(self, limited=rest)
        if self.is_overtime or not needs_time:
            return None
        restarted = TimeLimit(self.limited.generator, self.limited.length_ns)
        return msgspec.structs.replace(self, limited=restarted, is_overtime=True).op(ctx)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Remove a type from `missing` when it starts in regular time, or is healed after that."""
        if self.awaits_upgrade and event.f == UPGRADE_OVER:
            return msgspec.structs.replace(self, awaits_upgrade=False)
        missing = self.missing
        if missing and event.process == NEMESIS:
            is_late = self.is_overtime or (
                self.awaits_injection and (event.time or 0) > LATE_SHARE * self.limited.length_ns
            )
            if not is_late and event.type == "invoke":
                missing = missing - {event.starts}
            elif is_late and event.type != "invoke":
                missing = missing - {event.stops}
        is_injecting = self.is_injecting
        if self.awaits_injection and event.starts:
            is_injecting = event.type == "invoke"
        limited = self._move_limit(event).update(ctx, event)
        if self.before_follow_ups and _starts_fault_of_scenario(event):
            awaits = event.value["planned"] in self.before_follow_ups
            return msgspec.structs.replace(self, limited=limited, is_injecting=is_injecting, awaits_follow_up=awaits)
        if limited is self.limited and missing is self.missing and is_injecting == self.is_injecting:
            return self  # most events change nothing, so don't allocate
        return msgspec.structs.replace(self, limited=limited, missing=missing, is_injecting=is_injecting)

    def _move_limit(self, event: Op) -> TimeLimit:
        """Move the limit when an attempt at the first failover begins or ends."""
        limited = self.limited
        is_change = (event.starts and event.type == "ok") or (event.stops and event.type == "invoke")
        if not (self.failover_waits_ns and is_change and event.value["planned"] in self.failover_waits_ns):
            return limited
        index = event.value["planned"]
        needed_ns = min(AFTER_FAILOVER_NS, limited.length_ns // 2)
        if event.starts:
            needed_ns += self.failover_waits_ns[index]
        elif RETRIED in event.value and index < max(self.failover_waits_ns):
            needed_ns = limited.length_ns  # enough for the pause before the next attempt
        return msgspec.structs.replace(limited, end_ns=max(limited.length_ns, (event.time or 0) + needed_ns))


def _starts_fault_of_scenario(event: Op) -> bool:
    is_start = bool(event.starts) and event.type == "ok"
    return is_start and "scenario" in event.value


class HealImmediately(msgspec.Struct, frozen=True):
    """Follows the main generator, and heals the active faults while clients still wait for their responses.

    Attributes:
        list_ops: Returns the operations that heal them.
    """

    list_ops: Callable[[], Sequence[Op]]

    def op(self, ctx: Context) -> Next:
        if not ctx.is_free(NEMESIS):
            return BUSY, self  # it is about to change which faults are active
        return next_op(self.list_ops(), ctx)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self
