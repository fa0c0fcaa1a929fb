"""The application of `kube-controller` and `etcd-lock`, against an etcd in memory and a clock that tests move."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from splitbrain.harness.interfaces.product_protocol import Address
from splitbrain.harness.products import Refused
from splitbrain.system_under_test import lease_holder
from splitbrain.system_under_test.etcd_holders import HolderStore
from splitbrain.system_under_test.lease_holder import LEASE_DURATION_S, Controller, LockHolder, RefusedError, Tenure


class FakeEtcd:
    def __init__(self):
        self.rows, self.revision = {}, 0

    def get(self, key):
        return self.rows.get(key, (None, 0))

    def put(self, values, revisions):
        if any(self.get(key)[1] != revision for key, revision in revisions.items()):
            return 0
        self.revision += 1
        self.rows |= {key: (value, self.revision) for key, value in values.items()}
        return self.revision


class FakeClock:
    now_s = 100.0

    def monotonic(self):
        return self.now_s

    time = monotonic

    def sleep(self, seconds):
        self.now_s += seconds


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(lease_holder, "time", FakeClock())
    return lease_holder.time


def elect(is_fenced):
    """Return a leader, and a candidate that has seen its record."""
    etcd = FakeEtcd()
    leader, candidate = Controller("n1", etcd, is_fenced), Controller("n2", etcd, is_fenced)
    leader.tenure = leader.acquire()
    assert leader.tenure and candidate.acquire() is None
    return leader, candidate


def try_increment(holder):
    try:
        return holder.increment("k", 1)
    except RefusedError as error:
        return str(error)


def test_a_leader_that_renews_keeps_its_lease_and_its_token(clock):
    leader, candidate = elect(is_fenced=True)
    for number in (1, 2, 3):
        clock.sleep(LEASE_DURATION_S - 0.1)
        assert candidate.acquire() is None
        assert leader.renew()
        assert (try_increment(leader), try_increment(candidate)) == (number, "not the holder")


@pytest.mark.parametrize(("is_fenced", "late_answer"), [(False, 2), (True, "fenced off")])
def test_a_replaced_leader_repeats_a_number_unless_it_is_fenced(clock, is_fenced, late_answer):
    old, new = elect(is_fenced)
    assert try_increment(old) == 1
    clock.sleep(LEASE_DURATION_S)
    new.tenure = new.acquire()
    assert new.etcd.get("lease")[0]["leaderTransitions"] == 1
    assert (try_increment(new), try_increment(old)) == (2, late_answer)
    assert not old.renew()


@pytest.mark.parametrize(("is_fenced", "answer"), [(False, 1), (True, "fenced off")])
def test_a_lock_that_expires_during_the_work_stops_only_a_fenced_write(clock, is_fenced, answer):
    holder = LockHolder("n1", FakeEtcd(), is_fenced)
    holder.tenure = Tenure("lock/1", holder.etcd.put({"lock/1": None}, {}))
    clock.sleep = lambda _: holder.etcd.rows.pop("lock/1")
    assert try_increment(holder) == answer


def test_a_write_without_an_answer_is_indeterminate_for_the_client_and_ends_the_tenure(clock):
    def time_out(values, revisions):
        raise TimeoutError("etcd is silent")

    with lease_holder.Server(("127.0.0.1", 0), lease_holder.Handler) as server, ThreadPoolExecutor(1) as threads:
        server.holder, _ = elect(is_fenced=True)
        server.daemon_threads, server.timeout = False, 120  # closing the server joins its handler
        threads.submit(server.handle_request)
        store = HolderStore(Address("n1", "127.0.0.1", {"client": 1, "holder": server.server_address[1]}), 60)
        with closing(store.holder):
            assert store.increment("k", 5) == 5
            server.holder.etcd.put = time_out
            with pytest.raises(OSError, match="etcd is silent"):
                store.increment("k", 1)
            with pytest.raises(Refused, match="not the holder"):
                store.increment("k", 1)
