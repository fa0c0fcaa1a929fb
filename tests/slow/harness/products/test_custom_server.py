"""`--server`, `--init-command`, `--ready-command` and `--leader-command`, and the plans that use them."""

from __future__ import annotations

import asyncio
import shlex
import socket
import subprocess
from pathlib import Path

import pytest

from splitbrain.base.errors import SetupError, UsageError
from splitbrain.harness.cli import main
from splitbrain.harness.cli.plan_arguments import parse, parse_fields
from splitbrain.harness.clients.programs import ProgramClient
from splitbrain.harness.products.custom_server import SYSTEM, fill_in
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.product_protocol import Address, members_at
from tests.support.clusters import ClusterAt

pytestmark = pytest.mark.real_time

ADDRESSES = {"n1": ("10.0.0.1", 80), "n2": ("10.0.0.2", 80)}
MEMBERS = members_at(ADDRESSES, SYSTEM.ports)
CLUSTER = ClusterAt(ADDRESSES, aliases={"n1": ["db"], "n2": ["db", "db-2"]})


def parse_own(*words):
    return parse(["--server", "serve", "--client", "ask", *words])[1]


def test_placeholders_are_quoted_for_the_shell():
    command = fill_in(
        "printf '%s|' {data} {peers}", Address("n1", "", {"client": 80}, "/tmp/my data; touch x"), MEMBERS
    )
    printed = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=True).stdout
    assert printed == "/tmp/my data; touch x|n1=10.0.0.1:80,n2=10.0.0.2:80|"


def test_shell_variables_and_other_braces_stay():
    assert fill_in("${port} {port} {print}", MEMBERS["n1"], MEMBERS) == "${port} 80 {print}"


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("--server s --on docker", "--image IMAGE"),
        ("--server s --server-port 70000", "at most 65,535"),
        ("--server s --on running --addresses a:1", "remove --server"),
        ("--on running --addresses a:1 --nodes 3", "leave out --nodes"),
        ("--on running --addresses http://a:1", "is not HOST:PORT"),
        ("--on running --addresses a:70000", "is not HOST:PORT"),
        ("leader-follower --on sim", "needs real time"),
    ],
)
def test_a_plan_that_cannot_work_is_rejected_before_it_starts(words, advice):
    with pytest.raises(UsageError, match=advice):
        parse(["--client", "ask", *shlex.split(words)])


@pytest.mark.parametrize(
    ("command", "leader"),
    [
        ("echo n2", "n2"),
        ("echo db-2", "n2"),
        ("echo leader: http://10.0.0.2:2380", "n2"),
        ("test {node} = n2 && echo {host}:{port}", "n2"),
        ("test {node} = n2 && echo yes || echo no", "n2"),
        ("echo {node}", None),
        ("none", None),
        ("echo db", None),
        ("echo n1 n2", None),
        ("echo 10.0.0.21", None),
        ("echo n2; false", None),
        ("echo cannot reach n2 >&2", None),
    ],
)
def test_the_leader_command_names_one_node(command, leader):
    assert asyncio.run(parse_own("--leader-command", command).system.leader(CLUSTER)) == leader


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["no-such-program"], "--ready-command cannot be run on this machine: .*no-such-program"),
        (["test {node} = n1"], "0 s: n2: --ready-command failed: no output, exit status 1"),
        (["true", "--leader-command", "echo no"], "no node reports being the leader"),
        (["true", "--leader-command", "true"], "prints no leader"),
        (["true", "--leader-command", "echo '\"\"'"], "prints no leader"),
        (["true", "--leader-command", "echo starting; test {node} != n2"], "--leader-command failed"),
        (["true", "--leader-command", "echo starting; false"], "--leader-command failed: starting"),
    ],
)
def test_a_cluster_that_is_not_ready_says_why(words, message):
    with pytest.raises(SetupError, match=message):
        asyncio.run(parse_own("--ready-command", *words).system.wait_ready(CLUSTER, {}, 0))


def test_unusable_output_of_the_leader_command_is_not_a_slow_start(tmp_path, capsys):
    words = shlex.split(
        "run --on local --nodes 1 --nemesis none --server 'sleep 60' --client redis://{host}:{port}"
        " --ready-command true --leader-command 'echo nobody' --start-limit 1"
    )
    assert main([*words, "--store", str(tmp_path)]) == 255
    assert "but gave 'nobody'" in " ".join("".join(capsys.readouterr()).split())


def test_a_long_wait_is_explained_once(monkeypatch, tmp_path, caplog):
    monkeypatch.setattr("splitbrain.interfaces.system.WARN_AFTER_S", 0)
    monkeypatch.chdir(tmp_path)
    third_time = "echo >> {node}; test $(wc -l < {node}) = 3"
    cluster = ClusterAt(ADDRESSES, members=members_at(ADDRESSES, {}))
    asyncio.run(SYSTEM.with_plan(parse_own("--ready-command", third_time).plan).wait_ready(cluster, {}, 60))
    assert caplog.text.count("Not ready yet, waiting up to 60 s: n1: --ready-command failed") == 1


@pytest.fixture
def listening():
    """A new cluster of two nodes whose ports are open."""
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        addresses = {"n1": first.getsockname(), "n2": second.getsockname()}
        yield ClusterAt(addresses, members=members_at(addresses, {}))


def wait_ready(cluster, *words, timeout_s=60):
    test = parse_own(*words)
    asyncio.run(SYSTEM.with_plan(test.plan).wait_ready(cluster, test.settings, timeout_s))


def test_the_init_command_runs_once_before_a_leader_is_needed(listening, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for _ in range(2):  # the second time as after the faults
        wait_ready(
            listening, "--init-command", "echo {peers} {node} >> formed", "--leader-command", "cut -d' ' -f2 formed"
        )
    ports = [listening.address(node)[1] for node in listening.nodes]
    assert Path("formed").read_text() == f"n1=127.0.0.1:{ports[0]},n2=127.0.0.1:{ports[1]} n1\n"


def test_the_init_command_waits_for_every_port(listening, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        listening.members["n2"].ports = {"client": closed.getsockname()[1]}
        with pytest.raises(SetupError, match=r"n2: nothing listens at 127\.0\.0\.1:"):
            wait_ready(listening, "--init-command", "touch formed", timeout_s=0)
    assert not Path("formed").exists()


def test_a_failed_init_command_is_quoted(listening):
    with pytest.raises(SetupError, match=r"^--init-command failed: no quorum / giving up$"):
        wait_ready(listening, "--init-command", "echo no quorum; echo giving up >&2; exit 1")


def test_the_init_command_has_a_time_limit(listening, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.products.custom_server.INIT_COMMAND_TIMEOUT_S", 0.1)
    with pytest.raises(SetupError, match=r"^--init-command failed: no answer within 0\.1 s$"):
        wait_ready(listening, "--init-command", "sleep 100")


def test_a_start_limit_gives_the_init_command_more_time(listening, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.products.custom_server.INIT_COMMAND_TIMEOUT_S", 0.01)
    system = parse_own("--init-command", "sleep 0.2", "--start-limit", "120").system
    asyncio.run(system.form(listening.members, {}))


def test_servers_that_exited_are_named_in_one_line():
    async def exited(node):
        return f"{node} exited"

    cluster = ClusterAt(ADDRESSES, members=members_at(ADDRESSES, {}), exited=exited)
    with pytest.raises(SetupError, match="n1 exited; n2 exited"):
        asyncio.run(parse_own("--ready-command", "false").system.wait_ready(cluster, {}, 0))


def test_the_help_leads_to_these_options(capsys):
    for words, expected in (([], "run custom --help"), (["custom"], "--leader-command")):
        with pytest.raises(SystemExit):
            parse([*words, "--help"])
        assert expected in capsys.readouterr().out


def test_files_keep_their_relative_path_on_a_node(tmp_path, monkeypatch):
    (tmp_path / "project" / "src").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")
    Path("src/server.py").touch()
    Path("../tool").touch()
    assert list(parse_own("--server-files", "src/server.py,../tool").system.files()) == ["src/server.py", "tool"]


def test_a_nightly_run_uses_the_commands_of_its_plan():
    test = prepare_test(parse_own("--server-port", "81").plan)
    assert test.system.port == 81
    assert isinstance(test.clients.client(CLUSTER, "n1", {"deadline_s": 1}, 0), ProgramClient)


def test_repeated_services_add_up():
    _, fields = parse_fields(["--on", "compose", "--client", "ask", "--service", "a,b", "--service", "c"])
    assert fields["options"]["service"] == "a,b,c"


def test_a_program_that_is_missing_in_a_pipeline_fails_at_once():
    system = parse_own("--leader-command", "no-such-cli role | head -1").system
    with pytest.raises(SetupError, match=r"no-such-cli: .*not found"):
        asyncio.run(system.leader(CLUSTER))


def test_followers_need_not_listen_if_only_the_leader_serves(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.products.custom_server.FOLLOWER_WAIT_S", 0)
    system = parse_own("--only-leader-answers", "true").system
    with socket.create_server(("127.0.0.1", 0)) as leader:
        cluster = ClusterAt({"n1": ("127.0.0.1", 1), "n2": leader.getsockname()})
        cluster.members = system.members_of(cluster)
        cluster.members.formed = True  # so n1 has listened, and no longer does
        assert "n1: nothing listens" in asyncio.run(system.explain_not_ready(cluster))
        cluster.members.formed = False
        assert asyncio.run(system.explain_not_ready(cluster)) == ""
        assert "n1: nothing listens" in asyncio.run(parse_own().system.explain_not_ready(cluster))
    assert "n2: nothing listens" in asyncio.run(system.explain_not_ready(cluster))


@pytest.mark.parametrize("is_late", [False, True])
def test_once_a_follower_has_listened_all_must(is_late, monkeypatch):
    async def is_listening(host, port):
        return port in open_ports

    monkeypatch.setattr("splitbrain.harness.products.custom_server.FOLLOWER_WAIT_S", 0)
    monkeypatch.setattr("splitbrain.harness.products.custom_server.is_listening", is_listening)
    system = parse_own("--only-leader-answers", "true").system
    cluster = ClusterAt({f"n{port}": ("127.0.0.1", port) for port in (1, 2, 3)})
    cluster.members = system.members_of(cluster)
    cluster.members.formed = False
    open_ports = {1}
    assert asyncio.run(system.explain_not_ready(cluster)) == ""
    if is_late:
        cluster.members.formed = True
        open_ports = {1, 2, 3}
        assert asyncio.run(system.explain_not_ready(cluster)) == ""
    open_ports = {1, 2}
    assert "n3: nothing listens" in asyncio.run(system.explain_not_ready(cluster))


def test_the_init_command_runs_without_followers_if_only_the_leader_serves(tmp_path, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.products.custom_server.FOLLOWER_WAIT_S", 0)
    with socket.create_server(("127.0.0.1", 0)) as leader:
        addresses = {"n1": leader.getsockname(), "n2": ("127.0.0.1", 1)}
        cluster = ClusterAt(addresses, members=members_at(addresses, {}))
        wait_ready(cluster, "--only-leader-answers", "true", "--init-command", f"touch {tmp_path}/formed", timeout_s=4)
    assert (tmp_path / "formed").exists()
