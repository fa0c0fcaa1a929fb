"""Group Replication without servers: what a member reports, and how the operator repairs a group."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import pytest

from splitbrain.harness.interfaces.product_protocol import Members, members_at
from splitbrain.system_under_test import mysql_family, mysql_group


def describe_view(states: str) -> list[dict[str, Any]]:
    """Return the rows of a primary that sees its members in these states, itself first."""
    return [
        {"is_self": number == 0, "state": state, "role": "PRIMARY" if number == 0 else "SECONDARY", "view_id": "17:4"}
        for number, state in enumerate(states.split())
    ]


@pytest.mark.parametrize(
    ("states", "leads", "term", "is_ready"),
    [
        ("ONLINE ONLINE ONLINE", True, 4, True),
        ("ONLINE ONLINE RECOVERING", True, 4, False),
        ("ONLINE ONLINE", True, 4, False),
        ("ONLINE UNREACHABLE UNREACHABLE", True, 0, False),
        ("ONLINE UNREACHABLE", True, 0, False),
        ("ERROR", False, 0, False),
        ("", False, 0, False),
    ],
)
def test_only_a_member_of_the_majority_has_a_term(states, leads, term, is_ready, monkeypatch) -> None:
    monkeypatch.setattr(mysql_family, "ask", lambda *_: [{"read_only": 0, "version": "8.4.2"}, *describe_view(states)])
    cluster = members_at({name: (name, 3306) for name in ("n1", "n2", "n3")}, {})
    status = mysql_group.SYSTEM.status(cluster["n1"])
    assert (status.leads, status.term, not status.missing) == (leads, term, is_ready)


class Member:
    """A node that sees its group in the given `states`, and has the first `commits` of its log."""

    ports = {"client": 3306}
    data = "/data"
    files = "/files"
    has_data = True

    def __init__(self, system: mysql_group.MysqlGroup, name: str, states: str, commits: int) -> None:
        self.name = self.host = name
        self.members = Members(())
        self.settings = ""
        self.starts: list[str] = []
        self._system = system
        self._states = states
        self._commits = commits

    async def restart(self) -> None:
        self.settings = str(self._system.start(self, self.members, {}).files["my.cnf"])

    def ask(self, *statements: str, timeout_s: float = 1.0) -> list[dict[str, Any]]:
        if mysql_group.MEMBERS in statements:
            return [{"read_only": 1, "version": "8.4.2"}, *describe_view(self._states)]
        if mysql_group.RECEIVED in statements:
            return [{"commits": str(self._commits)}]
        if compared := re.search(r"GTID_SUBSET\('(\d*)', '(\d*)'\)", statements[0]):
            return [{"is_behind": int(compared[1]) <= int(compared[2] or 0)}]
        if "START GROUP_REPLICATION" in statements:
            self.starts.append("founds" if "bootstrap_group = ON" in statements[0] else "joins")
        return []


def repair(monkeypatch: pytest.MonkeyPatch, *views: tuple[str, int]) -> list[Member]:
    system = mysql_group.MysqlGroup()
    nodes: Any = [Member(system, f"n{number}", *view) for number, view in enumerate(views, 1)]
    cluster = Members(tuple(nodes), formed=True)
    for node in nodes:
        node.members = cluster
    monkeypatch.setattr(mysql_family, "ask", Member.ask)
    monkeypatch.setattr("splitbrain.harness.interfaces.system.STATUS_S", 600)
    asyncio.run(system.repair(cluster))
    return list(nodes)


def test_a_group_without_a_majority_is_founded_again_on_its_most_advanced_node(monkeypatch) -> None:
    nodes = repair(monkeypatch, ("ONLINE UNREACHABLE UNREACHABLE", 8), ("OFFLINE", 9), ("OFFLINE", 7))
    assert [node.starts for node in nodes] == [["joins"], ["founds"], ["joins"]]
    assert all("start_on_boot = OFF" in node.settings for node in nodes)
    asyncio.run(nodes[0].restart())
    assert "start_on_boot = ON" in nodes[0].settings


def test_no_second_group_is_founded_beside_a_majority(monkeypatch) -> None:
    nodes = repair(monkeypatch, ("ERROR", 9), ("ONLINE ONLINE", 8), ("ONLINE ONLINE", 8))
    assert [node.starts for node in nodes] == [["joins"], [], []]
    assert [bool(node.settings) for node in nodes] == [True, False, False]
