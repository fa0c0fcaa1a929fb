"""Who holds a lock, according to the responses that clients got."""

from __future__ import annotations

from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.holders import Holders


def holder_after(*events: Op) -> str | None:
    holders = Holders(lambda process: f"n{process % 3 + 1}")
    for op in events:
        holders.event(op)
    return holders.node()


def acquired(process: int, key: str, node: str | None = None) -> Op:
    return Op(process=process, type="ok", f="acquire", key=key, value=1, node=node)


def released(process: int, key: str, type_: str = "ok") -> Op:
    return Op(process=process, type=type_, f="release", key=key, value=1, node="n1")  # type: ignore[arg-type]  # one of few names


def test_the_node_of_a_holder_is_the_one_that_responded_or_else_its_home() -> None:
    assert holder_after() is None
    assert holder_after(acquired(4, "k", "n3")) == "n3"
    assert holder_after(acquired(4, "k")) == "n2"


def test_only_a_successful_acquire_holds_the_lock() -> None:
    pending = Op(process=0, f="acquire", key="k", node="n1")
    refused = Op(process=0, type="fail", f="acquire", key="k", node="n1")
    indeterminate = Op(process=0, type="info", f="acquire", key="k", node="n1")
    nemesis = Op(process=NEMESIS, type="ok", f="acquire", key="k", node="n1")
    assert holder_after(pending, refused, indeterminate, nemesis) is None


def test_a_lock_is_held_until_its_release_succeeds_or_may_have() -> None:
    taken = acquired(0, "k", "n1")
    assert holder_after(taken, Op(process=0, f="release", key="k")) == "n1"
    assert holder_after(taken, released(1, "k", "fail")) == "n1"
    assert holder_after(taken, released(0, "k")) is None
    assert holder_after(taken, released(0, "k", "info")) is None


def test_of_several_locks_the_one_granted_last_counts() -> None:
    first = acquired(0, "a", "n1")
    second = acquired(1, "b", "n2")
    assert holder_after(first, second) == "n2"
    assert holder_after(first, second, released(1, "b")) == "n1"
    assert holder_after(first, second, acquired(2, "a", "n3")) == "n3"
