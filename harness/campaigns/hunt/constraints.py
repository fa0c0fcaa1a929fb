"""The constraints of a hunt's search space: which values do not go together, and why.

A constraint is checked when one of its fields is sampled, on the choice with the candidate value added. In a field that
collects several values, the candidate is the last. Most constraints exclude the candidate; some only make it rare.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from splitbrain.harness.campaigns.hunt.dimensions import BURST_FAULTS, Choice
from splitbrain.harness.campaigns.hunt.subject import Subject
from splitbrain.harness.faults.schedule.scenarios import BREAK_CONNECTIONS, SCENARIOS
from splitbrain.harness.planning.plan_guarantees import checks_sessions, find_checked
from splitbrain.interfaces.clients import LARGE_VALUE, RANGE_READ, SLOW_REQUEST
from splitbrain.interfaces.protocols import TRACER
from splitbrain.plan.script import PHASES, SERVING
from splitbrain.verdicts.hierarchy import OF_SESSIONS
from splitbrain.workloads.data import VALUE_BYTES

Rule = Callable[[Subject, Choice], bool]
RARE: Final = 0.1
SETUP: Final = "nodes workload configuration"
BUSY_RATE_MIN: Final = 50.0
"""The operations per second that a run with frequent faults needs."""
HEAVY_RATE: Final = 10
"""The multiple of the usual rate that the usual number of clients cannot send."""


class Constraint(NamedTuple):
    """One rule.

    Attributes:
        reason: A clause that can follow "because".
        applies: Whether a choice falls under it.
        factor: Multiplies the candidate's weight; 0 excludes it.
        is_reported: Whether it excludes the candidate from every run, so that reports list it as not tested.
    """

    reason: str
    applies: Rule
    factor: float
    is_reported: bool


CONSTRAINTS: Final[dict[str, list[Constraint]]] = {field: [] for field in Choice.__struct_fields__}
"""By the field of `Choice`."""


def weigh(subject: Subject, choice: Choice, field: str) -> float:
    """Return the factor for the weight of the candidate in a field; 0 if it is excluded."""
    factor = 1.0
    for constraint in CONSTRAINTS[field]:
        if factor and constraint.applies(subject, choice):
            factor *= constraint.factor
    return factor


def explain_exclusion(subject: Subject, choice: Choice, field: str) -> str:
    """Return why no run can have the candidate in a field; "" if one can."""
    reported = (constraint for constraint in CONSTRAINTS[field] if constraint.is_reported)
    return next((constraint.reason for constraint in reported if constraint.applies(subject, choice)), "")


def has_bursts(subject: Subject, choice: Choice) -> bool:
    """Whether a run has bursts between its scenarios. Those are for replicas, and would crowd out a special purpose."""
    if not subject.uses_scenarios or subject.plan.scenarios or BURST_FAULTS.keys().isdisjoint(subject.plan.nemesis):
        return False
    has_replicas = choice.nodes > 1 and not subject.plan.is_application
    has_purpose = choice.contention or choice.crash_phase not in ("", *PHASES)
    return has_replicas and not has_purpose and not _rebuilds_nodes(subject, choice)


def is_long(subject: Subject, choice: Choice) -> bool:
    """Whether a run lasts a minute. A real cluster is costly to start and to check, and bursts vary by themselves."""
    return has_bursts(subject, choice) and not subject.is_simulated


def needs_rest(subject: Subject, choice: Choice) -> bool:
    """Whether the cluster needs time between two trials: to reconnect, to take some writes, or to rebuild a node."""
    has_slow_disk = any(kind.family == "disk" for kind in subject.list_faults([choice.background]))
    writes_slowly = has_slow_disk or choice.rate < min(subject.plan.rate, BUSY_RATE_MIN)
    return subject.test.environment.attaches or writes_slowly or _rebuilds_nodes(subject, choice)


def _rebuilds_nodes(subject: Subject, choice: Choice) -> bool:
    kinds = subject.list_faults(choice.scenarios)
    loses_data = not subject.keeps_data(choice.setup) and any(kind.facts.crashes for kind in kinds)
    return loses_data or any(kind.changes_members or kind.effect == "fails over" for kind in kinds)


def select_compatible(subject: Subject, choice: Choice, names: Iterable[str]) -> set[str]:
    """Select the fault types that a run may have besides its own, without a conflict or the loss of a guarantee."""
    guarantees = subject.find_guarantees(choice.setup, subject.find_kinds(choice.faults))
    for name in names:
        if subject.find_fault(name).is_plain_crash and (not choice.crash or name not in ("kill", choice.crash)):
            continue
        extended = choice.add("scenarios", name)
        is_possible = weigh(subject, extended, "scenarios") and weigh(subject, extended, "background")
        if is_possible and subject.find_guarantees(choice.setup, subject.find_kinds(extended.faults)) == guarantees:
            choice = extended
    return set(choice.scenarios)


def _constraint(fields: str, reason: str, *, factor: float = 0.0, is_reported: bool = False) -> Callable[[Rule], Rule]:
    """Return a decorator that adds a rule to CONSTRAINTS. `fields` are separated by spaces."""

    def enter(rule: Rule) -> Rule:
        for field in fields.split():
            CONSTRAINTS[field].append(Constraint(reason, rule, factor, is_reported))
        return rule

    return enter


# ── the cluster and the workload ─────────────────────────────────────────────────────────────────────────────────────


@_constraint("nodes", "until the usual size has served, a failure could also be an error in the server's command")
def _other_size_too_early(subject: Subject, choice: Choice) -> bool:
    return choice.nodes != subject.plan.nodes and not subject.served_sizes and not subject.is_simulated


@_constraint("nodes", "no operation succeeded with that size", is_reported=True)
def _rejected_size(subject: Subject, choice: Choice) -> bool:
    return choice.nodes in subject.rejected_sizes


@_constraint("configuration", "a single node tests only durability, which is not guaranteed")
def _single_node_without_data(subject: Subject, choice: Choice) -> bool:
    return choice.nodes == 1 < subject.plan.nodes and not subject.keeps_data(choice.setup)


@_constraint("workload", "the clients do not offer the operations", is_reported=True)
def _unsupported_workload(subject: Subject, choice: Choice) -> bool:
    if subject.supported is None or not subject.chooses_workload:
        return choice.workload != subject.plainest.workload
    test = subject.tests[choice.workload]
    needed = test.workload.find_needed(test.plan)
    if test.workload.reads_ranges and subject.has_programs:
        needed |= {RANGE_READ}  # most programs with transactions know only steps on single keys
    return not needed <= subject.supported


@_constraint("workload", "session guarantees are tested only by clients that move between nodes", factor=RARE**2)
def _sessions_without_moves(subject: Subject, choice: Choice) -> bool:
    test = subject.tests[choice.workload]
    checks_only_sessions = checks_sessions(test) and find_checked(test) <= {*OF_SESSIONS, "durability"}
    has_several_nodes = choice.nodes > 1 and len(test.plan.client_facing_nodes()) > 1
    return checks_only_sessions and has_several_nodes and not test.workload.switches_nodes


@_constraint("workload", "besides the workload session, registers are enough to test session guarantees")
def _sessions_on_other_models(subject: Subject, choice: Choice) -> bool:
    is_optional = choice.workload not in ("register", subject.plainest.workload)
    return is_optional and _sessions_without_moves(subject, choice)


@_constraint(SETUP, "the system rejects the combination, or guarantees nothing with it")
def _useless_setup(subject: Subject, choice: Choice) -> bool:
    return not subject.is_useful(choice.setup)


@_constraint("options", "the servers may have other users; set the option to allow it", is_reported=True)
def _large_values_on_shared_servers(subject: Subject, choice: Choice) -> bool:
    option, _ = choice.options[-1]
    operation = subject.tests[choice.workload].workload.operation_by_option.get(option)
    return operation == LARGE_VALUE and subject.test.environment.may_have_users


@_constraint("options", "the clients do not offer the operations", is_reported=True)
def _unsupported_option(subject: Subject, choice: Choice) -> bool:
    option, _ = choice.options[-1]
    operation = subject.tests[choice.workload].workload.operation_by_option.get(option)
    if operation == "delete" and subject.supported is None and not subject.served_sizes:
        return False  # a run omits it unless the client offers it
    return operation is not None and operation not in (subject.supported or ())


@_constraint("options", "the checkers need unique values", is_reported=True)
def _undecidable_option(subject: Subject, choice: Choice) -> bool:
    option, _ = choice.options[-1]
    test = subject.tests[choice.workload]
    needs_unique_writes = any(checker.info.needs_unique_writes for checker in test.checkers)
    return needs_unique_writes and option in test.workload.repeated_value_options


# ── contention ───────────────────────────────────────────────────────────────────────────────────────────────────────


@_constraint("contention", "the workload declares no options for contention")
def _no_contention_options(subject: Subject, choice: Choice) -> bool:
    options = subject.tests[choice.workload].workload.contention_options
    return choice.contention and options.keys() <= subject.typed_options.keys()


@_constraint("contention", "races are rare unless the clients can pause inside a transaction", factor=0.25)
def _contention_without_pauses(subject: Subject, choice: Choice) -> bool:
    return choice.contention and not subject.is_simulated and SLOW_REQUEST not in (subject.supported or ())


@_constraint("options", "contention needs the workload's options for it, and others would dilute it")
def _option_against_contention(subject: Subject, choice: Choice) -> bool:
    option, value = choice.options[-1]
    workload = subject.tests[choice.workload].workload
    return choice.contention and value != workload.contention_options.get(option, workload.hunt_options[option][0])


@_constraint("configuration", "weaker guarantees allow the anomalies of contention", factor=RARE)
def _weak_contention(subject: Subject, choice: Choice) -> bool:
    return choice.contention and choice.configuration != subject.plainest.configuration


# ── crash points and follow-ups ──────────────────────────────────────────────────────────────────────────────────────


@_constraint("crash_phase", "the servers cannot be traced here", is_reported=True)
def _no_tracer(subject: Subject, choice: Choice) -> bool:
    return bool(choice.crash_phase) and not subject.can_trace


@_constraint("crash_phase", "the servers fail when they are traced", is_reported=True)
def _harmful_tracer(subject: Subject, choice: Choice) -> bool:
    return bool(choice.crash_phase) and subject.is_tracer_harmful


@_constraint("crash_phase", "the plan sets the targets or times of faults", is_reported=True)
def _tuned_faults(subject: Subject, choice: Choice) -> bool:
    return bool(choice.crash_phase) and not subject.uses_scenarios and not subject.spares_majority


@_constraint("crash_phase", "the system is not known to keep its data", is_reported=True)
def _never_durable(subject: Subject, choice: Choice) -> bool:
    return bool(choice.crash_phase) and not subject.has_durable_setup


@_constraint("crash_phase", "no type of crash suits the run")
def _no_crash_type(subject: Subject, choice: Choice) -> bool:
    return bool(choice.crash_phase) and not _can_crash(subject, choice)


def _can_crash(subject: Subject, choice: Choice) -> bool:
    kinds = (kind for kind in subject.plan.nemesis if subject.find_fault(kind).is_plain_crash)
    return any(weigh(subject, choice.add("crash", kind), "crash") for kind in kinds)


@_constraint("options", "with small values, files seldom grow, rotate or get compacted", factor=0.3)
def _too_little_data(_subject: Subject, choice: Choice) -> bool:
    return choice.crash_phase == SERVING and choice.options[-1] == (VALUE_BYTES.name, 0)


@_constraint("crash", "crash points need a crash")
def _crash_points_without_crash(_subject: Subject, choice: Choice) -> bool:
    return bool(choice.crash_phase) and not choice.crash


@_constraint("crash", "only scenarios that the hunt chooses get a follow-up")
def _unwanted_follow_up(subject: Subject, choice: Choice) -> bool:
    chooses_scenarios = subject.uses_scenarios and not subject.plan.scenarios
    return bool(choice.crash) and not choice.crash_phase and not chooses_scenarios


@_constraint("crash", "the system need not survive such a crash of all nodes")
def _unsurvivable_crash(subject: Subject, choice: Choice) -> bool:
    survives = subject.keeps_data(choice.setup) and subject.is_guaranteed(choice.setup, choice.faults)
    return bool(choice.crash) and not survives


# ── scenarios and background faults ──────────────────────────────────────────────────────────────────────────────────


@_constraint(SETUP, "none of the hunt's scenarios suits it")
def _no_feasible_scenario(subject: Subject, choice: Choice) -> bool:
    return set(subject.list_feasible(choice.setup)).isdisjoint(subject.scenarios)


@_constraint("crash", "no scenario goes with it")
def _no_scenario_for_crash(subject: Subject, choice: Choice) -> bool:
    if not choice.crash or choice.scenarios:  # `_damage_without_restart` asks with its scenario already added
        return False
    return not any(weigh(subject, choice.add("scenarios", name), "scenarios") for name in subject.scenarios)


@_constraint("scenarios", "the run has it already")
def _repeated_scenario(_subject: Subject, choice: Choice) -> bool:
    return choice.scenarios[-1] in choice.scenarios[:-1]


@_constraint("scenarios background", "it needs more nodes, or nodes that keep their data")
def _infeasible_fault(subject: Subject, choice: Choice) -> bool:
    feasible = subject.list_feasible(choice.setup)
    return any(name not in feasible for name in (choice.background, *choice.scenarios) if name)


@_constraint("scenarios", "an application's first run tests its drivers and pools")
def _connections_untried(subject: Subject, choice: Choice) -> bool:
    is_due = BREAK_CONNECTIONS in subject.scenarios and not subject.served_sizes and not subject.plan.scenarios
    return is_due and choice.scenarios[0] != BREAK_CONNECTIONS


@_constraint("scenarios", "on a single node, it adds little to a single fault with a follow-up", factor=RARE)
def _redundant_on_single_node(_subject: Subject, choice: Choice) -> bool:
    return choice.nodes == 1 and choice.scenarios[-1] in SCENARIOS


@_constraint("scenarios", "single-node runs test durability", factor=RARE)
def _harmless_on_single_node(subject: Subject, choice: Choice) -> bool:
    if choice.nodes > 1 or subject.plan.nodes == 1:
        return False
    kinds = subject.list_faults(choice.scenarios[-1:])
    return not any(kind.facts.crashes or kind.family == "disk" or kind.is_phase for kind in kinds)


@_constraint("scenarios", "no other node could take over meanwhile", factor=RARE)
def _pause_of_single_node(subject: Subject, choice: Choice) -> bool:
    is_pause = all(kind.effect == "pauses" for kind in subject.list_faults(choice.scenarios[-1:]))
    return is_pause and choice.nodes == 1 and not subject.test.environment.attaches


@_constraint("scenarios", "it does not cause the phase that the crash points wait for")
def _other_phase(subject: Subject, choice: Choice) -> bool:
    if choice.crash_phase in ("", SERVING) or has_bursts(subject, choice):
        return False
    return subject.find_scenario(choice.scenarios[-1]).causes != choice.crash_phase


@_constraint(
    "scenarios background", "a process can have only one tracer, and a node with a disk fault cannot be killed"
)
def _fault_against_crash_points(subject: Subject, choice: Choice) -> bool:
    kinds = subject.list_faults(choice.faults) if choice.crash_phase else []
    return any(TRACER in kind.uses or (kind.is_condition and subject.blocks_crashes(kind)) for kind in kinds)


@_constraint("scenarios background", "setting a clock stops the process, and strace may exit if it is killed just then")
def _clocks_with_crash_points(subject: Subject, choice: Choice) -> bool:
    kinds = subject.list_faults(choice.faults) if choice.crash_phase and not subject.is_simulated else []
    return any(kind.effect == "shifts clocks" for kind in kinds)


@_constraint("scenarios", "no server guarantees to survive a crash while it first creates its files")
def _crash_of_new_member(subject: Subject, choice: Choice) -> bool:
    return bool(choice.crash) and any(kind.changes_members for kind in subject.list_faults(choice.scenarios))


@_constraint("scenarios background", "with one node removed and another damaged, no majority may be left")
def _damage_with_membership_change(subject: Subject, choice: Choice) -> bool:
    kinds = subject.list_faults(choice.faults)
    has_damage = any(kind.damage == "permanent" and not kind.changes_members for kind in kinds)
    return has_damage and any(kind.changes_members for kind in kinds)


@_constraint("scenarios", "a server may reject writes after a disk error, and hide a loss, until it is restarted")
def _damage_without_restart(subject: Subject, choice: Choice) -> bool:
    if choice.crash or all(kind.damage != "until restarted" for kind in subject.list_faults(choice.scenarios[-1:])):
        return False
    return _can_crash(subject, choice)


@_constraint("scenarios", "faults that void all guarantees would hide what the others find")
def _spoiling_scenario(subject: Subject, choice: Choice) -> bool:
    if len(choice.scenarios) == 1 and not choice.crash_phase and not choice.contention:
        return False
    *earlier, candidate = choice.scenarios
    if subject.is_guaranteed(choice.setup, [choice.crash, *earlier]):
        return _unguaranteed(subject, choice)
    return subject.is_guaranteed(choice.setup, [candidate])


@_constraint("scenarios background", "nothing is guaranteed, so only a crash can be a finding", factor=RARE)
def _unguaranteed(subject: Subject, choice: Choice) -> bool:
    return not subject.is_guaranteed(choice.setup, choice.faults)


@_constraint("background", "a scenario changes the same links, clocks or disks")
def _conflicting_background(subject: Subject, choice: Choice) -> bool:
    return any(
        (kind.slot and kind.slot == other.slot) or kind.family == other.family == "disk"
        for kind in subject.list_faults([choice.background])
        for other in subject.list_faults(choice.scenarios)
    )


@_constraint("background", "only a kill or a power loss can target a node whose disk is slow")
def _held_by_background(subject: Subject, choice: Choice) -> bool:
    is_holding = any(
        kind.holds and not subject.blocks_crashes(kind) for kind in subject.list_faults([choice.background])
    )
    others = subject.list_faults(choice.scenarios)
    return is_holding and any(kind.needs_process and not kind.is_plain_crash for kind in others)


@_constraint("background", "verifying it takes seconds, while crashed servers wait for their start")
def _slow_links_with_crash_points(subject: Subject, choice: Choice) -> bool:
    sets_links = any(kind.sets_links for kind in subject.list_faults([choice.background]))
    return sets_links and bool(choice.crash_phase) and not subject.is_simulated


# ── bursts and load ──────────────────────────────────────────────────────────────────────────────────────────────────


@_constraint("scenarios", "the bursts have it anyway", factor=RARE)
def _redundant_beside_bursts(subject: Subject, choice: Choice) -> bool:
    return choice.scenarios[-1] in BURST_FAULTS and has_bursts(subject, choice)


@_constraint("background", "the first runs measure the usual speed of the system")
def _background_too_early(subject: Subject, choice: Choice) -> bool:
    return bool(choice.background) and not subject.served_sizes and not subject.is_simulated


@_constraint("crash_phase", "beside bursts, crash points take only a part of the run", factor=0.4)
def _bursts_without_crash_points(subject: Subject, choice: Choice) -> bool:
    return not choice.crash_phase and has_bursts(subject, choice)


@_constraint("options", "long runs are few, so each should send all that the clients support", factor=0.15)
def _unmixed_long_run(subject: Subject, choice: Choice) -> bool:
    option, value = choice.options[-1]
    workload = subject.tests[choice.workload].workload
    preferred = workload.mixed_options.get(option, workload.hunt_options[option][0])
    return value != preferred and is_long(subject, choice)


@_constraint("rate concurrency", "clients speed up at each burst, and more load would displace faults", factor=0.15)
def _busy_long_run(subject: Subject, choice: Choice) -> bool:
    is_busy = choice.rate >= subject.plan.rate or choice.concurrency > subject.plan.concurrency
    return is_busy and is_long(subject, choice)


@_constraint("rate", "too few operations would succeed between the crash points")
def _starved_run(subject: Subject, choice: Choice) -> bool:
    return bool(choice.crash_phase) and choice.rate < min(subject.plan.rate, BUSY_RATE_MIN)


@_constraint("rate", "contention, snapshots and compactions need many writes")
def _too_few_writes(subject: Subject, choice: Choice) -> bool:
    needs_many_writes = choice.contention or (choice.crash_phase == SERVING and not has_bursts(subject, choice))
    return needs_many_writes and choice.rate < subject.plan.rate


@_constraint("rate", "races need a high rate", factor=RARE)
def _too_slow_to_race(subject: Subject, choice: Choice) -> bool:
    return choice.contention and choice.rate <= subject.plan.rate and not subject.is_simulated


@_constraint("concurrency", "a few clients cannot send that much")
def _too_few_clients(subject: Subject, choice: Choice) -> bool:
    return choice.rate >= HEAVY_RATE * subject.plan.rate and choice.concurrency == subject.plan.concurrency
