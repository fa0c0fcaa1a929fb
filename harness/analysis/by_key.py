"""Checks groups of keys in parallel on the workers of an executor, and merges the verdicts.

A local property, such as linearizability (Herlihy and Wing, 1990), holds for a history if and only if it holds for each
key's subhistory. This implements `--jobs` and `--executor`, and checks files that are too long for `--memory` (see
`long_history`).

    with open_pool(4) as executor:
        check(history, [Divided(Linearizability("register"), Pool(executor, size=4))], Budget(60.0))

Any `concurrent.futures.Executor` works, including a Dask cluster's. Each task contains its part of the history.

Limitations: a single key cannot be divided.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Executor, Future, wait
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any, ClassVar, Final, NamedTuple, Protocol, TypeVar, runtime_checkable

import msgspec

from splitbrain.base.child_process import ProcessError
from splitbrain.base.deadline import DeadlineExceeded, check_deadline
from splitbrain.checkers.core.compose import check_in_process, is_cooperative
from splitbrain.checkers.core.examples import group_by_name, list_unlisted, with_anomalies
from splitbrain.checkers.core.protocol import Budget, Checker, CheckerInfo
from splitbrain.checkers.core.separate_process import call_isolated
from splitbrain.checkers.core.verdict_facts import build_failure_verdict, build_unknown_verdict, with_checker_info
from splitbrain.checkers.core.wording import format_key
from splitbrain.harness.analysis.verification import verify_verdicts
from splitbrain.history import Header, History
from splitbrain.history.parts import Part, Parts
from splitbrain.observations.fault_effects import assess_faults
from splitbrain.observations.faults import FaultWindow
from splitbrain.verdicts.verdict import (
    CHECKER_FAILURES,
    UNDECIDED_KEYS_MAX,
    Anomaly,
    Answer,
    Verdict,
    pick_worst_result,
)

PART_EVENTS: Final = 40_000
"""The usual size of a part of a history that is in memory. Checking it takes far longer than sending it."""
PARTS_PER_WORKER: Final = 4
"""A short history has at least this many parts for each worker, so that the workers finish at about the same time."""
KEYS_NAMED_MAX: Final = 3
"""A reason names at most this many undecided keys."""
REASONS_MAX: Final = 3
WAIT_S: Final = 1.0
PROCESS_ENDS: Final = 1.5
"""The hard limit for the process of a part, as a multiple of its time. It is later than the verifier's."""

T = TypeVar("T")


@runtime_checkable
class Keyed(Checker, Protocol):
    """A checker whose guarantee applies to each key separately."""

    def divides(self, header: Header) -> bool:
        """Whether the keys of a history with this header are independent, so that it can be divided."""
        ...

    def summarize(self, answer: Answer, counts: Mapping[str, int]) -> str:
        """Write the summary of a verdict from its counts, which may be the sums over several parts."""
        ...

    def select_anomalies(self, anomalies: list[Anomaly]) -> tuple[Anomaly, ...]:
        """Select the anomalies that a verdict lists, in their order."""
        ...


def can_divide(checker: Checker, header: Header) -> bool:
    """Whether a checker can check a history with this header part by part."""
    if header.order == "session":  # the keys share the order of each session
        return False
    return isinstance(checker, Keyed) and checker.divides(header)


class Pool(NamedTuple):
    """An executor, and how many tasks it runs concurrently."""

    executor: Executor
    size: int


class _InlineExecutor(Executor):
    """Runs each task immediately, in the calling thread."""

    def submit(self, task: Callable[..., T], /, *args: Any, **settings: Any) -> Future[T]:
        future: Future[T] = Future()
        future.set_result(task(*args, **settings))
        return future


SEQUENTIAL_POOL: Final = Pool(_InlineExecutor(), size=1)


class PartResult(NamedTuple):
    """The result of checking one part.

    Attributes:
        verdict: Already verified.
        faults: The faults, compared with the operations of this part; empty if the part could not be checked.
        ran_out_of_time: Whether the checker or its verifier ran out of time.
    """

    verdict: Verdict
    faults: Sequence[FaultWindow] = ()
    ran_out_of_time: bool = False


@dataclass(frozen=True)
class Divided:
    """Runs `checker` and its verifier on the parts of a history that is in memory.

    Attributes:
        extent: How many certificates to verify; see `verify_verdicts`.
    """

    checker: Keyed
    pool: Pool
    extent: str = "quick"
    is_verified: ClassVar[bool] = True
    """See `checkers.core.recheck.SelfVerifying`."""

    @property
    def info(self) -> CheckerInfo:
        return self.checker.info

    def check(self, history: History, budget: Budget) -> Verdict:
        count = max(PARTS_PER_WORKER * self.pool.size, len(history.events) // PART_EVENTS)
        with Parts(history.header, count) as parts:
            events = iter(history.events)
            while batch := list(islice(events, PART_EVENTS)):
                check_deadline()
                parts.add(batch)
            results = check_parts(parts, self.checker, budget, self.pool, self.extent, keeps_certificates=True)
        return merge_verdicts(self.checker, [result.verdict for result in results.values()])


# ── distributing the parts ────────────────────────────────────────────────────────────────────────────────────────────


def check_parts(
    parts: Parts, checker: Keyed, budget: Budget, pool: Pool, verify: str, *, keeps_certificates: bool
) -> dict[int, PartResult]:
    """Check and verify every part, and return the results by its number. Only a few are in memory at a time.

    One hard key must not use up the time in which another would show a violation. So each part first gets a fraction of
    the time by its size. Parts that time out then share the remaining time.

    Args:
        budget: The time for all parts together, and the memory for each of them.
        verify: How many certificates of each part to verify; see `verify_verdicts`.
        keeps_certificates: Whether valid verdicts keep their certificates, which are as long as the history.
    """
    task = _PartTask(checker=checker, verify=verify, keeps_certificate=keeps_certificates, mebibytes=budget.mebibytes)
    results = _run_round(parts, parts.list_numbers(), task, budget, pool)
    cut_short = [number for number, result in results.items() if result.ran_out_of_time]
    if cut_short and not budget.spent():
        for number, result in _run_round(parts, cut_short, task, budget, pool).items():
            if _rank(result.verdict) >= _rank(results[number].verdict):
                results[number] = result
    return dict(sorted(results.items()))


def _rank(verdict: Verdict) -> tuple[bool, bool, int]:
    """Rank an attempt to check a part by how conclusive it is."""
    return verdict.answer != "unknown", not verdict.not_rechecked, verdict.counts.get("anomalies", 0)


def _run_round(
    parts: Parts, numbers: Sequence[int], task: _PartTask, budget: Budget, pool: Pool
) -> dict[int, PartResult]:
    """Check some parts, the largest first, and return their results by number."""
    info = task.checker.info
    results: dict[int, PartResult] = {}
    waiting: deque[int] = deque()
    for number in sorted(numbers, key=parts.count_bytes, reverse=True):
        needed = parts.estimate_mebibytes(number)
        if budget.mebibytes and needed > budget.mebibytes:
            reason = f"a key has so many operations that it needs about {needed:,} MiB: give --memory {needed}."
            results[number] = PartResult(build_unknown_verdict(info, reason))
        else:
            waiting.append(number)

    waiting_bytes = sum(map(parts.count_bytes, waiting))
    running: dict[Future[PartResult], int] = {}
    patience = Budget(budget.limit_s(PROCESS_ENDS), now_ns=budget.now_ns)
    while (running or (waiting and not budget.spent())) and not patience.spent():
        while waiting and len(running) < pool.size and not budget.spent():
            number = waiting.popleft()
            part_bytes = parts.count_bytes(number)
            share = min(1.0, pool.size * part_bytes / waiting_bytes) if waiting else 1.0
            waiting_bytes -= part_bytes
            running[pool.executor.submit(task.run, parts.read(number), share * budget.left_s())] = number
        done, _ = wait(running, timeout=WAIT_S, return_when=FIRST_COMPLETED)
        for future in done:
            results[running.pop(future)] = _get_result(future, info)
        budget.report(f"{len(results)} of {len(numbers)} groups of keys are checked")

    for future in running:
        future.cancel()
    reason = f"the time limit of {budget.seconds:g} s expired after {len(results)} of {len(numbers)} groups of keys."
    for number in (*waiting, *running.values()):
        results[number] = PartResult(build_unknown_verdict(info, reason))
    return results


def _get_result(future: Future[PartResult], info: CheckerInfo) -> PartResult:
    """Return the result from an executor, even if the executor itself fails."""
    try:
        return future.result()
    except ProcessError:
        reason = "a worker was killed, perhaps because the machine ran out of memory: lower --jobs or --memory."
        return PartResult(build_unknown_verdict(info, reason))
    except Exception as error:
        return PartResult(build_failure_verdict(info, error))


# ── in a worker ──────────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True)
class _PartTask:
    """The task of checking one part in a worker. The attributes are the arguments of `check_parts`."""

    checker: Keyed
    verify: str
    keeps_certificate: bool
    mebibytes: int

    def run(self, part: Part, seconds: float) -> PartResult:
        """Check and verify a part. The clocks of two machines differ, so its time counts from now."""
        budget = Budget(seconds, mebibytes=self.mebibytes)
        check_part = partial(self._check, part)
        if not self.mebibytes and is_cooperative(self.checker, part.header):
            return check_part(budget)
        try:
            return call_isolated(check_part, budget, PROCESS_ENDS)
        except DeadlineExceeded:
            reason = "a group of keys was not checked within its share of the time limit."
            return PartResult(build_unknown_verdict(self.checker.info, reason), ran_out_of_time=True)
        except ProcessError as error:
            return PartResult(build_unknown_verdict(self.checker.info, f"for a group of keys, {error}."))

    def _check(self, part: Part, budget: Budget) -> PartResult:
        history = part.load()
        verdict = check_in_process(history, self.checker, budget)
        [verdict] = verify_verdicts(history, [verdict], [self.checker], budget, self.verify)
        has_undecided_keys = bool(verdict.reason) and budget.spent()
        is_unverified = bool(verdict.not_rechecked) and self.verify == "all"
        ran_out_of_time = has_undecided_keys or is_unverified
        if not self.keeps_certificate:
            verdict = msgspec.structs.replace(verdict, certificate={})
        return PartResult(verdict=verdict, faults=assess_faults(history), ran_out_of_time=ran_out_of_time)


# ── merging ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def merge_verdicts(checker: Keyed, verdicts: Sequence[Verdict]) -> Verdict:
    """Merge the verdicts on the parts: the worst result, the sum of each count, the maximum of each measure."""
    answer = pick_worst_result(verdict.answer for verdict in verdicts)
    deciding = [verdict for verdict in verdicts if verdict.answer == answer]
    anomalies = [anomaly for verdict in deciding for anomaly in verdict.anomalies]
    undecided_keys = [key for verdict in verdicts for key in verdict.undecided_keys]

    counts = Counter[str]()
    measures: dict[str, float] = {}
    for verdict in verdicts:
        counts.update(verdict.counts)
        for name, measure in verdict.measures.items():
            measures[name] = max(measure, measures.get(name, measure))

    certificate = {}
    entries = [entry for verdict in verdicts for entry in verdict.certificate.get("keys", ())]
    if answer == "valid" and entries:
        certificate = {**verdicts[0].certificate, "keys": entries}

    failure = next((verdict for verdict in deciding if not was_checked(verdict)), None)
    verdict = Verdict(
        checker=checker.info.name,
        answer=answer,
        summary=checker.summarize(answer, counts) if failure is None else failure.summary,
        unlisted=group_by_name(location for verdict in deciding for location in list_unlisted(verdict)),
        counts=dict(counts),
        measures=measures,
        reason=_merge_reasons(verdicts, undecided_keys),
        certificate=certificate,
        not_rechecked=_merge_verifications(deciding),
        is_refuted=any(verdict.is_refuted for verdict in verdicts),
        kinds=tuple(kind for verdict in deciding for kind in verdict.kinds),
        undecided_keys=tuple(undecided_keys[:UNDECIDED_KEYS_MAX]),
    )
    return with_checker_info(with_anomalies(verdict, anomalies, checker.select_anomalies(anomalies)), checker.info)


def was_checked(verdict: Verdict) -> bool:
    """Whether the checker got to the end of a part. Only then has it counted something."""
    return bool(verdict.counts) and CHECKER_FAILURES not in verdict.counts


def _merge_verifications(verdicts: Sequence[Verdict]) -> str:
    """Describe how much of these verdicts was verified; "" if everything was."""
    gaps = [verdict.not_rechecked for verdict in verdicts if verdict.not_rechecked]
    if not gaps:
        return ""
    if len(gaps) == len(verdicts) and len(set(gaps)) == 1:
        return gaps[0]
    return f"verified {len(verdicts) - len(gaps)} of {len(verdicts)} groups of keys in full"


def _merge_reasons(verdicts: Sequence[Verdict], undecided_keys: Sequence[Any]) -> str:
    """List the undecided keys of all parts, with one part's reason. Append all other reasons."""
    reasons = [verdict.reason for verdict in verdicts if verdict.is_refuted][:1]
    if undecided_keys:
        names = ", ".join(map(format_key, undecided_keys[:KEYS_NAMED_MAX]))
        if len(undecided_keys) > KEYS_NAMED_MAX:
            names += " and more"
        example = next(verdict.reason for verdict in verdicts if verdict.undecided_keys)
        reasons.append(f"These keys were not decided: {names}. For one group of keys: {example}")
    others = [verdict.reason for verdict in verdicts if verdict.reason and not verdict.undecided_keys]
    reasons += list(dict.fromkeys(others))[:REASONS_MAX]
    return " ".join(dict.fromkeys(reasons))
