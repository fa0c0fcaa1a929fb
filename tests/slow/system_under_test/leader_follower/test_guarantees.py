"""What the store guarantees: a few cases by name, and laws over all configurations and faults."""

from itertools import product

import pytest

from splitbrain.system_under_test.leader_follower.guarantee_table import DIMENSIONS, GUARANTEE_NAMES, GUARANTEES
from splitbrain.system_under_test.leader_follower.system import OPTIONS, SYSTEM

SAFE = {
    "replication": "quorum",
    "election": "raft",
    "lease": "off",
    "read": "auto",
    "fsync": "always",
    "fencing": True,
}
"""The default configuration."""

FAULTS = GUARANTEES.faults
ALL_FAULTS = "partition kill power pause clock-skew"
SESSION = {"read-your-writes", "monotonic-reads"}
ALL_GUARANTEES = set(GUARANTEE_NAMES)


def guaranteed(faults: str, **switches) -> set[str]:
    """Return the guarantees that hold under these faults, in the safest configuration with some switches changed."""
    kinds = frozenset(faults.split())
    return {name for name in GUARANTEE_NAMES if GUARANTEES.status(SAFE | switches, kinds, name).holds}


def possible_configurations():
    for values in product(*DIMENSIONS.values()):
        configuration = dict(zip(DIMENSIONS, values, strict=True))
        if GUARANTEES.possible(configuration):
            yield configuration


@pytest.mark.parametrize(
    ("faults", "switches", "expected"),
    [
        (ALL_FAULTS, {}, ALL_GUARANTEES),
        (ALL_FAULTS, {"replication": "sync"}, ALL_GUARANTEES),
        (ALL_FAULTS, {"election": "paxos"}, ALL_GUARANTEES),
        ("", {"replication": "async"}, ALL_GUARANTEES),
        ("clock-skew", {"replication": "async"}, ALL_GUARANTEES),
        ("partition", {"replication": "async"}, set()),
        ("kill", {"replication": "async"}, set()),
        (ALL_FAULTS, {"replication": "async", "election": "none"}, ALL_GUARANTEES),
        ("", {"read": "follower"}, {"durability"}),
        ("", {"replication": "sync", "read": "follower"}, {"durability"}),
        ("", {"read": "bounded"}, {"durability"}),
        (ALL_FAULTS, {"read": "session"}, {"durability"} | SESSION),
        ("partition", {"read": "session", "replication": "async"}, set()),
        ("power", {"fsync": "never"}, set()),
        ("kill", {"fsync": "never"}, ALL_GUARANTEES),
        ("pause", {"fencing": False}, set()),
        ("", {"fencing": False}, ALL_GUARANTEES),
        ("pause", {"fencing": False, "election": "none"}, ALL_GUARANTEES),
        ("partition", {"read": "leader-local"}, {"durability"}),
        ("", {"read": "leader-local"}, ALL_GUARANTEES),
        (ALL_FAULTS, {"read": "lease", "lease": "monotonic"}, ALL_GUARANTEES),
        ("partition clock-skew", {"read": "lease", "lease": "wall"}, {"durability"}),
        ("partition", {"read": "lease", "lease": "wall"}, ALL_GUARANTEES),
        ("clock-skew", {"read": "lease", "lease": "wall"}, ALL_GUARANTEES),
    ],
)
def test_the_guarantees_of_the_pattern(faults, switches, expected) -> None:
    assert guaranteed(faults, **switches) == expected


def test_the_dimensions_are_the_switches_of_the_server() -> None:
    choices = {option.name: set(option.choices or (True, False)) for option in OPTIONS}
    choices["read"].remove("leader")  # auto includes it
    assert {name: set(values) for name, values in DIMENSIONS.items()} == {name: choices[name] for name in DIMENSIONS}
    assert {name: values[0] for name, values in DIMENSIONS.items()} == SAFE
    assert SYSTEM.guarantees is GUARANTEES


def test_more_faults_never_mean_more_guarantees() -> None:
    for configuration in possible_configurations():
        for guarantee, fewer, more in product(GUARANTEE_NAMES, FAULTS, FAULTS):
            if fewer < more and GUARANTEES.status(configuration, more, guarantee).holds:
                assert GUARANTEES.status(configuration, fewer, guarantee).holds, (configuration, fewer, more, guarantee)


@pytest.mark.parametrize(
    ("name", "safest"), [(name, values[0]) for name, values in DIMENSIONS.items() if name != "read"]
)
def test_the_safest_value_of_a_switch_loses_no_guarantee_of_another_value(name, safest) -> None:
    """Two exceptions: without elections no leader is replaced, and `--read lease` needs a lease."""
    for configuration in possible_configurations():
        safer = configuration | {name: safest}
        if not GUARANTEES.possible(safer) or (name == "election" and configuration["election"] == "none"):
            continue
        for faults, guarantee in product(FAULTS, GUARANTEE_NAMES):
            if GUARANTEES.status(configuration, faults, guarantee).holds:
                assert GUARANTEES.status(safer, faults, guarantee).holds, (configuration, faults, guarantee)


def test_without_durability_nothing_is_guaranteed() -> None:
    for configuration, faults in product(possible_configurations(), FAULTS):
        if not GUARANTEES.status(configuration, faults, "durability").holds:
            assert not any(GUARANTEES.status(configuration, faults, name).holds for name in GUARANTEE_NAMES)


def test_each_of_the_ten_hazards_is_the_reason_of_some_row_and_every_row_has_a_reason() -> None:
    reasons = {
        GUARANTEES.status(configuration, faults, guarantee)
        for configuration, faults, guarantee in product(possible_configurations(), FAULTS, GUARANTEE_NAMES)
    }
    assert len({guarantee.reason for guarantee in reasons if not guarantee.holds}) == 10
    for guarantee in reasons:
        assert len(guarantee.reason.split()) >= 4
        assert not guarantee.reason.endswith(".")


def test_a_configuration_that_the_server_rejects_is_not_possible() -> None:
    assert not GUARANTEES.possible(SAFE | {"read": "lease"})
    assert not GUARANTEES.possible(SAFE | {"election": "none", "lease": "monotonic"})
    assert GUARANTEES.possible(SAFE | {"read": "lease", "lease": "wall"})
