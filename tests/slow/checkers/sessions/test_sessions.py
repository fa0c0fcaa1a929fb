"""Session guarantees against their definition, on small random histories; every verdict is verified."""

from collections import Counter
from random import Random

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Causal, CausalConvergent, Definition, Pram, Sessions, exact, likely_order
from splitbrain.checkers.sessions.definition import Rules
from splitbrain.checkers.sessions.trace import build_trace
from splitbrain.history.op import Op
from splitbrain.verdicts.verdict import flatten_verdicts
from tests.support.comparisons.sessions import ORDERS, Case, compare, compare_guarantees
from tests.support.oracle import guarantees as oracle
from tests.support.oracle.corrupt_certificates import corrupted
from tests.support.oracle.guarantees import MR, RYW, SUBSETS
from tests.support.oracle.medium_histories import medium_history
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.verification import verify
from tests.support.torture import many, some_and_many

ALL_GUARANTEES = SUBSETS[-1]
# The words of certificates, from which a corrupted one samples.
WORDS = ("own-write", "earlier-read", "earlier-write", "read-before", "returned", "sees", "real-time", "version")
WORDS += ("session", "initial", "versions", "order", "orders", "closure", "convergent", "weak", *ALL_GUARANTEES)


def make_per_key_events(seed, operations=14):
    """Events of a store that keeps its guarantees for each key alone: one may be new and another old."""
    random = Random(seed)
    events = []
    log = {"a": [None], "b": [None]}
    seen = Counter()  # (process, key): the position in the key's log that the process has reached
    for number in range(operations):
        process = random.randrange(3)
        key = random.choice("ab")
        f = random.choice(("write", "read", "read", "read"))
        argument = None
        if f == "write":
            argument = number
            log[key].append(number)
        if f == "write" or random.random() < 0.5:
            seen[process, key] = len(log[key]) - 1
        result = log[key][seen[process, key]]
        call = Op(index=2 * number, process=process, type="invoke", f=f, key=key, value=argument)
        events += [call, msgspec.structs.replace(call, index=call.index + 1, type="ok", value=result)]
    return events


def make_case(seed):
    """Return a random case. Every second one comes from the store that treats each key by itself."""
    if seed % 2:
        return Case(seed, events=make_per_key_events(seed))
    return Case(seed)


@pytest.mark.extended
@pytest.mark.parametrize("subset", SUBSETS, ids="+".join)
def test_every_combination_of_guarantees_matches_its_definition(subset):
    compare(range(400), subset)


@many(least=5000)
@pytest.mark.parametrize("versions", ["none", "global"])
def test_many_histories_match_the_definition(seeds, versions):
    compare_guarantees(seeds, versions)


def test_the_oracle_needs_only_the_smallest_set_that_each_read_sees():
    answers = Counter()
    for seed in range(400):
        events = Replicas(seed).history(4, 2)
        for subset in SUBSETS[seed % 4 :: 4]:
            answer = oracle.holds_by_all_sets(events, subset)
            assert oracle.holds(events, subset, "convergent") == answer, (seed, subset)
            answers[answer] += 1
    assert min(answers.values()) > 20


@pytest.mark.extended
def test_a_verdict_lists_the_smallest_violated_sets():
    sizes = Counter()
    for seed in range(700):
        case = make_case(seed)
        case.definition = Definition(case.definition.order)  # key by key, a single guarantee is violated nearly always
        if not case.usable or case.holds(ALL_GUARANTEES):
            continue
        verdict = case.check(ALL_GUARANTEES)
        named = {part.checker: part.answer for part in verdict.parts}
        broken = [subset for subset in SUBSETS if not case.holds(subset)]
        smallest = [subset for subset in broken if len(subset) == len(broken[0])]
        if all((single,) in broken for single in ALL_GUARANTEES):  # no guarantee is needed for that
            assert set(named.values()) == {"invalid"}, seed
        else:
            combinations = {"+".join(subset) for subset in smallest if len(subset) > 1}
            assert {name for name in named if "+" in name} == combinations, seed
            for guarantee in ALL_GUARANTEES:
                assert (named[guarantee] == "invalid") == any(guarantee in subset for subset in smallest), seed
        sizes[len(broken[0])] += 1
    assert min(sizes[1], sizes[2]) > 10, sizes


@pytest.mark.extended
def test_per_key_mode_equals_checking_each_key_alone():
    answers = Counter()
    for seed in range(300):
        case = make_case(seed)
        case.definition = Definition(ORDERS[seed % 4], per_key=True)
        if case.usable:
            asked = SUBSETS[-1 - seed % 5]
            holds = case.holds(asked)
            assert case.check(asked).answer == ("valid" if holds else "invalid"), (seed, asked)
            answers[holds] += 1
    assert min(answers.values()) > 20, answers


@pytest.mark.extended
@some_and_many(60)
def test_verdicts_on_longer_histories_are_confirmed(seeds):
    counts = Counter()
    for seed in seeds:
        history = medium_history(seed)
        random = Random(seed)
        definition = Definition(random.choice(ORDERS), random.random() < 0.2)
        for checker in (Sessions(random.choice(SUBSETS), definition), Sessions(), Causal(), CausalConvergent(), Pram()):
            verdict = checker.check(history, Budget(60))
            assert verify(history, verdict) == [], (seed, checker)
            counts[checker.info.name, verdict.answer, verdict.certificate.get("by")] += 1
    seeds.note(sum(count for (_, answer, _), count in counts.items() if answer == "invalid"), counts.total())
    for expected in (("sessions", "valid", "order"), ("sessions", "invalid", None), ("causal", "valid", "closure")):
        assert counts[expected] > len(seeds) / 50, (expected, counts)
    assert counts["pram", "valid", "orders"]


@pytest.mark.extended
def test_the_fast_path_finds_the_same_stale_reads_as_the_exact_check():
    counts = Counter()
    for seed in range(400):
        for history in (Case(seed).history, medium_history(seed)):
            trace = build_trace(history)
            definition = Definition(ORDERS[seed % 4]).adapt_to(history.header)
            if not len(trace):
                continue
            for asked in ((RYW,), (MR,), (RYW, MR)):
                rules = Rules.of(asked, definition)
                stale = exact.check(trace, rules, lambda: False, cycles_max=1).stale
                assert likely_order.find_stale_reads(trace, rules).tolist() == sorted(stale), (seed, asked)
                counts[bool(stale)] += 1
    assert min(counts.values()) > 200


@pytest.mark.extended
@some_and_many(600)
def test_a_corrupted_certificate_is_confirmed_only_if_its_claim_is_true(seeds):
    counts = Counter()
    for seed in seeds:
        case = Case(seed, most=6)
        random = Random(seed)
        if not case.usable:
            continue
        verdict = case.check(random.choice(SUBSETS))
        count = len(case.history.events)
        for part in flatten_verdicts([verdict]):
            if part.certificate:
                forged = msgspec.structs.replace(part, certificate=corrupted(random, part.certificate, count, WORDS))
                counts[verify_forgery(case, forged, forged.certificate, holds=True, seed=seed)] += 1
            for anomaly in part.anomalies[:1]:
                changed = msgspec.structs.replace(
                    anomaly, certificate=corrupted(random, anomaly.certificate, count, WORDS)
                )
                forged = msgspec.structs.replace(part, anomalies=(changed,))
                counts[verify_forgery(case, forged, changed.certificate, holds=False, seed=seed)] += 1
    assert counts["refused"] > 0.3 * counts.total(), counts


def verify_forgery(case, verdict, certificate, holds, seed):
    """Return "refused" if the verifier rejects a forged verdict. Otherwise assert that the verdict's claim is true."""
    if verify(case.history, verdict, Sessions()):
        return "refused"
    asked = certificate["asked"]
    definition = {"order": asked["order"], "per_key": asked["per_key"], "versions": case.versions, "timed": case.timed}
    assert oracle.holds(case.history.events, tuple(asked["guarantees"]), **definition) == holds, (seed, verdict)
    return "stands"
