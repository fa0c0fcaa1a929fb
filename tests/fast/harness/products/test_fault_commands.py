"""Switchovers, membership changes and custom faults, whose commands run in the containers of a fake database."""

import asyncio
from subprocess import CompletedProcess

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.base.undo_log import UndoLog
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.products.placeholders import fill_placeholders
from splitbrain.harness.runs.custom_faults import declare_custom_faults
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.op import build_fault_op
from splitbrain.interfaces.product_protocol import Members
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.observations.servers import ServerExit
from splitbrain.plan.plan import build_plan
from splitbrain.plan.script import PlannedFault
from tests.support.fake_machines import NODES, FakeMachines, run_virtual

PROMOTE = {"command": "promote {follower}"}
MEMBERSHIP = {"remove": "remove {node}", "add": "add {node}", "members": "list", "wipe": True}
AGENT = {"agent": {"inject": "kill {node}", "on": "node"}}


class FakeNode:
    data = "/data"

    def __init__(self, name, database):
        self.name = name
        self.host = f"host-of-{name}"
        self.ports = {"client": 7000}
        self.members = database.members
        self._database = database

    async def run_in_container(self, command, timeout_s):
        self._database.commands.append((self.name, command[-1]))
        succeeded = self._database.execute(*command[-1].split())
        return CompletedProcess(command, 0 if succeeded else 1, " ".join(sorted(self._database.listed)).encode(), b"")

    async def kill(self):
        self._database.states[self.name] = "stopped"

    async def restart(self, *, wipe):
        self._database.states[self.name] = "running"


class FakeDatabase(FakeMachines):
    def __init__(self):
        super().__init__()
        self.members = Members(())
        self.members.nodes = tuple(FakeNode(name, self) for name in NODES)
        self.undo_log = UndoLog()
        self.leader = "n1"
        self.reports_leader = True
        self.listed = set(NODES)
        self.commands = []
        self.exits = []

    def execute(self, verb, *arguments):
        now_s = asyncio.get_running_loop().time()
        match verb, *arguments:
            case ("promote", node) | ("promote-only-n3", "n3" as node):
                self.leader = node
            case "promote-other", node:
                (self.leader,) = set(NODES) - {self.leader, node}
            case "leads", node:
                return self.leader == node
            case "remove", node:
                self.listed.remove(node)
            case "add", node:
                self.listed.add(node)
            case "add-late", node if now_s > 30:
                self.listed.add(node)
            case "kill", node:
                self.states[node] = "stopped"
                self.exits.append(ServerExit(node=node, code=137, last_lines="", started_s=0, noticed_s=now_s))
                return False
            case _:
                return verb in ("true", "list")
        return True

    def list_exits(self):
        return self.exits

    async def query_status(self):
        return ClusterStatus(self.leader) if self.reports_leader else ClusterStatus(None, is_known=False)

    def perform(self, steps, target="n1", draw=0, **fields):
        """Perform steps such as "start-kill", and return their completions."""
        plan = build_plan({"system": "custom", "nodes": 3, **fields})
        declare_custom_faults(plan)
        pairs = [step.split("-") for step in steps.split()]
        kinds = [kind for _, kind in pairs]
        faults = [PlannedFault(kind=kind, target=target, draw=draw) for kind in kinds]

        async def main():
            nemesis = FaultNemesis(plan, faults, self, self.query_status)
            ops = [build_fault_op(verb, kind, {"planned": kinds.index(kind)}) for verb, kind in pairs]
            return [await nemesis.invoke(op) for op in ops]

        return run_virtual(main())


@pytest.fixture
def database(monkeypatch):
    async def is_listening(host, port):
        return True

    monkeypatch.setattr("splitbrain.harness.products.membership_commands.is_listening", is_listening)
    return FakeDatabase()


@pytest.mark.parametrize("draw", range(4))
def test_a_switchover_proposes_each_follower_to_the_leader(database, draw):
    (start,) = database.perform("start-switchover", draw=draw, switchover={"command": "promote-only-n3 {follower}"})
    assert (start.value["proven"], start.value["detail"]) == (True, "n1 to n3")
    assert database.commands[-1] == ("n1", "promote-only-n3 n3")


@pytest.mark.parametrize("command", ["true", "false"])
def test_a_switchover_that_keeps_the_leader_is_a_refusal(database, command):
    (start,) = database.perform("start-switchover", switchover={"command": command})
    assert start.type == "fail" and "n1 is still the leader" in start.error
    assert start.error.startswith("refused: ")


def test_the_election_of_another_follower_is_no_evidence(database):
    (start,) = database.perform("start-switchover", switchover={"command": "promote-other {follower}"})
    assert not start.value["proven"]


@pytest.mark.parametrize(("target", "leader"), [("n1", "n1"), ("n2,n3", "n1"), ("n2", "n3")])
def test_no_switchover_is_requested_while_another_fault_may_cause_an_election(database, target, leader):
    database.perform("start-pause start-switchover", target, switchover=PROMOTE)
    assert database.leader == leader


@pytest.mark.parametrize(("verify", "result"), [("leads {follower}", "ok"), ("true", "fail"), ("false", "fail")])
def test_verify_must_fail_before_a_switchover_and_succeed_after_it(database, verify, result):
    database.reports_leader = False
    (start,) = database.perform("start-switchover", switchover=PROMOTE | {"verify": verify})
    assert start.type == result


def test_a_switchover_exempts_no_crash():
    declare_custom_faults(build_plan({"custom_faults": {"promote": {"inject": "true", "effect": "fails over"}}}))
    assert find_fault("promote").damage == find_fault("switchover").damage == "none"


def test_another_member_removes_a_node_which_returns_wiped(database):
    start, stop = database.perform("start-membership stop-membership", membership=MEMBERSHIP)
    assert start.value["proven"] and stop.value["proven"]
    assert [text for node, text in database.commands if node != "n1" and text != "list"] == ["remove n1", "add n1"]
    nodes = database.members.nodes
    flags = [fill_placeholders("{if-wiped:join}{unless-wiped:new}", node, nodes) for node in nodes]
    assert flags == ["join", "new", "new"]


@pytest.mark.parametrize("members", ["list", ""])
def test_a_node_that_was_not_removed_keeps_its_data(database, members):
    commands = MEMBERSHIP | {"remove": "true", "members": members}
    start, _ = database.perform("start-membership stop-membership", membership=commands)
    assert not start.value["proven"] and not database.members.wiped


def test_a_failed_removal_is_a_refusal(database):
    (start,) = database.perform("start-membership", membership=MEMBERSHIP | {"remove": "false"})
    assert start.error.startswith("refused: ")


def test_without_a_list_of_members_the_evidence_is_the_exit_of_the_server(database):
    commands = {"remove": "kill {node}", "add": "true"}
    start, stop = database.perform("start-membership stop-membership", membership=commands)
    assert start.value["proven"] and stop.value["proven"] and database.states["n1"] == "running"


@pytest.mark.parametrize(
    ("add", "limit_s", "result"), [("add-late {node}", 60, "ok"), ("add-late {node}", 20, "fail"), ("true", 60, "fail")]
)
def test_a_node_must_rejoin_within_the_recovery_limit(database, add, limit_s, result):
    fields = {"membership": MEMBERSHIP | {"add": add}, "options": {"recovery_limit": limit_s}}
    _, stop = database.perform("start-membership stop-membership", **fields)
    assert stop.type == result


def test_a_server_that_a_command_has_killed_is_started_again(database):
    start, stop = database.perform("start-agent stop-agent", custom_faults=AGENT)
    assert start.value["proven"] and stop.value["proven"] and database.states["n1"] == "running"


def test_a_fault_whose_server_stays_down_is_not_healed(database):
    database.start = database.kill
    _, stop = database.perform("start-agent stop-agent", custom_faults=AGENT)
    assert not stop.value["proven"]


def test_no_command_runs_in_a_dead_node(database):
    database.states["n1"] = "stopped"
    (start,) = database.perform("start-agent", custom_faults=AGENT)
    assert start.type == "fail" and not database.commands


def test_heal_gets_the_roles_of_the_injection(database):
    fault = {"inject": "promote {follower}", "heal": "true {leader:{host}} {follower} {node}", "on": "node"}
    database.perform("start-agent stop-agent", "n2", custom_faults={"agent": fault})
    assert database.commands[-1] == ("n2", f"true host-of-n1 {database.leader} n2")


def test_passwords_are_masked():
    command = "dbctl --password hunter2"
    plan = build_plan({"switchover": {"command": command}, "membership": MEMBERSHIP | {"members": command}})
    assert b"hunter2" not in plan.to_json()


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"nemesis": ["switchover"]}, "no built-in switchover"),
        ({"switchover": PROMOTE}, "no containers"),
        ({"switchover": PROMOTE | {"on": "host"}}, "needs evidence"),
        ({"switchover": {"command": "promote {folower}", "on": "host"}}, "Did you mean {follower}"),
        ({"switchover": PROMOTE | {"verfy": "true"}}, "Did you mean 'verify'"),
        ({"membership": {"remove": "true"}}, "needs the command 'add'"),
        ({"membership": MEMBERSHIP | {"on": "host"}}, "does not delete the data"),
    ],
)
def test_an_error_is_rejected_before_anything_runs(fields, reason):
    with pytest.raises(PlanError, match=reason):
        prepare_test({"on": "running", "options": {"addresses": "a:1,b:1,c:1", "client": "./client"}, **fields})
