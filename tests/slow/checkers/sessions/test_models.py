"""Session guarantees of every model: against brute force, and on a store whose replicas lag."""

from random import Random

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Causal, Sessions
from splitbrain.checkers.sessions.decision import trace_history
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.history import Header, History
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.comparisons.sessions import compare_model, record_small_history
from tests.support.oracle.guarantees import MR, RYW
from tests.support.oracle.lagging_store import WORKLOADS, LaggingStore
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.verification import verify
from tests.support.torture import some_and_many

each_workload = pytest.mark.parametrize("workload", WORKLOADS)


@pytest.mark.extended
@some_and_many(1_200)
@each_workload
def test_each_model_matches_the_definition(seeds, workload):
    compare_model(seeds, workload)


@each_workload
@pytest.mark.parametrize("values", [0, 5])
def test_sticky_sessions_are_valid(workload, values):
    history = LaggingStore(workload, seed=1, values=values, keys=4).record(200)
    for checker in (Sessions((RYW, MR)), Sessions(), Causal()):
        verdict = checker.check(history, Budget(60))
        assert verdict.answer == "valid"
        assert verify(history, verdict) == []


@each_workload
@pytest.mark.parametrize("values", [0, 5])
def test_sessions_that_move_to_lagging_replicas_are_violations(workload, values):
    history = LaggingStore(workload, seed=1, values=values, keys=4, is_sticky=False, lag=30).record(300)
    verdict = Sessions((RYW, MR)).check(history, Budget(60))
    assert verdict.guarantees == {RYW: "invalid", MR: "invalid"}


@each_workload
def test_the_verifier_refutes_wrong_verdicts(workload):
    """Claim a violation for each valid history, and for each violation the certificate of a weaker guarantee."""
    refuted = set()
    for seed in range(120):
        history = record_small_history(workload, Random(seed))
        verdict = Sessions().check(history, Budget(60))
        weaker = Sessions((MR,)).check(history, Budget(60))
        if weaker.answer != "valid":
            continue
        asked = weaker.certificate["asked"] | {"guarantees": list(verdict.guarantees)}
        if verdict.answer == "valid":
            certificate = {"asked": asked, "accesses": trace_history(history).name.tolist()}
            anomaly = Anomaly(
                "x",
                "+".join(verdict.guarantees),
                "",
                ops=(0,),
                decisive_op=0,
                rule="stale-read",
                certificate=certificate,
            )
            wrong = Verdict("sessions", "invalid", "", anomalies=(anomaly,))
        else:
            guarantees = dict.fromkeys(verdict.guarantees, "valid")
            wrong = msgspec.structs.replace(
                weaker, guarantees=guarantees, certificate=weaker.certificate | {"asked": asked}
            )
        [problem] = verify(history, wrong)
        assert "cannot be read" not in problem
        refuted.add(wrong.answer)
    assert refuted == {"valid", "invalid"}


def test_partial_versions_of_repeated_values_give_verdicts_that_verify():
    """Hiding versions and merging values only adds explanations."""
    answers = set()
    for seed in range(600):
        random = Random(seed)
        events = Replicas(seed).history(most=9, keys=1, versions="global")
        checker = random.choice((Sessions((RYW, MR)), Sessions(), Causal()))
        exact = checker.check(History(Header(model="register"), events), Budget(60))
        blurred = [
            msgspec.structs.replace(
                op,
                value=(op.value or 0) % 3 or None,
                version=None if (op.f == "write" or op.value is None) and random.random() < 0.5 else op.version,
            )
            for op in events
        ]
        history = History(Header(model="register"), blurred)
        verdict = checker.check(history, Budget(60))
        assert verify(history, verdict) == [], seed
        assert (exact.answer, verdict.answer) != ("valid", "invalid"), seed
        answers.add(verdict.answer)
    assert answers >= {"valid", "invalid"}


@pytest.mark.parametrize("workload", ["rw-register", "list-append"])
def test_the_level_causal_implies_the_session_guarantees_even_if_transactions_overlap(workload):
    answers = set()
    for seed in range(150):
        history = LaggingStore(workload, seed, is_sticky=seed % 2, sessions=2, lag=2, errors=0.1).record(8)
        verdict = Transactions("causal").check(history, Budget(60))
        assert verify(history, verdict) == [], seed
        if verdict.answer == "valid":
            assert Causal().check(history, Budget(60)).answer == "valid", seed
        answers.add(verdict.answer)
    assert answers >= {"valid", "invalid"}
