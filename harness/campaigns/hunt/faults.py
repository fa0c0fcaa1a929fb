"""The fault types that a hunt may inject, and why it lacks the others."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection

from splitbrain.base.words import join_words
from splitbrain.harness.faults.catalogue import find_fault, system_faults, usable_faults
from splitbrain.harness.faults.clock import explain_unbounded
from splitbrain.harness.faults.schedule.scenarios import find_scenario
from splitbrain.harness.planning.default_faults import drop_unrequested_kills
from splitbrain.harness.planning.plan_guarantees import keeps_data
from splitbrain.harness.planning.test import Test
from splitbrain.interfaces.protocols import CLIENTS


def choose_kinds(test: Test, user_fields: Collection[str], *, uses_scenarios: bool) -> tuple[str, ...]:
    """Choose the fault types if the user specified none: all that this test can take without lasting harm."""
    kinds = []
    for name, reason in _find_blockers(test).items():
        kind = find_fault(name)
        lasts = kind.damage == "permanent" or kind.changes_members
        # Only a background fault spares a majority. And servers that the user already runs must not be changed.
        is_too_harmful = lasts and (not uses_scenarios or test.environment.attaches)
        is_built_in = bool(kind.system_needs) and name not in test.plan.list_command_tables()
        may_change_users_data = is_built_in and test.environment.attaches  # as a compaction does
        if not reason and not is_too_harmful and not may_change_users_data and not kind.is_tailored:
            kinds.append(name)
    if (test.plan.nodes == 1 or not uses_scenarios) and not keeps_data(test):
        return drop_unrequested_kills(test, kinds, user_fields)
    return tuple(kinds)


def find_missing_kinds(test: Test) -> dict[str, str]:
    """Map each fault type that a test's plan omits to the reason why it cannot be injected; "" if it can."""
    kinds = set(test.plan.nemesis).union(*(find_scenario(name).kinds for name in test.plan.scenarios))
    obstacles = _find_blockers(test)
    return {name: why for name, why in obstacles.items() if name not in kinds and not find_fault(name).is_tailored}


def describe_missing_kinds(test: Test) -> list[str]:
    """List the fault types that a test's plan omits, in one sentence per reason."""
    by_reason = defaultdict(list)
    for name, reason in find_missing_kinds(test).items():
        by_reason[reason or "add them to --nemesis"].append(name)
    return [f"Not tested: {join_words(names)} faults ({reason})." for reason, names in by_reason.items()]


def _find_blockers(test: Test) -> dict[str, str]:
    """Return for each fault type that suits a test's system and size why it cannot be injected; "" if it can."""
    environment = test.build_environment()
    of_system = system_faults(test.system, test.plan)
    lacking = environment.find_unavailable(test.plan.options)
    obstacles = {}
    own_kinds = {name: find_fault(name) for name in test.plan.list_custom_faults()}
    for name, kind in (usable_faults() | own_kinds).items():
        if not kind.system_needs <= of_system or find_scenario(name).nodes_min > test.plan.nodes:
            continue
        obstacles[name] = kind.why_unavailable(lacking) or explain_unbounded(kind, test.plan)
        if not obstacles[name] and not kind.needs <= environment.faults | of_system:
            obstacles[name] = f"the {test.plan.on} environment does not have them"
        if not obstacles[name] and CLIENTS in kind.needs:
            obstacles[name] = test.clients.why_no_proxy
    return obstacles
