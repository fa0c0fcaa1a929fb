"""Group Replication without servers: what a member reports, and how the operator repairs a group."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import pytest

from splitbrain.interfaces.product_protocol import Members, members_at
from splitbrain.system_under_test import mysql_family, mysql_group


def make_view_rows(states: str) -> list[dict[str, Any]]:
    """Return the rows of a primary that sees its members in these states, itself first."""
    rows = []
    for number, state in enumerate(states.split()):
        is_self = number == 0
        role = "PRIMARY" if is_self else "SECONDARY"
        rows.append({"is_self": is_self, "state": state, "role": role, "view_id": "17:4"})  # view 4 is the term
    return rows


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
    monkeypatch.setattr(
        mysql_family, "run_statements", lambda *_: [{"read_only": 0, "version": "8.4.2"}, *make_view_rows(states)]
    )
    cluster = members_at({name: (name, 3306) for name in ("n1", "n2", "n3")}, {})
    status = mysql_group.SYSTEM.status(cluster["n1"])
    assert status.is_leader == leads
    assert status.term == term
    assert (not status.not_ready_reason) == is_ready


class FakeMember:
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

    def run_statements(self, *statements: str, timeout_s: float = 1.0) -> list[dict[str, Any]]:
        if mysql_group.MEMBERS in statements:
            return [{"read_only": 1, "version": "8.4.2"}, *make_view_rows(self._states)]
        if mysql_group.RECEIVED in statements:
            return [{"commits": str(self._commits)}]
        subset_query = re.search(r"GTID_SUBSET\('(\d*)', '(\d*)'\)", statements[0])
        if subset_query:
            # In this fake, a set of transactions is the number of commits.
            return [{"is_behind": int(subset_query[1]) <= int(subset_query[2] or 0)}]
        if "START GROUP_REPLICATION" in statements:
            is_bootstrap = "bootstrap_group = ON" in statements[0]
            self.starts.append("founds" if is_bootstrap else "joins")
        return []


def repair(monkeypatch: pytest.MonkeyPatch, *views: tuple[str, int]) -> list[FakeMember]:
    """Repair a group with one node for each (states, commits), and return the nodes."""
    system = mysql_group.MysqlGroup()
    nodes: Any = [FakeMember(system, f"n{number}", *view) for number, view in enumerate(views, 1)]
    cluster = Members(tuple(nodes), formed=True)
    for node in nodes:
        node.members = cluster
    monkeypatch.setattr(mysql_family, "run_statements", FakeMember.run_statements)
    monkeypatch.setattr("splitbrain.interfaces.system.STATUS_S", 600)
    asyncio.run(system.repair(cluster))
    return list(nodes)


def test_a_group_without_a_majority_is_bootstrapped_again_on_its_most_advanced_node(monkeypatch) -> None:
    nodes = repair(monkeypatch, ("ONLINE UNREACHABLE UNREACHABLE", 8), ("OFFLINE", 9), ("OFFLINE", 7))
    assert [node.starts for node in nodes] == [["joins"], ["founds"], ["joins"]]
    assert all("start_on_boot = OFF" in node.settings for node in nodes)
    asyncio.run(nodes[0].restart())
    assert "start_on_boot = ON" in nodes[0].settings


def test_no_second_group_is_bootstrapped_beside_a_majority(monkeypatch) -> None:
    nodes = repair(monkeypatch, ("ERROR", 9), ("ONLINE ONLINE", 8), ("ONLINE ONLINE", 8))
    assert [node.starts for node in nodes] == [["joins"], [], []]
    assert [bool(node.settings) for node in nodes] == [True, False, False]
