"""A client renews its lease through any member that responds, and marks it as lapsed if none does in time."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.system_under_test import etcd_leases

ALIVE: dict[str, Any] = {"result": {"TTL": "2"}}
GONE: dict[str, Any] = {"result": {}}


def run_keep_alive(
    monkeypatch: pytest.MonkeyPatch, answer: Callable[[str, int], Any]
) -> tuple[etcd_leases.Lease, list[str]]:
    """Return the finished lease and the members tried. `answer` gets the member and the request number."""
    asked: list[str] = []

    def send_request(member: str, path: str, **_: Any) -> Any:
        if path == "lease/grant":
            return None
        asked.append(member)
        return answer(member, len(asked))

    # Time passes only while the lease sleeps.
    slept_s: list[float] = []
    clock = SimpleNamespace(sleep_s=slept_s.append, monotonic_ns=lambda: int(sum(slept_s) * 1e9))
    monkeypatch.setattr(etcd_leases, "clock", clock)
    monkeypatch.setattr(etcd_leases, "send_request", send_request)
    monkeypatch.setattr(etcd_leases.sb, "open_http", lambda node, _: node)
    # The renewal loop runs in this thread, so the constructor returns only when the lease has ended.
    monkeypatch.setattr(
        etcd_leases, "Thread", lambda target, args, daemon: SimpleNamespace(start=lambda: target(*args))
    )
    return etcd_leases.Lease(["n1", "n2"]), asked  # type: ignore[list-item]  # names stand for nodes


def test_another_member_is_tried_when_one_does_not_respond(monkeypatch: pytest.MonkeyPatch) -> None:
    def answer(member: str, count: int) -> Any:
        if member == "n1" and count > 3:
            raise TimeoutError
        if count < 8:
            return ALIVE
        return GONE

    lease, asked = run_keep_alive(monkeypatch, answer)
    assert asked == ["n1"] * 4 + ["n2"] * 4
    assert not lease.is_lapsed, "every renewal came in time, so the cluster lost the lease"


def test_a_lease_that_is_not_renewed_in_time_is_marked_as_lapsed(monkeypatch: pytest.MonkeyPatch) -> None:
    def answer(member: str, count: int) -> Any:
        raise TimeoutError

    lease, asked = run_keep_alive(monkeypatch, answer)
    assert lease.is_lapsed
    assert set(asked) == {"n1", "n2"}


@pytest.mark.parametrize(("late_answer", "is_lapsed"), [(ALIVE, False), (GONE, True)])
def test_a_late_renewal_counts_if_a_member_confirms_it(
    monkeypatch: pytest.MonkeyPatch, late_answer: Any, is_lapsed: bool
) -> None:
    answers = iter([{"error": "no leader"}] * 100 + [late_answer, GONE])
    lease, _ = run_keep_alive(monkeypatch, lambda member, count: next(answers))
    assert lease.is_lapsed is is_lapsed
