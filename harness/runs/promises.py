"""Finds out what a plan promises: either the system's table of promises, or what the user declares with `--promises`.

The promises decide which checkers judge a run, which faults it gets by default, and whether an anomaly is a bug.

    find_promised(test)     # {"durability"}: the guarantees whose violation would be a bug
    may_kill_all(test)      # whether the system is expected to survive that
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError, suggest_name
from splitbrain.harness.interfaces.options import unprefix_options
from splitbrain.harness.judging import suites
from splitbrain.harness.plan import Plan
from splitbrain.harness.promises.explain import RunPromises
from splitbrain.harness.promises.table import Break, PromiseTable
from splitbrain.harness.verdicts.fault_facts import find_facts
from splitbrain.harness.verdicts.guarantees import (
    AT_LEAST_ONCE,
    EVENTUAL,
    EXACTLY_ONCE,
    LEVELS,
    OF_OBJECTS,
    OF_SESSIONS,
    OF_SNAPSHOTS,
    STRICT,
    TRANSACTIONS,
    describe_unknown,
    find_covering,
    find_tested,
    is_isolation_level,
    level_of,
    list_implied,
)

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Checker
    from splitbrain.harness.interfaces.system import System
    from splitbrain.workloads.protocol import Workload


class ResolvedTest(Protocol):
    """The parts of a resolved `Test` that decide what it promises."""

    @property
    def plan(self) -> Plan: ...

    @property
    def system(self) -> System: ...

    @property
    def checkers(self) -> Sequence[Checker]: ...


# ── looking promises up ──────────────────────────────────────────────────────────────────────────────────────────────


def promises_of(plan: Plan, system: System) -> RunPromises | None:
    """Return what is promised with the plan's settings and workload; None if the system and the plan don't say."""
    table = _build_table(plan) if plan.promises else system.promises
    if table is None:
        return None
    if plan.nodes == 1:
        table = table.for_one_node()
    try:
        judged = suites.judged_guarantees(plan.workload, table)
    except PlanError:  # the workload is not installed here
        judged = ()
    defaults = {option.name: option.default for option in system.options}
    settings = defaults | unprefix_options(plan.options, system.name)
    return RunPromises(
        system=system.name, table=table, settings=settings, judged=judged, covers_all_faults=bool(plan.promises)
    )


def find_judged(test: ResolvedTest) -> frozenset[str]:
    """Return the guarantees whose checkers decide the outcome of a test."""
    judged: set[str] = set()
    for checker in test.checkers:
        if checker.info.role == "guarantee":
            judged.update(checker.info.judged)
    return frozenset(judged)


def judges_sessions(test: ResolvedTest) -> bool:
    """Whether a checker of the test treats each process as one session."""
    return not find_judged(test).isdisjoint(OF_SESSIONS)


def find_promised(test: ResolvedTest, faults: Collection[str] | None = None) -> frozenset[str]:
    """Return the guarantees that a test judges, except those that its settings give up under these faults.

    A system that declares nothing gives up nothing, except under a fault that voids all promises, and what its clients
    do not ask for. If the set is empty, the test can only find a crash or corruption.

    Args:
        faults: Kinds of faults; None for the plan's faults.
    """

    kinds = test.plan.nemesis if faults is None else faults
    if any(find_facts(kind).voids_promises for kind in kinds):
        return frozenset()
    judged = find_judged(test)
    promises = promises_of(test.plan, test.system)
    if promises is None:
        return judged if _asks_for_snapshots(test) else judged - OF_SNAPSHOTS
    names = promises.match_faults({kind: find_facts(kind) for kind in kinds})
    promised = set()
    for name in judged:
        guarantee = find_covering([name], promises.guarantees)
        if guarantee == TRANSACTIONS and test.plan.level:
            guarantee = test.plan.level
        explanation = promises.explain_guarantee(names, guarantee) if guarantee else None
        if explanation is None or explanation.promised:
            promised.add(name)
    return frozenset(promised)


def _asks_for_snapshots(test: ResolvedTest) -> bool:
    """Whether the transactions of `--client` ask for snapshot isolation or more, as far as that is known."""
    clients = test.system.given_clients
    if clients is None:
        return True
    asked = level_of(clients.find_level(unprefix_options(test.plan.options, test.system.name))) or STRICT
    snapshots = level_of("snapshot-isolation")
    assert snapshots is not None
    return asked.implies(snapshots)


def uses_data_folder(plan: Plan) -> bool:
    """Whether the user's own server command has {data}."""
    return "{data}" in str(plan.options.get("server", ""))


def may_kill_all(test: ResolvedTest) -> bool:
    """Whether all nodes may be killed at once: durability is promised, or the server uses {data}."""
    if uses_data_folder(test.plan):
        return True
    promises = promises_of(test.plan, test.system)
    if promises is None or promises.table.durability not in promises.guarantees:
        return False
    return promises.table.survives_kills(promises.settings)


# ── --promises and --level ───────────────────────────────────────────────────────────────────────────────────────────


def _build_table(plan: Plan) -> PromiseTable:
    """Build the table of a system that promises exactly `--promises`, and after a loss of data only with durability."""
    names = plan.promises
    guarantees = [TRANSACTIONS if is_isolation_level(name) else name for name in names]
    levels = [name for name in names if is_isolation_level(name)]
    isolation = levels[0] if levels else STRICT.name
    breaks = []
    if "durability" not in names:
        given_up = " ".join([*guarantees, "durability"])
        breaks.append(
            Break(given_up, "a power failure may lose data, and --promises has no durability", faults="power")
        )
        if _may_hold_only_copy_in_memory(plan):
            reason = "a kill may lose data that is only in memory, and --promises has no durability"
            breaks.append(Break(given_up, reason, faults="kill"))
    return PromiseTable({}, *breaks, guarantees=guarantees, isolation=isolation)


def _may_hold_only_copy_in_memory(plan: Plan) -> bool:
    """Whether one node of the user's may be alone with the data, and nothing says that they outlast its process."""
    is_single_server = plan.nodes == 1 and plan.on != "running"  # there, nothing is killed
    is_alone = plan.system == "own" and (is_single_server or plan.has_roles)
    rules_out_loss = not {EVENTUAL, AT_LEAST_ONCE, EXACTLY_ONCE}.isdisjoint(plan.promises)
    return is_alone and not rules_out_loss and not uses_data_folder(plan)


def check_names(plan: Plan) -> None:
    """Raise `PlanError` if the plan's level or one of its promises does not exist."""
    level_names = [level.name for level in LEVELS]
    if plan.level and level_of(plan.level) is None:
        raise PlanError(f"--level: {describe_unknown(plan.level)}.")
    for name in plan.promises:
        if name not in OF_OBJECTS and not is_isolation_level(name) and name not in registry.names("checkers"):
            known = [*OF_OBJECTS, EVENTUAL, AT_LEAST_ONCE, EXACTLY_ONCE, *level_names]
            raise PlanError(f"--promises: there is no guarantee {name!r}.{suggest_name(name, known)}")
    promised_levels = [name for name in plan.promises if is_isolation_level(name)]
    if len(promised_levels) > 1:
        raise PlanError("--promises names several isolation levels: keep the strongest.")


def choose_workload(fields: Mapping[str, object]) -> str | None:
    """Return the workload that tests the level or the promises in these fields; None if the default workload does."""
    names = fields.get("promises")
    if not isinstance(names, tuple | list):
        names = ()
    if fields.get("level") or any(is_isolation_level(name) for name in names):
        return "txn"
    if AT_LEAST_ONCE in names or EXACTLY_ONCE in names:
        return "queue"
    if "bank" in names:
        return "bank"
    if "linearizability" in names:
        return None
    if any(name in OF_OBJECTS and name != "durability" for name in names):
        return "session"
    if EVENTUAL in names:
        return "set"
    return None


def choose_level(plan: Plan, system: System, workload: Workload) -> str:
    """Return the level by which transactions are judged: the plan's, else the promised one. "" is the strongest.

    Raises:
        PlanError: The plan has a level, but its workload has no transactions.
    """
    if not suites.is_transactional(workload.header(plan).model):
        if plan.level:
            raise PlanError(f"--level is about transactions, and {plan.workload} is not judged by one: add -w txn.")
        return ""
    promises = promises_of(plan, system)
    if plan.level or promises is None:
        return plan.level
    level = promises.table.level(promises.settings)
    return "" if level == STRICT.name else level


def choose_checkers(plan: Plan, workload: Workload) -> list[Checker]:
    """Return the checkers for exactly what `--promises` declares, as far as the workload can test it.

    Raises:
        PlanError: The workload can test none of the promises.
    """
    promised = RunPromises(system=plan.system, table=_build_table(plan), settings={}).guarantees

    # The workload's own checkers, if everything that they judge is promised.
    chosen = []
    covered: set[str] = set()
    for checker in workload.checkers(plan):
        if all(find_covering([name], promised) for name in checker.info.judged):
            chosen.append(checker)
            for name in checker.info.judged:
                covered.update(list_implied(name))

    # For each other promise, the checker of that name, if it understands the workload's model.
    model = workload.header(plan).model
    extra_names = []
    for name in plan.promises:
        if name not in covered and name in registry.names("checkers"):
            [checker] = suites.create_checkers([name])
            if model in checker.info.models:
                extra_names.append(name)
    chosen += suites.create_checkers(extra_names)

    appends_to_lists = plan.workload == "txn" and not plan.options.get("values") and plan.options.get("writes") != 1
    if "durability" in plan.promises and appends_to_lists:
        from splitbrain.checkers.transactions.durability import DurableAppends

        chosen.append(DurableAppends())

    if not any(checker.info.judged for checker in chosen):
        hint = ""
        if EVENTUAL in plan.promises:
            hint = " Eventual consistency needs -w set or -w counter."
        elif "durability" in plan.promises:
            hint = " Add what reads must show, such as linearizability or eventual."
        raise PlanError(f"The {plan.workload} workload tests none of --promises {','.join(plan.promises)}.{hint}")
    return chosen


def find_untested_promises(test: ResolvedTest) -> dict[str, str]:
    """Return the promises in `--promises` that no checker of a test judges, each with options that would test it."""
    if not test.plan.promises:
        return {}
    guarantees, levels = find_tested(find_judged(test), level_of(test.plan.level) or STRICT)
    untested = {}
    for name in test.plan.promises:
        level = level_of(name) if is_isolation_level(name) else None
        is_tested = name in guarantees if level is None else level.name in levels
        if not is_tested:
            workload = choose_workload({"promises": [name]}) or "register"
            untested[name] = f"-w {workload} --promises {name}"
    return untested
