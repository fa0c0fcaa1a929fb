"""Finds out what a plan guarantees: either the system's guarantee table, or what the user declares.

The guarantees decide which checkers check a run, which faults it gets by default, and whether an anomaly is a bug.

    find_guaranteed(test)     # {"durability"}: the guarantees whose violation would be a bug
    may_kill_all(test)      # whether the system is expected to survive that
"""

from __future__ import annotations

from collections.abc import Collection, Sequence, Set
from typing import TYPE_CHECKING, Final

from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.guarantees.explain import RunGuarantees
from splitbrain.guarantees.table import AllowedViolation, GuaranteeTable
from splitbrain.harness.analysis import suites
from splitbrain.harness.planning.test import Test
from splitbrain.interfaces.options import unprefix_options
from splitbrain.plan import Plan
from splitbrain.plan.plan import START_OPTIONS
from splitbrain.verdicts.fault_facts import find_facts
from splitbrain.verdicts.hierarchy import (
    AT_LEAST_ONCE,
    EVENTUAL,
    EXACTLY_ONCE,
    OF_SESSIONS,
    OF_SNAPSHOTS,
    STRICT,
    TRANSACTIONS,
    choose_workload,
    describe_unknown,
    find_covering,
    is_isolation_level,
    is_tested_by,
    level_of,
    list_implied,
)

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Checker
    from splitbrain.interfaces.system import Deployment
    from splitbrain.workloads.protocol import Workload

WITHOUT_LOSS: Final = frozenset({EVENTUAL, AT_LEAST_ONCE, EXACTLY_ONCE})
"""The guarantees other than durability that a lost write violates."""


# ── looking guarantees up ─────────────────────────────────────────────────────────────────────────────────────────────


def guarantees_of(plan: Plan, system: Deployment) -> RunGuarantees | None:
    """Return what is guaranteed with the plan's settings and workload; None if nothing is declared."""
    # A system without a table guarantees whatever is checked.
    declared = plan.check if system.guarantees is None else ()
    table = _build_table(plan, declared) if declared else system.guarantees
    if table is None:
        return None
    if plan.nodes == 1:
        table = table.for_one_node()
    try:
        checked = suites.checked_guarantees(plan.workload, table)
    except PlanError:  # the workload is not installed here
        checked = ()
    defaults = {option.name: option.default for option in system.options}
    settings = defaults | unprefix_options(plan.options, system.name)
    return RunGuarantees(
        system=system.name, table=table, settings=settings, checked=checked, covers_all_faults=bool(declared)
    )


def find_checked(test: Test) -> frozenset[str]:
    """Return the guarantees whose checkers decide the outcome of a test."""
    checked: set[str] = set()
    for checker in test.checkers:
        if checker.info.role == "guarantee":
            checked.update(checker.info.checked)
    return frozenset(checked)


def checks_sessions(test: Test) -> bool:
    """Whether a checker of the test treats each process as one session."""
    return not find_checked(test).isdisjoint(OF_SESSIONS)


def find_guaranteed(test: Test, faults: Collection[str] | None = None) -> frozenset[str]:
    """Return the guarantees that a test checks, except those that its settings give up under these faults.

    A system that declares nothing gives up nothing, except under a fault that voids all guarantees, and what its
    clients do not ask for. If the set is empty, the test can only find a crash or corruption.

    Args:
        faults: Fault types; None for the plan's faults.
    """

    kinds = test.plan.nemesis if faults is None else faults
    if any(find_facts(kind).voids_guarantees for kind in kinds):
        return frozenset()
    checked = find_checked(test)
    guarantees = guarantees_of(test.plan, test.system)
    if guarantees is None:
        return checked if _requests_snapshot_isolation(test) else checked - OF_SNAPSHOTS
    names = guarantees.match_faults({kind: find_facts(kind) for kind in kinds})
    guaranteed = set()
    for name in checked:
        guarantee = find_covering([name], guarantees.guarantees)
        if guarantee == TRANSACTIONS and test.plan.level:
            guarantee = test.plan.level
        explanation = guarantees.explain_guarantee(names, guarantee) if guarantee else None
        if explanation is None or explanation.guaranteed:
            guaranteed.add(name)
    return frozenset(guaranteed)


def _requests_snapshot_isolation(test: Test) -> bool:
    """Whether the transactions of `--client` ask for snapshot isolation or more, as far as that is known."""
    asked = level_of(test.clients.find_level(unprefix_options(test.plan.options, test.system.name))) or STRICT
    snapshots = level_of("snapshot-isolation")
    assert snapshots is not None
    return asked.implies(snapshots)


def uses_data_directory(plan: Plan) -> bool:
    """Whether a custom system command has {data}."""
    return any("{data}" in str(plan.options.get(name, "")) for name in START_OPTIONS)


def may_kill_all(test: Test) -> bool:
    """Whether all nodes may be killed at once: durability is guaranteed, or the server uses {data}."""
    if uses_data_directory(test.plan):
        return True
    guarantees = guarantees_of(test.plan, test.system)
    if guarantees is None or guarantees.table.durability not in guarantees.guarantees:
        return False
    return guarantees.table.survives_kills(guarantees.settings)


def keeps_data(test: Test) -> bool:
    """Whether a hunt may kill all nodes: `may_kill_all`, or no replica could restore what `--check` forbids losing."""
    checked = test.plan.check or (find_checked(test) if test.plan.is_application else ())
    return may_kill_all(test) or (_may_be_alone(test.plan) and not WITHOUT_LOSS.isdisjoint(checked))


# ── --check ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def _build_table(plan: Plan, names: Sequence[str]) -> GuaranteeTable:
    """Build the table of a system that guarantees exactly `names`, and after a loss of data only with durability."""
    guarantees = [TRANSACTIONS if is_isolation_level(name) else name for name in names]
    isolation = _find_level(names) or STRICT.name
    breaks = []
    if "durability" not in names:
        given_up = " ".join([*guarantees, "durability"])
        breaks.append(
            AllowedViolation(
                given_up, "a power loss may lose data, and --check does not include durability", faults="power"
            )
        )
        if _may_hold_only_copy_in_memory(plan, names):
            reason = "a kill may lose data that is only in memory, and --check does not include durability"
            breaks.append(AllowedViolation(given_up, reason, faults="kill"))
    return GuaranteeTable({}, *breaks, guarantees=guarantees, isolation=isolation)


def _may_hold_only_copy_in_memory(plan: Plan, guarantees: Sequence[str]) -> bool:
    """Whether one node of the user's may be alone with the data, and nothing says that they outlast its process."""
    return _may_be_alone(plan) and WITHOUT_LOSS.isdisjoint(guarantees) and not uses_data_directory(plan)


def _may_be_alone(plan: Plan) -> bool:
    is_single_server = plan.nodes == 1 and plan.on != "running"  # there, nothing is killed
    return plan.system == "custom" and (is_single_server or plan.is_application)


def check_names(plan: Plan) -> None:
    """Raise `PlanError` if a guarantee or the level of the plan does not exist, or if they contradict each other."""
    if plan.level and level_of(plan.level) is None:
        raise PlanError(f"level: {describe_unknown(plan.level)}.")
    suites.check_guarantee_names(plan.check)
    for checker in suites.create_checkers([name for name in plan.check if not is_isolation_level(name)]):
        if not checker.info.checked:
            raise PlanError(
                f"--check: {checker.info.name} is not a guarantee. It runs automatically; remove it from --check."
            )
    checked_level = _find_level(plan.check)
    if checked_level and plan.level and level_of(checked_level) != level_of(plan.level):
        raise PlanError(f"--check names {checked_level}, but the plan's `level` is {plan.level}: remove `level`.")


def _find_level(names: Sequence[str]) -> str:
    return next(filter(is_isolation_level, names), "")


def choose_level(plan: Plan, system: Deployment, workload: Workload) -> str:
    """Return the level by which transactions are checked: the plan's, else the guaranteed one. "" is the strongest.

    Raises:
        PlanError: The plan has a level, but its workload has no transactions.
    """
    if not suites.is_transactional(workload.header(plan).model):
        if plan.level:
            raise PlanError(f"The plan has an isolation level, but {plan.workload} has no transactions: add -w txn.")
        return ""
    guarantees = guarantees_of(plan, system)
    requested = plan.level or _find_level(plan.check)
    if requested or guarantees is None:
        return requested
    level = guarantees.table.level(guarantees.settings)
    return "" if level == STRICT.name else level


def choose_checkers(plan: Plan, workload: Workload, operations: Set[str] | None = None) -> tuple[Checker, ...]:
    """Return the checkers for the guarantees in `plan.check` that the workload can test; without any, its own.

    A guarantee that the workload cannot test directly is tested through the weaker guarantees that it implies.

    Args:
        operations: Those that the clients have, for the advice in an error; None if unknown.

    Raises:
        PlanError: The workload can test none of them.
    """
    from splitbrain.checkers.core.advisory import Advisory

    names = plan.check
    if not names:
        return tuple({checker.info.name: checker for checker in workload.checkers(plan)}.values())
    model = workload.header(plan).model
    allowed = set(_build_table(plan, names).guarantees)
    # A checker that the user asked for is not just advisory.
    offered = [
        checker.checker if isinstance(checker, Advisory) and checker.info.name in names else checker
        for checker in workload.checkers(plan)
    ]
    direct = {name for checker in _select_checkers(offered, allowed) for name in checker.info.checked}
    for name in allowed - direct:
        if not _can_check(name, workload, model):
            allowed.update(list_implied(name))
    chosen = _select_checkers(offered, allowed)
    covered = {name for checker in chosen for name in (checker.info.name, *checker.info.checked)}

    # For each other guarantee, the checker of that name.
    chosen += suites.create_checkers(
        [name for name in names if name not in covered and _can_check(name, workload, model)]
    )

    appends_to_lists = plan.workload == "txn" and not plan.options.get("values") and plan.options.get("writes") != 1
    if "durability" in names and appends_to_lists:
        from splitbrain.checkers.transactions.durability import DurableAppends

        chosen.append(DurableAppends())

    if not any(checker.info.checked for checker in chosen):
        hint = ""
        better = choose_workload(names) or "register"
        if operations is not None and registry.load("workloads", better).find_needed(plan) - operations:
            own = dict.fromkeys(name for checker in offered for name in checker.info.checked)
            hint = f" These clients cannot run -w {better}. Leave out --check to test {', '.join(own)}."
        elif EVENTUAL in names:
            hint = " Eventual consistency needs -w set or -w counter."
        elif model == "set" and choose_workload(names) == "queue":
            hint = " For background jobs, use -w jobs. For a queue that clients consume, use -w queue."
        elif "durability" in names:
            hint = " Add what reads must show, such as linearizability or eventual."
        elif choose_workload(names):
            hint = f" Use -w {better}."
        raise PlanError(f"The {plan.workload} workload tests none of --check {','.join(names)}.{hint}")
    return tuple(chosen)


def _select_checkers(checkers: Sequence[Checker], allowed: Collection[str]) -> list[Checker]:
    """Return the checkers that check nothing beyond the `allowed` guarantees."""
    return [checker for checker in checkers if all(find_covering([name], allowed) for name in checker.info.checked)]


def _can_check(name: str, workload: Workload, model: str) -> bool:
    """Whether there is a checker of this name that adds something for histories of this model."""
    from splitbrain.checkers.core.protocol import REGISTER_MODELS

    if name not in registry.names("checkers"):
        return False
    if name == "linearizability":
        return model in REGISTER_MODELS  # for other objects, the workload has its own faster checker
    [checker] = suites.create_checkers([name])
    applies = workload.has_sessions or set(OF_SESSIONS).isdisjoint(checker.info.checked)
    return applies and suites.can_check(checker, model)


def list_uncheckable(test: Test) -> list[str]:
    """Return the guarantees in `plan.check` that none of a test's checkers can test."""
    checked = find_checked(test)
    others = [name for name in test.plan.check if all(checker.info.name != name for checker in test.checkers)]
    return [name for name in others if not is_tested_by(name, checked, test.plan.level)]
