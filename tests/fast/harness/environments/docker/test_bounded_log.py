"""The log of a node's servers on containers."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.environments.docker import node
from splitbrain.harness.environments.docker.bounded_log import DROPPED, BoundedLog
from splitbrain.harness.environments.docker.loopback import Endpoint
from splitbrain.harness.health.log_pattern import LogPattern
from splitbrain.harness.products import Start, System
from splitbrain.history import Header, History
from splitbrain.interfaces.product_protocol import Image


def node_whose_servers_wrote(*logs: list[bytes]) -> node.DockerNode:
    """A node on an engine that has the log of one server after another."""
    remaining_logs = list(logs)
    api = SimpleNamespace(
        logs=lambda *_, **__: remaining_logs.pop(0), remove_container=lambda *_, **__: None, start=lambda _: None
    )
    threads = SimpleNamespace(run=None)
    product = System()
    test: Any = SimpleNamespace(
        client=SimpleNamespace(api=api), threads=threads, control=None, run_id="", product=product, options={}
    )
    test.image = Image("store", "")
    test.data = "/data"
    test.is_traced = False
    container: Any = SimpleNamespace(node="n1", address="10.0.0.1")
    return node.DockerNode(test, container, None, Endpoint(host=container.address, ports={}, ssh_port=22))


def test_the_log_of_the_last_server_is_kept_however_much_earlier_ones_wrote(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node, "BoundedLog", lambda: BoundedLog(max_bytes=80))
    with closing(node_whose_servers_wrote([b"chatter\n"] * 100, [b"panic: out of range\n"])) as docker_node:
        monkeypatch.setattr(node, "create_product_container", lambda *_: "container")
        for _ in range(2):
            docker_node._replace_container("server", Start(["serve"]))
        docker_node.write_logs(tmp_path)
    lines = (tmp_path / "server.log").read_bytes().splitlines(keepends=True)
    assert (lines[0], lines[-1]) == (DROPPED, b"panic: out of range\n")
    assert set(lines[1:-1]) == {b"chatter\n"}


def test_a_short_log_is_kept_as_it_is(tmp_path: Path) -> None:
    with closing(BoundedLog()) as log:
        log.append(b"up\n")
        log.append(b"down\n")
        log.write_to(tmp_path / "server.log")
    assert (tmp_path / "server.log").read_bytes() == b"up\ndown\n"


def test_the_search_for_crashes_says_that_lines_were_dropped(tmp_path):
    with closing(BoundedLog(max_bytes=100)) as log:
        log.append(b"ready\n" * 100)
        log.write_to(tmp_path / "server.log")
    assert "only the end" in LogPattern(tmp_path).check(History(Header(), []), Budget(10)).caveat
