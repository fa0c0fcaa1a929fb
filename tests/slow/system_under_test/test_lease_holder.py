"""The application of `etcd-lock`, against an etcd in memory and a clock that does not wait."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from splitbrain.harness.products import Refused
from splitbrain.interfaces.product_protocol import Address
from splitbrain.system_under_test import lease_holder
from splitbrain.system_under_test.etcd_holders import HolderStore
from splitbrain.system_under_test.lease_holder import Holder, RefusedError, Tenure


class FakeEtcd:
    def __init__(self):
        self.rows = {}
        self.revision = 0

    def get(self, key):
        return self.rows.get(key, (None, 0))

    def put(self, values, revisions):
        if any(self.get(key)[1] != revision for key, revision in revisions.items()):
            return 0
        self.revision += 1
        self.rows |= {key: (value, self.revision) for key, value in values.items()}
        return self.revision


class FakeClock:
    def sleep(self, seconds):
        """Take no time."""


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(lease_holder, "time", FakeClock())
    return lease_holder.time


def make_holder(is_fenced):
    holder = Holder(FakeEtcd(), is_fenced)
    holder.tenure = Tenure("lock/1", holder.etcd.put({"lock/1": None}, {}))
    return holder


def try_increment(holder):
    try:
        return holder.increment("k", 1)
    except RefusedError as error:
        return str(error)


@pytest.mark.parametrize(("is_fenced", "answer"), [(False, 1), (True, "fenced off")])
def test_a_lock_that_expires_during_the_work_stops_only_a_fenced_write(clock, is_fenced, answer):
    holder = make_holder(is_fenced)
    clock.sleep = lambda _: holder.etcd.rows.pop("lock/1")
    assert try_increment(holder) == answer


def test_a_write_without_a_response_is_indeterminate_for_the_client_and_releases_the_lock(clock):
    def time_out(values, revisions):
        raise TimeoutError("etcd is silent")

    with (
        lease_holder.HolderServer(("127.0.0.1", 0), lease_holder.HolderRequestHandler) as server,
        ThreadPoolExecutor(1) as threads,
    ):
        server.holder = make_holder(is_fenced=True)
        server.daemon_threads = False  # closing the server joins its handler
        server.timeout = 120
        threads.submit(server.handle_request)
        store = HolderStore(Address("n1", "127.0.0.1", {"client": 1, "holder": server.server_address[1]}), 60)
        with closing(store.holder):
            assert store.increment("k", 5) == 5
            server.holder.etcd.put = time_out
            with pytest.raises(OSError, match="etcd is silent"):
                store.increment("k", 1)
            with pytest.raises(Refused, match="not the holder"):
                store.increment("k", 1)
