"""No phase waits long for a server that is dead or exits at every restart. One that may come back gets its time."""

import asyncio
import math
from types import SimpleNamespace

import pytest

from splitbrain.base.errors import SetupError
from splitbrain.harness.health.exits import check_servers
from splitbrain.harness.runs.server_watch import HOPELESS_S, ServerWatch
from splitbrain.history.op import FINAL_READS, NEMESIS, NOT_WELL
from splitbrain.history.servers import ServerExit, parse_servers
from splitbrain.interfaces.lifecycle import Lifecycle
from tests.support.fake_machines import run_virtual
from tests.support.made_histories import Story

NEVER = math.inf
ESTIMATED = Lifecycle(start_s=120, recover_s=90, are_estimates=True)


def server(*, ready_s=0.0, exits_until_s=0.0, is_down=False):
    """Describe a server that makes a normal exit every second until `exits_until_s`, or that has crashed."""
    return SimpleNamespace(ready_s=max(ready_s, exits_until_s), exits_until_s=exits_until_s, is_down=is_down)


def recover(lifecycle=ESTIMATED, **servers):
    """Wait for these servers as a run does after its faults. Returns the seconds, and the nodes that are blamed."""
    written = []

    async def watch():
        loop = asyncio.get_running_loop()
        began_s = loop.time()

        def list_exits():
            exits = []
            for node, fake in servers.items():
                count = 1 if fake.is_down else int(min(loop.time() - began_s, fake.exits_until_s))
                for number in range(count):
                    times = {"started_s": began_s + number, "noticed_s": began_s + number + 0.5}
                    exits.append(ServerExit(node=node, code=1, last_lines="", is_normal=not fake.is_down, **times))
            return exits

        async def is_node_ready(_cluster, node):
            return not servers[node].is_down and loop.time() - began_s >= servers[node].ready_s

        async def wait_ready(_cluster, _options, timeout_s):
            if any(fake.is_down for fake in servers.values()):
                raise SetupError("It exited.")
            ready_s = max(fake.ready_s for fake in servers.values())
            await asyncio.sleep(min(ready_s, timeout_s))
            if ready_s > timeout_s:
                raise SetupError("It is not ready.")

        async def state(node):
            return "stopped" if servers[node].is_down else "running"

        system = SimpleNamespace(
            lifecycle=lifecycle,
            is_node_ready=is_node_ready,
            find_clients=lambda: SimpleNamespace(wait_ready=wait_ready),
            only_leader_answers=False,
            are_nodes_assumed=bool,
        )
        cluster = SimpleNamespace(
            nodes=tuple(servers),
            processes=SimpleNamespace(state=state),
            list_exits=list_exits,
            list_slow_stops=list,
            notice_exits=lambda _node: asyncio.sleep(0),
            log_tail=lambda _node: "",
        )
        watcher = ServerWatch(system, cluster)
        story = Story()
        watcher.begin()
        watcher.begin_recovery()
        async with watcher.finding_dead():
            try:
                await watcher.wait_ready({}, lifecycle.recovery.seconds)
            except SetupError:
                story.event(NEMESIS, "info", NOT_WELL, "It is not ready.")
                await watcher.look_for_dead()
            story.event(NEMESIS, "info", FINAL_READS)
            await watcher.record_final_states(story, ask=None)
        watcher.write(SimpleNamespace(write=lambda _name, content: written.append(content)))
        return loop.time() - began_s

    seconds = run_virtual(watch())
    verdict = check_servers(parse_servers(written[0]), [])
    return seconds, sorted(anomaly.key for anomaly in verdict.anomalies) if verdict else []


def test_a_server_that_misses_its_dead_peers_is_neither_waited_for_nor_blamed():
    seconds, blamed = recover(n1=server(is_down=True), n2=server(is_down=True), n3=server(ready_s=NEVER))
    assert seconds < 1
    assert blamed == ["n1", "n2"]


@pytest.mark.parametrize("lifecycle", [ESTIMATED, Lifecycle()])
@pytest.mark.parametrize("exiting", [["n1"], ["n1", "n2", "n3"]])
def test_a_server_that_exits_at_every_restart_is_given_up_soon(exiting, lifecycle):
    servers = {node: server(exits_until_s=NEVER if node in exiting else 0) for node in ("n1", "n2", "n3")}
    seconds, blamed = recover(lifecycle, **servers)
    assert HOPELESS_S <= seconds < HOPELESS_S + 5
    assert blamed == exiting


def test_a_server_may_exit_for_as_long_as_a_peer_is_starting():
    assert recover(n1=server(exits_until_s=55), n2=server(ready_s=50), n3=server()) == (pytest.approx(55, abs=1), [])


def test_a_server_may_exit_for_as_long_as_a_set_limit_allows():
    assert recover(Lifecycle(recover_s=60), n1=server(exits_until_s=55)) == (pytest.approx(55, abs=1), [])


def test_a_slow_server_still_gets_all_its_time():
    assert recover(n1=server(ready_s=200), n2=server()) == (pytest.approx(200, abs=1), [])
