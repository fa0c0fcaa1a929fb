"""Fills in what a plan leaves out, and rejects it if its parts do not fit together.

test = resolve(select({"system": "etcd", "options": {"read": "serializable"}}), Survey())
test.plan.on, test.plan.nodes       # "docker", 3: the defaults of etcd
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

import msgspec

from splitbrain.base import passwords
from splitbrain.base.errors import PlanError
from splitbrain.harness.analysis import suites
from splitbrain.harness.clients.choices import sample_choices
from splitbrain.harness.clients.fresh_keys import UNSUPPORTED
from splitbrain.harness.clients.programs import CLIENT, ProgramClients
from splitbrain.harness.clients.urls import find_url_clients, is_url
from splitbrain.harness.faults.catalogue import (
    find_fault,
    validate_names,
)
from splitbrain.harness.faults.clock import explain_unbounded
from splitbrain.harness.faults.schedule.repetition import repeat_faults
from splitbrain.harness.faults.schedule.validation import check_programs, check_targets
from splitbrain.harness.faults.targets import with_nodes_for_services
from splitbrain.harness.planning import plan_guarantees
from splitbrain.harness.planning.default_faults import (
    KINDS,
    choose_other_kinds,
    drop_unrequested_kills,
    names_faults,
    with_command_faults,
    with_default_faults,
    with_failovers,
)
from splitbrain.harness.planning.groups import with_services
from splitbrain.harness.planning.selection import Selection, fill_in_options
from splitbrain.harness.planning.test import Test
from splitbrain.harness.products.custom_server import CustomServer
from splitbrain.harness.products.placeholders import reject_in_client
from splitbrain.interfaces.clients import ClientFactory
from splitbrain.interfaces.lifecycle import LIMIT_S_MAX
from splitbrain.interfaces.options import unprefix_options
from splitbrain.interfaces.system import System
from splitbrain.plan import Plan
from splitbrain.plan.flags import FLAGS, THRESHOLDS, format_flag
from splitbrain.plan.plan import Fields, Service

if TYPE_CHECKING:
    from splitbrain.workloads.protocol import Workload

MAXIMA: Final = {"nodes": 100, "concurrency": 1_000, "rate": 100_000, "time_limit_s": 7 * 86_400}
"""The largest numbers that a plan may have. With more, one process cannot keep up, and the run seems to hang."""
LONGEST_S: Final = 1e9
"""The maximum of all other fields, which are durations."""
POSITIVE_FIELDS: Final = (*MAXIMA, "op_timeout_s", "interval_s", "duration_s", "check_timeout_s")


@dataclass(frozen=True, kw_only=True)
class Survey:
    """What an environment offers on this machine. The defaults describe one that starts its own nodes.

    Attributes:
        nodes: How many machines or containers the options name; 0 if it can start any number.
        services: The service of each node, if they have roles.
        capabilities: As in `Environment.faults`.
        faults: The fault types from which the defaults are chosen.
    """

    nodes: int = 0
    services: tuple[Service, ...] = ()
    capabilities: frozenset[str] = frozenset()
    faults: frozenset[str] = frozenset(KINDS)


def resolve(selection: Selection, survey: Survey) -> Test:
    """Return the test of a selection. Resolving that test's plan gives the same test.

    Raises:
        PlanError: A value is wrong, or the system lacks something that the plan needs.
    """
    plan = _complete_plan(selection, survey)
    system = selection.system.with_lifecycle(plan.options)
    if isinstance(system, CustomServer):
        system = system.with_plan(plan, needs_client=bool(selection.workload.operations))
    clients = _choose_clients(plan, system, selection)
    test = Test(
        plan=plan,
        system=system,
        clients=clients,
        workload=selection.workload,
        environment=selection.environment,
        checkers=plan_guarantees.choose_checkers(plan, selection.workload, clients.find_operations()),
        # The scenarios of a whole plan are defaults or were sampled by a hunt, so no user asked for them.
        may_skip_clocks=bool(plan.scenarios) if selection.given is None else not names_faults(selection.given),
    )
    if selection.given is not None:
        test = replace(test, plan=_choose_faults(test, selection.given, survey))
        test = replace(test, plan=with_failovers(test, selection.given))
    _check_fit(test)
    return test


def _complete_plan(selection: Selection, survey: Survey) -> Plan:
    """Fill in the options, the number of nodes and the isolation level, and check the plan's values."""
    options = fill_in_options(selection)
    for option in selection.options:
        is_implicit = option.is_implicit or option in selection.lifecycle_options  # for those, the system decides
        if is_implicit and options[option.name] == option.default:
            del options[option.name]
    plan = with_services(selection.plan, selection, survey.services)
    surveyed = survey.nodes and survey.nodes - len(plan.find_node_groups())
    plan = msgspec.structs.replace(plan, options=options, nodes=_count_nodes(selection, surveyed))
    plan = sample_choices(with_nodes_for_services(plan))
    _check_numbers(plan)
    if plan.repeat_faults and plan.faults:
        faults = repeat_faults(plan.faults, plan.time_limit_s, plan.seed)
        plan = msgspec.structs.replace(plan, faults=faults, repeat_faults=msgspec.UNSET)
    if selection.given is not None and "check_timeout_s" not in {*selection.given, *selection.system.defaults}:
        plan = msgspec.structs.replace(plan, check_timeout_s=plan.default_check_timeout_s)
    _check_passwords(plan)
    plan_guarantees.check_names(plan)
    return msgspec.structs.replace(plan, level=find_level(plan, selection))


def find_level(plan: Plan, selection: Selection) -> str:
    """Return the isolation level at which the plan's transactions are checked; "" for the strongest, or for none."""
    level = plan_guarantees.choose_level(plan, selection.system, selection.workload)
    is_declared = bool(level or plan.check) or selection.system.guarantees is not None
    if is_declared or not selection.url_clients or not suites.is_transactional(selection.workload.header(plan).model):
        return level
    return selection.url_clients.find_level(unprefix_options(plan.options, selection.system.name))


def _choose_faults(test: Test, fields: Fields, survey: Survey) -> Plan:
    """Return the test's plan with the default faults, unless the user's fields or the system's defaults name some."""
    if kinds := choose_other_kinds(test, fields, survey.capabilities):
        return msgspec.structs.replace(test.plan, nemesis=kinds, scenarios=())
    if names_faults({*fields, *test.system.defaults}):
        plan = msgspec.structs.replace(test.plan, nemesis=drop_unrequested_kills(test, test.plan.nemesis, fields))
    else:
        plan = with_default_faults(test, survey.faults)
    return with_command_faults(replace(test, plan=plan), fields)


def _count_nodes(selection: Selection, surveyed: int) -> int:
    """Return the number of machines that the options name, unless that is 0, or the plan says how many to use."""
    nodes = selection.plan.nodes
    if selection.given is not None and "nodes" not in selection.given:
        return surveyed or nodes
    if surveyed and selection.environment.attaches and surveyed != nodes:
        raise PlanError(f"--nodes is {nodes}, but the cluster has {surveyed}: leave out --nodes.")
    return nodes


def _choose_clients(plan: Plan, system: System, selection: Selection) -> ClientFactory:
    if url_clients := find_url_clients(plan.options):  # again, since the URL's choices have their values now
        url_clients.configure(plan, system)
        return url_clients
    if command := plan.options.get(CLIENT.name):
        reject_in_client(str(command))
        return ProgramClients(plan, selection.workload, system.why_no_proxy)
    return system


def can_stop_early(test: Test) -> bool:
    """Whether a checker of the test can find a violation during the run, as --stop-on-violation needs."""
    from splitbrain.checkers.core.watching import can_watch  # it loads NumPy, which `run --help` does not need

    header = test.workload.header(test.plan)
    return any(can_watch(checker, header) for checker in test.checkers)


def _check_passwords(plan: Plan) -> None:
    """Reject a plan or a command that was copied from a stored run, where its passwords are masked."""
    if any(passwords.MASK in command for command in plan.list_fault_commands()):
        raise PlanError(
            f"A password in a fault's command is masked as {passwords.MASK}, since no run stores one."
            " Write it into the plan again, or use a variable such as $DB_PASSWORD."
        )
    for name, group in plan.list_groups().items():
        if passwords.MASK in str(group.list_options()):
            raise PlanError(
                f"A password in groups.{name} is masked as {passwords.MASK}, since no run stores one."
                " Write it into the plan again, or use a variable such as ${DB_PASSWORD}."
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
    if not 0 <= (plan.failover_wait_s or 0) <= LIMIT_S_MAX:
        raise PlanError(f"The plan's failover_wait_s must be from 0 to {LIMIT_S_MAX:,}, not {plan.failover_wait_s!r}.")
    for name in THRESHOLDS:
        bound = getattr(plan.thresholds, name)
        max_bound = 1 if name == "success_share_min" else LONGEST_S
        if bound is not None and not 0 < bound <= max_bound:
            raise PlanError(
                f"The plan's threshold {name} cannot be {bound!r}: it must be above 0 and at most {max_bound:,.0f}."
            )


def find_incompatibility(plan: Plan, clients: ClientFactory, workload: Workload) -> str:
    """Describe what the workload needs that the clients cannot do; "" if they can do everything."""
    client = str(plan.options.get(CLIENT.name, ""))
    owner = f"the client for {client.partition(':')[0]}://" if is_url(client) else plan.system
    missing = sorted(workload.find_needed(plan) - clients.operations)
    if missing:
        return f"The {plan.workload} workload needs the operation {missing[0]}, which {owner} doesn't support."
    if workload.reads_ranges and not clients.reads_ranges:
        return f"The {plan.workload} workload needs range reads, which {owner} doesn't support."
    return ""


def _check_fit(test: Test) -> None:
    """Reject a test whose system, workload, checkers and faults are incompatible."""
    plan = test.plan
    workload = test.workload
    if misfit := find_incompatibility(plan, test.clients, workload):
        raise PlanError(misfit)
    if test.environment.attaches and workload.operations & UNSUPPORTED and not test.clients.isolates_runs:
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
    validate_names(plan)
    check_targets(plan, workload.operations)
    for name in plan.nemesis:
        if reason := explain_unbounded(find_fault(name), plan):
            raise PlanError(f"Remove {name} from --nemesis: {reason}.")
