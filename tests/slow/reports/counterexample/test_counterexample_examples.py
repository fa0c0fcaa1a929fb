"""Every example that a counterexample picks is a real violation. Brute force checks this on many small histories."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from splitbrain.reports.counterexample.examples import find_missed_writes
from tests.support.oracle.linearizability import linearizable
from tests.support.oracle.registers import random_events, random_shape
from tests.support.torture import Seeds, some_and_many


def recorded(events: list[Op], header: Header) -> History:
    return History(header, [msgspec.structs.replace(op, index=place) for place, op in enumerate(events)])


@some_and_many(1_500)
@pytest.mark.parametrize(("model", "initial"), [("register", None), ("register", 0), ("cas-register", None)])
def test_a_read_that_missed_an_acknowledged_write_is_not_linearizable(model: str, initial: Any, seeds: Seeds) -> None:
    with_examples = 0
    for seed in seeds:
        random = Random(seed)
        shape = random_shape(random, model == "cas-register", "drop")
        events = random_events(random, shape, initial)
        history = recorded(events, Header(model=model, initial=initial))
        examples = list(find_missed_writes(history, [None], lambda _: 0))
        if examples:
            with_examples += 1
            assert not linearizable(events, initial, "drop"), f"seed {seed}: {examples[0].summary}"
    seeds.note(with_examples)
    assert with_examples / len(seeds) > 0.005, "too few to show anything"
