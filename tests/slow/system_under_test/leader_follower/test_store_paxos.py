"""Election by Paxos: the acceptor's and the proposer's rules one by one, and whole schedules.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

import pytest

from splitbrain.system_under_test.leader_follower.core import paxos
from tests.support.leader_follower.store_pump import Pump


@pytest.mark.parametrize("lease", ["off", "monotonic"])
def test_paxos_keeps_every_promise(lease):
    led = set()
    for seed in range(80):
        pump = Pump(seed, nodes=5 if seed % 8 == 0 else 3, election="paxos", lease=lease).run()
        pump.check_end()
        led |= {(seed, generation) for generation in pump.leaders}
    assert len(led) > 160


def test_the_proposer_need_not_become_the_leader():
    named = 0
    for seed in range(30):
        pump = Pump(seed, election="paxos").run()
        for name, host in pump.hosts.items():
            proposer, leader = host.vote[3:] if host.vote else ("", "")
            named += leader not in ("", proposer, name) and pump.leaders.get(host.generation) == leader
    assert named > 3


def names_the_shortest_log(patch):
    patch.setattr(paxos, "choose_leader", lambda promises, _: min(promises, key=lambda name: promises[name].version))


def forgets_what_it_accepted(patch):
    patch.setattr(paxos, "read_acceptor_state", lambda state: paxos.FRESH_ACCEPTOR)


def names_itself_whatever_was_accepted(patch):
    patch.setattr(paxos, "choose_leader", lambda promises, proposer: proposer)


@pytest.mark.parametrize(
    "mistake", [names_the_shortest_log, forgets_what_it_accepted, names_itself_whatever_was_accepted]
)
def test_random_schedules_detect_the_mistake(mistake, monkeypatch):
    mistake(monkeypatch)
    for seed in range(400):
        try:
            Pump(seed, election="paxos").run().check_end()
        except AssertionError:
            return
    pytest.fail(f"{mistake.__name__} was not found in 400 schedules")
