"""Looks up the parts that a plan names, and the options that they take."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, TypeVar

import msgspec

from splitbrain.base import registry
from splitbrain.base.errors import PlanError, suggest_name
from splitbrain.harness.clients.programs import CHECK_CLIENT, CLIENT
from splitbrain.harness.clients.urls import URL_READ_OPTION, UrlClients, find_url_clients
from splitbrain.harness.products.custom_server import ONLY_LEADER_ANSWERS, CustomServer
from splitbrain.interfaces import lifecycle
from splitbrain.interfaces.environment_kind import (
    EnvironmentKind,
    all_environments,
    environment_traits,
    find_environment,
)
from splitbrain.interfaces.options import prefix_clashing
from splitbrain.interfaces.protocols import (
    Option,
    Simulated,
)
from splitbrain.interfaces.system import Deployment, System
from splitbrain.interfaces.upgrades import UPGRADE_TO
from splitbrain.plan import Plan, Setting
from splitbrain.plan.flags import format_flag
from splitbrain.plan.groups import APPLICATION
from splitbrain.plan.plan import MOVE_FIELD, Fields, build_plan, replace_fault_aliases
from splitbrain.verdicts.hierarchy import choose_workload

if TYPE_CHECKING:
    from splitbrain.workloads.protocol import Workload

Base = TypeVar("Base")


@dataclass(frozen=True)
class Selection:
    """The system, workload and environment that a plan selects. They decide which options it may have.

    Attributes:
        plan: The plan, with the system's defaults for the fields that were not set. Its options are not filled in.
        given: The fields that the user has set; None for a whole plan.
        url_clients: Those of `--client`, if it is a URL.
        system_options, environment_options: Renamed where they clash with the workload's (`interfaces/options.py`).
    """

    plan: Plan
    given: Fields | None
    system: System
    url_clients: UrlClients | None
    workload: Workload
    environment: EnvironmentKind
    system_options: tuple[Option, ...]
    environment_options: tuple[Option, ...]

    @property
    def lifecycle_options(self) -> tuple[Option, ...]:
        """The options that every system has, except those that this one lists among its own."""
        listed = {option.name for option in self.system_options}
        return tuple(option for option in (*lifecycle.OPTIONS, ONLY_LEADER_ANSWERS) if option.name not in listed)

    @property
    def options(self) -> tuple[Option, ...]:
        return (*self.system_options, *self.lifecycle_options, *self.workload.options, *self.environment_options)


def select(plan: Plan | Fields, *, system: Deployment | None = None, workload: Workload | None = None) -> Selection:
    """Look up the plan's system, workload and environment.

    Args:
        plan: A whole plan, or the fields that the user has set.
        system, workload: Custom objects to use instead of those that the plan names.

    Raises:
        PlanError: A field or a name is unknown, or a field has the wrong type.
    """
    given = None if isinstance(plan, Plan) else plan
    if isinstance(plan, Plan):
        system = _require_subclass(system or registry.load("systems", plan.system), System)
    else:
        plan = _add_implied_fields(plan if system is None else {"system": system.name, **plan})
        name = system.name if system is not None else build_plan(plan).system
        system = _require_subclass(system or registry.load("systems", name), System)
        plan = _build_plan_with_defaults(plan, name, system, workload)
    from splitbrain.workloads.protocol import Workload

    workload = _require_subclass(workload or registry.load("workloads", plan.workload), Workload)
    environment = find_environment(plan.on)

    system_options = tuple(system.options)
    if isinstance(system, CustomServer) or CLIENT.name in plan.options:
        system_options = (*system_options, CLIENT, CHECK_CLIENT)
    if url_clients := find_url_clients(plan.options):
        listed = {option.name for option in system_options}
        system_options = (*system_options, *(option for option in url_clients.options if option.name not in listed))
        plan = _with_addresses_of_url(plan, url_clients, environment)
        if _needs_replica_reads(plan, system_options):
            plan = msgspec.structs.replace(plan, options={**plan.options, "read": url_clients.session_read})
    if not isinstance(system, Simulated):
        system_options = (*system_options, UPGRADE_TO)
    return Selection(
        plan=replace_fault_aliases(plan),
        given=given,
        system=system,
        url_clients=url_clients,
        workload=workload,
        environment=environment,
        system_options=prefix_clashing(system_options, system.name, workload.options),
        environment_options=prefix_clashing(environment.options, plan.on, [*workload.options, *system_options]),
    )


def find_system(name: str) -> System:
    """Look up the system of a stored run. One that is not installed here guarantees nothing and has no log patterns."""
    try:
        system: System = registry.load("systems", name)
    except PlanError:
        return System()
    return system


def fill_in_options(selection: Selection) -> dict[str, Setting]:
    """Return the value of every option: the plan's, after checking it, or else the default."""
    known = {option.name: option for option in selection.options}
    settings = {name: option.default for name, option in known.items()}
    for name, value in selection.plan.options.items():
        if name in known:
            settings[name] = _check_option(known[name], value)
        elif not find_environments_with(name):  # `reject_unused` decides on those of other environments
            advice = f" {MOVE_FIELD}" if name in Plan.__struct_fields__ else suggest_name(name, known)
            if f"{name}_s" in Plan.__struct_fields__:
                advice = f" Did you mean '{name}_s'? {MOVE_FIELD}"
            raise PlanError(f"The plan's option {name!r} is unknown.{advice}")
    return settings


def find_environments_with(option_name: str) -> list[str]:
    """Return the names of the environments that have this option, sorted."""
    names = []
    for name, kind in all_environments().items():
        if any(option.name == option_name for option in kind.options):
            names.append(name)
    return sorted(names)


def _add_implied_fields(fields: Fields) -> Fields:
    """Add the system and the environment that the user's other fields imply, unless those are set."""
    plan = build_plan(fields)
    has_image = bool(plan.options.get("image")) or any(group.image for group in plan.list_groups().values())
    implied = {"on": "docker"} if has_image else {}
    if has_image or CLIENT.name in plan.options or "server" in plan.options or environment_traits(plan.on).attaches:
        implied["system"] = CustomServer.name
    return {**implied, **fields}


def _build_plan_with_defaults(fields: Fields, system_name: str, system: System, workload: Workload | None) -> Plan:
    """Build a plan from the user's fields. The system's defaults fill in the others."""
    defaults = {"nodes": system.nodes, **system.defaults}
    given = build_plan(fields)
    options = given.options
    if url_clients := find_url_clients(options):
        defaults |= url_clients.defaults
        if url_clients.url.is_fixed and isinstance(system, CustomServer) and not options.get("server"):
            defaults["on"] = "running"
    if not isinstance(system, Simulated):
        defaults.setdefault("on", "docker")
        defaults.setdefault("time_limit_s", system.lifecycle.run_s)
    best_workload = "txn" if given.level else choose_workload(given.check)
    if best_workload == "session" and defaults.get("workload") == "register":
        defaults["workload"] = best_workload  # it needs no other operations
    elif best_workload:
        defaults.setdefault("workload", best_workload)

    names = {"system": system_name}
    if workload is not None:
        names["workload"] = workload.name
    return build_plan({**defaults, **names, **fields})


def _with_addresses_of_url(plan: Plan, clients: UrlClients, environment: EnvironmentKind) -> Plan:
    """Take the nodes' addresses, or their port, from the URL in `--client`, unless the plan names them."""
    [(host, port), *_] = clients.url.hosts
    is_server_port = environment.attaches or not plan.has_role(APPLICATION)  # a group on Docker has its own
    implied: dict[str, Setting] = {}
    if clients.url.is_fixed and any(option.name == "addresses" for option in environment.options):
        implied["addresses"] = clients.list_fixed_addresses()
    elif plan.system == CustomServer.name and host == "{host}" and port.isdecimal() and is_server_port:
        implied["server_port"] = int(port)
    missing = {name: value for name, value in implied.items() if not plan.options.get(name)}
    return msgspec.structs.replace(plan, options={**plan.options, **missing})


def _needs_replica_reads(plan: Plan, options: Sequence[Option]) -> bool:
    """Whether the plan names a session guarantee, and leaves open which node serves reads."""
    settings = {option.name: option.default for option in options} | plan.options
    is_open = settings.get("read") == URL_READ_OPTION.default and not settings.get(ONLY_LEADER_ANSWERS.name)
    return is_open and any(choose_workload([name]) == "session" for name in plan.check)


def _require_subclass(plugin: object, base: type[Base]) -> Base:
    """Reject a system or a workload that would lack the defaults of its base class."""
    if not isinstance(plugin, base):
        name = plugin.__name__ if isinstance(plugin, type) else type(plugin).__name__
        raise PlanError(f"Expected an instance of a subclass of {base.__module__}.{base.__name__}, but got {name}.")
    return plugin


def _check_option(option: Option, value: Setting) -> Setting:
    """Return the value in the option's type. Raises PlanError if the option cannot have this value."""
    name = option.name
    if type(value) is int and value.bit_length() > 64:
        raise PlanError(f"{format_flag(name)} is far too large.")
    if type(option.default) is float and type(value) is int:
        value = float(value)
    if type(value) is not type(option.default):
        raise PlanError(f"The plan's option {name!r} must be of type {type(option.default).__name__}, not {value!r}.")
    if option.choices and value not in option.choices:
        raise PlanError(f"The plan's option {name!r} cannot be {value!r}.{suggest_name(str(value), option.choices)}")
    if isinstance(value, int | float) and value > option.maximum:
        raise PlanError(f"{format_flag(name)} can be at most {option.maximum:,}, not {value:,.12g}.")
    if isinstance(value, int | float) and not value >= option.minimum:
        raise PlanError(f"{format_flag(name)} must be at least {option.minimum:,}, not {value:,.12g}.")
    return value
