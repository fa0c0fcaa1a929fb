"""A user's model is checked by its own declaration, whatever its name."""

from dataclasses import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.models import IMPOSSIBLE, model
from splitbrain.history import Header, History
from splitbrain.history.op import Op


def test_a_model_with_the_name_of_a_built_in_one_does_not_get_its_fast_rule():
    queue = model("queue")

    def step(state, call):
        return IMPOSSIBLE if state and call.f == "enqueue" else queue.step(state, call)

    holds_one = replace(queue, step=step, removes="", fast_rule=None)
    events = [
        Op(index=0, time=0, process=0, type="invoke", f="enqueue", key="k", value=0),
        Op(index=1, time=1, process=0, type="ok", f="enqueue", key="k", value=0),
        Op(index=2, time=2, process=0, type="invoke", f="enqueue", key="k", value=1),
        Op(index=3, time=3, process=0, type="ok", f="enqueue", key="k", value=1),
    ]
    history = History(Header(splitbrain=1, model="queue"), events)
    built_in = Linearizability(queue).check(history, Budget(10))
    assert built_in.answer == "valid"
    assert built_in.counts["keys_searched"] == 0
    assert Linearizability(holds_one).check(history, Budget(10)).answer == "invalid"
