"""Finds out what a plan promises: either the system's table of promises, or what the user declares with `--promises`.

The promises decide which checkers judge a run, which faults it gets by default, and whether an anomaly is a bug.

    find_promised(test)     # {"durability"}: the guarantees whose violation would be a bug
    may_kill_all(test)      # whether the system is expected to survive that
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final, Protocol

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError, suggest_name
from splitbrain.harness.interfaces.options import unprefix_options
from splitbrain.harness.judging import suites
from splitbrain.harness.plan import Plan, Setting
from splitbrain.harness.promises.promise import Promises
from splitbrain.harness.verdicts.guarantees import LEVELS, STRICT, describe_unknown, level_of
from splitbrain.reports.levels import OBJECTS, TRANSACTIONS, list_implied_levels
from splitbrain.reports.promised import EVENTUAL, OF_LINEARIZABLE_OBJECTS, RunPromises, find_declared, list_implied

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Checker
    from splitbrain.harness.interfaces.system import System
    from splitbrain.harness.products.promises import PromiseTable
    from splitbrain.harness.verdicts.result import Result
    from splitbrain.workloads.protocol import Workload

OF_OBJECTS: Final = ("causal", *(level.name for level in OBJECTS))
"""The guarantees of single objects. "causal" is also an isolation level, but means this in `--promises`."""
OF_SESSIONS: Final = (
    "read-your-writes",
    "monotonic-reads",
    "monotonic-writes",
    "writes-follow-reads",
    "pram",
    "causal",
    "causal-convergent",
    "sequential",
)
"""The guarantees that relate the operations of one client to each other."""


class ResolvedTest(Protocol):
    """The parts of a resolved `Test` that decide what it promises."""

    @property
    def plan(self) -> Plan: ...

    @property
    def system(self) -> System: ...

    @property
    def checkers(self) -> Sequence[Checker]: ...


# ── looking promises up ──────────────────────────────────────────────────────────────────────────────────────────────


def promises_of(plan: Plan, system: System) -> Promises | None:
    """Return what is promised for the plan's workload, with the guarantees that this implies; None if nothing is."""
    declared = _build_table(plan.promises) if plan.promises else system.promises
    if declared is None:
        return None
    try:
        judged = suites.judged_guarantees(plan.workload, declared)
    except PlanError:  # the workload is not installed here
        judged = ()
    return RunPromises.of(declared, judged)


def settings_of(plan: Plan, system: System) -> dict[str, Setting]:
    """Return the value of each of the system's options, by the system's own names."""
    defaults = {option.name: option.default for option in system.options}
    return defaults | unprefix_options(plan.options, system.name)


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

    A system that declares nothing gives up nothing. If the set is empty, the test can only find a crash or corruption.

    Args:
        faults: Kinds of faults; None for the plan's faults.
    """
    from splitbrain.reports.story.why import explain_promise

    judged = find_judged(test)
    promises = promises_of(test.plan, test.system)
    if promises is None:
        return judged
    settings = settings_of(test.plan, test.system)
    kinds = test.plan.nemesis if faults is None else faults
    promised = set()
    for name in judged:
        guarantee = find_declared(promises, [name])
        if guarantee == TRANSACTIONS and test.plan.level:
            guarantee = test.plan.level
        reason = explain_promise(promises, settings, kinds, guarantee) if guarantee else None
        if reason is None or reason.promised:
            promised.add(name)
    return frozenset(promised)


def uses_data_folder(plan: Plan) -> bool:
    """Whether the user's own server command has {data}."""
    return "{data}" in str(plan.options.get("server", ""))


def may_kill_all(test: ResolvedTest) -> bool:
    """Whether all nodes may be killed at once: durability is promised, or the server uses {data}."""
    if uses_data_folder(test.plan):
        return True
    promises = promises_of(test.plan, test.system)
    if promises is None or "durability" not in promises.guarantees:
        return False
    settings = settings_of(test.plan, test.system)
    return promises.promise(settings, frozenset({"kill"}), "durability").holds


def classify_anomalies(test: ResolvedTest, result: Result) -> dict[str, bool | None]:
    """Say for each kind of anomaly in a result whether it is a bug (True), allowed (False), or not declared (None)."""
    from splitbrain.reports.story.groups import group_anomalies

    faults = {fault.kind for fault in result.faults if fault.proven}
    groups = group_anomalies(result, None, {}, ())
    return {group.name: is_promised_by(test.system, test.plan, faults, group.name, group.promises) for group in groups}


def is_promised_by(
    system: System, plan: Plan, faults: Collection[str], anomaly: str, broken: Sequence[str]
) -> bool | None:
    """Whether a system promises that an anomaly, which breaks these guarantees, does not happen under these faults."""
    from splitbrain.reports.story.why import explain_anomaly

    promises = promises_of(plan, system)
    if promises is None:
        return None
    reason = explain_anomaly(promises, settings_of(plan, system), faults, anomaly, broken)
    return reason.promised if reason else None


# ── --promises and --level ───────────────────────────────────────────────────────────────────────────────────────────


def _is_level(name: str) -> bool:
    return name not in OF_OBJECTS and level_of(name) is not None


def _build_table(names: Sequence[str]) -> PromiseTable:
    """Build the table of a system that promises exactly these guarantees, under all faults."""
    from splitbrain.harness.products.promises import PromiseTable  # `check` must not wait for the products to load

    guarantees = [TRANSACTIONS if _is_level(name) else name for name in names]
    levels = [name for name in names if _is_level(name)]
    isolation = levels[0] if levels else STRICT.name
    return PromiseTable({}, guarantees=guarantees, isolation=isolation)


def check_names(plan: Plan) -> None:
    """Raise `PlanError` if the plan's level or one of its promises does not exist."""
    level_names = [level.name for level in LEVELS]
    if plan.level and level_of(plan.level) is None:
        raise PlanError(f"--level: {describe_unknown(plan.level)}.")
    for name in plan.promises:
        if name not in OF_OBJECTS and not _is_level(name) and name not in registry.names("checkers"):
            known = [*OF_OBJECTS, EVENTUAL, *level_names]
            raise PlanError(f"--promises: there is no guarantee {name!r}.{suggest_name(name, known)}")
    promised_levels = [name for name in plan.promises if _is_level(name)]
    if len(promised_levels) > 1:
        raise PlanError("--promises names several isolation levels: keep the strongest.")


def choose_workload(fields: Mapping[str, object]) -> str | None:
    """Return the workload that tests the level or the promises in these fields; None if the default workload does."""
    names = fields.get("promises")
    if not isinstance(names, tuple | list):
        names = ()
    if fields.get("level") or any(_is_level(name) for name in names):
        return "txn"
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
    if workload.header(plan).model not in suites.TRANSACTIONS:
        if plan.level:
            raise PlanError(f"--level is about transactions, and {plan.workload} is not judged by one: add -w txn.")
        return ""
    promises = promises_of(plan, system)
    if plan.level or promises is None:
        return plan.level
    level = promises.level(settings_of(plan, system))
    return "" if level == STRICT.name else level


def choose_checkers(plan: Plan, workload: Workload) -> list[Checker]:
    """Return the checkers for exactly what `--promises` declares, as far as the workload can test it.

    Raises:
        PlanError: The workload can test none of the promises.
    """
    promises = RunPromises.of(_build_table(plan.promises), ())

    # The workload's own checkers, if everything that they judge is promised.
    chosen = []
    covered: set[str] = set()
    for checker in workload.checkers(plan):
        if all(find_declared(promises, [name]) for name in checker.info.judged):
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
        hint = " Eventual consistency needs -w set or -w counter." if EVENTUAL in plan.promises else ""
        raise PlanError(f"The {plan.workload} workload tests none of --promises {','.join(plan.promises)}.{hint}")
    return chosen


def find_untested_promises(test: ResolvedTest) -> dict[str, str]:
    """Return the promises in `--promises` that no checker of a test judges, each with options that would test it."""
    if not test.plan.promises:
        return {}
    guarantees, levels = _find_tested(test)
    untested = {}
    for name in test.plan.promises:
        level = level_of(name) if _is_level(name) else None
        is_tested = name in guarantees if level is None else level.name in levels
        if not is_tested:
            workload = choose_workload({"promises": [name]}) or "register"
            untested[name] = f"-w {workload} --promises {name}"
    return untested


def _find_tested(test: ResolvedTest) -> tuple[set[str], set[str]]:
    """Return the guarantees and the isolation levels that a test judges, with all that these imply."""
    guarantees: set[str] = set()
    levels: set[str] = set()
    for name in find_judged(test):
        if name == TRANSACTIONS:
            level = level_of(test.plan.level) or STRICT
            levels.update(list_implied_levels(level.name))
            if level == STRICT:
                guarantees.update(list_implied("linearizability"))
        elif name in OF_LINEARIZABLE_OBJECTS or name.startswith("linearizable-"):
            guarantees.add(name)
            guarantees.update(list_implied("linearizability"))
        else:
            guarantees.update(list_implied(name))
    if "linearizability" in guarantees:
        guarantees.add(EVENTUAL)  # the final reads must show every acknowledged change
    if EVENTUAL in guarantees:
        guarantees.add("durability")
    return guarantees, levels
