"""The register's streaming checker, beyond its comparison with the oracle."""

from splitbrain.checkers.streaming import StreamingRegister
from splitbrain.harness.history import Header
from splitbrain.harness.history.op import Op


def anomalies_after_two_swaps(second_answer):
    checker = StreamingRegister(Header(model="cas-register", fail_cas="returned"))
    for process, answer in enumerate((True, second_answer)):
        checker.event(Op(index=2 * process, process=process, f="cas", key="k", value=[None, process]))
        checker.event(Op(index=2 * process + 1, process=process, type="ok", f="cas", key="k", value=answer))
    return checker.anomalies


def test_a_compare_and_set_that_answers_false_has_replaced_nothing():
    assert anomalies_after_two_swaps(second_answer=True)
    assert not anomalies_after_two_swaps(second_answer=False)
