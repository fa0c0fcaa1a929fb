"""Chooses the faults of a plan that specifies none: a selection of the scenarios that hunts use.

A default run isolates the leader, kills it and pauses it. It sets clocks where the environment can, and injects power
loss if that is possible and the system is meant to survive it. A system that keeps no data loses only one node at a
time. Where the servers are out of reach, it disturbs the connections of the clients. A plan with custom faults gets
those.
"""

from __future__ import annotations

from collections.abc import Collection, Set
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.schedule.failovers import choose_wait_s, suits_failover_schedule
from splitbrain.harness.faults.schedule.scenarios import SCENARIOS, choose_scenarios, find_scenario
from splitbrain.harness.planning.plan_guarantees import find_guaranteed, may_kill_all
from splitbrain.harness.planning.test import Test
from splitbrain.interfaces.protocols import CLIENTS
from splitbrain.plan import Plan
from splitbrain.plan.plan import FAULT_FIELDS, TIMING_FIELDS

NEEDED: Final = ("partition", "kill")
"""A default run that cannot inject these would test little. It is rejected, with advice."""
KINDS: Final = (*NEEDED, "pause", "clock-skew", "power")
CLIENT_KINDS: Final = ("lost-response", "lost-request", "client-delay", "client-reset")
"""The default where servers are only known by their addresses."""


def names_faults(fields: Collection[str]) -> bool:
    """Whether these fields of a plan, set by a user or by a system's defaults, specify any faults."""
    return any(name in fields for name in ("scenarios", *FAULT_FIELDS))


def drop_unrequested_kills(test: Test, kinds: Collection[str], fields: Collection[str]) -> tuple[str, ...]:
    """Return these fault types, without kills and power loss if a custom system persists no data.

    Outside scenarios they can target all nodes at once. They stay if the user's `fields` name faults or a target.
    """
    is_custom_server = test.plan.system == "custom" and any(map(test.plan.options.get, ("server", "image")))
    is_requested = any(name in fields for name in ("nemesis", "target", "faults", "scenarios"))
    if not is_custom_server or is_requested or may_kill_all(test):
        return tuple(kinds)
    return tuple(kind for kind in kinds if not find_fault(kind).facts.crashes)


def choose_other_kinds(test: Test, fields: Collection[str], offered: Set[str]) -> tuple[str, ...]:
    """Return the fault types that replace the usual defaults; () if those stay, or the user's `fields` name any.

    Args:
        offered: The fault capabilities of the plan's environment, as in `FaultKind.needs`.
    """
    if any(name in fields for name in ("nemesis", "faults", "scenarios")):
        return ()
    tables = tuple(test.plan.list_command_tables())
    if tables and (test.plan.custom_faults or "net" not in offered):
        return tables
    return CLIENT_KINDS if offered == {CLIENTS} and not test.clients.why_no_proxy else ()


def with_default_faults(test: Test, available: Collection[str]) -> Plan:
    """Return the test's plan with the default scenarios; unchanged if its nodes cannot be partitioned or killed.

    Args:
        available: The fault types that its environment can inject.
    """
    plan = test.plan
    kinds = [kind for kind in KINDS if kind in available]
    if plan.nodes == 1 or not set(NEEDED).issubset(kinds):
        return plan
    if "power" in kinds:
        gives_up_guarantees = find_guaranteed(test, ["power"]) != find_guaranteed(test, [])
        if gives_up_guarantees:
            kinds.remove("power")

    scenarios = choose_scenarios(kinds, plan, keeps_data=may_kill_all(test), elects=test.system.lifecycle.elects)
    used_kinds = {kind for name in scenarios for kind in SCENARIOS[name].kinds}
    nemesis = tuple(kind for kind in kinds if kind in used_kinds)
    return replace(plan, scenarios=scenarios, nemesis=nemesis, combine=True)


def with_command_faults(test: Test, fields: Collection[str]) -> Plan:
    """Add the plan's switchover and membership change to its default faults. Each type must then occur."""
    tables = test.plan.list_command_tables()
    if not tables or any(name in fields for name in ("nemesis", "faults", "scenarios")):
        return test.plan
    kinds = dict.fromkeys([*tables, *drop_unrequested_kills(test, test.plan.nemesis, fields)])
    return replace(test.plan, nemesis=tuple(kinds), scenarios=(), combine=test.plan.combine and "combine" in fields)


def with_failovers(test: Test, fields: Collection[str]) -> Plan:
    """Return the test's plan with the failover schedule, unless the user's `fields` or the system set other faults."""
    plan = test.plan
    lifecycle = test.system.lifecycle
    is_tuned = not {*fields, *test.system.defaults}.isdisjoint({"scenarios", *TIMING_FIELDS})
    is_wanted = not is_tuned if plan.failovers is UNSET else plan.failovers
    if not is_wanted or not suits_failover_schedule(plan):
        return plan
    if "time_limit_s" in fields or "failover_wait_s" in fields or not lifecycle.elects:
        return replace(plan, failovers=True)
    return replace(plan, failovers=True, failover_wait_s=choose_wait_s(plan, lifecycle))


def without_clock_faults(plan: Plan) -> Plan | None:
    """Return the plan without clock faults and their scenarios; None if it lists its faults, or none would remain."""
    kinds = tuple(kind for kind in plan.nemesis if "clocks" not in find_fault(kind).needs)
    scenarios = tuple(name for name in plan.scenarios if find_scenario(name).kinds.issubset(kinds))
    if not kinds or plan.faults is not None or (plan.scenarios and not scenarios):
        return None
    return replace(plan, nemesis=kinds, scenarios=scenarios)
