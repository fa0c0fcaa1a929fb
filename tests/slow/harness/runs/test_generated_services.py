"""Whole runs against generated services whose recovery time is known."""

import random
from collections import Counter
from dataclasses import dataclass, replace

import pytest

from splitbrain.harness.health.outages import measure_resolution_s
from splitbrain.harness.runs.unrecorded import FIRST_PROCESS
from splitbrain.history.op import Op
from splitbrain.history.reasons import find_reason
from splitbrain.interfaces.lifecycle import Lifecycle
from tests.support.scripted_service import HANGS, NEVER, NODES, Service, run_service

WORDS = ["aborted", "timeout", "mismatch", "held", "table not found", "serialization failed", "client", "40001", "pear"]
PARTIAL_OVERRUN_S = 20
"""The stated resolution is for requests that all fail. Generated partial outages exceed their limit by this much."""
KEY_FAILURES_MIN = 20
"""Only the workload sees one key recover late, so the resolution for that is a number of requests of one
function."""


@dataclass(frozen=True)
class Case:
    """After the heal, a `share` of the matching requests fails from `from_s` until `until_s`."""

    seed: int
    latency_s: float
    rate: float
    concurrency: int
    steady_errors: float
    only_leader_serves: bool
    limit_s: float
    nodes: tuple[str, ...]
    functions: tuple[str, ...]
    has_one_key: bool
    share: float
    error: str
    from_s: float
    until_s: float
    declares_leader: bool
    fault_s: float = 10.0
    has_witness: bool = False
    ends_at_heal: bool = False


def generate(seed):
    dice = random.Random(seed)
    limit_s = dice.choice([1, 2, 5])
    only_leader_serves = dice.random() < 0.2
    has_one_key = dice.random() < 0.1
    share = 1 if has_one_key else dice.choice([1, 1, 0.8])
    overrun_s = PARTIAL_OVERRUN_S if has_one_key or share < 1 else dice.uniform(0, 15)
    until_s = dice.choice([0, dice.uniform(0, limit_s), limit_s + overrun_s, NEVER])
    delay_s = limit_s + 2 if limit_s < until_s and dice.random() < 0.2 else 0
    return Case(
        seed=seed,
        latency_s=dice.choice([0.002, 0.002, 0.02, 0.2, 1.2]),
        rate=dice.choice([5.0, 15.0, 30.0, 60.0]),
        concurrency=dice.choice([3, 6, 9]),
        steady_errors=dice.choice([0, 0, 0.05, 0.3]),
        only_leader_serves=only_leader_serves,
        limit_s=limit_s,
        nodes=NODES if only_leader_serves or has_one_key else tuple(dice.sample(NODES, dice.randint(1, 3))),
        functions=dice.choice([("read",), ("write", "cas"), ("read", "write", "cas")]),
        has_one_key=has_one_key,
        share=share,
        error=dice.choice(["unavailable", "aborted", "http-409", HANGS]),
        from_s=delay_s,
        until_s=until_s + (2 if delay_s else 0),
        declares_leader=only_leader_serves,
    )


def generate_with_short_baseline(seed):
    """An early fault, or too few clients, may hide which nodes have to serve. The workload may also end early."""
    case = generate(seed)
    dice = random.Random(f"baseline {seed}")
    return replace(
        case,
        concurrency=dice.choice([1, 2, 3]),
        fault_s=dice.choice([0.05, 0.3, 2.0, 5.0]),
        has_witness=not case.only_leader_serves and case.nodes != ("n2",) and dice.random() < 0.2,
        declares_leader=False,
        ends_at_heal=not (case.from_s or case.has_one_key) and dice.random() < 0.4,
    )


def run_case(case, directory):
    dice = random.Random(case.seed)
    keys = []

    def find_error(op, node, seconds):
        if seconds >= case.from_s and not keys and op.process < FIRST_PROCESS and op.key[0] == "k":  # it is in use
            keys.append(op.key)
        if case.only_leader_serves and node != ("n1" if seconds < 0 else "n2"):
            return "not-leader"
        if case.has_witness and node == "n2":
            return "witness"
        matches = op.f in case.functions and node in case.nodes and (not case.has_one_key or op.key in keys)
        if matches and case.from_s <= seconds < case.until_s and dice.random() < case.share:
            return case.error
        return dice.random() < case.steady_errors and "busy"

    lifecycle = Lifecycle(recover_s=case.limit_s)
    service = Service(find_error, lifecycle, latency_s=case.latency_s, only_leader_answers=case.declares_leader)
    after_s = 3 + case.limit_s + (10 if case.until_s == NEVER else case.until_s)
    fields = {"seed": case.seed, "rate": case.rate, "concurrency": case.concurrency}
    return run_service(
        service, directory, kills_s=(case.fault_s,), after_s=0 if case.ends_at_heal else after_s, **fields
    )


def grade(case, finished):
    outcome = finished.result.outcome
    overrun_s = case.until_s - max(case.limit_s, case.from_s)
    if outcome == "violation":
        return "right" if overrun_s > 0 else "wrong"
    if outcome == "valid" and overrun_s > 0:
        failures = Counter(op.f for op in finished.history.events if op.error == case.error.replace(HANGS, "timeout"))
        if case.has_one_key and overrun_s < NEVER and max(failures.values(), default=0) < KEY_FAILURES_MIN:
            return "below the resolution"
        return (
            "below the resolution" if overrun_s <= max(map(measure_resolution_s, finished.servers.series)) else "wrong"
        )
    return "right" if outcome == "valid" else outcome


@pytest.mark.parametrize(
    ("generator", "seeds", "verdict_share"),
    [
        (generate, range(40), 0.75),
        (generate_with_short_baseline, range(20), 0.3),
        pytest.param(generate, range(10_000, 11_000), 0.9, marks=pytest.mark.torture),
        pytest.param(generate_with_short_baseline, range(10_000, 10_300), 0.3, marks=pytest.mark.torture),
    ],
)
def test_no_generated_service_gets_a_wrong_verdict(tmp_path, generator, seeds, verdict_share):
    cases = [generator(seed) for seed in seeds]
    grades = {case: grade(case, run_case(case, tmp_path / str(case.seed))) for case in cases}
    counts = Counter(grades.values())
    print(dict(counts))
    assert [case for case in cases if grades[case] in ("wrong", "harness")] == []
    assert counts["right"] + counts["below the resolution"] >= verdict_share * len(cases)


@pytest.mark.parametrize("seed", range(12))
def test_the_text_of_errors_changes_no_outcome(tmp_path, monkeypatch, seed):
    def summarize(finished):
        result = finished.result
        return result.outcome, [each.name for each in finished.anomalies()], {gap.rule for gap in result.gaps}

    def complete(op, type_, value, version, node, error):
        if error and op.is_client():
            error = f"{find_reason(error) or ' '.join(dice.sample(WORDS, 2))}: {' '.join(dice.sample(WORDS, 3))}"
        return original(op, type_, value, version, node, error)

    expected = summarize(run_case(generate(seed), tmp_path / "original"))
    dice = random.Random(seed)
    original = Op._complete
    monkeypatch.setattr(Op, "_complete", complete)
    assert summarize(run_case(generate(seed), tmp_path / "reworded")) == expected
