"""The leader-follower store's client, against scripted nodes."""

from splitbrain.system_under_test.leader_follower.client import StoreClient
from tests.support import idle_time
from tests.support.leader_follower.loopback import do
from tests.support.leader_follower.scripted_nodes import ScriptedNodes


def run_client(answers, f="write", value=1, up=("n1", "n2", "n3"), options=None, node=None, ops=1):
    """Run the same operation `ops` times. Returns the completions and the requests that the nodes received."""

    async def run():
        async with ScriptedNodes(answers, up) as script:
            client = StoreClient(script, "n1", {"wait_ms": 100} | (options or {}))
            completions = [await do(client, f, value=value, node=node) for _ in range(ops)]
            await client.close()
            return completions, script.requests

    return idle_time.run(run())


def refused(error, leader=None):
    return {"status": "refused", "error": error, "leader": leader}
