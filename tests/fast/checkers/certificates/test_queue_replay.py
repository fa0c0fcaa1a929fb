"""The verifier replays a queue or a stack in place. It must accept exactly the orders that the model's step accepts."""

from dataclasses import replace
from itertools import permutations, product

import pytest

from splitbrain.checkers.certificates.objects import verify_objects
from splitbrain.checkers.models.collections import QUEUE, STACK
from splitbrain.verdicts.verdict import Verdict
from tests.support.synthetic_histories import Script


def record_concurrent_calls(model, calls, initial):
    """Return a history in which all calls overlap. Call number n begins at event n."""
    script = Script(model=model.name, initial=initial)
    for process, (f, argument, _) in enumerate(calls):
        script.event(process, "invoke", f, argument)
    for process, (f, _, result) in enumerate(calls):
        script.event(process, "ok", f, result)
    return script.history()


def confirms(model, history, order):
    certificate = {"keys": [{"key": "k", "order": list(order)}]}
    verdict = Verdict(checker="linearizability", answer="valid", certificate=certificate)
    return not any(check() for check in verify_objects(history, verdict, model))


@pytest.mark.parametrize("model", [QUEUE, STACK], ids=["queue", "stack"])
@pytest.mark.parametrize("initial", [None, [3]])
def test_the_replay_in_place_agrees_with_the_models_own_step(model, initial):
    put, take = model.fs
    copying = replace(model, removes="")
    answers = set()
    for first, second in product([None, 1, 2, 3], repeat=2):
        calls = [(put, 1, 1), (put, 2, 2), (take, None, first), (take, None, second)]
        history = record_concurrent_calls(model, calls, initial)
        for order in permutations(range(4)):
            answer = confirms(model, history, order)
            assert answer == confirms(copying, history, order), (calls, order)
            answers.add(answer)
    assert answers == {True, False}


@pytest.mark.parametrize("model", [QUEUE, STACK], ids=["queue", "stack"])
def test_a_step_never_copies_more_than_one_element(model):
    lengths = []

    def step(state, call):
        lengths.append(len(state))
        return model.step(state, call)

    put, take = model.fs
    values = list(range(50))
    leaving = values if model.removes == "oldest" else reversed(values)
    calls = [(put, value, value) for value in values] + [(take, None, value) for value in leaving]
    history = record_concurrent_calls(model, calls, None)
    assert confirms(replace(model, step=step), history, range(100))
    assert max(lengths) == 1
