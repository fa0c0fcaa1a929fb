"""The engine is the one that the `docker` command would use."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pytest

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.engine import DEFAULT_SOCKET, SESSIONS_MAX, calls_at_once, find_engine

HOSTS = {"colima": "unix:///run/colima/docker.sock", "far": "ssh://me@far", "tcp": "tcp://far:2376"}


@pytest.fixture(autouse=True)
def contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Contexts, as `docker context create` writes them. The current one is colima."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CERT_PATH", "DOCKER_TLS_VERIFY"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "config.json").write_text('{"currentContext": "colima"}')
    for name, host in HOSTS.items():
        folder = tmp_path / "contexts" / "meta" / hashlib.sha256(name.encode()).hexdigest()
        folder.mkdir(parents=True)
        endpoints = {"docker": {"Host": host, "SkipTLSVerify": False}}
        (folder / "meta.json").write_text(json.dumps({"Name": name, "Metadata": {}, "Endpoints": endpoints}))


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


def test_a_context_behind_ssh_gets_few_calls_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_CONTEXT", "far")
    assert calls_at_once() == SESSIONS_MAX


def test_a_missing_or_damaged_context_is_one_sentence(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for file in tmp_path.rglob("meta.json"):
        file.write_text("{")
    with pytest.raises(InfrastructureError, match=r"^Docker's settings in .* cannot be used: "):
        find_engine()
    monkeypatch.setenv("DOCKER_CONTEXT", "typo")
    with pytest.raises(InfrastructureError, match=r"^There is no Docker context 'typo'"):
        find_engine()
