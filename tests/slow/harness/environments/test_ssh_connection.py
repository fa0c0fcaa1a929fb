"""Our side of SSH, against a server in this process: what is sent, what is trusted, and what happens when it breaks."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments import ssh_connection as ssh
from tests.support.ssh_server import Server, serving

pytestmark = pytest.mark.real_time


@pytest.fixture
def server() -> Iterator[Server]:
    with serving() as server:
        yield server


@pytest.fixture
def new_connection(server: Server) -> Iterator[Callable[..., ssh.SshConnection]]:
    connections: list[ssh.SshConnection] = []
    with ThreadPoolExecutor(16) as threads:

        def connect(**overrides: Any) -> ssh.SshConnection:
            settings: dict[str, Any] = {
                "key": server.authorized_key,
                "host_key": server.host_key_line,
                "user": "root",
            } | overrides
            connections.append(ssh.SshConnection("n1", ssh.RunKey(server.address, **settings), threads=threads))
            return connections[-1]

        yield connect
        for connection in connections:
            connection.close()
        server.closing.set()


def run(work: Coroutine[Any, Any, Any]) -> Any:
    return asyncio.run(work)


def test_arguments_are_quoted_and_the_output_comes_back(server: Server, new_connection) -> None:
    words = ["echo", "a  b", "$(rm -rf /)", "it's", "", "é\n;"]
    assert run(new_connection().check(words)) == " ".join(words[1:])
    assert server.received == [words]


def test_large_input_arrives_complete(new_connection) -> None:
    data = "line\n" * 50_000
    assert run(new_connection().check(["cat"], stdin=data.encode())) == data


def test_output_past_the_bound_is_read_and_discarded(new_connection, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh, "OUTPUT_BYTES_MAX", 70_000)
    assert run(new_connection().check(["cat"], stdin=b"x" * 300_000)) == "x" * 70_000


def test_one_connection_serves_many_commands_concurrently(server: Server, new_connection) -> None:
    async def all_at_once() -> list[str]:
        connection = new_connection()
        return await asyncio.gather(*(connection.check(["echo", str(number)]) for number in range(12)))

    assert run(all_at_once()) == [str(number) for number in range(12)]
    assert len(server.transports) == 1


def test_the_socket_has_tcp_nodelay(new_connection) -> None:
    connection = new_connection()
    run(connection.run(["echo"]))
    assert connection._transport.sock.getsockopt(6, 1) == 1  # IPPROTO_TCP, TCP_NODELAY


def test_an_exit_status_is_data_for_run_and_an_error_for_check(new_connection) -> None:
    assert run(new_connection().run(["fail", "3"])) == ssh.CompletedCommand(3, "", "first\nsecond\nthird\nfourth\n")
    with pytest.raises(RemoteError) as caught:
        run(new_connection().check(["fail", "3"]))
    assert str(caught.value) == "n1: `fail 3` exited with status 3: second / third / fourth"


def test_a_long_command_is_truncated_in_the_message() -> None:
    assert ssh.shorten("x" * 500) == "x" * 119 + "…"
    assert ssh.shorten("short") == "short"


@pytest.mark.parametrize("command", ["hang", "mute"])
def test_a_deadline_holds_even_where_paramiko_would_wait_forever(command: str, new_connection) -> None:
    connection = new_connection()
    run(connection.run(["echo"]))  # logging in must not use up the deadline
    began = time.monotonic()
    with pytest.raises(RemoteError, match=f"^n1: `{command}` gave no response before the deadline$"):
        run(connection.run([command], timeout_s=2.0))  # opening the channel must fit in, too
    assert time.monotonic() - began < 10.0  # the server would wait for 30 s


def test_the_command_after_a_missed_deadline_works(new_connection) -> None:
    async def scenario() -> str:
        connection = new_connection()
        await connection.run(["echo"])
        with pytest.raises(RemoteError):
            await connection.run(["mute"], timeout_s=0.1)
        return await connection.check(["echo", "on"])

    assert run(scenario()) == "on"


def test_a_command_during_which_the_connection_is_lost_is_not_repeated(server: Server, new_connection) -> None:
    connection = new_connection()
    with pytest.raises(RemoteError, match="the SSH connection was lost during the command") as caught:
        run(connection.run(["vanish"]))
    assert caught.value.status is None
    assert server.received == [["vanish"]]
    connection._transport.join(60)  # paramiko closes the channels first, and marks itself inactive afterwards
    assert not connection.is_connected()
    assert run(connection.check(["echo", "new"])) == "new"
    assert len(server.transports) == 2


def test_connecting_is_retried_a_bounded_number_of_times(
    server: Server, new_connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ssh, "BACKOFF_S", (0.0, 0.01, 0.02, 0.03, 0.04))
    server.reject_connections = 3
    assert run(new_connection().check(["echo", "at last"])) == "at last"
    server.reject_connections = 1000
    with pytest.raises(RemoteError, match=r"cannot connect to 127\.0\.0\.1:"):
        run(new_connection().check(["echo"], timeout_s=30.0))
    assert 1000 - server.reject_connections == len(ssh.BACKOFF_S)


def test_a_deadline_ends_the_connection_attempts(server: Server, new_connection) -> None:
    server.reject_connections = 1000
    with pytest.raises(RemoteError):
        run(new_connection().check(["echo"], timeout_s=1.0))
    assert 1 <= 1000 - server.reject_connections < len(ssh.BACKOFF_S)


def test_a_rejected_channel_is_requested_again_on_the_same_connection(server: Server, new_connection) -> None:
    connection = new_connection()
    server.reject_channels = 2
    assert run(connection.check(["echo", "third"])) == "third"
    assert len(server.transports) == 1


def test_no_command_is_sent_to_a_host_with_the_wrong_key(server: Server, new_connection) -> None:
    other = ssh.format_public_key(ssh.generate_key(), "root@other")
    with pytest.raises(
        InfrastructureError, match=r"^n1: 127\.0\.0\.1:\d+ presented an SSH host key that is not"
    ) as caught:
        run(new_connection(host_key=other).run(["echo"]))
    assert not isinstance(caught.value, RemoteError)
    assert server.received == []


def test_an_unauthorized_key_is_rejected(server: Server, new_connection, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh, "BACKOFF_S", (0.0, 0.01))
    with pytest.raises(RemoteError, match="Authentication failed"):
        run(new_connection(key=ssh.generate_key()).run(["echo"]))
    assert server.received == []


def test_a_closed_connection_stays_closed(server: Server, new_connection) -> None:
    connection = new_connection()
    run(connection.run(["echo"]))
    for _ in range(2):
        connection.close()
    with pytest.raises(RemoteError, match="the connection is closed"):
        run(connection.run(["echo"]))
    assert len(server.transports) == 1


def test_every_key_is_new_and_its_public_line_has_no_secret() -> None:
    first = ssh.generate_key()
    second = ssh.generate_key()
    assert ssh.format_public_key(first, "me") != ssh.format_public_key(second, "me")
    assert ssh.format_public_key(first, "me").split() == [first.get_name(), first.get_base64(), "me"]
