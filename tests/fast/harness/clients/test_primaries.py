"""Where `--read primary` sends HTTP requests while two nodes claim to be the primary."""

import asyncio

import pytest

from splitbrain.harness.clients.primaries import Primaries
from splitbrain.history.circumstances import ClusterStatus
from splitbrain.history.op import CLAIMS, LEADER_SEEN, Op


@pytest.mark.parametrize("still_claims", [True, False])
def test_a_replaced_leader_gets_requests_but_its_reads_count_only_if_it_still_claims(still_claims):
    async def query():
        return ClusterStatus("n2", claimants=frozenset({"n1"} if still_claims else ()))

    primaries = Primaries("n1", query)
    primaries.on_event(Op(f=CLAIMS, value={"nodes": ["n1", "n2"]}))
    primaries.on_event(Op(f=LEADER_SEEN, value={"node": "n2"}))
    assert list(map(primaries.route, ("n1", "n2", "n3"))) == ["n1", "n2", "n2"]
    assert asyncio.run(primaries.confirm_read("n1", deadline_s=1e12)) == still_claims
