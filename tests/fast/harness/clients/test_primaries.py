"""Where `--read primary` sends HTTP requests while two nodes claim to be the primary."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from splitbrain.base.errors import SetupError
from splitbrain.harness.clients.primaries import Primaries
from splitbrain.history.op import CLAIMS, LEADER_SEEN, Op
from splitbrain.observations.circumstances import ClusterStatus


@pytest.mark.parametrize("still_claims", [True, False])
def test_a_replaced_leader_gets_requests_but_its_reads_count_only_if_it_still_claims(still_claims):
    async def query():
        return ClusterStatus("n2", claimants=frozenset({"n1"} if still_claims else ()))

    primaries = Primaries("n1", query)
    primaries.on_event(Op(f=CLAIMS, value={"nodes": ["n1", "n2"]}))
    primaries.on_event(Op(f=LEADER_SEEN, value={"node": "n2"}))
    assert list(map(primaries.route, ("n1", "n2", "n3"))) == ["n1", "n2", "n2"]
    assert asyncio.run(primaries.confirm_read("n1", deadline_s=1e12)) == still_claims


@pytest.mark.parametrize("error", [SetupError("down"), TimeoutError()])
def test_without_a_status_only_the_reads_of_the_last_known_leader_count(error):
    primaries = Primaries("n1", AsyncMock(side_effect=error))
    primaries.on_event(Op(f=LEADER_SEEN, value={"node": None}))
    assert [asyncio.run(primaries.confirm_read(node, 1e12)) for node in ("n1", "n2")] == [True, False]


@pytest.mark.parametrize(("polls", "leader"), [([""], "a"), (["b"], "b"), (["ab", "ab"], "b"), (["ab", "a"], "a")])
def test_polls_follow_the_newest_claim(monkeypatch, polls, leader):
    monkeypatch.setattr("splitbrain.harness.clients.primaries.POLL_S", 0)
    statuses = [ClusterStatus(claims[:1] or None, frozenset(claims[1:])) for claims in polls]
    primaries = Primaries("a", AsyncMock(side_effect=[SetupError("down"), *statuses, EOFError()]))
    with pytest.raises(EOFError):
        asyncio.run(primaries.poll())
    assert primaries.route("follower") == leader
