"""Through a tunnel, a client sees what it would see with a route. The node's end runs here as a plain process."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass

import pytest

from splitbrain.harness.environments.docker import loopback, relay
from splitbrain.harness.environments.docker.tunnel import ENGINE_HEADER, STDOUT, Forwarding, Tunnel
from tests.support.containers import eventually

WAIT_S = 120


@dataclass
class Tunnelled:
    """A tunnel from the address `here` to the address `there`, at which nothing listens yet."""

    tunnel: Tunnel
    process: subprocess.Popen[bytes]
    here: tuple[str, int]
    there: tuple[str, int]
    sockets: ExitStack

    def listen(self) -> socket.socket:
        server = self.sockets.enter_context(socket.create_server(self.there))
        server.settimeout(WAIT_S)
        return server

    def connect(self, server: socket.socket) -> tuple[socket.socket, socket.socket]:
        """Both ends of a new connection."""
        clients = []

        def try_to_connect() -> bool:
            clients.append(socket.create_connection(self.here, WAIT_S))
            return True

        assert eventually(try_to_connect)
        client = self.sockets.enter_context(clients[0])
        accepted = self.sockets.enter_context(server.accept()[0])
        accepted.settimeout(WAIT_S)
        return client, accepted

    def is_rejected(self) -> bool:
        try:
            socket.create_connection(self.here, WAIT_S).close()
        except ConnectionRefusedError:
            return True
        return False


def pass_input(engine: socket.socket, process: subprocess.Popen[bytes]) -> None:
    with suppress(OSError):
        while data := engine.recv(30_000):
            os.write(process.stdin.fileno(), data)


def pass_output(engine: socket.socket, process: subprocess.Popen[bytes]) -> None:
    """Frame it as the engine does."""
    with suppress(OSError):
        while data := os.read(process.stdout.fileno(), 30_000):
            engine.sendall(ENGINE_HEADER.pack(STDOUT, len(data)) + data)
        engine.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def tunnelled() -> Iterator[Tunnelled]:
    hosts = loopback.choose_hosts(["here", "there"])
    with ExitStack() as stack:
        here = hosts["here"], loopback.reserve_port(stack, hosts["here"])
        there = hosts["there"], loopback.reserve_port(stack, hosts["there"])
        ours, engine = map(stack.enter_context, socket.socketpair())
        command = [sys.executable, "-I", "-S", relay.__file__, hosts["there"]]
        process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        threads = stack.enter_context(ThreadPoolExecutor(2))
        threads.submit(pass_input, engine, process)
        threads.submit(pass_output, engine, process)
        stack.callback(ours.close)
        stack.callback(process.kill)
        tunnel = stack.enter_context(Tunnel("n1", ours, Forwarding(host=here[0], ports={there[1]: here[1]})))
        yield Tunnelled(tunnel, process, here, there, stack)


def read_all(connection: socket.socket) -> bytes:
    with connection.makefile("rb") as file:
        return file.read()


def test_a_port_rejects_connections_unless_the_server_listens(tunnelled: Tunnelled) -> None:
    assert tunnelled.is_rejected()
    for _ in range(2):
        server = tunnelled.listen()
        tunnelled.connect(server)
        server.close()
        assert eventually(tunnelled.is_rejected)
    assert tunnelled.tunnel.failure == ""


def test_a_port_that_is_not_named_is_not_forwarded(tunnelled: Tunnelled) -> None:
    with socket.create_server((tunnelled.there[0], 0)) as other:
        tunnelled.connect(tunnelled.listen())  # the relay has now reported both ports
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((tunnelled.here[0], other.getsockname()[1]))


def test_each_direction_closes_independently(tunnelled: Tunnelled) -> None:
    client, accepted = tunnelled.connect(tunnelled.listen())
    client.sendall(b"question")
    client.shutdown(socket.SHUT_WR)
    assert read_all(accepted) == b"question"
    accepted.sendall(b"answer")
    accepted.close()
    assert read_all(client) == b"answer"


def test_an_end_that_is_reported_twice_is_forwarded_once() -> None:
    frames = []
    half = relay.ConnectionHalf(relay.Relay(frames.append), 1)
    half.eof_received()
    half.eof_received()
    assert frames == [relay.HEADER.pack(relay.FrameKind.END, 1, 0)]


def test_a_reset_arrives_as_a_reset(tunnelled: Tunnelled) -> None:
    client, accepted = tunnelled.connect(tunnelled.listen())
    client.sendall(b"!")
    assert accepted.recv(1) == b"!"
    accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, relay.RESET_ON_CLOSE)
    accepted.close()
    with pytest.raises(ConnectionResetError):
        client.recv(1)


def test_a_server_that_does_not_read_blocks_only_its_own_client_and_loses_nothing(tunnelled: Tunnelled) -> None:
    server = tunnelled.listen()
    client, accepted = tunnelled.connect(server)
    data = os.urandom(1 << 20) * 32
    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(client.sendall, data)
        sending.add_done_callback(lambda _: client.shutdown(socket.SHUT_WR))
        other, other_accepted = tunnelled.connect(server)
        other.sendall(b"!")
        assert other_accepted.recv(1) == b"!"
        assert read_all(accepted) == data


def test_a_tunnel_whose_other_end_dies_reports_it_and_resets_its_clients(tunnelled: Tunnelled) -> None:
    client, _ = tunnelled.connect(tunnelled.listen())
    tunnelled.process.kill()
    with pytest.raises(ConnectionResetError):
        client.recv(1)
    assert tunnelled.tunnel.failure.startswith("n1: the tunnel to it has failed: ")
    assert tunnelled.is_rejected()


def test_a_port_keeps_its_number_unless_it_is_taken() -> None:
    [host] = loopback.choose_hosts(["n1"]).values()
    with ExitStack() as stack:
        with ExitStack() as released:
            free = loopback.reserve_port(released, host)
        taken = stack.enter_context(socket.create_server((host, 0))).getsockname()[1]
        assert loopback.reserve_port(stack, host, taken) != taken
        assert loopback.reserve_port(stack, host, free) == free
        assert loopback.reserve_port(stack, host, free) != free  # as for another run
