"""Election by Paxos under random schedules, and proof that these schedules would detect a bug."""

import pytest

from splitbrain.system_under_test.leader_follower.core import paxos
from tests.support.leader_follower.store_pump import Pump


@pytest.mark.extended
@pytest.mark.parametrize("lease", ["off", "monotonic"])
def test_paxos_satisfies_all_safety_properties(lease):
    generations_with_a_leader = set()
    for seed in range(80):
        nodes = 5 if seed % 8 == 0 else 3
        pump = Pump(seed, nodes=nodes, election="paxos", lease=lease).run()
        pump.check_end()
        generations_with_a_leader |= {(seed, generation) for generation in pump.leaders}
    assert len(generations_with_a_leader) > 160


def test_the_proposer_need_not_become_the_leader():
    third_nodes_elected = 0
    for seed in range(30):
        pump = Pump(seed, election="paxos").run()
        for name, host in pump.hosts.items():
            if not host.vote:
                continue
            proposer, leader = host.vote[3:]  # of the ballot that this node accepted
            is_third_node = leader not in ("", proposer, name)
            if is_third_node and pump.leaders.get(host.generation) == leader:
                third_nodes_elected += 1
    assert third_nodes_elected > 3


def names_the_shortest_log(patch):
    patch.setattr(paxos, "choose_leader", lambda promises, _: min(promises, key=lambda name: promises[name].version))


def forgets_what_it_accepted(patch):
    patch.setattr(paxos, "read_acceptor_state", lambda state: paxos.FRESH_ACCEPTOR)


def names_itself_whatever_was_accepted(patch):
    patch.setattr(paxos, "choose_leader", lambda promises, proposer: proposer)


@pytest.mark.extended
@pytest.mark.parametrize(
    "mistake", [names_the_shortest_log, forgets_what_it_accepted, names_itself_whatever_was_accepted]
)
def test_random_schedules_detect_the_bug(mistake, monkeypatch):
    mistake(monkeypatch)
    for seed in range(400):
        try:
            Pump(seed, election="paxos").run().check_end()
        except AssertionError:
            return
    pytest.fail(f"{mistake.__name__} was not found in 400 schedules")
