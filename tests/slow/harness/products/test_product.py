"""The base class of products: versions, readiness and leader detection."""

from __future__ import annotations

import asyncio
import gc
import logging
import threading
import warnings
from pathlib import Path
from types import MappingProxyType
from typing import Any

import pytest

from splitbrain.base import registry
from splitbrain.base.errors import PlanError, SetupError
from splitbrain.harness.products import Status, System, apt, go_module
from splitbrain.harness.runs.client_logs import logging_to
from splitbrain.interfaces.product_protocol import Address, Image, Members
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.system_under_test.etcd import SYSTEM as ETCD
from splitbrain.system_under_test.kafka import Kafka
from splitbrain.system_under_test.leader_follower.system import SYSTEM as STORE
from tests.support.clusters import ClusterAt

pytestmark = pytest.mark.real_time


@pytest.fixture(autouse=True)
def long_status_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """`status` runs on a thread, which may start late on a busy machine."""
    monkeypatch.setattr("splitbrain.interfaces.system.STATUS_S", 120)


class FakeProduct(System):
    """Its nodes report the given statuses."""

    name = "told"
    ports = MappingProxyType({"client": 1})
    versions = MappingProxyType({"3.4.23": apt("a"), "3.5.9": apt("b"), "3.5.16": apt("c")})

    def __init__(self, **statuses: Status | Exception) -> None:
        self.reports = statuses
        self.prepared = 0

    def status(self, node: Any) -> Status:
        result = self.reports[node.name]
        if isinstance(result, Exception):
            raise result
        return result

    async def prepare(self, cluster: Members, options: Any) -> None:
        self.prepared += 1


def cluster(product: FakeProduct, exited: str | None = None) -> Any:
    async def why(_node: str) -> str | None:
        return exited

    members = Members(tuple(Address(name, name, {"client": 1}) for name in product.reports))
    return ClusterAt({name: (name, 1) for name in product.reports}, members=members, exited=why)


LEADS = Status(is_leader=True, term=3)
FOLLOWS = Status(is_leader=False, term=3)


def test_a_version_prefix_selects_the_newest_match() -> None:
    assert [FakeProduct().at(version).version for version in ("3.4", "3.5", "3", "3.5.9")] == [
        "3.4.23",
        "3.5.16",
        "3.5.16",
        "3.5.9",
    ]
    with pytest.raises(PlanError, match=r"There is no told '4'\. Known: 3\.4\.23, 3\.5\.9, 3\.5\.16\."):
        FakeProduct().at("4")
    with pytest.raises(PlanError, match=r"There is no told '3\.50'"):
        FakeProduct().at("3.50")


def test_a_registered_name_accepts_a_version_suffix() -> None:
    assert registry.load("systems", "etcd@3.4").version == "3.4.23"
    assert registry.load("systems", "etcd@3.5.2").version == "3.5.2"  # not the listed 3.5.1 or 3.5.16
    assert registry.load("systems", "etcd").version == "3.5.16"  # the one that all share is left as it was
    with pytest.raises(PlanError, match="There is no system 'etdc'"):
        registry.load("systems", "etdc@3")


def test_a_cluster_is_prepared_only_once() -> None:
    product = FakeProduct(n1=LEADS, n2=FOLLOWS)
    fake_cluster = cluster(product)
    for _ in range(2):
        asyncio.run(product.wait_ready(fake_cluster, {}, 5.0))
    assert product.prepared == 1


@pytest.mark.parametrize(
    ("statuses", "missing"),
    [
        ({"n1": FOLLOWS, "n2": FOLLOWS}, "there is no leader"),
        ({"n1": LEADS, "n2": LEADS}, "n1 and n2 claim leadership"),
        ({"n1": LEADS, "n2": OSError("refused")}, "n2: refused"),
        ({"n1": LEADS, "n2": Status(is_leader=False, not_ready_reason="it replays its log")}, "n2: it replays its log"),
    ],
)
def test_a_readiness_timeout_gives_the_reason(statuses: dict[str, Any], missing: str) -> None:
    product = FakeProduct(**statuses)
    with pytest.raises(SetupError, match=rf"^told was not ready after 0\.1 s: {missing}\.$"):
        asyncio.run(product.wait_ready(cluster(product), {}, 0.1))
    assert product.prepared == 0


def test_a_server_that_exited_is_not_waited_for() -> None:
    product = FakeProduct(n1=OSError("refused"))
    with pytest.raises(SetupError, match=r"^n1: the server exited with code 1: no such setting$"):
        asyncio.run(product.wait_ready(cluster(product, "n1: the server exited with code 1: no such setting"), {}, 60))


def test_a_store_server_that_exited_is_not_waited_for() -> None:
    fake_cluster = cluster(FakeProduct(n1=LEADS), "n1: the server exited with code 1: no space left")
    fake_cluster.address = lambda _node: ("127.0.0.1", 1)
    with pytest.raises(SetupError, match=r"^n1: the server exited with code 1: no space left$"):
        asyncio.run(STORE.wait_ready(fake_cluster, {}, 1.0))


def test_an_installed_version_is_recorded_unless_the_user_requested_another() -> None:
    product = FakeProduct(n1=Status(is_leader=True, version="3.4.23"))
    for wanted in (product, product.at("3.4")):
        assert asyncio.run(wanted.identity(cluster(product))) == {"product": "told", "version": "3.4.23"}
    with pytest.raises(SetupError, match=r"^The servers are told 3\.4\.23, not 3\.5: omit @3\.5"):
        asyncio.run(product.at("3.5").identity(cluster(product)))


def test_an_image_with_another_version_than_the_requested_one_is_rejected() -> None:
    product = FakeProduct(n1=Status(is_leader=True, version="3.4.23"))
    fake_cluster = cluster(product)
    fake_cluster.image = Image("mine:1", "sha256:1")
    with pytest.raises(SetupError, match=r"^The servers are told 3\.4\.23, not 3\.5"):
        asyncio.run(product.at("3.5").identity(fake_cluster))


def test_a_version_that_no_server_reports_is_left_out() -> None:
    fake_cluster = cluster(FakeProduct(n1=LEADS))
    fake_cluster.image = Image("told:1", "sha256:1")
    result = asyncio.run(FakeProduct(n1=LEADS).identity(fake_cluster))
    assert result == {"product": "told", "image": "told:1", "digest": "sha256:1"}


@pytest.mark.parametrize(
    ("image", "version"), [("apache/kafka:4.1.0", "4.1.0"), ("splitbrain-kafka:12ab", "4.1.0"), ("mine:3", None)]
)
def test_the_version_of_kafka_is_that_of_a_known_image(
    image: str, version: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Kafka, "status", lambda _self, _node: LEADS)
    fake_cluster = cluster(FakeProduct(n1=LEADS))
    fake_cluster.image = Image(image, "sha256:1")
    assert asyncio.run(Kafka().identity(fake_cluster)).get("version") == version


def test_of_two_leaders_the_one_of_the_newer_term_is_the_real_one() -> None:
    product = FakeProduct(n1=Status(is_leader=True, term=4), n2=Status(is_leader=True, term=5))
    result = asyncio.run(product.cluster_status(cluster(product)))
    assert result == ClusterStatus("n2", frozenset({"n1"}))


def test_a_recipe_changes_with_what_it_installs() -> None:
    assert apt("etcd-server") != apt("etcd-server", suite="trixie")
    first = go_module("example.org/x@v1", x="cmd.Main()")
    second = go_module("example.org/x@v2", x="cmd.Main()")
    assert first.dockerfile != second.dockerfile


def test_etcd_listens_where_its_ports_say() -> None:
    nodes = tuple(Address(name, name, {"client": 1, "peer": 2}) for name in ("n1", "n2"))
    words = ETCD.start(nodes[0], Members(nodes), {}).command
    assert {word for word in words if "://" in word} == {
        "--listen-client-urls=http://n1:1",
        "--advertise-client-urls=http://n1:1",
        "--listen-peer-urls=http://n1:2",
        "--initial-advertise-peer-urls=http://n1:2",
        "--initial-cluster=n1=http://n1:2,n2=http://n2:2",
    }


def test_the_first_warning_of_each_type_is_shown_and_the_others_are_counted(tmp_path: Path) -> None:
    gc.collect()  # a task that an earlier test abandoned logs an error when it is collected
    messages: list[str] = []
    with logging_to(tmp_path / "clients.log", messages.append):
        for attempt in range(1200):
            logging.getLogger("some.driver").warning("attempt %d failed\nbecause", attempt)
        logging.getLogger("some.driver").error("gave up")
        logging.getLogger("some.driver").info("hello")
    assert messages == [
        "some.driver: attempt 0 failed",
        "some.driver: gave up",
        "1,199 more warnings like these in clients.log",
    ]


def test_library_logs_go_only_to_the_file(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    gc.collect()  # a task that an earlier test abandoned logs an error when it is collected

    def die() -> None:
        raise ZeroDivisionError

    with warnings.catch_warnings(), logging_to(tmp_path / "clients.log"):
        warnings.simplefilter("always")
        assert not (tmp_path / "clients.log").exists()
        logging.getLogger("some.driver").warning("reconnecting")
        warnings.warn("old server", stacklevel=1)
        thread = threading.Thread(target=die)
        thread.start()
        thread.join()
    text = (tmp_path / "clients.log").read_text()
    assert "WARNING some.driver: reconnecting" in text
    assert "old server" in text
    assert "ZeroDivisionError" in text
    assert capfd.readouterr() == ("", "")
