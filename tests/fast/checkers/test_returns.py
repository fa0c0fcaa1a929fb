"""A follower that served before the faults must serve again. One that never served need not."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from splitbrain.harness.health.evidence import RecordedRun, weigh_claims
from splitbrain.harness.health.exits import check_servers
from splitbrain.harness.runs import server_watch
from splitbrain.history.final_answers import find_final_answers, find_lapsed
from splitbrain.history.op import FINAL_READS, NEMESIS, NOT_WELL
from splitbrain.history.servers import parse_servers
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan import Plan
from tests.support.made_histories import Story

NODES = ("n1", "n2", "n3")
# The nodes that serve reads before the faults. Nodes that serve one after another may just have been leaders.
IN_TURNS = NODES * 2
ONE_AFTER_ANOTHER = ("n3", "n3", "n2", "n3", "n2", "n1")
ESTIMATED = Lifecycle(start_s=60, recover_s=15, are_estimates=True)


class FastLoop(asyncio.SelectorEventLoop):
    """Its clock jumps by a tenth of a second whenever it is read."""

    now_s = 0.0

    def __init__(self):
        super().__init__()
        select = self._selector.select
        self._selector.select = lambda _timeout: select(0)

    def time(self):
        self.now_s += 0.1
        return self.now_s


def make_story(readers, refusing=("n2", "n3"), end="fail", error="unavailable", *, is_sharded=False, not_well=False):
    """Return a run in which `readers` serve reads, a node is killed and restarted, and each node gets two final reads.

    The final reads of the nodes in `refusing` have the outcome `end`.
    """
    story = Story()
    for node in readers:
        key = node if is_sharded else "k"
        story.read(1, None, node=node, key=key)
    story.fault("start", "kill")
    story.fault("stop", "kill")
    if not_well:
        story.event(NEMESIS, "info", NOT_WELL, "nothing listens.")
    story.event(NEMESIS, "info", FINAL_READS)
    for process, node in enumerate(NODES * 2):
        story.event(process, "invoke", "read", node=node)
        if node in refusing:
            story.event(process, end, "read", node=node, error=error)
        else:
            story.event(process, "ok", "read", node=node)
    return story


def watch_servers(
    story,
    *,
    back_after_s=1000,
    first_start_s=0,
    error="unavailable",
    are_nodes_assumed=False,
    stalls_s=0,
    lifecycle=ESTIMATED,
):
    """Watch fake servers that serve again after `back_after_s`. Returns the blamed nodes, and the claims by name."""
    written = []
    stalled_until_s = 0
    back_s = 0

    async def is_back():
        return asyncio.get_running_loop().time() >= back_s

    async def find_stalled(_cluster):
        if asyncio.get_running_loop().time() < stalled_until_s:
            return "no manager works"
        return ""

    system = SimpleNamespace(
        name="own",
        lifecycle=lifecycle,
        is_node_ready=lambda _cluster, _node: is_back(),
        only_leader_answers=False,
        are_nodes_assumed=lambda: are_nodes_assumed,
        find_stalled=find_stalled,
    )

    async def state(_node):
        return "running"

    cluster = SimpleNamespace(
        nodes=NODES,
        processes=SimpleNamespace(state=state),
        list_exits=list,
        list_slow_stops=list,
        log_tail=lambda _node: "",
    )

    async def watch():
        nonlocal stalled_until_s, back_s
        loop = asyncio.get_running_loop()
        servers = server_watch.ServerWatch(system, cluster)
        await asyncio.sleep(first_start_s)
        servers.begin()
        servers.begin_recovery()
        back_s = loop.time() + back_after_s
        stalled_until_s = loop.time() + stalls_s

        async def ask(_node, read):
            return read.ok() if loop.time() >= back_s else read.fail(error)

        await servers.record_final_states(story, ask)
        servers.write(SimpleNamespace(write=lambda _name, content: written.append(content)))

    with asyncio.Runner(loop_factory=FastLoop) as runner:
        runner.run(watch())
    servers = parse_servers(written[0])
    verdict = check_servers(servers, [])
    claims = weigh_claims(RecordedRun(history=story.history(), plan=Plan(system="own", nodes=3), servers=servers))
    blamed_nodes = [anomaly.key for anomaly in verdict.anomalies] if verdict else []
    return blamed_nodes, {claim.name: claim for claim in claims}


@pytest.mark.parametrize(("end", "error"), [("fail", "unavailable"), ("fail", "timeout"), ("info", "timeout")])
def test_followers_that_never_serve_again_did_not_come_back(end, error):
    blamed, claims = watch_servers(make_story(IN_TURNS, end=end, error=error))
    assert blamed == ["n2", "n3"]
    assert not claims["recovery"].shown


def test_a_follower_that_is_only_slow_is_not_blamed():
    blamed, claims = watch_servers(make_story(IN_TURNS), back_after_s=40)
    [gap] = claims["recovery"].gaps
    assert blamed == []
    assert gap.is_tolerated is True
    assert gap.detail == "n2, n3 served again only after the final reads."


def test_a_broken_client_leaves_the_run_untested():
    blamed, claims = watch_servers(make_story(IN_TURNS), error="exit: the client program ended with status 1")
    assert blamed == []
    assert [gap.is_tolerated for gap in claims["recovery"].gaps] == [False]


@pytest.mark.parametrize(
    "story", [make_story(["n1"] * 6), make_story(ONE_AFTER_ANOTHER), make_story(IN_TURNS, is_sharded=True)]
)
def test_nodes_that_served_only_as_leaders_may_refuse(story):
    blamed, claims = watch_servers(story)
    assert blamed == []
    assert claims["recovery"].shown == "The cluster served at the end, but not at n2, n3."


@pytest.mark.parametrize("end", ["fail", "info"])
def test_a_node_that_lets_every_read_time_out_is_never_healthy(end):
    blamed, claims = watch_servers(make_story(["n1"] * 6, end=end, error="timeout"))
    assert blamed == []
    assert [gap.is_tolerated for gap in claims["recovery"].gaps] == [False]


@pytest.mark.parametrize(("back_after_s", "expected"), [(1000, list(NODES)), (40, [])])
def test_a_cluster_that_is_dead_for_good_did_not_come_back(back_after_s, expected):
    blamed, _ = watch_servers(make_story(["n1"] * 6, refusing=NODES), back_after_s=back_after_s)
    assert blamed == expected


@pytest.mark.parametrize(
    ("first_start_s", "back_after_s", "is_blamed"), [(1, 50, False), (1, 80, True), (50, 80, False), (50, 120, True)]
)
def test_a_restart_may_take_as_long_as_a_first_start(first_start_s, back_after_s, is_blamed):
    story = make_story(IN_TURNS, refusing=(), not_well=True)
    blamed, _ = watch_servers(story, first_start_s=first_start_s, back_after_s=back_after_s)
    assert bool(blamed) is is_blamed


@pytest.mark.parametrize("story", [make_story(IN_TURNS), make_story(IN_TURNS, refusing=(), not_well=True)])
def test_without_a_limit_a_server_that_stays_away_leaves_the_run_untested(story):
    blamed, claims = watch_servers(story, lifecycle=Lifecycle())
    assert blamed == []
    assert claims["recovery"].gaps[0].advice.startswith("Raise --recovery-limit")


@pytest.mark.parametrize(("limit_s", "expected"), [(20, ["n2", "n3"]), (50, [])])
def test_a_set_limit_gets_no_grace(limit_s, expected):
    lifecycle = Lifecycle(recover_s=limit_s)
    blamed, _ = watch_servers(make_story(IN_TURNS), first_start_s=100, back_after_s=40, lifecycle=lifecycle)
    assert blamed == expected


def test_nodes_that_the_client_does_not_name_were_only_asked():
    _, claims = watch_servers(make_story(IN_TURNS, refusing=()), are_nodes_assumed=True)
    assert claims["nodes"].shown == "The client was told to ask all 3 nodes, and does not say which answered."


def test_followers_that_pass_writes_on_need_not_serve_reads():
    story = Story()
    for leader in ("n2", "n1"):
        for node in NODES:
            story.write(1, len(story.events), node=node)
            end = "ok" if node == leader else "fail"
            story.read(1, None, node=node, end=end)
    ending = [replace(op, index=op.index + len(story.events)) for op in make_story([]).events]
    events = [*story.events, *ending]
    answers = find_final_answers(events)
    assert list(answers.refusals) == ["n2", "n3"]
    assert find_lapsed(events, answers) == []


@pytest.mark.parametrize(("stalls_s", "is_gap"), [(0, False), (150, False), (1000, True)])
def test_a_part_that_does_no_work_at_the_end_leaves_the_run_untested_unless_it_is_slow(stalls_s, is_gap):
    story = Story()
    story.event(NEMESIS, "info", FINAL_READS)
    story.read(1, None, node="n1")
    blamed, claims = watch_servers(story, first_start_s=100, stalls_s=stalls_s)
    gaps = [gap.detail for gap in claims["recovery"].gaps if not gap.is_tolerated]
    assert not blamed
    expected = ["The cluster served at the end, but no manager works."] if is_gap else []
    assert gaps == expected
