"""The fault interfaces and the control below them, on nodes in memory."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.linux.control import Control
from splitbrain.harness.environments.linux.network import IptablesNet, parse_reply_numbers, parse_round_trips
from splitbrain.harness.environments.linux.rules import LinkFaults, format_rules
from splitbrain.harness.environments.ssh.node import SshNode
from splitbrain.harness.environments.supervised import NodeProcesses
from splitbrain.harness.products import Start, System
from splitbrain.interfaces.protocols import LinkShape
from tests.support import idle_time
from tests.support.memory_nodes import MemoryNodes

NODES = ("n1", "n2", "n3")
LINKS = [(source, destination) for source in NODES for destination in NODES if source != destination]


@pytest.fixture
def nodes() -> MemoryNodes:
    return MemoryNodes(NODES)


def run(work: Coroutine[Any, Any, Any]) -> Any:
    return idle_time.run(work)


def test_rules_replace_the_chain_as_a_whole() -> None:
    addresses = {"n1": ["10.0.0.1"], "n2": ["10.0.0.2"], "n3": ["10.0.0.3"]}
    empty_chains = b"*filter\n:SPLITBRAIN - [0:0]\nCOMMIT\n*raw\n:SPLITBRAIN - [0:0]\nCOMMIT\n"
    assert format_rules(LinkFaults(), "n1", addresses) == empty_chains
    faults = LinkFaults(
        cut=frozenset({("n3", "n1"), ("n2", "n1"), ("n1", "n2")}),
        reset=frozenset({("n2", "n1")}),
        ports=frozenset({(("n3", "n1"), 7000, False), (("n2", "n1"), 7000, True)}),
        queued=frozenset({("n2", "n1"), ("n1", "n3")}),
    )
    assert format_rules(faults, "n1", addresses).decode().split("\n")[2:-2] == [
        "-A SPLITBRAIN -s 10.0.0.2 -p tcp ! --syn -j DROP",
        "-A SPLITBRAIN -s 10.0.0.2 -j DROP",
        "-A SPLITBRAIN -s 10.0.0.3 -p tcp ! --syn -j DROP",
        "-A SPLITBRAIN -s 10.0.0.3 -j DROP",
        "-A SPLITBRAIN -s 10.0.0.2 -p tcp -j REJECT --reject-with tcp-reset",
        "-A SPLITBRAIN -s 10.0.0.2 -j DROP",
        "-A SPLITBRAIN -s 10.0.0.2 -p tcp --dport 7000 ! --syn -j REJECT --reject-with tcp-reset",
        "-A SPLITBRAIN -s 10.0.0.2 -p tcp --dport 7000 -j REJECT --reject-with tcp-reset",
        "-A SPLITBRAIN -s 10.0.0.3 -p tcp --dport 7000 ! --syn -j DROP",
        "-A SPLITBRAIN -s 10.0.0.3 -p tcp --dport 7000 -j DROP",
        "COMMIT",
        "*raw",
        ":SPLITBRAIN - [0:0]",
        "-A SPLITBRAIN -s 10.0.0.2 -p tcp ! --syn -j NFQUEUE --queue-num 7 --queue-bypass",
        "-A SPLITBRAIN -s 10.0.0.2 -j NFQUEUE --queue-num 7 --queue-bypass",
    ]


def test_a_fault_of_one_type_leaves_those_of_others_active(nodes: MemoryNodes) -> None:
    net = IptablesNet(nodes.control())
    run(net.cut([("n1", "n2")]))
    run(net.resets([("n3", "n2")]))
    run(net.cut_port([("n1", "n3")], 7000))
    run(net.shape({("n1", "n2"): LinkShape(delay_ms=5)}))
    run(net.clog([("n3", "n2")]))
    assert nodes.queues["n2"] == {"10.0.0.1": {"delay_ms": 5.0}, "10.0.0.3": {"hold": True}}
    assert [len(nodes.rules[node]) for node in NODES] == [0, 8, 2]
    run(net.shape({}))
    assert nodes.queues["n2"] == {"10.0.0.3": {"hold": True}}
    run(net.heal())
    run(net.clog([]))
    assert nodes.queues["n2"] == {}
    assert len(nodes.rules["n2"]) == 2
    assert len(nodes.rules["n3"]) == 2
    for heal in (net.resets([]), net.cut_port([], 7000)):
        run(heal)
    assert nodes.rules == {node: [] for node in NODES}


def test_packets_are_not_handed_to_a_queue_that_does_not_respond(nodes: MemoryNodes) -> None:
    nodes.silent.add("n2")
    net = IptablesNet(nodes.control())
    with pytest.raises(RemoteError):
        run(net.shape({("n1", "n2"): LinkShape(loss=0.5)}))
    nodes.silent.clear()
    run(net.heal())
    assert nodes.rules["n2"] == []


def test_ping_replies_are_matched_by_their_numbers() -> None:
    reply_line = "64 bytes from 10.0.0.2: icmp_seq={} ttl=64 time={} ms\n"
    assert parse_round_trips(reply_line.format(1, 0.05) + reply_line.format(3, 20), 4) == [0.05, None, 20.0, None]


def test_the_first_reply_to_a_duplicated_ping_gives_its_time_and_both_are_listed() -> None:
    reply_line = "64 bytes from 10.0.0.2: icmp_seq={} ttl=64 time={} ms{}\n"
    output = reply_line.format(2, 9, "") + reply_line.format(1, 7, "") + reply_line.format(1, 8, " (DUP!)")
    assert parse_round_trips(output, 2) == [7.0, 9.0]
    assert parse_reply_numbers(output) == [2, 1, 1]


@settings(max_examples=20, deadline=None)
@given(rounds=st.lists(st.sets(st.sampled_from(LINKS)), min_size=1, max_size=3))
def test_exactly_the_last_partitions_are_active_whatever_was_before(rounds: list[set[tuple[str, str]]]) -> None:
    nodes = MemoryNodes(NODES)
    net = IptablesNet(nodes.control())
    for links in rounds:
        run(net.cut(links))
    in_force = {(source, target) for source, target in LINKS if nodes.addresses[source] in nodes.dropped[target]}
    assert in_force == rounds[-1]
    run(net.heal())
    assert nodes.dropped == {key: set() for key in NODES}


def test_probes_tell_which_direction_is_partitioned_and_leave_nothing_behind(nodes: MemoryNodes) -> None:
    net = IptablesNet(nodes.control())
    run(net.cut([("n1", "n2")]))
    assert [run(net.reaches("n1", "n2")), run(net.reaches("n2", "n1"))] == [False, True]
    assert nodes.heard == {key: set() for key in NODES}


def test_no_two_probes_are_alike(nodes: MemoryNodes) -> None:
    """An old probe that arrives late must not pass for a new one."""
    control = nodes.control()
    sent: list[str] = []
    deliver = nodes.send_probe

    def record_and_deliver(source: str, probe: str, *rest: Any) -> Any:
        sent.append(probe)
        return deliver(source, probe, *rest)

    nodes.send_probe = record_and_deliver
    for _ in range(3):
        assert run(IptablesNet(control).reaches("n1", "n2"))
    assert len(set(sent)) == 3


def test_healing_reaches_every_node_that_can_be_reached(nodes: MemoryNodes) -> None:
    net = IptablesNet(nodes.control())
    run(net.cut(LINKS))
    nodes.silent.add("n1")
    with pytest.raises(RemoteError, match=r"^n1: `iptables-restore"):
        run(net.heal())
    assert nodes.dropped == {"n1": {"10.0.0.2", "10.0.0.3"}, "n2": set(), "n3": set()}


class FakeSystem(System):
    async def start(self, node, cluster, options):
        return Start(["serve", node.name, "a b"])


def make_processes(control: Control) -> NodeProcesses:
    return NodeProcesses({name: SshNode(FakeSystem(), {}, name, control, remote=None) for name in NODES})


def test_processes_start_each_node_with_its_own_command_once(nodes: MemoryNodes) -> None:
    processes = make_processes(nodes.control())
    for node in ("n1", "n1", "n2"):
        run(processes.start(node))
    assert nodes.started == [("n1", ["serve", "n1", "a b"]), ("n2", ["serve", "n2", "a b"])]
    assert [run(processes.state(node)) for node in NODES] == ["running", "running", "stopped"]


def test_processes_pause_resume_and_kill(nodes: MemoryNodes) -> None:
    processes = make_processes(nodes.control())
    run(processes.start("n1"))
    states = []
    for verb in ("pause", "resume", "kill", "resume", "pause"):
        run(getattr(processes, verb)("n1"))
        states.append(run(processes.state("n1")))
    assert states == ["paused", "running", "stopped", "stopped", "stopped"]


def test_an_unknown_state_is_an_error_and_no_evidence(nodes: MemoryNodes) -> None:
    nodes.states["n1"] = "confused"
    with pytest.raises(InfrastructureError, match="n1: its server's state is unrecognized: 'confused'"):
        run(make_processes(nodes.control()).state("n1"))


def test_a_node_whose_container_ended_is_reported_as_such(nodes: MemoryNodes) -> None:
    control = nodes.control()
    run(control.run("n2", ["rm", "-"]))
    nodes.dead["n2"] = "exit code 137, out of memory"
    with pytest.raises(InfrastructureError) as caught:
        run(control.check("n2", ["rm", "-"]))
    assert str(caught.value) == "n2: its container is no longer running (exit code 137, out of memory)."


def test_a_silent_node_whose_container_runs_is_reported_as_silent(nodes: MemoryNodes) -> None:
    nodes.silent.add("n3")
    with pytest.raises(RemoteError, match=r"^n3: .*cannot connect"):
        run(nodes.control().run("n3", ["rm", "-"]))


def test_an_idempotent_command_survives_a_lost_connection(nodes: MemoryNodes) -> None:
    control = nodes.control()
    nodes.hiccups = {"n1", "n2"}
    assert run(make_processes(control).state("n1")) == nodes.states["n1"]
    assert run(IptablesNet(control).reaches("n1", "n2"))
    assert nodes.hiccups == set()


def test_other_commands_are_not_repeated_after_a_lost_connection(nodes: MemoryNodes) -> None:
    nodes.hiccups = {"n1"}
    with pytest.raises(RemoteError, match="lost during the command"):
        run(nodes.control().run("n1", ["rm", "-"]))


def test_the_engine_is_not_queried_about_nodes_that_respond(nodes: MemoryNodes) -> None:
    control = nodes.control()
    for _ in range(5):
        run(control.run("n1", ["rm", "-"]))
    assert nodes.asked_engine == 1  # before the first connection
    with pytest.raises(RemoteError, match="exited with status 127"):
        run(control.check("n1", ["no-such-program"]))
    assert nodes.asked_engine == 1
