"""The mix of steps in the workload `ranges`."""

from collections import Counter

import pytest

from splitbrain.randomness.streams import Random
from splitbrain.workloads.ranges import RangeOps


def test_each_type_of_step_gets_the_share_that_its_option_sets():
    generator = RangeOps(keys=3, steps=1, reads=0.6, predicates=0.25, deletes=0.1, values=4)
    random = Random(1)
    steps = [generator._sample_micro_op(random) for _ in range(4000)]
    counts = Counter("delete" if f == "w" and value is None else f for f, _, value in steps)
    shares = {name: count / len(steps) for name, count in counts.items()}
    assert shares == pytest.approx({"rr": 0.45, "rp": 0.15, "w": 0.36, "delete": 0.04}, abs=0.025)
    assert {value for f, _, value in steps if f == "w"} == {None, 1, 2, 3, 4}
