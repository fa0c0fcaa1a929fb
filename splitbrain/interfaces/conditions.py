"""Preconditions of options. An option declares a `Condition`, and `planning/spec.py` evaluates it.

Option("lease_ms", 250, "length of a lease", applies=when_option("lease", "monotonic", "wall"))
"""

from __future__ import annotations

from collections.abc import Callable, Set
from dataclasses import dataclass
from typing import Final

from splitbrain.plan import Plan, Setting
from splitbrain.plan.flags import format_flag, format_setting


@dataclass(frozen=True, kw_only=True)
class RunTraits:
    """The properties of a run that a condition can test before the run starts.

    Attributes:
        operations: The `f` values that the workload can send.
        fault_needs: The requirements of the plan's faults, as in `FaultKind.needs`.
        is_simulated: As in `EnvironmentKind`.
        has_processes: Whether the environment controls the servers' processes.
    """

    plan: Plan
    operations: Set[str]
    fault_needs: Set[str]
    is_simulated: bool
    has_processes: bool


@dataclass(frozen=True)
class Condition:
    """A precondition for an option to apply to a run.

    Attributes:
        needs: Completes the error "--option does not apply: it needs …".
        option: The other option that it depends on, if any. A hunt may vary that one.
    """

    needs: str
    holds: Callable[[RunTraits], bool]
    option: str = ""


def when_option(name: str, *values: Setting) -> Condition:
    """Return the condition that another option has one of these values."""
    needs = f"{format_flag(name)} {' or '.join(map(format_setting, values))}"
    return Condition(needs, lambda run: run.plan.options.get(name) in values, option=name)


def when_set(name: str) -> Condition:
    """Return the condition that another option is not empty."""
    return Condition(format_flag(name), lambda run: bool(run.plan.options.get(name)))


FAULTS: Final = Condition("a fault in --nemesis", lambda run: bool(run.plan.nemesis))
CLOCK_FAULTS: Final = Condition("a clock fault in --nemesis", lambda run: "clocks" in run.fault_needs)
TRANSACTIONS: Final = Condition(
    "a workload with transactions, such as txn", lambda run: not run.operations.isdisjoint({"txn", "transfer"})
)
