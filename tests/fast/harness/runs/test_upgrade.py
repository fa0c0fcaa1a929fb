"""Rolling upgrades: which are rejected, how nodes are replaced, and what a run must show."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from splitbrain.base.errors import PlanError, SetupError
from splitbrain.harness.health.exits import check_servers
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.requirements import check_requirements
from splitbrain.harness.health.upgrade import UPGRADED
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.products.custom_server import CustomServer
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.upgrade import RollingUpgrade
from splitbrain.history.op import NEMESIS
from splitbrain.interfaces.protocols import Cluster, StopsProcesses
from splitbrain.interfaces.system import System
from splitbrain.interfaces.upgrades import Upgrades
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.observations.servers import ServerExit
from splitbrain.observations.upgrades import UPGRADE, find_upgrades, make_upgrade_event
from splitbrain.plan import Plan
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.reports.counterexample.nodes import describe_versions
from tests.support import idle_time
from tests.support.synthetic_histories import Script
from tests.support.synthetic_runs import result_of, stale_anomaly
from tests.support.synthetic_servers import make_servers

NODES = ("n1", "n2", "n3")
PLAN = Plan(system="store", nodes=3, nemesis=(), time_limit_s=30, options={"upgrade_to": "1.1", "image": ""})


def raises_if(is_rejected, message):
    """Expect a `SetupError` with this message, or else no error."""
    if is_rejected:
        return pytest.raises(SetupError, match=message)
    return nullcontext()


# ── what is rejected ──────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("reach", "old", "new", "objection"),
    [
        ("any", "1.9", "1.10", ""),
        ("any", "1.10", "1.9", "downgrade"),
        ("any", "1.2", "1.2", "is the same"),
        ("any", "17", "17.5", "may be the same"),
        ("same-major", "17.2", "17.5", ""),
        ("same-major", "17", "18", "one major version"),
        ("same-minor", "10.11.6-MariaDB", "10.11.9", ""),
        ("same-minor", "10.6.1", "10.11.9", "one release series"),
        ("next-minor", "3.4.1", "3.5.0", ""),
        ("next-minor", "3.4.1", "3.6.0", "one minor version"),
        ("next-minor", "3.4.1", "4.0.0", "one minor version"),
        ("next-minor", "3.6.10", "3.7.4", "only from 3.6.11"),
        ("next-minor", "3.6.11", "3.7.4", ""),
        ("next-minor", "3.7.0", "3.7.4", ""),
    ],
)
def test_an_upgrade_goes_only_as_far_as_upstream_supports(reach, old, new, objection):
    actual = Upgrades(reach=reach, needs={"3.7": "3.6.11"}).explain_unsupported(old, new)
    assert objection in actual
    assert bool(actual) == bool(objection)


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"system": "etcd@3.4", "options": {"upgrade_to": "3.6"}}, "from 3.4.23 to 3.6.17"),
        ({"system": "etcd@3.6", "options": {"upgrade_to": "etcd@3.7"}}, "write --upgrade-to 3.7."),
        ({"system": "postgres@17", "options": {"upgrade_to": "18"}}, "does not run pg_upgrade"),
        ({"system": "mysql@8.0", "options": {"upgrade_to": "9.1"}}, "one release series, or from 8.0 to 8.4"),
        ({"system": "mysql@5.7", "options": {"upgrade_to": "8.0"}}, "5.7 is too old"),
        ({"system": "mysql@8.4.2", "options": {"upgrade_to": "8.4.5", "image": "recipe"}}, "8.4.5 has no recipe"),
        ({"system": "mongodb@6.0", "options": {"upgrade_to": "8.0"}}, "or from 7.0 to 8.0"),
        ({"system": "etcd@3.6", "on": "local", "options": {"upgrade_to": "3.7"}}, "needs --on docker"),
        ({"system": "etcd@3.6", "on": "running", "options": {"upgrade_to": "3.7"}}, "that splitbrain has started"),
        ({"options": {"server": "a {data}", "client": "c", "upgrade_to": "2"}}, "--upgrade-server"),
        ({"options": {"server": "a {data}", "client": "c", "upgrade_server": "b {prot}"}}, "Did you mean {port}"),
    ],
)
def test_an_impossible_upgrade_is_rejected(fields, words):
    with pytest.raises(PlanError) as rejection:
        prepare_test({**fields, "nemesis": []})
    assert words in str(rejection.value)


@pytest.mark.parametrize(
    ("system", "new"), [("mysql@8.0", "8.4"), ("mysql-group@8.0.40", "8.4"), ("mongodb@7.0", "8.0")]
)
def test_the_step_to_the_next_long_lived_series_is_allowed(system, new):
    assert prepare_test({"system": system, "options": {"upgrade_to": new}, "nemesis": []}).plan.upgrade_options


def test_the_reproduce_command_names_the_upgrade():
    plan = prepare_test({"system": "etcd@3.6", "nemesis": [], "options": {"upgrade_to": "3.7"}}).plan
    assert "--upgrade-to 3.7" in repeat_command(plan)
    assert prepare_test(plan).plan == plan


# ── how nodes are replaced ───────────────────────────────────────────────────────────────────────────────────────────


class FakeNodes(Cluster, StopsProcesses):
    """Nodes that need three seconds to respond after a start. `installs` is what an upgrade gives them."""

    nodes = NODES

    def __init__(self, installs="1.1.0", exit_code=None):
        self.installs = installs
        self.exit_code = exit_code
        self.versions = dict.fromkeys(NODES, "1.0.0")
        self.up_s = dict.fromkeys(NODES, 0.0)
        self.exits = []
        self.most_down = 0
        self.processes = self

    def is_up(self, node):
        return self.up_s[node] <= asyncio.get_running_loop().time()

    async def stop(self, node):
        self.up_s[node] = float("inf")
        down_count = sum(not self.is_up(other) for other in NODES)
        self.most_down = max(self.most_down, down_count)
        await asyncio.sleep(1)

    def install_upgrade(self, node):
        self.versions[node] = self.installs

    async def start(self, node):
        now_s = asyncio.get_running_loop().time()
        if self.exit_code is None:
            self.up_s[node] = now_s + 3
        else:
            server_exit = ServerExit(node=node, code=self.exit_code, last_lines="no", started_s=now_s, noticed_s=now_s)
            self.exits.append(server_exit)

    def list_exits(self):
        return self.exits


class FakeStore(System):
    name = "store"
    version = "1.0.0"
    image = "store:{version}"

    async def find_version(self, cluster, node):
        return cluster.versions[node] if cluster.is_up(node) else None


class FakeCustomServer(CustomServer):
    async def find_version(self, cluster, node):
        return "" if cluster.is_up(node) else None


class LeapingLoop(idle_time.IdleTimeLoop):
    """An event loop that advances its clock instead of waiting."""

    def __init__(self):
        super().__init__()
        self._timing.select = self._leap

    def _leap(self, timeout):
        self._timing.idle_s += idle_time.TURN_S + (timeout or 0.0)
        return []


def run_upgrade(cluster, *, system=None, plan=PLAN, occupied=(), main_s=60.0):
    """Upgrade a cluster that n1 leads. Returns the upgrades by node, and whether the main phase was released."""
    events = []
    announced = []

    def record(op):
        events.append(replace(op, time=idle_time.now_ns()))

    async def cluster_status():
        return ClusterStatus("n1")

    async def run():
        nemesis = SimpleNamespace(lock=asyncio.Lock(), find_occupied=lambda: occupied)
        upgrade = RollingUpgrade(
            plan, system or FakeStore(), cluster, nemesis, cluster_status, record, shifts_clocks=True
        )
        await upgrade.begin()
        async with upgrade.rolling(announced.append, on_failure=lambda: None):
            await asyncio.sleep(main_s)
        await asyncio.sleep(5)
        await upgrade.confirm_last()

    with asyncio.Runner(loop_factory=LeapingLoop) as runner:
        runner.run(run())
    return find_upgrades(events), bool(announced)


def list_steps(upgrades):
    return [upgrades[node].step for node in NODES]


def check_exits(cluster):
    return check_servers(make_servers(exits=tuple(cluster.exits), events=None), [])


def test_one_node_is_down_at_a_time_and_the_leader_comes_last():
    cluster = FakeNodes()
    upgrades, is_over = run_upgrade(cluster, plan=replace(PLAN, time_limit_s=1))
    assert sorted(NODES, key=lambda node: upgrades[node].started_ns) == ["n2", "n3", "n1"]
    assert {(upgrade.old, upgrade.new, upgrade.step) for upgrade in upgrades.values()} == {
        ("1.0.0", "1.1.0", "confirmed")
    }
    assert cluster.most_down == 1
    assert is_over


def test_a_node_under_a_fault_is_not_touched():
    upgrades, is_over = run_upgrade(FakeNodes(), occupied=("n2",))
    assert list_steps(upgrades) == ["before", "before", "confirmed"]
    assert not is_over


def test_a_main_phase_that_ends_during_a_replacement_leaves_the_node_running():
    upgrades, _ = run_upgrade(FakeNodes(), main_s=6.5)
    assert list_steps(upgrades) == ["before", "confirmed", "before"]


@pytest.mark.parametrize("installs", ["1.0.0", "1.10.0"])
def test_a_node_that_reports_another_version_ends_the_upgrade(installs):
    upgrades, is_over = run_upgrade(FakeNodes(installs))
    assert list_steps(upgrades) == ["before", "refuted", "before"]
    assert is_over


def test_a_new_version_that_exits_ends_the_upgrade():
    upgrades, is_over = run_upgrade(FakeNodes(exit_code=1))
    assert list_steps(upgrades) == ["before", "started", "before"]
    assert is_over


def test_a_second_command_that_the_shell_cannot_find_is_not_a_finding():
    cluster = FakeNodes(exit_code=127)
    with pytest.raises(SetupError, match="cannot be run on n2"):
        run_upgrade(cluster, system=FakeCustomServer(), plan=replace(PLAN, options={"upgrade_server": "typo"}))
    assert check_exits(cluster) is None


def test_the_version_that_really_runs_decides_whether_the_upgrade_is_supported():
    cluster = FakeNodes()
    cluster.versions["n3"] = "2.0.0"
    with pytest.raises(SetupError, match="downgrade"):
        run_upgrade(cluster)


@pytest.mark.parametrize(("output", "is_rejected"), [("s3 Version: 0.9.1", True), ("v1.0.0", False), ("", False)])
def test_an_image_with_an_older_version_is_rejected_before_a_node_is_touched(output, *, is_rejected):
    class NodesWithImages(FakeNodes):
        async def run_in_upgrade_image(self, command):
            return output

    system = FakeStore()
    system.upgrades = Upgrades(version_command=("store", "--version"))
    cluster = NodesWithImages()
    with raises_if(is_rejected, "downgrade"):
        run_upgrade(cluster, system=system, plan=replace(PLAN, options={"upgrade_image": "other"}))
    expected_down = 0 if is_rejected else 1
    assert cluster.most_down == expected_down


@pytest.mark.parametrize(("miss_count", "is_rejected"), [(1, False), (100, True)])
def test_a_new_version_that_clock_faults_would_miss_ends_the_run(miss_count, *, is_rejected):
    reasons = ["it is static"] * miss_count

    class FakeClocks:
        async def why_missed(self, only=""):
            return reasons.pop() if reasons else ""

    cluster = FakeNodes()
    cluster.clocks = FakeClocks()
    with raises_if(is_rejected, "miss the new version on n2: it is static"):
        run_upgrade(cluster)


class PreloadedNodes(FakeNodes):
    """Their new version exits with libfaketime. Without it, it exits with `code_without`, or runs if that is None."""

    def __init__(self, code_without):
        super().__init__(exit_code=1)
        self.code_without = code_without
        self.is_preloaded = True

    def stop_preloading(self, node):
        was_preloaded = self.is_preloaded
        self.is_preloaded = False
        self.exit_code = self.code_without
        return was_preloaded


def test_a_new_version_that_exits_only_with_libfaketime_is_not_flagged():
    cluster = PreloadedNodes(code_without=None)
    with pytest.raises(SetupError, match="only without libfaketime"):
        run_upgrade(cluster)
    assert check_exits(cluster) is None


def test_a_new_version_that_also_exits_without_libfaketime_is_flagged():
    cluster = PreloadedNodes(code_without=2)
    run_upgrade(cluster)
    [anomaly] = check_exits(cluster).anomalies
    assert "code 2" in anomaly.sentence


# ── what a run must show ─────────────────────────────────────────────────────────────────────────────────────────────


def make_history(last_steps, *, serves=True):
    """A write, then an upgrade whose nodes get as far as `last_steps`, and a read that misses the write."""
    counterexample = Script()

    def add(node, step, version=""):
        counterexample.event(NEMESIS, "info", UPGRADE, make_upgrade_event(node, step, version).value)

    for node in NODES:
        add(node, "before", "1.0")
    counterexample.write(1, 7, node="n1")
    for node, step in zip(NODES, last_steps, strict=False):
        counterexample.wait(1)
        add(node, "stopping")
        add(node, "started", "1.1")
        if step != "started":
            reported_version = "1.1" if step == "confirmed" else "1.0"
            add(node, step, reported_version)
        if serves and node == "n1":
            counterexample.write(2, 1, key="other")
    counterexample.read(1, None, node="n1")
    return counterexample.history()


def find_upgrade_requirement(history):
    requirements = check_requirements(RecordedRun(history, PLAN, None), [("upgrade", UPGRADED)])
    return next(requirement for requirement in requirements if requirement.name == "upgrade")


def describe_requirement(history):
    requirement = find_upgrade_requirement(history)
    assert not any(gap.is_tolerated for gap in requirement.gaps)
    return requirement.shown or " ".join(gap.detail for gap in requirement.gaps)


@pytest.mark.parametrize(
    ("last_steps", "sentence"),
    [
        (("confirmed",) * 3, "Every node was upgraded and responded afterwards."),
        (("confirmed",) * 2, "The upgrade never reached n3."),
        (("confirmed", "confirmed", "started"), "n3 never responded after its upgrade."),
        (("confirmed", "confirmed", "refuted"), "After its upgrade, n3 reported the version 1.0."),
    ],
)
def test_a_run_must_show_that_every_node_ran_the_new_version(last_steps, sentence):
    assert describe_requirement(make_history(last_steps)) == sentence


def test_a_run_without_the_events_of_its_upgrade_shows_none():
    counterexample = Script()
    counterexample.write(1, 7)
    assert describe_requirement(counterexample.history()) == "The upgrade never reached n1, n2, n3."


def test_a_run_must_serve_while_the_versions_are_mixed():
    assert "different versions" in describe_requirement(make_history(("confirmed",) * 3, serves=False))


@pytest.mark.parametrize(
    ("serving", "has_fault", "tolerated"),
    [
        (("n1 n2 n3", "n1 n2", "n1 n2"), False, []),
        (("n1 n2 n3", "n1", "n1 n2"), False, [False]),  # the leader came first
        (("n1 n2 n3", "n3", "n3"), False, [False]),  # the leader comes last
        (("n1 n2 n3", "n2 n3", "n1 n2"), False, [False]),  # the version with a majority serves
        (("n1 n2 n3", "n2 n3", "n1 n2"), True, [True]),
        (("n3", "n3", "n3"), False, []),  # followers never serve
    ],
)
def test_both_versions_must_serve_in_one_mix(serving, has_fault, tolerated):
    """`serving` has the nodes that accept writes before n1, n2 and n3 are replaced."""
    counterexample = Script()
    for replaced, nodes in zip(NODES, serving, strict=True):
        for node in NODES * 6:
            outcome = "ok" if node in nodes else "fail"
            counterexample.write(1, 7, node=node, end=outcome)
        if has_fault and replaced == "n1":
            counterexample.fault("start")
        for step in ("stopping", "started", "confirmed"):
            counterexample.event(NEMESIS, "info", UPGRADE, make_upgrade_event(replaced, step, "1.1").value)
    requirement = find_upgrade_requirement(counterexample.history())
    assert [gap.is_tolerated for gap in requirement.gaps] == tolerated


@pytest.mark.parametrize(("started_s", "is_new"), [(0.5, False), (1.5, True)])
def test_an_exit_says_whether_it_was_the_new_version(started_s, is_new):
    server_exit = ServerExit(node="n1", code=1, last_lines="bad file", started_s=started_s, noticed_s=2)
    upgrades = find_upgrades(make_history(("started",)).events).values()
    verdict = check_servers(make_servers(exits=(server_exit,), events=None), [], upgrades)
    assert verdict.anomalies[0].sentence.startswith("After the upgrade, n1") == is_new


def test_the_counterexample_has_the_versions_and_the_upgrade_between_its_operations():
    history = make_history(("started",), serves=False)
    counterexample = build_counterexample(
        result_of(history, [stale_anomaly(history, key="k")], faults=()), CounterexampleSources(history)
    )
    assert [describe_versions(row) for row in counterexample.nodes[:2]] == [
        "1.0 until 1.0 s, then 1.1 (unverified)",
        "1.0 throughout",
    ]
    assert "n1 is upgraded from version 1.0 to 1.1." in [moment.text for moment in counterexample.moments]
