"""Turns a plan into the command that runs it again."""

from __future__ import annotations

import contextlib
import shlex
from typing import Any, Final

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.environment_kind import environment_traits, find_environment
from splitbrain.harness.interfaces.protocols import Option
from splitbrain.harness.plan import Plan

FLAGS: Final = {
    "on": "--on",
    "system": "--system",
    "workload": "--workload",
    "nodes": "--nodes",
    "concurrency": "--concurrency",
    "rate": "--rate",
    "time_limit_s": "--time-limit",
    "op_timeout_s": "--op-timeout",
    "seed": "--seed",
    "nemesis": "--nemesis",
    "target": "--target",
    "partition": "--partition",
    "interval_s": "--interval",
    "duration_s": "--duration",
    "combine": "--combine",
    "quiet_s": "--quiet-period",
    "check_budget_s": "--check-budget",
    "checkers": "--checkers",
    "stop_on_violation": "--stop-on-violation",
    "world": "--world",
}
"""The fields of a plan that have an option."""


THRESHOLDS: Final = {
    "recovery_s_max": ("--recovery-max", "longest time between the end of a fault and the next success"),
    "unavailable_s_max": ("--unavailable-max", "longest time without a success while clients send operations"),
    "success_share_min": ("--success-min", "smallest share of operations that must succeed, such as 0.5"),
}
"""The thresholds of a plan: option and meaning."""


def repeat_command(plan: Plan) -> str:
    """The command that runs a plan again. It names only what differs from the defaults.

    A plan with listed faults or operations doesn't fit on a command line, so it is run from its file.
    """
    if plan.faults is not None or plan.operations is not None:
        return "splitbrain run plan.json"
    defaults = _defaults_of(plan.system)
    words = ["splitbrain", "run"]
    if plan.system != defaults.system:
        words.append(plan.system)
    words += ["--on", plan.on, "--seed", str(plan.seed)]
    for name, flag in FLAGS.items():
        value = getattr(plan, name)
        # Other systems and machines have another default for the number of nodes, so it is always named there.
        always_named = name == "nodes" and (environment_traits(plan.on).is_remote or plan.system != defaults.system)
        if name not in ("system", "on", "seed") and (always_named or value != getattr(defaults, name)):
            words += [flag] if value is True else [flag, format_value(value)]
    for name, (flag, _) in THRESHOLDS.items():
        if (bound := getattr(plan.thresholds, name)) is not None:
            words += [flag, format_value(bound)]
    known = {option.name: option for option in _options_of(plan)}
    for owner in (_name_of(plan.system), plan.on):  # options that were renamed: see harness/interfaces/options.py
        known |= {f"{owner}-{name}": option for name, option in known.items() if f"{owner}-{name}" in plan.options}
    for name, option in known.items():
        if (value := plan.options.get(name, option.default)) != option.default:
            words += [arguments.flag(name), format_value(value)]
    return shlex.join(words)


def _name_of(system: str) -> str:
    """What a system calls itself, which for a system's file is not what the plan says."""
    try:
        return str(registry.load("systems", system).name)
    except PlanError:
        return system.partition("@")[0]


def _defaults_of(system: str) -> Plan:
    """The default plan of a system, or the usual one if the system is not installed here."""
    try:
        return Plan(**getattr(registry.load("systems", system), "defaults", {}))
    except PlanError:
        return Plan()


def _options_of(plan: Plan) -> list[Option]:
    """The options of a plan's system, workload and environment; a run may come from a machine with other plug-ins."""
    options: list[Option] = []
    for group, name in (("systems", plan.system), ("workloads", plan.workload)):
        with contextlib.suppress(PlanError):
            options += registry.load(group, name).options
    if "client" in plan.options:  # only a run with a client program has this one
        from splitbrain.harness.products.client_programs import CLIENT

        options.append(CLIENT)
    return [*options, *environment_options(plan.on)]


def format_value(value: Any) -> str:
    """A value as it is typed."""
    if isinstance(value, tuple):
        return ",".join(value) or "none"
    if isinstance(value, dict):
        return ",".join(f"{name}={format_value(setting)}" for name, setting in value.items())
    if isinstance(value, bool):
        return str(value).lower()
    return f"{value:g}" if isinstance(value, float) and value == float(f"{value:g}") else str(value)


def environment_options(name: str) -> tuple[Option, ...]:
    """The options of an environment, by its name."""
    return find_environment(name).options
