"""Which operations write, and which family each fault type belongs to."""

import pytest

from splitbrain.history.functions import find_access, is_served, may_write
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.profile import learn_profile

READING = [["r", "x", None]]
WRITING = [["r", "x", None], ["append", "x", 1]]


@pytest.mark.parametrize(
    ("f", "value", "expected"),
    [
        ("read", None, False),
        ("get", None, False),
        ("dequeue", None, True),
        ("acquire", None, True),
        ("txn", READING, False),
        ("txn", WRITING, True),
        ("txn", [["write", "x", 1]], True),
        ("txn", None, True),
    ],
)
def test_only_an_operation_that_may_change_data_is_a_write(f, value, expected):
    assert may_write(Op(process=0, f=f, value=value)) is expected


def test_a_read_only_transaction_shows_no_recovery():
    events = [
        Op(process=NEMESIS, type="ok", f="stop-kill", value={"fault": "kill-1"}, time=0),
        Op(process=0, type="invoke", f="txn", value=READING, time=1),
        Op(process=0, type="ok", f="txn", value=READING, time=10**9),
        Op(process=0, type="invoke", f="txn", value=WRITING, time=2 * 10**9),
        Op(process=0, type="ok", f="txn", value=WRITING, time=3 * 10**9),
    ]
    assert learn_profile(events).recoveries_s == (3.0,)


def test_a_failure_is_served_only_if_the_data_explains_it_for_that_function():
    reasons = {"cas": "mismatch", "dequeue": "empty", "acquire": "held", "transfer": "insufficient", "write": "absent"}
    for f in [*reasons, "read", "custom"]:
        op = Op(f=f)
        for error in [*reasons.values(), "timeout"]:
            served = [is_served(done) for done in (op.ok(), op.fail(error), op.info(error))]
            assert served == [True, error == reasons.get(f), False]


def test_only_a_transaction_that_writes_shows_that_writes_are_available():
    ops = [Op(f="txn", value=READING), Op(f="txn", value=WRITING), Op(f="poll"), Op(f="custom")]
    assert list(map(find_access, ops)) == ["reads", "writes", None, None]
