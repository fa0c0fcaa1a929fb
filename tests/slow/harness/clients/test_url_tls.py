"""Which servers the real driver of each URL scheme sends its first request to."""

import asyncio
import socket
import ssl
import struct
import subprocess
import threading
from contextlib import contextmanager, suppress
from socketserver import ThreadingTCPServer

import pytest

from splitbrain.base import registry
from splitbrain.base.blocking_calls import call
from splitbrain.base.errors import PlanError
from splitbrain.harness.clients.urls import find_url_clients
from splitbrain.harness.environments.running.environment import RunningCluster
from splitbrain.harness.faults.client_proxy import ClientProxy
from splitbrain.harness.runs.preparation import prepare_test, require_available
from splitbrain.history.op import Op
from splitbrain.plan import Plan
from splitbrain.system_under_test.by_url import kafka, mongodb

GOOD = {"good"}
SIGNED = GOOD | {"wrong-name"}
ANY_TLS = SIGNED | {"self-signed"}
ANY = ANY_TLS | {"plaintext"}
CASES = [
    ("https", "", GOOD),
    ("postgresql", "sslmode=verify-full&sslrootcert=ca.pem", GOOD),
    ("postgres", "sslrootcert=system", GOOD),
    ("postgresql", "sslmode=require&sslrootcert=ca.pem", SIGNED),
    ("postgresql", "sslmode=require&ssl_min_protocol_version=TLSv1.2", ANY_TLS),
    ("mysql", "ssl-mode=VERIFY_IDENTITY", GOOD),
    ("mariadb", "ssl-mode=VERIFY_IDENTITY&ssl-ca=ca.pem", GOOD),
    ("mysql", "ssl-ca=ca.pem", SIGNED),
    ("mysql", "ssl-mode=REQUIRED", ANY_TLS),
    ("mysql", "ssl-mode=PREFERRED", ANY),
    ("mysql", "", ANY),
    ("rediss", "", GOOD),
    ("valkeys", "ssl_ca_certs=ca.pem", GOOD),
    ("rediss", "ssl_check_hostname=0", SIGNED),
    ("rediss", "ssl_cert_reqs=none", ANY_TLS),
    ("mongodb", "ssl=true&tlsCAFile=ca.pem&tlsInsecure=false", GOOD),
    ("mongodb", "tlsCAFile=ca.pem&tlsAllowInvalidHostnames=true", SIGNED),
    ("mongodb", "tlsInsecure=true", ANY_TLS),
    ("etcd", "cacert=ca.pem", GOOD),
    ("kafka", "security.protocol=SSL&ssl.ca.location=ca.pem", GOOD),
    ("kafka", "security.protocol=SSL&ssl.ca.location=ca.pem&ssl.endpoint.identification.algorithm=none", SIGNED),
    ("nats", "", GOOD | {"plaintext"}),
]
REQUESTS = {"http_read": "GET /{key}", "http_write": "PUT /{key} {value}"}
TLS_HANDSHAKE = b"\x16\x03"
LIMIT_S = 10


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    directory = tmp_path_factory.mktemp("certificates")
    signed = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE"
    for name, arguments in {
        "ca": "-addext keyUsage=keyCertSign",
        "good": f"{signed} -addext subjectAltName=DNS:localhost",
        "wrong-name": f"{signed} -addext subjectAltName=DNS:other.example,IP:127.0.0.1",  # the address of the proxy
        "self-signed": "-addext subjectAltName=DNS:localhost",
    }.items():
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}"
        command += f" -keyout {name}.key -out {name}.pem {arguments}"
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
    return directory


@pytest.fixture(autouse=True)
def _setting(certificates, monkeypatch):
    monkeypatch.chdir(certificates)
    for module in (kafka, mongodb):  # these drivers retry until the timeout
        monkeypatch.setattr(module, "CALL_S", 0.2)


def negotiate(connection, scheme, has_tls):
    """Speak the part of the protocol that comes before the TLS handshake."""
    if scheme.startswith("postgres"):
        connection.recv(8, socket.MSG_WAITALL)
        connection.sendall(b"S" if has_tls else b"N")
    elif scheme in ("mysql", "mariadb"):
        capabilities = struct.pack("<HBHHB", 0xFFFF if has_tls else 0xF7FF, 45, 2, 0x3F, 21)
        greeting = b"\x0a8.0.0" + bytes(14) + capabilities + bytes(23) + b"mysql_native_password\0"
        connection.sendall(struct.pack("<I", len(greeting)) + greeting)
        if has_tls:
            connection.recv(36, socket.MSG_WAITALL)
    elif scheme == "nats":
        connection.sendall(b'INFO {"tls_required": %s}\r\n' % (b"true" if has_tls else b"false"))


@contextmanager
def listen(scheme, server):
    """Yield a port, and a list that says for each finished connection whether a request arrived."""
    outcomes = []

    def handle(connection, *_):
        request = b""
        with suppress(OSError):
            connection.settimeout(LIMIT_S)
            negotiate(connection, scheme, server != "plaintext")
            if server != "plaintext":
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                context.load_cert_chain(f"{server}.pem", f"{server}.key")
                connection = context.wrap_socket(connection, server_side=True)
            request = connection.recv(1000)
        outcomes.append(bool(request) and not request.startswith(TLS_HANDSHAKE))
        connection.close()

    with ThreadingTCPServer(("127.0.0.1", 0), handle) as listener:
        threading.Thread(target=listener.serve_forever, args=(0.005,)).start()
        try:
            yield listener.server_address[1], outcomes
        finally:
            listener.shutdown()


async def send_request(scheme, query, port, is_proxied=False, headers=""):
    options = {"client": f"{scheme}://localhost:{port}?{query}".rstrip("?"), "http_headers": headers, **REQUESTS}
    clients = find_url_clients(options)
    clients.check_login()
    clients.servers = servers = RunningCluster({"n1": ("localhost", port)}, {}, key_prefix="")
    async with ClientProxy.listen(servers, servers.members) as proxy:
        cluster = proxy.cluster if is_proxied else servers
        if scheme == "https":
            clients.check_plan(Plan(options=options))
            client = clients.client(cluster, "n1", {"deadline_s": LIMIT_S}, seed=0)
            await client.invoke(Op(f="read", key="k"))
            await client.close()
        else:
            defaults = {option.name: option.default for option in clients.options}
            with suppress(Exception):  # the listener never responds
                await call(clients.prepare, clients.members_of(cluster), defaults)
            await clients.close_clients()


def is_accepted(server, scheme, query, *, attempts=1, is_proxied=False):
    for _ in range(attempts):
        with listen(scheme, server) as (port, outcomes):
            asyncio.run(send_request(scheme, query, port, is_proxied))
        if any(outcomes):
            return True
    return False


@pytest.mark.parametrize(("scheme", "query", "accepted"), CASES)
def test_a_request_goes_only_to_servers_that_the_url_accepts(scheme, query, accepted, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", "/dev/null" if "ca.pem" in query else "ca.pem")
    for server in sorted(accepted):  # on a busy machine, a short timeout may end an attempt early
        assert is_accepted(server, scheme, query, attempts=10), server
    for server in sorted(ANY - accepted):
        assert not is_accepted(server, scheme, query), server


def test_every_scheme_with_tls_has_a_case():
    assert set(registry.names("clients")) - {case[0] for case in CASES} == {"http", "redis", "valkey", "zookeeper"}


@pytest.mark.parametrize(("scheme", "query"), [("https", ""), ("postgresql", "sslmode=verify-full&sslrootcert=ca.pem")])
def test_behind_the_proxy_the_name_of_the_server_is_verified(scheme, query, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", "ca.pem")
    assert {server for server in ANY if is_accepted(server, scheme, query, is_proxied=True)} == GOOD


def test_a_host_header_without_a_name_does_not_turn_tls_off():
    with pytest.raises(PlanError, match="Host header"):
        asyncio.run(send_request("https", "", 1, headers="Host: :443"))


@pytest.mark.parametrize("url", ["kafka://db?securty.protocol=SSL", "mongodb://db?tsl=true", "etcd://db?cacert=ca.key"])
def test_parameters_that_the_driver_rejects_end_the_run_before_it_connects(url):
    test = prepare_test({"options": {"client": url}, "nemesis": []})
    with pytest.raises(PlanError, match="the driver rejects"):
        require_available(test)
    clients = test.clients
    cluster = RunningCluster({"n1": ("127.0.0.1", 1)}, {}, key_prefix="")
    with pytest.raises(PlanError, match="the driver rejects"):
        asyncio.run(clients.set_up_clients(cluster, {}, deadline_s=0))
