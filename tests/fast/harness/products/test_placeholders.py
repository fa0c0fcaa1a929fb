"""Commands get ports, lists of nodes and their number, and errors in them get hints."""

import re
import tomllib

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.products.custom_server import parse_leader_output
from splitbrain.harness.products.placeholders import fill_placeholders, reject_typos
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.product_protocol import members_at
from tests.support import ROOT

MEMBERS = members_at({"n1": ("10.0.0.1", 7000), "n2": ("10.0.0.2", 7000)}, {"raft": 7001})


def fill(command, node="n2"):
    reject_typos("--server", command)
    return fill_placeholders(command, MEMBERS[node], MEMBERS.nodes).strip()


def test_the_examples_of_the_reference_are_true():
    page = (ROOT / "docs/reference/custom-server.md").read_text()
    table = page.partition("| you write |")[2].partition("\n\n")[0]
    rows = re.findall(r"^\| `(.*)` \| `(.*)` \|$", table, re.MULTILINE)
    assert len(rows) > 5
    assert [(command, fill(command)) for command, _ in rows] == rows


@pytest.mark.parametrize(
    ("command", "first", "second"),
    [
        ("{number} {others}", "1 10.0.0.2:7000", "2 10.0.0.1:7000"),
        ("{if-first:-new {port:raft}}{unless-first:-of {first:{host} {port}}}", "-new 7001", "-of 10.0.0.1 7000"),
        ('[{others:"{host}"}]', '["10.0.0.2"]', '["10.0.0.1"]'),
        ("'{host: .a, first: {each: 1}}' ${port:-1}", *["'{host: .a, first: {each: 1}}' ${port:-1}"] * 2),
    ],
)
def test_each_node_gets_its_own_command(command, first, second):
    assert (fill(command, "n1"), fill(command, "n2")) == (first, second)


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("{port2}", "{port:raft} is this node's"),
        ("{gossip_port}", "{port:gossip} is this node's"),
        ("{port-bus}", "{port:bus} is this node's"),
        ("{port:2380}", "takes a name"),
        ("{prot:raft}", "Did you mean {port:…}?"),
        ("{id}", "Did you mean {number}?"),
        ("{hosts}", "Did you mean {addresses}?"),
        ("{first:--bootstrap}", "{if-first:TEXT}"),
        ("{if_first:-b}", "Did you mean {if-first:…}?"),
        ("{unless-first:-j {first}", "is not closed"),
        ("{each:{hots}}", "Did you mean {host}?"),
    ],
)
def test_an_error_gets_advice(command, advice):
    with pytest.raises(PlanError, match=re.escape(advice)):
        reject_typos("--server", f"db {command}")


def resolve_own(**options):
    return prepare_test({"nemesis": ["kill"], "options": {"client": "c", **options}}).system


def test_the_ports_that_the_server_names_get_distinct_numbers():
    system = resolve_own(server="db {port} {port:raft} {addresses:web} {port:raft}", ready_command="ask {port:web}")
    assert system.ports == {"client": 7000, "raft": 7001, "web": 7002}


def test_a_port_at_which_no_server_listens_is_rejected():
    with pytest.raises(PlanError, match=r"--ready-command: there is no port 'rafts'.*raft"):
        resolve_own(server="db {port:raft}", ready_command="ask {port:rafts}")


@pytest.mark.parametrize(
    ("output", "answer"),
    [
        ("yes", "n2"),
        ('{"isLeader": true}', "n2"),
        ("Mode: follower", ""),
        ("leader: n1", "n1"),
        ("not leader", None),
        ("error: no", None),
        ("1", None),
    ],
)
def test_a_node_reports_itself_or_another_as_leader(output, answer):
    assert parse_leader_output(output, "n2", {"n1": ["n1"], "n2": ["n2"]}) == answer


def test_the_plan_of_valkey_defines_a_complete_system(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.environments.local.environment.why_no_namespaces", lambda: "")
    test = prepare_test(tomllib.loads((ROOT / "examples/valkey.toml").read_text()))
    assert (test.system.name, list(test.system.ports)) == ("custom", ["client", "bus"])
    assert test.clients.queries_roles
