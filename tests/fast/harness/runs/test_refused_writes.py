"""A cluster that refused the last writes is asked again, and only its answers then are held against it."""

import asyncio
import math
from types import SimpleNamespace

import pytest

from splitbrain.harness.health.evidence import RecordedRun, weigh_claims
from splitbrain.harness.health.refusals import REFUSALS_MIN
from splitbrain.harness.runs.own_faults import declare_own_faults
from splitbrain.harness.runs.refused_writes import wait_for_a_write
from splitbrain.harness.runs.server_watch import ServerWatch
from splitbrain.history.op import FINAL_READS, NEMESIS
from splitbrain.history.servers import Servers, parse_servers
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan import Plan
from splitbrain.plan.plan import OwnFault
from tests.support.fake_machines import run_virtual
from tests.support.made_histories import Story


@pytest.mark.parametrize(
    ("ends", "accepts_from_s", "is_blamed"),
    [
        pytest.param(["ok"] + ["fail"] * REFUSALS_MIN, math.inf, True, id="never again"),
        pytest.param(["ok"] + ["info"] * REFUSALS_MIN, math.inf, True, id="only timeouts"),
        pytest.param(["ok"] + ["fail"] * 500, 0, False, id="a fault lasted until the end"),
        pytest.param(["ok"] + ["fail"] * 500, 29.9, False, id="just in time"),
        pytest.param(["fail"] * 500 + ["ok", "fail"], math.inf, False, id="it accepted one again"),
        pytest.param(["fail"] * 500, math.inf, False, id="writes never worked"),
    ],
)
def test_only_a_cluster_that_refuses_writes_until_the_deadline_is_blamed(ends, accepts_from_s, is_blamed):
    story = Story()
    for number, end in enumerate(ends):
        story.write(number, number, key="k0", end=end)

    async def probe():
        loop = asyncio.get_running_loop()
        began_s = loop.time()

        async def ask(node, write):
            accepts = node == "n2" and loop.time() >= began_s + accepts_from_s
            return write.ok(write.value) if accepts else write.fail("read-only")

        return await wait_for_a_write(story.history().events, ["n1", "n2"], ask, began_s + 30)

    assert bool(run_virtual(probe()).refusals) == is_blamed


PLAN = Plan(nodes=1, own_faults={"blackout": OwnFault(inject="true", lift="true")})


def tell_of_refusals(*, kind="partition", write="write", read="read", during_s=0, after_s=0):
    """One write succeeds. Then only reads do: during a fault, after it, and in the final reads."""
    declare_own_faults(PLAN)
    story = Story()

    def call(f, end):
        story.event(0, "invoke", f, 1)
        story.event(0, end, f, 1, error=None if end == "ok" else "read-only")

    def refuse_for(seconds):
        for _ in range(2 * seconds):
            call(write, "fail")
            call(read, "ok")
            story.wait(0.5)

    call(write, "ok")
    story.fault("start", kind)
    refuse_for(during_s)
    story.fault("stop", kind)
    refuse_for(after_s)
    story.event(NEMESIS, "info", FINAL_READS)
    call(read, "ok")
    return story


def list_gaps(story, servers):
    claims = weigh_claims(RecordedRun(story.history(), PLAN, servers))
    return [gap for claim in claims if claim.name == "recovery" for gap in claim.gaps]


@pytest.mark.parametrize(
    ("story", "tolerated"),
    [
        ({"after_s": 20}, [False]),
        ({"after_s": 20, "kind": "blackout"}, [False]),
        ({"after_s": 20, "write": "enqueue", "read": "dequeue"}, [False]),
        ({"after_s": 20, "kind": "disk-full"}, [True]),
        ({"after_s": 20, "write": "acquire"}, []),
        ({"during_s": 60, "after_s": 3}, []),
    ],
    ids=str,
)
def test_without_further_writes_only_long_refusals_outside_the_faults_count(story, tolerated):
    story = tell_of_refusals(**story)
    gaps = list_gaps(story, Servers(exits=(), states={"n1": "running"}, events=len(story.events)))
    assert [gap.is_tolerated for gap in gaps] == tolerated
    assert all("accepted no write" in gap.detail for gap in gaps)


@pytest.mark.parametrize("functions", [{}, {"write": "enqueue", "read": "dequeue"}], ids=str)
@pytest.mark.parametrize("kind", ["partition", "blackout"])
@pytest.mark.parametrize(("after_s", "accepts"), [(6, False), (20, True)])
def test_further_writes_decide_also_where_servers_cannot_be_seen(kind, functions, after_s, accepts):
    story = tell_of_refusals(kind=kind, after_s=after_s, **functions)

    async def ask(_node, op):
        return op.ok() if accepts or op.f == "dequeue" else op.fail("read-only")

    gaps = list_gaps_after_further_writes(story, ask)
    assert ["still accepted no write" in gap.detail for gap in gaps] == ([] if accepts else [True])


@pytest.mark.parametrize(
    ("error", "caveats"), [("read-only", ["only a new key could be written at the end"]), ("mismatch", [])]
)
def test_a_write_to_a_new_key_does_not_hide_that_the_tested_key_refuses(error, caveats):
    async def ask(_node, op):
        return op.fail(error) if op.f == "write" and op.key == "k" else op.ok()

    gaps = list_gaps_after_further_writes(tell_of_refusals(after_s=20), ask)
    assert [gap.caveat for gap in gaps] == caveats


def list_gaps_after_further_writes(story, ask):
    written = []

    async def watch():
        system = SimpleNamespace(lifecycle=Lifecycle(), only_leader_answers=False, are_nodes_assumed=bool)
        cluster = SimpleNamespace(
            nodes=("n1",), called=("n1",), processes=None, list_exits=lambda: None, list_slow_stops=list
        )
        watcher = ServerWatch(system, cluster, PLAN.list_own_faults())
        watcher.begin()
        watcher.begin_recovery()
        await watcher.record_final_states(story, ask, may_write=True)
        watcher.write(SimpleNamespace(write=lambda _name, content: written.append(content)))

    run_virtual(watch())
    return list_gaps(story, parse_servers(written[0]))
