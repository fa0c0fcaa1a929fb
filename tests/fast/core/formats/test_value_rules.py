"""The values that a model accepts, each beside similar ones that it rejects."""

import pytest

from splitbrain.formats.validate import EventCheck
from splitbrain.history import Header


@pytest.mark.parametrize(
    ("event", "accepted", "rejected"),
    [
        ("register invoke cas", [[1, 2]], [[1], [1, 2, 3], "ab"]),
        ("counter invoke add", [1, -0.5], [True, "1", None]),
        ("counter ok read", [0, None], [False, "1"]),
        ("set ok contains", [False], [0, None]),
        ("set ok read", [[], None], ["ab", {}]),
        ("fenced-lock ok acquire", [0], [True, 1.5, None]),
        ("watch invoke read-at", [1], [0, True]),
        ("kafka invoke commit", [{"k": 0}], [{"k": None}, ["k"]]),
        ("kafka invoke subscribe", [["k"], {"k": 0}, {"k": None}], [{"k": 1}, [1]]),
        ("transactions invoke txn", [[["r", 1], ["rr", [1, 2], None]]], [[["w", 1]], [["x", 1, 2]], [[]], ["r12"]]),
        ("transactions ok txn", [[["rr", ["a", "b"], {}]]], [[["rr", [1, 2], rows]] for rows in (None, [])]),
        ("transactions ok txn", [[["rr", [1, 2], {}]]], [[["rr", keys, {}]] for keys in ([1], [1, "b"], [0.5, 1.5])]),
        ("transactions ok txn", [[["rp", [">", 1], {}]]], [[["rp", test, {}]] for test in (["~", 1], [">", "1"])]),
        ("multi-register ok txn", [[["read", 1, 2]]], [[["read", 1]], [["rr", [1, 2], {}]]]),
    ],
)
def test_a_value_must_have_the_shape_of_its_function(event, accepted, rejected):
    model, event_type, f = event.split()
    check = EventCheck(Header(model=model), str)
    assert [value for value in accepted + rejected if check.describe_problem(event_type, f, value)] == rejected
