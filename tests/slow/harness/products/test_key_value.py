"""The client of key-value products: what it builds from get and put, and what it concludes from errors.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import threading
import time

import pytest

from splitbrain.history.op import Op
from tests.support.key_value_product import Table, invoke_all


@pytest.mark.parametrize(("f", "method", "outcome"), [("read", "get", "fail"), ("write", "put", "info")])
@pytest.mark.real_time
def test_a_node_that_does_not_respond_costs_one_deadline_and_does_not_hold_up_the_next_operation(
    f: str, method: str, outcome: str
) -> None:
    table = Table()
    released = threading.Event()
    table.failures[method] = [lambda: released.wait(20)]
    began = time.monotonic()
    try:
        answer, after = invoke_all(table, Op(f=f, key="k", value=1), Op(f="read", key="other"), timeout_s=1.0)
    finally:
        released.set()
    assert answer.type == outcome
    assert answer.error == "timeout"
    assert after.type == "ok"
    assert time.monotonic() - began < 10
