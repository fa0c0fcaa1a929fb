"""Plans with coordinators and applications: their nodes, placeholders, errors, and the faults that they get."""

from types import SimpleNamespace

import msgspec
import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.environments.compose.services import LABEL, ServiceSelection
from splitbrain.harness.faults.fault import FaultContext
from splitbrain.harness.faults.partition import Partition
from splitbrain.harness.faults.schedule.failovers import sample_failovers
from splitbrain.harness.faults.schedule.sampling import sample_faults
from splitbrain.harness.faults.targets import ClusterView
from splitbrain.harness.health.crashes import mark_unprovoked_crashes
from splitbrain.harness.health.node_exemptions import leaves_no_majority
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.requirements import REQUIREMENTS
from splitbrain.harness.planning.groups import check_groups
from splitbrain.harness.planning.resolve import Survey, resolve
from splitbrain.harness.planning.selection import select
from splitbrain.harness.products.placeholders import fill_placeholders
from splitbrain.harness.publishing.records import variant_of
from splitbrain.history import Header, History
from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.observations.servers import ServerExit, Servers
from splitbrain.plan.plan import build_plan, read_fields
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Streams
from tests.support import ROOT

ETCD = {"role": "coordinator", "nodes": 3, "image": "etcd"}
PROXY = {"role": "application", "image": "haproxy"}
CLIENT = {"client": "redis://{host}:6379"}
SENTINELS = {"watch": {"role": "coordinator", "service": "a1,a2"}}


def on_docker(groups=None, options=(), **fields):
    options = {"image": "db", **CLIENT, **dict(options)}
    selection = select({"groups": {"etcd": ETCD} if groups is None else groups, "options": options, **fields})
    check_groups(selection)
    return resolve(selection, Survey())


def on_compose(options=(), **fields):
    selection = select({"on": "compose", "options": CLIENT | dict(options), **fields})
    chosen = ServiceSelection.parse(selection.plan.options, selection.plan.list_groups())
    entries = [{"Labels": {f"{LABEL}.service": name}} for name in ("a1", "a2", "db1", "db2", "db3")]
    services = tuple(map(chosen.describe, chosen.select(entries)))
    chosen.check_replicas(services)
    return resolve(selection, Survey(nodes=len(services), services=services)).plan


def test_replicas_with_coordinators_keep_their_clients_and_scenarios():
    plan = on_docker().plan
    assert plan.client_facing_nodes() == plan.fault_targets() == ("n1", "n2", "n3")
    assert plan.failovers
    assert plan.calls_replicas
    assert set(on_docker({}).plan.scenarios) < set(plan.scenarios)


def test_clients_call_only_the_application_at_the_port_of_their_url():
    test = on_docker({"proxy": PROXY, "etcd": ETCD})
    assert test.plan.client_facing_nodes() == ("n7",)
    assert test.system.groups["proxy"].port == 6379 != test.system.port
    assert test.plan.failovers
    assert not test.clients.queries_roles


def test_a_stored_plan_resolves_to_itself():
    plan = on_docker({"proxy": PROXY, "etcd": ETCD}).plan
    stored = build_plan(msgspec.json.decode(plan.to_json()))
    assert resolve(select(stored), Survey()).plan == plan


@pytest.mark.parametrize("arguments", ["--password hunter2hunter2", "--sentinel auth-pass m hunter2hunter2"])
def test_the_password_of_a_group_is_not_stored(arguments):
    stored = on_docker({"etcd": ETCD | {"server_args": arguments}}).plan.to_json()
    assert b"hunter2" not in stored
    with pytest.raises(PlanError, match=r"password in groups\.etcd is masked"):
        resolve(select(msgspec.json.decode(stored)), Survey())


@pytest.mark.parametrize(("target", "nodes"), [("etcd", "n4,n5,n6"), ("etcd-2", "n5"), ("leader,n6", "leader,n6")])
def test_a_target_can_name_a_group_or_its_nodes(target, nodes):
    assert on_docker(target=target).plan.target == nodes


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"options": {"server_env": "A={etdc.addresses}"}}, "no group 'etdc'. Did you mean 'etcd'"),
        ({"options": {"server_env": "A={etcd.host}"}}, "A group is a list of nodes"),
        ({"options": {"server_env": "A={etcd.addresses:raft}"}}, "there is no port 'raft'"),
        ({"groups": {"etcd": ETCD | {"server_args": "{prot}"}}}, "groups.etcd: server_args: {prot} is not"),
        ({"groups": {"etcd": {"role": "coordinator"}}}, "groups.etcd: `image` is missing"),
        ({"groups": {"etcd": {"image": "etcd"}}}, "group needs role"),
        ({"groups": {"etcd": ETCD | {"count": 3}}}, "has no field 'count'"),
        ({"groups": {"etcd": ETCD | {"nodes": 0}}}, "nodes must be from 1"),
        ({"groups": {"leader": ETCD}}, "reserved"),
        ({"groups": {"a": PROXY, "b": PROXY}}, "Only one group"),
        ({"groups": {}, "partition": "no-quorum"}, "no-quorum needs a group"),
        ({"switchover": {"command": "ctl {etdc.first}"}}, "no group 'etdc'"),
        ({"target": "etdc"}, "Did you mean 'etcd'"),
        ({"on": "local"}, "has no groups"),
    ],
)
def test_a_wrong_group_is_rejected(fields, message):
    with pytest.raises(PlanError, match=message):
        on_docker(**fields)


def test_placeholders_refer_to_the_own_group_unless_they_name_another():
    replicas = members_at({"n1": ("a", 1), "n2": ("b", 1)}, {})
    etcd = members_at({"n3": ("c", 2), "n4": ("d", 2)}, {})
    replicas.groups = etcd.groups = {"replicas": replicas.nodes, "etcd": etcd.nodes}
    command = "{number} {addresses} {etcd.each:{number}={host}} {replicas.first} {args.port}"
    assert fill_placeholders(command, replicas["n1"], replicas.nodes) == "1 a:1,b:1 1=c 2=d a:1 {args.port}"
    assert fill_placeholders(command, replicas["n4"], replicas.nodes) == "2 c:2,d:2 1=c 2=d a:1 {args.port}"


def test_the_example_is_short():
    file = ROOT / "examples" / "patroni" / "plan.toml"
    assert len(file.read_text().splitlines()) <= 25
    assert build_plan(read_fields(file)).list_groups()["etcd"].nodes == 3


@pytest.mark.parametrize("fields", [{"groups": SENTINELS}, {"options": {"call": "db1,db2,db3"}}])
def test_coordinators_on_compose_are_declared_or_implied_by_a_database_client(fields):
    plan = on_compose(**fields)
    assert plan.name_services(" ".join(plan.node_names())) == "db1 db2 db3"
    assert plan.name_services(" ".join(plan.list_nodes("coordinator"))) == "a1 a2"
    assert plan.failovers
    assert on_compose(**msgspec.json.decode(plan.to_json())) == plan


@pytest.mark.parametrize(
    "options", [{"call": "a1"}, {"call": "a1,a2", "hit": "db1"}, {"call": "a1,a2", "client": "./client"}]
)
def test_other_called_services_are_an_application(options):
    assert on_compose(options).is_application


@pytest.mark.parametrize(("call", "message"), [("db1,db2", "db3 has no role"), ("a1", "--call names a1")])
def test_roles_on_compose_must_agree_with_the_called_services(call, message):
    with pytest.raises(PlanError, match=message):
        on_compose({"call": call}, groups=SENTINELS)


@pytest.mark.parametrize(
    ("shape", "target", "pairs"),
    [
        ("auto", "leader", "12 23 24 25 26"),  # the application, n7, still reaches it
        ("from-coordinators", "leader", "24 25 26"),
        ("from-replicas", "leader", "12 23"),
        ("no-quorum", "random", "45 46 56"),
        ("auto", "one-application", "17 27 37 47 57 67"),
    ],
)
def test_the_links_that_a_partition_blocks(shape, target, pairs):
    plan = on_docker({"etcd": ETCD, "proxy": PROXY}).plan
    planned = PlannedFault(kind="partition", partition=shape)
    cluster = SimpleNamespace(nodes=plan.node_names())
    context = FaultContext("partition", planned, target, plan, cluster, Streams(1).stream("faults"))
    partition = Partition(context, net=object())
    partition.view = ClusterView(leader="n2")
    partition.choose_targets()
    assert set(partition.links) == {(f"n{a}", f"n{b}") for pair in pairs.split() for a, b in (pair, pair[::-1])}


@pytest.mark.parametrize("nodes", [2, 3])
@pytest.mark.parametrize("timing", [{}, {"interval_s": 1}])
def test_each_schedule_waits_for_a_failover_and_reaches_the_coordinators(nodes, timing):
    test = on_docker(nodes=nodes, nemesis=["partition", "clock-skew", "kill"], time_limit_s=90, **timing)
    if timing:
        faults = sample_faults(test.plan, Streams(1), is_real=True)
    else:
        faults = sample_failovers(test.plan, test.system.lifecycle, Streams(1).stream("s"), keeps_data=False)
    assert (faults[0].target, faults[0].partition, faults[0].until) == ("leader", "auto", "served")
    assert {"from-coordinators", "from-replicas", "no-quorum"} < {fault.partition for fault in faults}
    assert {"kill", "clock-skew"} <= {fault.kind for fault in faults if fault.target == "one-coordinator"}
    assert next(fault.target for fault in faults if fault.kind == "kill") != "one-coordinator"


def test_the_replicas_and_each_group_need_their_own_majority():
    plan = on_docker().plan
    assert not leaves_no_majority(["n1", "n4"], plan)
    assert leaves_no_majority(["n4", "n5"], plan)


def test_the_index_tells_the_images_of_a_group_apart():
    assert variant_of(on_docker().plan) != variant_of(on_docker({"etcd": ETCD | {"image": "etcd:4"}}).plan)


def test_a_switchover_is_added_to_the_default_faults():
    selection = select({"switchover": {"command": "promote"}, "options": {"image": "db", **CLIENT}})
    plan = resolve(selection, Survey(capabilities=frozenset({"net"}))).plan
    assert {"switchover", "partition", "clock-skew"} <= set(plan.nemesis)
    assert plan.failovers


def test_only_an_application_may_exit():
    plan = on_docker({"etcd": ETCD, "proxy": PROXY}).plan
    exits = tuple(ServerExit(node=node, code=0, last_lines="", started_s=0, noticed_s=1) for node in ("n1", "n4", "n7"))
    marked = mark_unprovoked_crashes(
        Servers(exits=exits, events=0, recovery=on_docker().system.lifecycle.recovery), plan, []
    )
    assert [server_exit.is_normal for server_exit in marked.exits] == [False, False, True]


def find_leader_gaps(plan, roles_by_node, events=()):
    """Return what makes a run untested that pauses these nodes. A role of "" means that the leader is unknown."""
    events = list(events)
    for node, role in roles_by_node.items():
        value = {"fault": f"pause-{node}", "kind": "pause", "nodes": [node], "proven": True, "roles": role.split()}
        for f in ("start-pause", "stop-pause"):
            op = Op(process=NEMESIS, f=f)
            events += [op, op.ok(value)]
    history = History(
        Header(), [msgspec.structs.replace(op, index=index, time=index * 10**9) for index, op in enumerate(events)]
    )
    needs, _ = REQUIREMENTS["leader"]
    return " ".join(
        gap.detail for need in needs for gap in need(RecordedRun(history, plan, None)) if not gap.is_tolerated
    )


def test_a_run_is_untested_if_no_fault_reached_the_targeted_leader():
    plan = on_docker(target="leader").plan
    assert "no fault reached it" in find_leader_gaps(plan, {"n4": "coordinator", "n2": "follower"})
    assert not find_leader_gaps(plan, {"n1": "leader"})
    assert "no fault reached n3" in find_leader_gaps(plan, {"n1": "", "n2": ""})
    assert not find_leader_gaps(plan, {"n1": "", "n2": "", "n3": ""})
    assert not find_leader_gaps(on_docker(target="etcd").plan, {"n4": "coordinator"})


def test_replicas_that_were_taken_for_an_application_cannot_pass_without_a_fault():
    plan = on_compose({"call": "db1,db2,db3", "client": "./client"}, target="leader")
    assert "no fault reached n1, n2 or n3" in find_leader_gaps(plan, {"n4": "", "n5": ""})


def test_proxies_that_were_taken_for_replicas_cannot_pass():
    seen = Op(process=NEMESIS, type="info", f=LEADER_SEEN, value={"node": None, "known_by": "turns", "all_lead": True})
    assert "Every node" in find_leader_gaps(on_compose({"call": "a1,a2"}), {"n1": ""}, [seen])
    assert not find_leader_gaps(on_compose({"call": "a1,a2", "leader_command": "none"}), {"n1": ""}, [seen])
