"""The store as a system under test: its switches, its command, and which node it reports as the leader."""

import dataclasses

import pytest

from splitbrain.base.errors import SetupError
from splitbrain.harness.products import System
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.interfaces.protocols import Cluster, Simulated
from splitbrain.system_under_test.leader_follower.configuration import Configuration
from splitbrain.system_under_test.leader_follower.system import OPTIONS, SYSTEM, _explain_not_ready
from tests.support import idle_time

ADDRESSES = {"n1": ("10.0.0.1", 7000), "n2": ("10.0.0.2", 7000)}


def test_the_store_has_the_capabilities_it_claims():
    assert isinstance(SYSTEM, Simulated)
    assert isinstance(SYSTEM, System)


def test_the_switches_default_to_what_the_server_defaults_to():
    fields = dataclasses.fields(Configuration)
    server = {field.name: field.default for field in fields if field.default is not dataclasses.MISSING}
    switches = {option.name: option.default for option in OPTIONS}
    assert switches == server


def test_the_command_carries_every_switch_that_concerns_the_server():
    options = {option.name: option.default for option in OPTIONS} | {"fencing": False, "fsync": "never", "keys": 3}
    members = members_at(ADDRESSES, SYSTEM.ports)
    command = SYSTEM.start(members["n2"], members, options).command
    assert command[command.index("--peers") + 1] == "n1=10.0.0.1:7000,n2=10.0.0.2:7000"
    assert command[command.index("--fencing") + 1] == "false"
    assert command[command.index("--fsync") + 1] == "never"
    assert "--keys" not in command


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"replication": "most"}, "replication is 'most'"),
        ({"heartbeat_ms": 300}, "heartbeat_ms"),
        ({"wait_ms": 0}, "wait_ms must be positive"),
        ({"max_lag_ms": 0}, "max_lag_ms must be positive"),
        ({"snapshot_entries": -1}, "snapshot_entries must be positive, or 0 for no snapshots"),
        ({"election": "bully"}, "election is 'bully'; it must be one of raft, paxos, none"),
        ({"read": "lease"}, "read is 'lease', but lease is 'off'; choose lease monotonic or wall"),
        ({"lease": "monotonic", "election": "none"}, "with election none there is no election to delay"),
        ({"lease": "wall", "lease_ms": 50}, r"lease_ms \(50\), shortened for drift_ppm \(1000\), must be above heart"),
        ({"lease": "wall", "lease_ms": 60, "drift_ppm": 200_000}, "must be above heartbeat_ms"),
        ({"drift_ppm": 1_000_000}, "drift_ppm .* must be at least 0 and below a million"),
        ({"read": "bounded", "max_lag_ms": 150}, r"max_lag_ms \(150\) must be above 3 times heartbeat_ms"),
        ({"members": "n1,n3"}, "members is 'n1,n3'; it must name some of n1, n2, each once"),
        ({"members": "n1,n1"}, "each once"),
        (
            {"members": "n2", "election": "none"},
            "members must name n1, which is the permanent leader with election none",
        ),
    ],
)
def test_a_bad_switch_is_reported(options, problem):
    with pytest.raises(ValueError, match=problem):
        Configuration.from_options("n1", ("n1", "n2"), options)


def test_a_bad_switch_is_reported_without_waiting():
    class Nodes(Cluster):
        nodes = ("n1", "n2")

    with pytest.raises(SetupError, match=r"cannot start: heartbeat_ms \(400\) must be positive and below"):
        idle_time.run(SYSTEM.wait_ready(Nodes(), {"heartbeat_ms": 400}, 60))


def status(role="follower", leader="n1", generation=3, ready=True, lag=0):
    followers = {}
    if role == "leader":
        followers["n2"] = {"lag": lag, "lag_ms": 0, "heard_ms": 0}
    return {
        "role": role,
        "leader": leader,
        "generation": generation,
        "ready": ready,
        "followers": followers,
        "members": ["n1", "n2"],
        "joining": None,
    }


@pytest.mark.parametrize(
    ("statuses", "missing"),
    [
        ({"n1": status("leader"), "n2": status()}, None),
        ({"n1": status("leader"), "n2": status(), "n3": status(leader=None)}, None),
        ({"n1": status("leader"), "n2": None}, "no response from n2"),
        ({"n1": status("leader", ready=False), "n2": status()}, "no leader is ready"),
        ({"n1": status("leader"), "n2": status("leader")}, "n1 and n2 both claim to be the leader"),
        ({"n1": status("leader"), "n2": status(leader=None)}, "n2 not following n1"),
        ({"n1": status("leader", lag=4), "n2": status()}, "n2 behind n1"),
    ],
)
def test_a_cluster_that_is_not_ready_is_explained(statuses, missing):
    assert _explain_not_ready(statuses) == missing
