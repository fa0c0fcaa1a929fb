"""Divides the work of a checker by key among the workers of an executor, and merges their verdicts.

A guarantee of each single object, such as linearizability (Herlihy and Wing, 1990), holds for a history exactly if it
holds for the part of each key. The parts keep the event indices of the whole history, so anomalies need no translation.

    with ProcessPoolExecutor() as workers:
        check_by_key(history, Linearizability("register"), Budget(60.0), workers)

Any `concurrent.futures.Executor` works, including a Dask cluster's (`Client.get_executor()`). Each worker gets
several keys at a time, the busiest ones first, so that the last one to finish is not late.

Limits: sending a part to its worker costs about a microsecond per event. A single key cannot be divided.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import Executor, Future, as_completed
from dataclasses import dataclass
from typing import Any, Final, Protocol, runtime_checkable

import numpy as np

from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.core.protocol import Budget, Checker, CheckerInfo
from splitbrain.checkers.core.separate_process import Isolated
from splitbrain.checkers.core.verdict_facts import build_failure_verdict, with_facts
from splitbrain.checkers.core.wording import format_key
from splitbrain.harness.base.workers import open_pool
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.events import EventSubset
from splitbrain.harness.history.op import Op
from splitbrain.harness.verdicts.verdict import UNDECIDED_KEYS_MAX, Verdict, pick_worst_answer

PARTS: Final = 16
"""The maximum number of parts into which a history is divided."""
ANOMALIES_MAX: Final = 100
KEYS_NAMED_MAX: Final = 3
"""A reason names at most this many undecided keys."""


@runtime_checkable
class Keyed(Checker, Protocol):
    """A checker whose guarantee applies to each key separately."""

    def divides(self, header: Header) -> bool:
        """Whether the keys of a history with this header are independent, so that it can be divided."""
        ...

    def summary(self, counts: Mapping[str, int]) -> str:
        """Write the summary of a verdict from its counts, which may be the sums over several parts."""
        ...


@dataclass(frozen=True)
class Divided:
    """Runs `checker` in `processes` local processes, each on a share of the keys."""

    checker: Keyed
    processes: int

    @property
    def info(self) -> CheckerInfo:
        return self.checker.info

    def check(self, history: History, budget: Budget) -> Verdict:
        with open_pool(self.processes) as pool:
            return check_by_key(history, self.checker, budget, pool)


def check_by_key(history: History, checker: Keyed, budget: Budget, executor: Executor) -> Verdict:
    """Run a checker on parts of a history in parallel. The verdict is as if it had checked the whole.

    Args:
        budget: The time for all parts together, and the memory for each of them.

    Returns:
        The merged verdict: invalid if any part is, with the counts added up and the greatest of each measure.
    """
    limited_checker = Isolated(checker) if budget.mebibytes else checker
    parts = split_by_key(history, PARTS)
    if len(parts) < 2:
        return run_checker(history, limited_checker, budget)
    futures = []
    for part in parts:
        part_budget = Budget(budget.left_s(), mebibytes=budget.mebibytes)  # without the listener, which stays here
        futures.append(executor.submit(run_checker, part, limited_checker, part_budget))
    for done, _ in enumerate(as_completed(futures), 1):
        budget.report(f"{done} of {len(parts)} parts are done")
    return merge_verdicts(checker, [_get_verdict(future, checker.info) for future in futures])


def _get_verdict(future: Future[Verdict], info: CheckerInfo) -> Verdict:
    """Return the verdict from an executor, even if the executor itself fails."""
    try:
        return future.result()
    except Exception as error:
        return build_failure_verdict(info, error)


def split_by_key(history: History, parts: int) -> list[History]:
    """Split a history into at most `parts` parts of similar size. Each key is in one part, and faults are in all."""
    keys = history.operations.key
    if not len(keys):
        return []
    # Sort the rows by key, and cut where the key changes: the keys [7, 5, 7] give the groups [1] and [0, 2].
    rows_by_key = np.argsort(keys, kind="stable")
    cuts = np.flatnonzero(np.diff(keys[rows_by_key])) + 1
    groups = np.split(rows_by_key, cuts)

    # Give each group, the largest first, to the part that has the fewest rows so far.
    rows_of_parts: list[list[int]] = [[] for _ in range(min(parts, len(groups)))]
    for group in sorted(groups, key=len, reverse=True):
        smallest = min(rows_of_parts, key=len)
        smallest.extend(group.tolist())
    fault_events = [op for op in history.events if not op.is_client()]
    return [_build_part(history, rows, fault_events) for rows in rows_of_parts]


def _build_part(history: History, rows: Iterable[int], fault_events: Iterable[Op]) -> History:
    operations = history.operations
    events = history.events
    selected = {op.index: op for op in fault_events}
    for row in rows:
        for index in (int(operations.invoke[row]), int(operations.completion[row])):
            if index >= 0:
                selected[index] = events[index]
    return History(history.header, EventSubset(selected, len(events)), history.truncated)


def merge_verdicts(checker: Keyed, verdicts: Sequence[Verdict]) -> Verdict:
    """Merge the verdicts on the parts into one."""
    answer = pick_worst_answer(verdict.answer for verdict in verdicts)
    anomalies = [anomaly for verdict in verdicts for anomaly in verdict.anomalies]
    anomalies.sort(key=lambda anomaly: (len(anomaly.ops), anomaly.ops))  # the smallest witness first
    undecided_keys = [key for verdict in verdicts for key in verdict.undecided_keys]

    counts: dict[str, int] = {}
    measures: dict[str, float] = {}
    for verdict in verdicts:
        for name, count in verdict.counts.items():
            counts[name] = counts.get(name, 0) + count
        for name, measure in verdict.measures.items():
            measures[name] = max(measure, measures.get(name, measure))

    certificate = {}
    entries = [entry for verdict in verdicts for entry in verdict.certificate.get("keys", ())]
    if answer == "valid" and entries:
        certificate = {**verdicts[0].certificate, "keys": entries}

    # A part without counts is one on which the checker failed.
    failure = next((verdict for verdict in verdicts if not verdict.counts), None)
    if failure is not None and failure.answer == answer:
        summary = failure.summary
    else:
        summary = checker.summary(counts)

    verdict = Verdict(
        checker=checker.info.name,
        answer=answer,
        summary=summary,
        anomalies=tuple(anomalies[:ANOMALIES_MAX]),
        counts=counts,
        measures=measures,
        reason=_merge_reasons(verdicts, undecided_keys, counts),
        certificate=certificate,
        undecided_keys=tuple(undecided_keys[:UNDECIDED_KEYS_MAX]),
    )
    return with_facts(verdict, checker.info)


def _merge_reasons(verdicts: Sequence[Verdict], undecided_keys: Sequence[Any], counts: Mapping[str, int]) -> str:
    """Say which keys are undecided in all parts together, with one part's reason for it. Append all other reasons."""
    reasons = []
    if undecided_keys:
        named_keys = undecided_keys[:KEYS_NAMED_MAX]
        names = ", ".join(map(format_key, named_keys))
        unnamed_count = counts["keys"] - counts["keys_decided"] - len(named_keys)
        if unnamed_count:
            names += f" and {unnamed_count} more"
        example = next(verdict.reason for verdict in verdicts if verdict.undecided_keys)
        reasons.append(
            f"{counts['keys_decided']} of {counts['keys']} keys were decided; not {names}. "
            f"One of the processes says: {example}"
        )
    reasons += [verdict.reason for verdict in verdicts if verdict.reason and not verdict.undecided_keys]
    return " ".join(dict.fromkeys(reasons))
