"""Turns a plan into the command that runs it again."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any

import msgspec

from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.flags import FLAGS, THRESHOLDS
from splitbrain.harness.plan.plan import FAULT_FIELDS

if TYPE_CHECKING:
    from splitbrain.harness.runs.resolve import Test


def repeat_command_of(test: Test) -> str:
    """The command that runs a test again, which may have played a scenario."""
    plan = test.plan
    if test.scenario is None:
        return repeat_command(plan)
    from splitbrain.harness.runs.scenario.language import FILE

    return shlex.join(["splitbrain", "run", FILE, "--system", plan.system, "--on", plan.on])


def repeat_command(plan: Plan) -> str:
    """The command that runs a plan again. It names only what differs from the defaults.

    A plan with listed faults or operations doesn't fit on a command line, so it is run from its file.
    """
    if plan.faults is not None or plan.operations is not None:
        return "splitbrain run plan.json"
    plan = plan.masked()
    defaults = _find_defaults(plan)
    is_built_in = plan.system == Plan().system
    words = ["splitbrain", "run"] if is_built_in else ["splitbrain", "run", plan.system]
    words += ["--on", plan.on, "--seed", str(plan.seed)]
    for name, flag in FLAGS.items():
        value = getattr(plan, name)
        # Other systems and machines have another default for the number of nodes, so it is always named there.
        always_named = name == "nodes" and (environment_traits(plan.on).is_remote or not is_built_in)
        if name == "workload" and (plan.level or plan.promises):  # these choose another default
            always_named = True
        if name == "nemesis" and "{data}" not in str(plan.options.get("server", "{data}")):
            always_named = True  # such a server is killed only on request
        if plan.episodes and name in FAULT_FIELDS:
            continue  # naming one would replace the default episodes
        if name not in ("system", "on", "seed") and (always_named or value != getattr(defaults, name)):
            words += [flag] if value is True else [flag, format_value(value)]
    for name, (flag, _) in THRESHOLDS.items():
        if (bound := getattr(plan.thresholds, name)) is not None:
            words += [flag, format_value(bound)]
    for name, default in defaults.options.items():
        if (value := plan.options.get(name, default)) != default:
            words += [arguments.flag(name), format_value(value)]
    return shlex.join(words)


def _find_defaults(plan: Plan) -> Plan:
    """The default plan of this plan's system, with the default of each option that this plan can have.

    A run may come from a machine with other plug-ins. Then the usual defaults must do, without options.
    """
    from splitbrain.harness.runs.resolve import fill_in_options, select

    # Only a plan with a client program has the option `client`.
    options = {"client": ""} if "client" in plan.options else {}
    try:
        of_system = select({"system": plan.system}).plan
        selection = select({"system": plan.system, "workload": plan.workload, "on": plan.on, "options": options})
    except PlanError:
        return Plan()
    return msgspec.structs.replace(of_system, options=fill_in_options(selection))


def format_value(value: Any) -> str:
    """A value as it is typed."""
    if isinstance(value, tuple):
        return ",".join(value) or "none"
    if isinstance(value, dict):
        return ",".join(f"{name}={format_value(setting)}" for name, setting in value.items())
    if isinstance(value, bool):
        return str(value).lower()
    return f"{value:g}" if isinstance(value, float) and value == float(f"{value:g}") else str(value)
