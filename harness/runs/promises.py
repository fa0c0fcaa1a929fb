"""What a plan promises: the system's table, or what the user declares with `--promises`.

find_promised(test)            # {"durability"}: the guarantees whose violation would be a finding
may_kill_all(test)             # whether the system is expected to survive that
is_promised(plan, faults, "lost-update", ["linearizability"])
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final, Protocol

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError, nearest
from splitbrain.harness.history.levels import LEVELS, STRICT, describe_unknown, level_of
from splitbrain.harness.interfaces.matrix.promise import Promises
from splitbrain.harness.interfaces.options import own_options
from splitbrain.harness.plan import Plan, Setting
from splitbrain.harness.runs import suites
from splitbrain.reports.levels import OBJECTS, TRANSACTIONS, list_implied_levels
from splitbrain.reports.promised import EVENTUAL, OF_LINEARIZABLE_OBJECTS, RunPromises, find_declared, list_implied

if TYPE_CHECKING:
    from splitbrain.checkers.protocol import Checker
    from splitbrain.harness.history.result import Result
    from splitbrain.harness.interfaces.system import System
    from splitbrain.harness.products.promises import PromiseTable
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


class Resolved(Protocol):
    """The parts of a resolved `Test` that decide what it promises."""

    @property
    def plan(self) -> Plan: ...

    @property
    def system(self) -> System: ...

    @property
    def checkers(self) -> Sequence[Checker]: ...


# ── looking promises up ──────────────────────────────────────────────────────────────────────────────────────────────


def promises_of(plan: Plan, system: System) -> Promises | None:
    """What is promised to the plan's workload, with the guarantees that this implies; None if nothing is declared."""
    declared = _build_table(plan.promises) if plan.promises else system.promises
    if declared is None:
        return None
    try:
        judged = suites.judged_guarantees(plan.workload, declared)
    except PlanError:  # the workload is not installed here
        judged = ()
    return RunPromises.of(declared, judged)


def settings_of(plan: Plan, system: System) -> dict[str, Setting]:
    """The value of each of the system's options, by the system's own names."""
    defaults = {option.name: option.default for option in system.options}
    return defaults | own_options(plan.options, system.name)


def find_judged(test: Resolved) -> frozenset[str]:
    """The guarantees by which a test's checkers decide its outcome."""
    deciding = [checker for checker in test.checkers if checker.info.role == "guarantee"]
    return frozenset(name for checker in deciding for name in checker.info.judged)


def judges_sessions(test: Resolved) -> bool:
    """Whether a checker of the test takes each process for one session."""
    return not find_judged(test).isdisjoint(OF_SESSIONS)


def find_promised(test: Resolved, faults: Collection[str] | None = None) -> frozenset[str]:
    """The guarantees that a test judges, apart from those that its settings give up under these faults.

    A system that declares nothing gives up nothing. If the set is empty, the test can only find a crash or corruption.

    Args:
        faults: Kinds of faults; None for those of the plan.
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


def may_kill_all(test: Resolved) -> bool:
    """Whether all nodes may be killed at once: durability is promised, or the server uses {data}."""
    if uses_data_folder(test.plan):
        return True
    promises = promises_of(test.plan, test.system)
    if promises is None or "durability" not in promises.guarantees:
        return False
    return promises.promise(settings_of(test.plan, test.system), frozenset({"kill"}), "durability").holds


def classify_anomalies(test: Resolved, result: Result) -> dict[str, bool | None]:
    """For each kind of anomaly in a result, whether it is a bug (True), allowed (False), or not declared (None)."""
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
    """The table of a system that promises exactly these guarantees, under all faults."""
    from splitbrain.harness.products.promises import PromiseTable  # `check` must not wait for the products to load

    guarantees = [TRANSACTIONS if _is_level(name) else name for name in names]
    return PromiseTable({}, guarantees=guarantees, isolation=next(filter(_is_level, names), STRICT.name))


def check_names(plan: Plan) -> None:
    """Raise `PlanError` if the plan's level or one of its promises does not exist."""
    level_names = [level.name for level in LEVELS]
    if plan.level and level_of(plan.level) is None:
        raise PlanError(f"--level: {describe_unknown(plan.level)}.")
    for name in plan.promises:
        if name not in OF_OBJECTS and not _is_level(name) and name not in registry.names("checkers"):
            known = [*OF_OBJECTS, EVENTUAL, *level_names]
            raise PlanError(f"--promises: there is no guarantee {name!r}.{nearest(name, known)}")
    if sum(map(_is_level, plan.promises)) > 1:
        raise PlanError("--promises names several isolation levels: keep the strongest.")


def choose_workload(fields: Mapping[str, object]) -> str | None:
    """The workload that tests the level or the promises in these fields of a plan; None if the usual one does."""
    names = fields.get("promises")
    names = names if isinstance(names, tuple | list) else ()
    if fields.get("level") or any(map(_is_level, names)):
        return "txn"
    if "linearizability" not in names and set(names) & set(OF_OBJECTS) - {"durability"}:
        return "session"
    return "set" if EVENTUAL in names and "linearizability" not in names else None


def choose_level(plan: Plan, system: System, workload: Workload) -> str:
    """The level by which transactions are judged: the plan's, else the promised one. "" is the strongest.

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
    """The checkers of exactly what `--promises` declares, as far as the workload can test it.

    Raises:
        PlanError: It can test none of it.
    """
    promises = RunPromises.of(_build_table(plan.promises), ())
    chosen = []
    for checker in workload.checkers(plan):
        if all(find_declared(promises, [name]) for name in checker.info.judged):
            chosen.append(checker)
    covered = {weaker for checker in chosen for name in checker.info.judged for weaker in list_implied(name)}
    missing = [name for name in plan.promises if name not in covered and name in registry.names("checkers")]
    model = workload.header(plan).model
    fitting = [name for name in missing if model in suites.named([name])[0].info.models]
    chosen += suites.named(fitting)
    has_lists = plan.workload == "txn" and not plan.options.get("values") and plan.options.get("writes") != 1
    if "durability" in plan.promises and has_lists:
        from splitbrain.checkers.transactions.durability import DurableAppends

        chosen.append(DurableAppends())
    if not any(checker.info.judged for checker in chosen):
        hint = " Eventual consistency needs -w set or -w counter." if EVENTUAL in plan.promises else ""
        raise PlanError(f"The {plan.workload} workload tests none of --promises {','.join(plan.promises)}.{hint}")
    return chosen


def find_untested_promises(test: Resolved) -> dict[str, str]:
    """The promises in `--promises` that no checker of a test judges, each with the options that would test it."""
    plan = test.plan
    if not plan.promises:
        return {}
    covered: set[str] = set()
    levels: set[str] = set()
    for name in find_judged(test):
        if name == TRANSACTIONS:
            level = level_of(plan.level) or STRICT
            levels.update(list_implied_levels(level.name))
            covered.update(list_implied("linearizability") if level == STRICT else ())
        elif name in OF_LINEARIZABLE_OBJECTS or name.startswith("linearizable-"):
            covered.update([name, *list_implied("linearizability")])
        else:
            covered.update(list_implied(name))
    if "linearizability" in covered:
        covered.update(("durability", EVENTUAL))  # the final reads must show every acknowledged change
    if EVENTUAL in covered:
        covered.add("durability")
    untested = {}
    for name in plan.promises:
        promised_level = level_of(name) if _is_level(name) else None
        is_tested = name in covered if promised_level is None else promised_level.name in levels
        if not is_tested:
            workload = choose_workload({"promises": [name]}) or "register"
            untested[name] = f"-w {workload} --promises {name}"
    return untested
