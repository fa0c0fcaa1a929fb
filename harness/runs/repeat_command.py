"""Turns a plan into the command that runs it again."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.base.errors import PlanError
from splitbrain.harness.clients.urls import is_url
from splitbrain.harness.runs.ignored_options import find_changed_fields, find_ignored
from splitbrain.harness.runs.resolve import fill_in_options, find_level, select
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.plan import Plan
from splitbrain.plan.flags import FLAGS, THRESHOLDS, format_flag
from splitbrain.plan.plan import FAULT_FIELDS

FROM_FILE: Final = "splitbrain run plan.json"


def repeat_command(plan: Plan) -> str:
    """Return the command that runs a plan again. It names only what differs from the defaults.

    A plan with custom faults, listed faults or operations, or an option of several lines doesn't fit on a command line.
    It is run from its file, in the run's directory: see `add_directory`.
    """
    is_printable = all(str(value).isprintable() for value in plan.options.values())
    if plan.faults is not None or plan.operations is not None or plan.list_custom_faults() or not is_printable:
        return FROM_FILE
    if plan.system.startswith("-"):
        return FROM_FILE  # on a command line, the name from an untrusted plan would be an option, such as --plugin
    if _has_ignored_options(plan):
        return FROM_FILE  # as flags they would cause warnings, and without them the plan has another digest
    if _has_explicit_level(plan):
        return FROM_FILE  # no flag sets `level` alone
    plan = plan.masked()
    defaults = _find_defaults(plan)
    words = ["splitbrain", "run"]
    if not _is_leader_follower(plan):
        words.append(plan.system)
    words += ["--on", plan.on, "--seed", str(plan.seed)]

    for name, flag in FLAGS.items():
        if not _must_name_field(plan, defaults, name):
            continue
        value = getattr(plan, name)
        words.append(flag)
        if value is not True:  # a switch takes no value
            words.append(format_value(value))
    for name, (flag, _) in THRESHOLDS.items():
        bound = getattr(plan.thresholds, name)
        if bound is not None:
            words += [flag, format_value(bound)]
    for name, default in defaults.options.items():
        value = plan.options.get(name, default)
        if value != default:
            words += [format_flag(name), format_value(value)]
    return shlex.join(words)


def add_directory(command: str, directory: Path) -> str:
    """Make a result of `repeat_command` work outside the run's directory. A verdict has no path: runs get moved."""
    return shlex.join(["splitbrain", "run", str(directory / "plan.json")]) if command == FROM_FILE else command


def _has_explicit_level(plan: Plan) -> bool:
    """Whether the plan's isolation level differs from the one that its other fields imply."""
    try:
        return bool(plan.level) and plan.level != find_level(msgspec.structs.replace(plan, level=""), select(plan))
    except PlanError:  # the run may come from a machine with other plugins
        return False


def _has_ignored_options(plan: Plan) -> bool:
    try:
        selection = select(plan)
        return bool(find_ignored(find_changed_fields(selection), selection))
    except PlanError:  # the run may come from a machine with other plugins
        return False


def _is_leader_follower(plan: Plan) -> bool:
    return plan.system == Plan().system


def _must_name_field(plan: Plan, defaults: Plan, name: str) -> bool:
    """Whether the command needs the flag of this field of the plan."""
    if name in ("on", "seed"):
        return False  # the command begins with these
    if plan.scenarios and name in FAULT_FIELDS:
        return False  # naming one would replace the default scenarios

    # In these cases, the field's default may differ from the one in `defaults`.
    if name == "nodes" and (environment_traits(plan.on).is_remote or not _is_leader_follower(plan)):
        return True
    if name == "workload" and (plan.level or plan.check or is_url(plan.options.get("client"))):
        return True
    if name == "nemesis" and "server" in plan.options and "{data}" not in str(plan.options["server"]):
        return True  # a server that keeps no data is killed only on request

    return bool(getattr(plan, name) != getattr(defaults, name))


def _find_defaults(plan: Plan) -> Plan:
    """Return the default plan of this plan's system, with the default of each option that this plan can have.

    A run may come from a machine with other plugins. Then this returns the general defaults, without options.
    """
    # Only a plan with a client has the option `client`. A URL's scheme brings its own options and defaults.
    options = {}
    if "client" in plan.options:
        client = str(plan.options["client"])
        options["client"] = f"{client.partition(':')[0]}://{{host}}" if is_url(client) else ""
    try:
        system_defaults = select({"system": plan.system, "options": options}).plan
        selection = select({"system": plan.system, "workload": plan.workload, "on": plan.on, "options": options})
    except PlanError:
        return Plan()
    return msgspec.structs.replace(system_defaults, options=fill_in_options(selection) | dict.fromkeys(options, ""))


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
