"""Turns a plan into the command that runs it again."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.harness.clients.urls import is_url
from splitbrain.harness.faults.schedule.failovers import choose_wait_s, suits_failover_schedule
from splitbrain.harness.planning.plan_guarantees import uses_data_directory
from splitbrain.harness.planning.resolve import find_level
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.spec import find_changed_fields, find_unused
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.plan import Plan
from splitbrain.plan.flags import FLAGS, THRESHOLDS, format_flag
from splitbrain.plan.plan import FAULT_FIELDS, TIMING_FIELDS, Fields

FROM_FILE: Final = "splitbrain run plan.json"


def repeat_command(plan: Plan) -> str:
    """Return the command that runs a plan again. It names only what differs from the defaults.

    A plan with custom faults, listed faults or operations, or an option of several lines doesn't fit on a command line.
    It is run from its file, in the run's directory: see `add_directory`.
    """
    is_printable = all(str(value).isprintable() for value in plan.options.values())
    if plan.faults is not None or plan.operations is not None or plan.list_command_tables() or not is_printable:
        return FROM_FILE
    if plan.groups:
        return FROM_FILE
    if plan.system.startswith("-"):
        return FROM_FILE  # on a command line, the name from an untrusted plan would be an option, such as --plugin
    try:
        selection = select(_without_login(plan))
        changed = find_changed_fields(selection)
        lifecycle = selection.system.with_lifecycle(plan.options).lifecycle
        if plan.failovers is False or plan.failover_wait_s not in (UNSET, choose_wait_s(plan, lifecycle)):
            return FROM_FILE  # no flag sets these
        has_own_level = plan.level not in ("", find_level(replace(plan, level=""), selection))
        knows_faults = all(registry.has("faults", name) for name in plan.nemesis)
        if has_own_level or (knows_faults and find_unused(changed, selection)):
            return FROM_FILE  # no flag sets `level`, and unused settings would be errors as flags
    except PlanError:  # the run may come from a machine with other plugins
        return FROM_FILE

    plan = plan.masked()
    needed = _list_needed_fields(plan, changed, selection.system.defaults)
    if plan.failovers and lifecycle.elects and not plan.failover_wait_s:
        needed.append("time_limit_s")  # otherwise the run might grow
    is_tuned = bool(plan.scenarios) or not {*needed, *selection.system.defaults}.isdisjoint(TIMING_FIELDS)
    if not plan.failovers and not is_tuned and suits_failover_schedule(plan):
        needed.append("interval_s")  # otherwise it would get the failover schedule
    settings = {FLAGS[name]: getattr(plan, name) for name in needed}
    for name, (flag, _) in THRESHOLDS.items():
        settings[flag] = getattr(plan.thresholds, name)
    for option in selection.options:
        if option.name in changed.get("options", {}):
            settings[format_flag(option.name)] = format_value(plan.options[option.name])

    words = ["splitbrain", "run", plan.system] if "system" in changed else ["splitbrain", "run"]
    for flag, value in settings.items():
        if value is not None:
            words += [flag] if value is True else [flag, format_value(value)]
    return shlex.join(words)


def add_directory(command: str, directory: Path) -> str:
    """Make a result of `repeat_command` work outside the run's directory. A verdict has no path: runs get moved."""
    return shlex.join(["splitbrain", "run", str(directory / "plan.json")]) if command == FROM_FILE else command


def _without_login(plan: Plan) -> Plan:
    """Keep only the scheme of a URL. Its variables and certificates may not exist where a report is read."""
    client = str(plan.options.get("client"))
    if not is_url(client):
        return plan
    return replace(plan, options=plan.options | {"client": f"{client.partition(':')[0]}://{{host}}"})


def _list_needed_fields(plan: Plan, changed: Fields, system_defaults: Fields) -> list[str]:
    """Return the changed fields that have flags, and those whose defaults depend on other fields."""
    needed = set(changed) - {"check_timeout_s"}
    if plan.check_timeout_s != system_defaults.get("check_timeout_s", plan.default_check_timeout_s):
        needed.add("check_timeout_s")
    if environment_traits(plan.on).is_remote or "system" in changed:
        needed.add("nodes")
    if plan.level or plan.check or is_url(plan.options.get("client")):
        needed.add("workload")
    if "server" in plan.options and not uses_data_directory(plan):
        needed.add("nemesis")  # a server that keeps no data is killed only on request
    if plan.failovers:
        needed = needed.difference(TIMING_FIELDS) | {"nemesis"}
    if plan.scenarios:
        needed -= set(FAULT_FIELDS)  # naming one would replace the default scenarios
    return ["on", "seed", *(name for name in FLAGS if name in needed)]


def format_value(value: Any) -> str:
    """Format a value as it is typed on the command line."""
    if isinstance(value, tuple):
        return ",".join(value) or "none"
    if isinstance(value, dict):
        # Sorted, as in plan.json. Otherwise the verdict of a replay would have another command than the original.
        return ",".join(f"{name}={format_value(value[name])}" for name in sorted(value))
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        short = f"{value:g}"
        if float(short) == value:  # the short form loses no digits
            return short
    return str(value)
