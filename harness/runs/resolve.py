"""Turns a plan into a test: looks up its names, fills in what it leaves out, and rejects it if it cannot run.

    test = resolve({"system": "etcd", "options": {"read": "serializable"}})
    test.plan.on, test.plan.nodes       # "docker", 3: the defaults of etcd

Plan files, nightly configurations, the command line and Python pass `resolve` only the fields that the user has set.
The other fields get the system's defaults. A whole `Plan` has every field set, so only its options are filled in.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from splitbrain.archive.store import Run
from splitbrain.base import passwords, registry
from splitbrain.base.errors import InfrastructureError, PlanError, SplitbrainError, suggest_name
from splitbrain.harness.analysis import suites
from splitbrain.harness.clients.choices import sample_choices
from splitbrain.harness.clients.fresh_keys import UNSUPPORTED
from splitbrain.harness.clients.programs import CHECK_CLIENT, CLIENT, with_client_programs
from splitbrain.harness.clients.urls import UrlClients, find_url_clients, is_url, with_url_clients
from splitbrain.harness.faults.catalogue import (
    available_faults,
    find_needs,
    system_faults,
    validate_faults,
    validate_names,
)
from splitbrain.harness.faults.schedule.validation import check_lists, check_programs, check_targets
from splitbrain.harness.faults.targets import with_nodes_for_services
from splitbrain.harness.products.custom_server import ONLY_LEADER_ANSWERS, CustomServer
from splitbrain.harness.products.placeholders import reject_in_client
from splitbrain.harness.runs import guarantees
from splitbrain.harness.runs.custom_faults import check_custom_faults, declare_custom_faults
from splitbrain.harness.runs.default_faults import (
    NEEDED,
    choose_other_kinds,
    drop_unrequested_kills,
    names_faults,
    with_default_faults,
)
from splitbrain.harness.runs.plan_secrets import register_ambient_secrets, register_secrets
from splitbrain.harness.runs.upgrade import check_upgrade
from splitbrain.interfaces import lifecycle
from splitbrain.interfaces.environment_kind import (
    Environment,
    EnvironmentKind,
    all_environments,
    environment_traits,
    find_environment,
)
from splitbrain.interfaces.options import prefix_clashing, unprefix_options
from splitbrain.interfaces.protocols import (
    EntersNamespace,
    HasFixedNodeCount,
    HasServices,
    Option,
    Simulated,
    Traced,
    Tunable,
)
from splitbrain.interfaces.system import System
from splitbrain.interfaces.upgrades import UPGRADE_TO
from splitbrain.plan import Plan, Setting
from splitbrain.plan.flags import FLAGS, THRESHOLDS, format_flag
from splitbrain.plan.plan import MOVE_FIELD, Fields, build_plan, replace_fault_aliases
from splitbrain.verdicts.guarantees import choose_workload

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Checker
    from splitbrain.workloads.protocol import Workload

Base = TypeVar("Base")
MAXIMA: Final = {"nodes": 100, "concurrency": 1_000, "rate": 100_000, "time_limit_s": 7 * 86_400}
"""The largest numbers that a plan may have. With more, one process cannot keep up, and the run seems to hang."""
LONGEST_S: Final = 1e9
"""The maximum of all other fields, which are durations."""
POSITIVE_FIELDS: Final = (
    "nodes",
    "concurrency",
    "rate",
    "time_limit_s",
    "op_timeout_s",
    "interval_s",
    "duration_s",
    "check_timeout_s",
)


@dataclass(frozen=True)
class Test:
    """A plan whose names are resolved and checked.

    Attributes:
        plan: The plan, with every option filled in.
        system, workload, environment: The objects that the plan names.
        checkers: The checkers that check the history.
        base_image: For docker: the image that node images are built from.
        may_skip_clocks: Whether the clock faults are only defaults. If they would not affect the servers, the run then
            leaves them out instead of failing.
    """

    __test__ = False  # pytest must not collect this class

    plan: Plan
    system: System
    workload: Workload
    environment: EnvironmentKind
    checkers: tuple[Checker, ...]
    base_image: str | None = None
    may_skip_clocks: bool = field(default=False, compare=False)

    @property
    def settings(self) -> dict[str, Any]:
        """The plan's options, by the names that the system uses."""
        return unprefix_options(self.plan.options, self.system.name)

    def build_environment(self) -> Environment:
        """Return a new environment with the plan's seed and world. It has not started anything."""
        environment = self.environment(self.plan.seed, self.base_image)
        environment.system = self.system
        environment.needs = find_needs(self.plan)
        if isinstance(environment, Traced):
            environment.configure(self.plan.world)
        return environment


@dataclass(frozen=True)
class Selection:
    """The system, workload and environment that a plan selects. They decide which options it may have.

    Attributes:
        plan: The plan, with the system's defaults for the fields that were not set. Its options are not filled in.
        system_options, environment_options: Renamed where they clash with the workload's (`interfaces/options.py`).
    """

    plan: Plan
    system: System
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


def resolve(
    plan: Plan | Fields,
    *,
    system: System | None = None,
    workload: Workload | None = None,
    base_image: str | None = None,
) -> Test:
    """Return the test that a plan describes. Resolving that test's plan gives the same test.

    Args:
        plan: A whole plan, or the fields that the user has set.
        system, workload: Custom objects to use instead of those that the plan names.
        base_image: For docker: the image that node images are built from.

    Raises:
        PlanError: A name or a value is wrong, or the system or the environment lacks something that the plan needs.
        InfrastructureError: The environment's options don't work on this machine.
    """
    selection = select(plan, system=system, workload=workload)
    complete_plan = _complete_plan(selection, nodes_are_set=isinstance(plan, Plan) or "nodes" in plan)
    declare_custom_faults(complete_plan)
    if isinstance(plan, Plan):
        # Campaigns pass whole plans. Their scenarios are defaults or were sampled by a hunt, so no user asked for them.
        may_skip_clocks = bool(plan.scenarios)
    else:
        may_skip_clocks = not names_faults(plan)
    test = Test(
        plan=complete_plan,
        system=_apply_commands(selection.system, complete_plan, selection.workload),
        workload=selection.workload,
        environment=selection.environment,
        checkers=_choose_checkers(complete_plan, selection.workload),
        base_image=base_image,
        may_skip_clocks=may_skip_clocks,
    )
    if not isinstance(plan, Plan):
        test = replace(test, plan=_choose_faults(test, plan, selection.system))

    _check_fit(test)
    check_upgrade(test)
    environment = test.environment(complete_plan.seed, base_image)
    environment.check_options(test.system, complete_plan.options)
    try:
        _check_environment(test)
    except (PlanError, InfrastructureError) as error:
        error.args = (f"{error}{_suggest_options(test)}",)
        raise
    if not test.environment.is_simulated:
        register_ambient_secrets(test.plan, test.system, environment)
    return test


def resolve_stored(run: Run) -> Test:
    """Return the test of a stored run, to check it again. Whether the test could run on this machine is not checked.

    Raises:
        PlanError: Its workload or one of its checkers is not installed.
    """
    plan = run.plan()
    declare_custom_faults(plan)
    workload = registry.load("workloads", plan.workload)
    return Test(
        plan=plan,
        system=find_system(plan.system).with_lifecycle(plan.options),
        workload=workload,
        environment=environment_traits(plan.on),
        checkers=_choose_checkers(plan, workload),
    )


def find_system(name: str) -> System:
    """Look up the system of a stored run. One that is not installed here guarantees nothing and has no log patterns."""
    try:
        system: System = registry.load("systems", name)
    except PlanError:
        return System()
    return system


def require_available(test: Test) -> None:
    """Check that the environment is available now, for example that a Docker engine responds.

    This is not part of `resolve`, because a plan may be resolved on one machine and run on another.

    Raises:
        InfrastructureError: It is not available. The message says which environment would work.
    """
    try:
        _preflight(test)
    except InfrastructureError as error:
        error.args = (f"{error}{_suggest_options(test)}",)
        raise


def enter_namespace(on: str) -> None:
    """Execute this program again as root of a user namespace, if that enables more faults.

    Only a command may call this, and before it resolves a plan or starts a worker.
    """
    environment = find_environment(on)(0, None)
    if isinstance(environment, EntersNamespace):
        environment.enter_namespace()


# ── names and defaults ───────────────────────────────────────────────────────────────────────────────────────────────


def select(plan: Plan | Fields, *, system: System | None = None, workload: Workload | None = None) -> Selection:
    """Look up the plan's system, workload and environment.

    This is the first step of `resolve`, and takes the same arguments. The command line calls it to learn which options
    exist.

    Raises:
        PlanError: A field or a name is unknown, or a field has the wrong type.
    """
    register_secrets(plan if isinstance(plan, Plan) else build_plan(plan))  # before any error can quote the plan
    if isinstance(plan, Plan):
        system = _require_subclass(system or registry.load("systems", plan.system), System)
    else:
        name = system.name if system is not None else _choose_system(plan)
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
    if not isinstance(system, Simulated):
        system_options = (*system_options, UPGRADE_TO)
    return Selection(
        plan=replace_fault_aliases(plan),
        system=system,
        workload=workload,
        environment=environment,
        system_options=prefix_clashing(system_options, system.name, workload.options),
        environment_options=prefix_clashing(environment.options, plan.on, [*workload.options, *system_options]),
    )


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
    implied: dict[str, Setting] = {}
    if clients.url.is_fixed and any(option.name == "addresses" for option in environment.options):
        implied["addresses"] = clients.list_fixed_addresses()
    elif plan.system == CustomServer.name and host == "{host}" and port.isdecimal():
        implied["server_port"] = int(port)
    missing = {name: value for name, value in implied.items() if not plan.options.get(name)}
    return msgspec.structs.replace(plan, options={**plan.options, **missing})


def _require_subclass(plugin: object, base: type[Base]) -> Base:
    """Reject a system or a workload that would lack the defaults of its base class."""
    if not isinstance(plugin, base):
        name = plugin.__name__ if isinstance(plugin, type) else type(plugin).__name__
        raise PlanError(f"Expected an instance of a subclass of {base.__module__}.{base.__name__}, but got {name}.")
    return plugin


def _choose_system(fields: Fields) -> str:
    """Return the system's name. If the fields name none but give commands or running servers, it is `custom`."""
    plan = build_plan(fields)
    has_commands = CLIENT.name in plan.options or "server" in plan.options
    if "system" not in fields and (has_commands or environment_traits(plan.on).attaches):
        return CustomServer.name
    return plan.system


def _complete_plan(selection: Selection, *, nodes_are_set: bool) -> Plan:
    """Fill in the options, the number of nodes and the isolation level, and check the plan's values."""
    options = fill_in_options(selection)
    for option in selection.options:
        is_implicit = option.is_implicit or option in selection.lifecycle_options  # for those, the system decides
        if is_implicit and options[option.name] == option.default:
            del options[option.name]
    plan = msgspec.structs.replace(selection.plan, options=options)
    plan = _with_node_count(plan, selection.environment, nodes_are_set=nodes_are_set)
    plan = sample_choices(with_nodes_for_services(plan))
    _check_numbers(plan)
    _check_passwords(plan)
    guarantees.check_names(plan)
    return msgspec.structs.replace(plan, level=find_level(plan, selection))


def find_level(plan: Plan, selection: Selection) -> str:
    """Return the isolation level at which the plan's transactions are checked; "" for the strongest, or for none."""
    return guarantees.choose_level(plan, selection.system, selection.workload) or _find_level_of_url(plan, selection)


def _find_level_of_url(plan: Plan, selection: Selection) -> str:
    """Return the isolation level that the clients of a URL ask for, if nothing else says what is guaranteed."""
    clients = find_url_clients(plan.options)
    is_declared = bool(plan.check) or selection.system.guarantees is not None
    if clients is None or is_declared or not suites.is_transactional(selection.workload.header(plan).model):
        return ""
    return clients.find_level(unprefix_options(plan.options, selection.system.name))


def _choose_faults(test: Test, fields: Fields, system: System) -> Plan:
    """Return the test's plan with the default faults, unless the user's fields or the system's defaults name some."""
    if kinds := choose_other_kinds(test, fields, test.environment(test.plan.seed, test.base_image).faults):
        return msgspec.structs.replace(test.plan, nemesis=kinds, scenarios=())
    if not names_faults({*fields, *system.defaults}):
        available = available_faults(test.build_environment(), test.plan.options)
        return with_default_faults(test, available)
    kinds = drop_unrequested_kills(test, test.plan.nemesis, fields)
    return msgspec.structs.replace(test.plan, nemesis=kinds)


def fill_in_options(selection: Selection) -> dict[str, Setting]:
    """Return the value of every option: the plan's, after checking it, or else the default."""
    known = {option.name: option for option in selection.options}
    settings = {name: option.default for name, option in known.items()}
    for name, value in selection.plan.options.items():
        if name in known:
            settings[name] = _check_option(known[name], value)
        elif not find_environments_with(name):  # one plan file may have options for several environments
            advice = f" {MOVE_FIELD}" if name in Plan.__struct_fields__ else suggest_name(name, known)
            raise PlanError(f"The plan's option {name!r} is unknown.{advice}")
    return settings


def find_environments_with(option_name: str) -> list[str]:
    """Return the names of the environments that have this option, sorted."""
    names = []
    for name, kind in all_environments().items():
        if any(option.name == option_name for option in kind.options):
            names.append(name)
    return sorted(names)


def _with_node_count(plan: Plan, kind: EnvironmentKind, *, nodes_are_set: bool) -> Plan:
    """Make every machine that the options name a node, unless the plan says how many. Also note their roles."""
    environment = kind(plan.seed, None)
    count = environment.count(plan.options) if isinstance(environment, HasFixedNodeCount) else 0
    services = environment.list_services(plan.options) if isinstance(environment, HasServices) else ()
    plan = msgspec.structs.replace(plan, services=services or msgspec.UNSET)
    if count and not nodes_are_set:
        return msgspec.structs.replace(plan, nodes=count)
    if count and kind.attaches and count != plan.nodes:
        raise PlanError(f"--nodes is {plan.nodes}, but the cluster has {count}: leave out --nodes.")
    return plan


def _apply_commands(system: System, plan: Plan, workload: Workload) -> System:
    """Return the system with the plan's lifecycle, and with its `--server` and `--client` commands if it has any."""
    system = system.with_lifecycle(plan.options)
    if isinstance(system, CustomServer):
        system = system.with_plan(plan, needs_client=bool(workload.operations))
    if url_clients := find_url_clients(plan.options):
        return with_url_clients(system, url_clients, plan)
    if plan.options.get(CLIENT.name):
        reject_in_client(str(plan.options[CLIENT.name]))
        return with_client_programs(system, plan, workload)
    return system


def can_stop_early(test: Test) -> bool:
    """Whether a checker of the test can find a violation during the run, as --stop-on-violation needs."""
    from splitbrain.checkers.core.watching import can_watch  # it loads NumPy, which `run --help` does not need

    header = test.workload.header(test.plan)
    return any(can_watch(checker, header) for checker in test.checkers)


def _choose_checkers(plan: Plan, workload: Workload) -> tuple[Checker, ...]:
    """Return the checkers for the guarantees that the plan names, or else those of its workload."""
    if plan.check:
        return tuple(guarantees.choose_checkers(plan, workload))
    return tuple({checker.info.name: checker for checker in workload.checkers(plan)}.values())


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


def _check_passwords(plan: Plan) -> None:
    """Reject a plan or a command that was copied from a stored run, where its passwords are masked."""
    if any(passwords.MASK in command for command in plan.list_fault_commands()):
        raise PlanError(
            f"A password in custom_faults is masked as {passwords.MASK}, since no run stores one."
            " Write it into the plan again, or use a variable such as $DB_PASSWORD."
        )
    for name, value in plan.options.items():
        if passwords.MASK in str(value):  # wherever it stands: a shell would take it for a pattern of file names
            raise PlanError(
                f"The password in {format_flag(name)} is masked as {passwords.MASK}, since no run stores one. Give "
                f"{format_flag(name)} again, with the password or, in a command, with a variable such as $DB_PASSWORD."
            )


def _check_numbers(plan: Plan) -> None:
    """Reject numbers that are out of range. The comparisons are negated, so that they reject NaN too."""
    for name in POSITIVE_FIELDS:
        value = getattr(plan, name)
        if not value > 0:
            raise PlanError(f"The plan's {name} must be above zero, not {value!r}.")
    if not plan.quiet_s >= 0:
        raise PlanError(f"The plan's quiet_s must not be negative, found {plan.quiet_s!r}.")
    for name in (*POSITIVE_FIELDS, "quiet_s"):
        value = getattr(plan, name)
        maximum = MAXIMA.get(name, int(LONGEST_S))
        if value > maximum:
            raise PlanError(f"{FLAGS[name]} can be at most {maximum:,}, not {value:,.12g}.")
    for name in THRESHOLDS:
        bound = getattr(plan.thresholds, name)
        max_bound = 1 if name == "success_share_min" else LONGEST_S
        if bound is not None and not 0 < bound <= max_bound:
            raise PlanError(
                f"The plan's threshold {name} cannot be {bound!r}: it must be above 0 and at most {max_bound:,.0f}."
            )


def find_incompatibility(plan: Plan, system: System, workload: Workload) -> str:
    """Describe what the workload needs that the system's clients cannot do; "" if they can do everything."""
    client = str(plan.options.get(CLIENT.name, ""))
    owner = f"the client for {client.partition(':')[0]}://" if is_url(client) else plan.system
    missing = sorted(workload.find_needed(plan) - system.operations)
    if missing:
        return f"The {plan.workload} workload needs the operation {missing[0]}, which {owner} doesn't support."
    if workload.reads_ranges and not system.reads_ranges:
        return f"The {plan.workload} workload needs range reads, which {owner} doesn't support."
    return ""


def _check_fit(test: Test) -> None:
    """Reject a test whose system, workload, checkers and faults are incompatible."""

    plan = test.plan
    workload = test.workload
    if misfit := find_incompatibility(plan, test.system, workload):
        raise PlanError(misfit)
    if test.environment.attaches and workload.operations & UNSUPPORTED and not test.system.isolates_runs:
        raise PlanError(
            f"The {plan.workload} workload would conflict with the existing data on your servers. On {plan.on}, it"
            " needs a URL such as --client 'etcd://{host}:{port}' or 'kafka://{host}:{port}', which keeps them apart."
        )
    if plan.stop_on_violation and not can_stop_early(test):
        names = ", ".join(checker.info.name for checker in test.checkers)
        raise PlanError(f"The checkers of this run ({names}) check only a finished run: leave out --stop-on-violation.")
    workload.check_plan(plan)
    test.system.check_plan(plan)
    check_programs(plan, test.system)
    check_custom_faults(plan, test.system)
    validate_names(plan)
    check_targets(plan, workload.operations)


def _check_environment(test: Test) -> None:
    """Reject a test whose environment cannot run its system or inject its faults."""
    plan = test.plan
    if unsuitable := test.environment.why_unsuitable(test.system):
        raise PlanError(f"{plan.system} {unsuitable}.")
    environment = test.build_environment()
    if plan.world and not isinstance(environment, Traced):
        raise PlanError(f"A world can be chosen on sim only, and the plan is for {plan.on}: leave out --world.")
    lacking: Mapping[str, str] = {}
    if isinstance(environment, Tunable):
        reason = environment.explain_unusable(plan.options)
        if reason is not None:
            raise InfrastructureError(f"Cannot start the {plan.on} environment: {reason}.")
        if plan.nemesis or plan.watch_files:
            lacking = environment.find_unavailable(plan.options)
    validate_faults(plan, environment.faults | system_faults(test.system), lacking)
    check_lists(plan, test.system, observed=test.environment.is_simulated)


def _preflight(test: Test) -> None:
    test.build_environment().preflight(test.system)


# ── advice after a rejection ──────────────────────────────────────────────────────────────────────────────────────────


def _suggest_options(test: Test) -> str:
    """Return a sentence with the options that would let this test run on this machine; "" if there are none."""
    current = test.plan.on
    others = [on for on, kind in all_environments().items() if on != current and not kind.attaches]
    if test.environment.attaches and isinstance(test.system, CustomServer):
        others = []  # nothing says how these servers start
    # A default run needs only some of its faults. It leaves out the others where the environment lacks them.
    kinds = NEEDED if test.plan.scenarios else test.plan.nemesis
    suggestions = []

    # Another environment that has all the faults.
    alternative = next((on for on in others if _would_run(test, on, kinds)), None)
    if alternative is not None:
        suggestions.append(f"--on {alternative}")

    # Fewer faults: in this environment, or in another one if none has them all.
    if test.plan.faults is None:
        candidates = [current] if alternative else [current, *others]
        fewer_faults = _suggest_fewer_faults(test, candidates, kinds)
        if fewer_faults:
            suggestions.append(fewer_faults)

    if not suggestions:
        return ""
    return f" This works here: {', or '.join(suggestions)}."


def _suggest_fewer_faults(test: Test, environments: Sequence[str], kinds: Sequence[str]) -> str:
    """Return the options for the first environment that can run the test at all, with the faults that it has."""
    for on in environments:
        if not _would_run(test, on, ()):
            continue
        possible = [kind for kind in kinds if _would_run(test, on, (kind,))]
        nemesis = ",".join(possible) or "none"
        if on == test.plan.on:
            return f"--nemesis {nemesis}"
        return f"--on {on} --nemesis {nemesis}"
    return ""


def _would_run(test: Test, on: str, nemesis: Sequence[str]) -> bool:
    """Whether the test passes all checks with this environment and these fault types."""
    plan = msgspec.structs.replace(test.plan, on=on, nemesis=tuple(nemesis))
    changed = replace(test, plan=plan, environment=find_environment(on))
    try:
        test.system.check_plan(plan)
        check_upgrade(changed)
        _check_environment(changed)
        _preflight(changed)
    except SplitbrainError:
        return False
    return True
