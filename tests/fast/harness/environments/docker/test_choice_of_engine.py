"""The engine is the one that the `docker` command would use."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import docker
import pytest
import requests
from requests.adapters import HTTPAdapter

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.engine import (
    DEFAULT_SOCKET,
    SESSIONS_MAX,
    _query_machine,
    find_concurrency_limit,
    find_engine,
)

HOSTS = {"colima": "unix:///run/colima/docker.sock", "far": "ssh://me@far", "tcp": "tcp://far:2376"}


@pytest.fixture(autouse=True)
def contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Contexts, as `docker context create` writes them. The current one is colima."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CERT_PATH", "DOCKER_TLS_VERIFY"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "config.json").write_text('{"currentContext": "colima"}')
    for name, host in HOSTS.items():
        directory = tmp_path / "contexts" / "meta" / hashlib.sha256(name.encode()).hexdigest()
        directory.mkdir(parents=True)
        endpoints = {"docker": {"Host": host, "SkipTLSVerify": False}}
        (directory / "meta.json").write_text(json.dumps({"Name": name, "Metadata": {}, "Endpoints": endpoints}))


@pytest.mark.parametrize(
    ("variables", "host"),
    [
        ({}, HOSTS["colima"]),
        ({"DOCKER_CONTEXT": "far"}, HOSTS["far"]),
        ({"DOCKER_CONTEXT": "default"}, DEFAULT_SOCKET),
        ({"DOCKER_CONTEXT": "far", "DOCKER_HOST": "tcp://127.0.0.1:1"}, "tcp://127.0.0.1:1"),
    ],
)
def test_the_host_comes_before_the_named_context_and_that_before_the_current_one(
    variables: dict[str, str], host: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert find_engine()["base_url"] == host


def test_a_context_needs_no_config_file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "config.json").unlink()
    assert find_engine()["base_url"] == DEFAULT_SOCKET
    monkeypatch.setenv("DOCKER_CONTEXT", "far")
    assert find_engine() == {"base_url": HOSTS["far"]}


def test_a_context_with_a_certificate_authority_uses_verified_tls(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("DOCKER_CONTEXT", "tcp")
    assert "tls" not in find_engine()
    authority = tmp_path / "contexts" / "tls" / hashlib.sha256(b"tcp").hexdigest() / "docker" / "ca.pem"
    authority.parent.mkdir(parents=True)
    authority.touch()
    tls = find_engine()["tls"]
    assert (tls.ca_cert, tls.verify) == (str(authority), True)


def test_a_context_behind_ssh_gets_few_calls_concurrently(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_CONTEXT", "far")
    assert find_concurrency_limit() == SESSIONS_MAX


def test_a_missing_or_damaged_context_gives_a_one_line_error(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for file in tmp_path.rglob("meta.json"):
        file.write_text("{")
    with pytest.raises(InfrastructureError, match=r"^Docker's settings in .* cannot be used: "):
        find_engine()
    monkeypatch.setenv("DOCKER_CONTEXT", "typo")
    with pytest.raises(InfrastructureError, match=r"^There is no Docker context 'typo'"):
        find_engine()


@pytest.mark.parametrize("by_context", [True, False])
def test_the_engines_authority_overrides_the_bundle_of_requests(
    by_context: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    directory = tmp_path / "contexts" / "tls" / hashlib.sha256(b"tcp").hexdigest() / "docker"
    directory.mkdir(parents=True)
    for name in ("ca", "cert", "key"):
        (directory / f"{name}.pem").touch()
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", "/another/bundle.pem")
    if by_context:
        monkeypatch.setenv("DOCKER_CONTEXT", "tcp")
    else:
        monkeypatch.setenv("DOCKER_HOST", HOSTS["tcp"])
        monkeypatch.setenv("DOCKER_CERT_PATH", str(directory))
        monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")

    def send(*_: object, verify: str, **_options: object) -> None:
        raise requests.ConnectionError(f"verified by {verify}")

    monkeypatch.setattr(HTTPAdapter, "send", send)
    with docker.APIClient(**find_engine(), version="1.41") as client, pytest.raises(requests.ConnectionError) as raised:
        client.ping()
    assert str(raised.value) == f"verified by {directory / 'ca.pem'}"


def test_a_dead_engine_is_waited_for_once(monkeypatch: pytest.MonkeyPatch) -> None:
    attempts = []

    def connect(timeout_s: float) -> None:
        attempts.append(timeout_s)
        raise InfrastructureError("No Docker engine answers.")

    monkeypatch.setattr("splitbrain.harness.environments.docker.engine.connect", connect)
    monkeypatch.setattr("splitbrain.harness.environments.docker.engine._MACHINES", {})
    assert _query_machine(HOSTS["colima"]) is None
    assert _query_machine(HOSTS["colima"]) is None
    assert len(attempts) == 1
