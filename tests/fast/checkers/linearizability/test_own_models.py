"""A user's model is judged by its own declaration, whatever its name."""

from dataclasses import replace

from splitbrain.checkers.datatypes.models import IMPOSSIBLE, model
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op


def test_a_model_with_the_name_of_a_built_in_one_does_not_get_its_fast_rule():
    queue = model("queue")

    def step(state, call):
        return IMPOSSIBLE if state and call.f == "enqueue" else queue.step(state, call)

    holds_one = replace(queue, step=step, removes="")
    events = [Op(index, index, 0, ("invoke", "ok")[index % 2], "enqueue", "k", index // 2) for index in range(4)]
    history = History(Header(splitbrain=1, model="queue"), events)
    built_in = Linearizability(queue).check(history, Budget(10))
    assert (built_in.answer, built_in.counts["keys_searched"]) == ("valid", 0)
    assert Linearizability(holds_one).check(history, Budget(10)).answer == "invalid"
