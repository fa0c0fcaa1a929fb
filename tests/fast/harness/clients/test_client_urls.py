"""`--client URL`: what a URL means for a plan, and which errors of Redis's cluster mode leave a write indeterminate."""

from __future__ import annotations

import asyncio
import math
import shlex
from base64 import b64encode
from contextlib import suppress
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
from redis import exceptions

from splitbrain.base import registry, shutdown
from splitbrain.base.errors import PlanError, PluginImportError, SetupError, UndoError
from splitbrain.base.undo_log import UndoLog, list_leftovers
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.cli.plan_arguments import parse
from splitbrain.harness.clients import urls
from splitbrain.harness.clients.urls import find_url_clients, parse_url
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.planning.resolve import Survey, resolve
from splitbrain.harness.planning.selection import select
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.op import Op
from splitbrain.system_under_test import redis
from splitbrain.system_under_test.by_url.etcd import rename_keys
from splitbrain.system_under_test.by_url.sql import PerRunTable
from splitbrain.system_under_test.mongodb import Mongodb
from tests.support.clusters import ClusterAt

CLUSTER = ClusterAt({"n1": ("10.0.0.1", 7000), "n2": ("10.0.0.2", 7000)})


def test_a_url_has_a_login_from_variables_and_several_hosts(monkeypatch) -> None:
    monkeypatch.setenv("SECRET", "a@b/c")
    url = parse_url("mongodb://app:$SECRET@db1:1,[fd00::2]/shop?appName=me@work")
    assert (url.user, url.password, url.path) == ("app", "a@b/c", "shop")
    assert url.hosts == (("db1", "1"), ("fd00::2", ""))
    assert url.parameters == {"appName": "me@work"}
    assert "a@b/c" not in repr(url)


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("amqp://db", "no client for amqp://"),
        ("redis://:hunter2@{hots}", r"redis://:\*\*\*@\{hots\} needs HOST"),
        ("redis://:$NO_SUCH_VARIABLE@db", "is not set"),
        ("redis://db/zero", "is a number"),
        ("etcd://db?cacrt=x", "Did you mean 'cacert'"),
        ("mysql://db?ssl-mode=VERIFY-IDENTITY", "must be one of"),
        ("mysql://db?ssl-mode=", "has no value"),
        ("mysql://db/shop?ssl&ssl-mode=REQUIRED", "NAME=VALUE"),
        ("mysql://db?ssl-mode=PREFERRED&ssl-ca=/dev/null", "ssl-ca contradicts"),
        ("postgresql://db/shop&sslmode=require", "NAME=VALUE"),
        ("postgresql://db?slmode=require", "Did you mean 'sslmode'"),
        ("postgresql://db?sslrootcert=/dev/null", "fallback to plaintext"),
        ("postgresql://db?sslmode=require&sslrootcert=missing.pem", "cannot be read"),
        ("redis://db?ssl_cert_reqs=required", "selects no TLS"),
        ("rediss://db?ssl_cert_reqs=none&ssl_check_hostname=true", "ssl_check_hostname contradicts"),
        ("mongodb://db?tls=true&TLS=false", "given twice"),
        ("mongodb://db?tls=true&ssl=false", "tls contradicts"),
        ("mongodb://db?appName=x;tls=true", "NAME=VALUE"),
        ("kafka://db/security.protocol=SSL", "NAME=VALUE"),
        ("mongodb://db/?w=1,tls=true", "NAME=VALUE"),
        ("etcd://db?key=/dev/null", "needs cert"),
        ("kafka://app:secret@db?ssl.ca.location=/dev/null", "selects no TLS"),
        ("kafka://db?ssl=true", "no TLS parameter"),
        ("zookeeper://db?use_ssl=true", "no parameter"),
        ("nats://db?tls=true", "no parameter"),
        ("https://db?verify=false", "no parameter"),
    ],
)
def test_a_wrong_url_is_rejected(url: str, message: str) -> None:
    with pytest.raises(PlanError, match=message):
        prepare_test({"options": {"client": url}})


def test_a_missing_driver_names_the_extra(monkeypatch) -> None:
    entry = MagicMock(**{"load.side_effect": ModuleNotFoundError(name="pymongo")})
    monkeypatch.setattr(registry, "_entries", lambda _: {"mongodb": entry})
    with pytest.raises(PluginImportError, match=r"needs the driver pymongo.*pip install pymongo"):
        find_url_clients({"client": "mongodb://db"})


@pytest.mark.parametrize("scheme", ["postgresql", "mysql", "valkey", "mongodb", "etcd", "zookeeper", "nats", "kafka"])
def test_a_fixed_host_is_a_running_cluster_whose_command_reproduces_the_plan(scheme: str) -> None:
    faults = ["--nemesis", "none"] if scheme == "kafka" else []  # its clients bypass the proxy, so no fault is left
    plan = parse(["--client", f"{scheme}://db1:1,db2:2", "--seed", "1", *faults])[1].plan
    assert (plan.on, plan.nodes, plan.options["addresses"]) == ("running", 2, "db1:1,db2:2")
    assert parse(shlex.split(repeat_command(plan))[2:])[1].plan == plan


@pytest.mark.parametrize(
    ("scheme", "isolation", "level"),
    [("postgresql", "repeatable-read", "snapshot-isolation"), ("mysql", "repeatable-read", "read-committed")],
)
def test_transactions_are_checked_by_the_requested_level(scheme: str, isolation: str, level: str) -> None:
    options = {"client": f"{scheme}://db", "isolation": isolation}
    assert prepare_test({"workload": "txn", "options": options}).plan.level == level


@pytest.mark.parametrize(
    ("hosts", "addresses"),
    [
        ("{host}", [("127.0.0.1", 1), ("127.0.0.1", 2)]),
        ("{host}:7001", [("10.0.0.1", 7001), ("10.0.0.2", 7001)]),
        ("balancer", [("balancer", 6379)] * 2),
    ],
)
def test_clients_get_the_proxy_where_the_url_names_a_node(hosts: str, addresses: list) -> None:
    clients = find_url_clients({"client": f"redis://{hosts}"})
    clients.servers = CLUSTER
    members = clients.members_of(ClusterAt({"n1": ("127.0.0.1", 1), "n2": ("127.0.0.1", 2)}))
    assert [(node.host, node.ports["client"]) for node in members.nodes] == addresses


@pytest.mark.parametrize(
    ("error", "outcome", "commands_at_n2"),
    [
        (exceptions.MovedError("12 inside:7002"), "ok", ["set"]),
        (exceptions.ResponseError("MOVED 12 inside:7002"), "ok", ["set"]),
        (exceptions.AskError("12 inside:7002"), "ok", ["execute_command", "set"]),
        (exceptions.ClusterDownError("The cluster is down"), "fail", []),
        (exceptions.TryAgainError("Multiple keys request during rehashing of slot"), "fail", []),
        (exceptions.ResponseError("ERR something new"), "info", []),
        (exceptions.TimeoutError(), "info", []),
    ],
)
def test_a_write_is_sent_again_only_after_a_redirection(monkeypatch, error, outcome, commands_at_n2) -> None:
    servers = {"n1": MagicMock(**{"set.side_effect": error}), "n2": MagicMock()}
    monkeypatch.setattr(redis, "dial", lambda node, *_: servers[node.name])
    clients = find_url_clients({"client": "redis://{host}:{port}"})
    clients.announced = {"inside:7002": "n2"}
    clients.data_name = "ours"
    client = clients.client(CLUSTER, "n1", {"wait_replicas": 0, "deadline_s": 600}, seed=0)
    assert asyncio.run(client.invoke(Op(f="write", key="k", value=1))).type == outcome
    servers["n1"].set.assert_called_once_with("ours:k", "1")
    assert [name for name, _, _ in servers["n2"].method_calls] == commands_at_n2


def test_statements_and_ranges_stay_within_the_data_of_the_run() -> None:
    connection = MagicMock()
    PerRunTable(connection, "ours").execute("UPDATE splitbrain SET n = splitbrain.n", ["splitbrain"])
    connection.execute.assert_called_once_with("UPDATE ours SET n = ours.n", ["splitbrain"])

    def build_request(prefix: bytes) -> dict:
        return {"compare": [{"key": b64encode(prefix + b"a").decode(), "range_end": b64encode(prefix + b"z").decode()}]}

    assert rename_keys(build_request(b""), lambda key: b"ours/" + key) == build_request(b"ours/")


@pytest.mark.parametrize(("mode", "has_tls"), [("DISABLED", False), ("PREFERRED", False), ("REQUIRED", True)])
def test_only_tls_keeps_the_proxy_out(mode: str, has_tls: bool) -> None:
    assert bool(find_url_clients({"client": f"mysql://db?ssl-mode={mode}"}).why_no_proxy) == has_tls


@pytest.mark.parametrize("url", ["rediss://db", "postgresql://db1,db2?sslmode=verify-full"])
def test_client_faults_are_rejected_if_tls_would_verify_the_name_of_the_proxy(url: str) -> None:
    settings = {"options": {"client": url}, "custom_faults": {"nothing": {"inject": "true", "heal": "true"}}}
    assert list(Swarm(settings).subject.scenarios) == ["nothing"]
    with pytest.raises(PlanError, match="instead of the server's name"):
        prepare_test({**settings, "nemesis": ["nothing", "lost-response"]})


def test_a_transient_login_failure_does_not_shorten_the_start_limit(monkeypatch) -> None:
    monkeypatch.setattr(urls, "PERMANENT_ERROR_GRACE_S", 0.01)
    monkeypatch.setattr(urls, "RETRY_S", 0.02)
    clients = find_url_clients({"client": "redis://{host}:{port}"})
    clients.prepare = AsyncMock(side_effect=[OSError("database does not exist"), ConnectionRefusedError(), None])
    asyncio.run(clients.begin_run(CLUSTER, {}, deadline_s=math.inf))
    assert clients.prepare.call_count == 3


def test_data_created_by_a_failed_start_is_removed_through_a_node_that_responds() -> None:
    asked = []

    async def remove(members) -> None:
        asked.append(members.nodes[0].name)
        if asked[-1] == "n1":
            raise ConnectionRefusedError

    clients = find_url_clients({"client": "redis://{host}:{port}"})
    clients.prepare = AsyncMock(side_effect=ConnectionRefusedError)
    clients.remove = remove
    with pytest.raises(SetupError, match="cannot create its data"):
        asyncio.run(clients.begin_run(CLUSTER, {}, deadline_s=0))
    asyncio.run(clients.close_clients())
    assert asked == ["n1", "n2"]


@pytest.mark.parametrize("client", ["mongodb://{host}:{port}", "./client.py"])
def test_the_drivers_of_a_product_are_closed_although_other_clients_ran(monkeypatch, client: str) -> None:
    closed = []

    async def close_clients(system) -> None:
        closed.append(type(system))

    monkeypatch.setattr(Mongodb, "close_clients", close_clients)
    test = resolve(select({"system": "mongodb", "options": {"client": client}}), Survey())
    asyncio.run(test.close_clients())
    assert Mongodb in closed


@pytest.mark.parametrize(
    ("scheme", "isolation", "is_drawn"),
    [
        ("postgresql", "serializable", True),
        ("postgresql", "repeatable-read", True),
        ("postgresql", "read-committed", False),
        ("mysql", "repeatable-read", False),
    ],
)
def test_a_hunt_expects_snapshots_only_if_the_clients_request_them(scheme: str, isolation: str, is_drawn: bool) -> None:
    swarm = Swarm({"options": {"client": f"{scheme}://127.0.0.1:1/db", "isolation": isolation}})
    workloads = swarm.subject.tests
    assert "txn" in workloads
    assert ("bank" in workloads, "long-fork" in workloads) == (is_drawn, is_drawn)


@pytest.mark.parametrize("client", ["redis://{host}:{port}", "./client.py"])
def test_other_clients_hide_no_method_of_the_system(client: str) -> None:
    system = prepare_test({"nemesis": (), "options": {"server": "true", "client": client}}).system
    assert not [name for name, value in vars(system).items() if callable(value)]


@pytest.mark.parametrize(("error", "is_kept"), [(TimeoutError(), True), (OSError("permission denied"), False)])
def test_data_stays_in_the_undo_log_unless_its_creation_definitely_failed(
    error, is_kept, monkeypatch, tmp_path
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(urls, "REMOVE_S", 0)
    clients = find_url_clients({"client": "redis://{host}:{port}"})
    clients.prepare = clients.remove = AsyncMock(side_effect=error)
    with suppress(UndoError), UndoLog("r1", ["db"]) as undo_log:
        monkeypatch.setattr(CLUSTER, "undo_log", undo_log)
        with pytest.raises(SetupError):
            asyncio.run(clients.begin_run(CLUSTER, {}, deadline_s=0))
        asyncio.run(clients.close_clients())
    assert any(clients.data_name in change.entry.name for change in list_leftovers()) == is_kept


def test_a_slow_removal_is_not_interrupted_when_the_time_for_retries_ends(monkeypatch) -> None:
    monkeypatch.setattr(urls, "REMOVE_S", 0)
    monkeypatch.setattr(urls, "RETRY_S", 0.001)
    removed = []

    async def remove(members) -> None:
        await asyncio.sleep(0.05)
        removed.append(members.nodes[0].name)

    clients = find_url_clients({"client": "redis://{host}:{port}"})
    clients.remove = remove
    asyncio.run(clients.remove_data({"n1": ("db", 1)}, retries=True))
    assert removed == ["n1"]


def test_a_client_certificate_turns_tls_on_for_mysql(tmp_path) -> None:
    (tmp_path / "client.pem").touch()
    assert find_url_clients({"client": f"mysql://db?ssl-cert={tmp_path}/client.pem"}).why_no_proxy


@pytest.mark.parametrize("scheme", ["redis", "postgresql", "mysql", "mongodb"])
@pytest.mark.parametrize(
    ("check", "options", "expected"),
    [
        ("monotonic-reads", {}, "auto"),
        ("sessions", {}, "auto"),
        ("linearizability", {}, "default"),
        ("monotonic-reads", {"read": "primary"}, "primary"),
        ("monotonic-reads", {"only_leader_answers": True}, "default"),
    ],
)
def test_sessions_read_from_replicas_if_a_session_guarantee_is_named(scheme, check, options, expected) -> None:
    fields = {"check": [check], "options": {"client": f"{scheme}://a,b", **options}}
    assert resolve(select(fields), Survey(nodes=2)).plan.options["read"] == expected


@pytest.mark.parametrize(
    "url", ["postgresql://db?password=", "mongodb://db?readPreferenceTags=a:b&readPreferenceTags="]
)
def test_parameters_that_may_be_empty_or_repeated_are_accepted(url: str) -> None:
    assert find_url_clients({"client": url}).build_login() == {}


def test_a_custom_partition_applies_behind_one_address() -> None:
    cut = {"inject": "true", "heal": "true", "effect": "partitions"}
    assert prepare_test({"options": {"client": "redis://db"}, "custom_faults": {"cut": cut}}).plan.nemesis == ("cut",)


def test_data_behind_servers_that_the_run_starts_is_in_the_undo_log(monkeypatch, tmp_path) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    clients = find_url_clients({"client": "redis://db"})
    clients.prepare = AsyncMock()
    with UndoLog("r1") as undo_log:
        monkeypatch.setattr(CLUSTER, "undo_log", undo_log)
        asyncio.run(clients.begin_run(CLUSTER, {}, deadline_s=0))
    assert any(clients.data_name in change.describe_manual_undo() for change in list_leftovers())


def test_old_data_that_cannot_be_removed_does_not_fail_the_next_run(monkeypatch, tmp_path) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr("splitbrain.harness.runs.leftover_data.remove_test_data", Mock(side_effect=OSError))
    clients = find_url_clients({"client": "redis://db"})
    clients.prepare = clients.remove = AsyncMock()
    with pytest.raises(UndoError), UndoLog("r1", ["db"]) as undo_log:
        monkeypatch.setattr(CLUSTER, "undo_log", undo_log)
        asyncio.run(clients.begin_run(CLUSTER, {}, deadline_s=0))
    shutdown.leftovers.clear()
    with UndoLog("r2", ["db"]) as CLUSTER.undo_log:
        asyncio.run(clients.begin_run(CLUSTER, {}, deadline_s=0))
        asyncio.run(clients.close_clients())
    assert not shutdown.leftovers


@pytest.mark.parametrize(
    ("url", "login"),
    [
        ("postgresql://u:p@h/d", {"user": "u", "password": "p", "dbname": "d"}),
        ("mysql://u:p@h/d", {"user": "u", "password": "p", "database": "d"}),
        ("mysql://h", {"user": "root"}),
        ("redis://u:p@h/2", {"username": "u", "password": "p", "db": 2}),
        ("redis://h", {"username": None, "password": None, "db": 0}),
        ("mongodb://u:p@h/d", {"username": "u", "password": "p", "authsource": "d"}),
        ("mongodb://u:p@h?retryWrites=true&w=0", {"authsource": "admin", "retrywrites": None, "w": None}),
        ("nats://u:p@h?token=t&creds=c", {"user": "u", "password": "p", "token": "t", "user_credentials": "c"}),
        ("zookeeper://u:p@h", {"auth_data": [("digest", "u:p")]}),
        ("kafka://u:p@h", {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}),
        ("kafka://u:p@h", {"sasl.username": "u", "sasl.password": "p"}),
    ],
)
def test_the_login_of_a_url_reaches_its_driver(url: str, login: dict) -> None:
    built = find_url_clients({"client": url}).build_login()
    assert {name: built.get(name) for name in login} == login
