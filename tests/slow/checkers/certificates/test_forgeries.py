"""A verifier confirms every true certificate, and refutes every one whose claim brute force contradicts.

A random certificate is refuted for trivial reasons. So the forgeries here are almost right: each starts from the true
certificate of a history that differs in one operation, or of another level, and has the opposite verdict.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from random import Random
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from splitbrain.checkers.certificates import GaveUpError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.jobs import FRESH, Jobs
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.history import Header, History
from splitbrain.history.op import FINAL_READS, NEMESIS, Op
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.oracle import (
    random_transactions,
    transactions,
)
from tests.support.oracle.forgeries import FILLER, Forger, add_fillers, edit_history
from tests.support.oracle.small_cases import MAKERS, Case
from tests.support.oracle.verification import verify

EDITS = 120
"""For the first certificate of a form. Later ones get fewer, so that rare rules get about as many as common ones."""
FORGERIES = 6
SEEDS = pytest.mark.parametrize("seeds", [range(82), pytest.param(range(100, 250), marks=pytest.mark.extended)])


@pytest.mark.parametrize("name", MAKERS)
@SEEDS
def test_a_certificate_is_refuted_on_a_similar_history_with_the_opposite_verdict(
    name: str, seeds: range, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The relaxed pass repeats an indeterminate enqueue up to its limit, which is slow. The exact pass follows anyway.
    monkeypatch.setattr("splitbrain.checkers.certificates.orders.RELAXED_CONFIGURATIONS_MAX", 30)
    monkeypatch.setattr("splitbrain.checkers.certificates.repeated_values.SMALL_WITNESS_MAX", 0)  # try its shortcut too
    forger = Forger()
    forms: Counter[Any] = Counter()
    pairs = 0
    for seed in seeds:
        random = Random(seed)
        case = MAKERS[name](seed)
        events = add_fillers(case.events)
        for _ in range(2):  # to the opposite verdict, and back
            opposites = []
            for claim in prove(case, events):
                forger.learn(claim)
                form = describe_form(claim)
                forms[form] += 1
                for edited in find_opposites(random, case, events, claim, max(3, EDITS // forms[form])):
                    opposites.append(edited)
                    history = build_history(case, edited)
                    for forgery in (claim, *(forger.forge(random, claim, history) for _ in range(FORGERIES))):
                        assert not is_confirmed(case, history, forgery), describe(seed, history, forgery)
            if not opposites:
                break
            pairs += len(opposites)
            events = random.choice(opposites)
    assert pairs > len(seeds) / 10


@SEEDS
def test_a_certificate_is_refuted_at_an_isolation_level_with_the_opposite_verdict(seeds: range) -> None:
    pairs = 0
    for seed in range(2 * seeds.start, 2 * seeds.stop):
        events, lists = random_transactions.made(seed)
        if transactions.holds(events, "strict-serializable", lists):
            continue
        truths = {level: transactions.holds(events, level, lists) for level in transactions.CHECKS}
        history = History(Header(1, "transactions"), events)
        for level in Random(seed).sample(list(truths), 3):
            claims = list_claims(Transactions(level).check(history, Budget(60)))
            for claim, other in itertools.product(claims, truths):
                if truths[other] != truths[level]:
                    pairs += 1
                    for proven in (level, other):
                        assert verify(history, relabel(claim, other, proven)), (seed, level, other)
    assert pairs > len(seeds)


def relabel(claim: Verdict, claimed: str, proven: str) -> Verdict:
    """Change the level that a verdict claims, and the one that its certificate names."""
    if claim.answer == "valid":
        return replace(
            claim, parts=(), guarantees={claimed: "valid"}, certificate=claim.certificate | {"level": proven}
        )
    [anomaly] = claim.anomalies
    forged = replace(anomaly, guarantee=claimed, certificate=anomaly.certificate | {"level": proven})
    return replace(claim, anomalies=(forged,))


@pytest.mark.parametrize("at_most_once", [False, True])
def test_exactly_the_true_claims_about_jobs_are_confirmed(at_most_once: bool) -> None:
    checker = Jobs(redelivery_s=10, stuck_s=5, at_most_once=at_most_once)
    lists = ([1], [1, 2], [1, 2, 2], [1, 2, 3], [1, 2, 4])
    for done, quiet_s, probes_done, wait_s in itertools.product(lists, (9, 10), ([], [9]), (2, 3, 4, 5)):
        probe_s = 3 + quiet_s
        events = [
            *run_at(1, "add", "a", 1),
            *run_at(1, "add", "a", 2),
            *run_at(1, "add", "a", 3, "fail"),
            Op(time=2 * 10**9, process=NEMESIS, type="info", f=FINAL_READS),
            *run_at(3, "read", "a", [1]),
            *run_at(probe_s, "add", FRESH, 9),
            *run_at(probe_s, "read", FRESH, probes_done),
            *run_at(probe_s + wait_s, "read", FRESH, probes_done),
            *run_at(probe_s + wait_s, "read", "a", done),
            *run_at(30, "add", "a", 4, "info"),
        ]
        history = History(Header(1, "set"), number(events))
        last_read = len(events) - 4
        is_overdue = 2 not in done and quiet_s >= 10
        truths = {
            ("lost", 2): is_overdue and probes_done and wait_s >= 3,
            ("stuck", 2): is_overdue and not probes_done and wait_s >= 5,
            ("duplicate", 2): done.count(2) > 1,
            ("invented", 3): 3 in done,
            ("invented", 4): 4 in done,
        }
        for (rule, _), job, read in itertools.product(truths, range(1, 5), (0, 7, last_read)):
            anomaly = Anomaly("", "", "", decisive_op=read, rule=f"jobs:{rule}", certificate={"job": job})
            problems = verify(history, Verdict("jobs", "invalid", anomalies=(anomaly,)), checker)
            assert (not problems) == bool(read == last_read and truths.get((rule, job))), (anomaly, events)
        is_valid = (done if at_most_once else sorted(set(done))) == [1, 2]
        assert (not verify(history, Verdict("jobs", "valid"), checker)) == is_valid, events


def run_at(second: int, f: str, key: str, value: Any, outcome: Any = "ok") -> list[Op]:
    invocation = Op(time=second * 10**9, process=0, f=f, key=key, value=None if f == "read" else value)
    return [invocation, replace(invocation, type=outcome, value=value)]


def number(events: list[Op]) -> list[Op]:
    return [replace(op, index=index) for index, op in enumerate(events)]


def build_history(case: Case, events: list[Op]) -> History:
    return History(case.header, [replace(op, index=index, time=index * 10**6) for index, op in enumerate(events)])


def decide(case: Case, events: list[Op]) -> str:
    """Ask the oracle; "unknown" if it does not know the history's shape, such as a poll without records."""
    timed = [replace(op, time=index * 10**6) for index, op in enumerate(events) if op is not FILLER]
    holds = None
    with suppress(IndexError, TypeError, ValueError):
        holds = case.holds(number(timed))
    return {True: "valid", False: "invalid", None: "unknown"}[holds]


def prove(case: Case, events: list[Op]) -> list[Verdict]:
    """Return the checker's claims, which the oracle and the verifier must confirm."""
    history = build_history(case, events)
    verdict = case.checker.check(history, Budget(60))
    truth = decide(case, events)
    if "unknown" in (truth, verdict.answer):
        return []
    assert verdict.answer == truth, describe("oracle", history, verdict)
    with suppress(GaveUpError):
        assert verify(history, verdict, case.checker) == [], describe("verifier", history, verdict)
    return list_claims(verdict)


def list_claims(verdict: Verdict) -> list[Verdict]:
    """Split a violation into its anomalies, since each of them must be refuted."""
    return [replace(verdict, parts=(), anomalies=(anomaly,)) for anomaly in verdict.anomalies] or [verdict]


def describe_form(claim: Verdict) -> tuple[str, ...]:
    if not claim.anomalies:
        return claim.checker, *claim.certificate
    [anomaly] = claim.anomalies
    return claim.checker, anomaly.name, anomaly.rule


def find_opposites(random: Random, case: Case, events: list[Op], claim: Verdict, edits: int) -> Iterator[list[Op]]:
    """Yield histories of which the claim is false, each one edit away from a history on which it is confirmed.

    Edits accumulate while the verifier confirms the claim. That removes other anomalies, which would hide its mistakes.
    """
    for _ in range(edits):
        edited = edit_history(random, case, events)
        truth = "unknown" if edited == events else decide(case, edited)
        if truth not in (claim.answer, "unknown"):
            yield edited
        elif truth == claim.answer and is_confirmed(case, build_history(case, edited), claim):
            events = edited


def is_confirmed(case: Case, history: History, claim: Verdict) -> bool:
    with suppress(GaveUpError):
        return not verify(history, claim, case.checker)
    return False


def describe(label: Any, history: History, claim: Verdict) -> str:
    events = [replace(op, time=None) for op in history.events if op.f != FILLER.f]
    parts = [label, history.header, claim.answer, claim.certificate, *claim.anomalies, *events]
    return msgspec.json.Encoder().encode_lines(parts).decode()
