"""Session guarantees of every model: against brute force, and on a store whose replicas lag."""

from random import Random

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Causal, Sessions
from splitbrain.checkers.sessions.decision import trace_history
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.comparisons.sessions import compare_model, record_small_history
from tests.support.oracle.guarantees import MR, RYW
from tests.support.oracle.lagging_store import WORKLOADS, LaggingStore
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
                "x", "+".join(verdict.guarantees), "", ops=(0,), culprit=0, rule="stale-read", certificate=certificate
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
