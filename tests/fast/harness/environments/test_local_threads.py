"""A run that is cancelled while it provisions cleans up only after its threads have finished."""

import asyncio
import time

from splitbrain.harness.environments.local.threads import run_to_completion


def test_a_cancelled_call_finishes_before_its_caller_continues():
    created = []

    def create(name):
        time.sleep(0.05)
        created.append(name)

    async def cancel():
        task = asyncio.create_task(run_to_completion(create, "namespace"))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        assert (task.cancelled(), created) == (True, ["namespace"])

    asyncio.run(cancel())
