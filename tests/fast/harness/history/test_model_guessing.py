"""Inferring the model of a history from the names of its operations."""

import pytest

from splitbrain.harness.history.infer_model import model_of


@pytest.mark.parametrize(
    ("functions", "model"),
    [
        ({"read", "write"}, "register"),
        ({"write"}, "register"),
        ({"read", "write", "cas"}, "cas-register"),
        ({"get", "put", "append"}, "kv"),
        ({"dequeue", "enqueue"}, "queue"),
        ({"push", "pop"}, "stack"),
        ({"acquire", "release"}, "mutex"),
        ({"add", "contains"}, "set"),
        ({"increment", "read"}, "counter"),
        ({"txn"}, "transactions"),
        ({"add", "read"}, ""),
        ({"read"}, ""),
        ({"write", "dance"}, ""),
        (set(), ""),
    ],
)
def test_the_model_is_inferred_only_if_the_operations_are_unambiguous(functions, model):
    assert model_of(functions) == model
