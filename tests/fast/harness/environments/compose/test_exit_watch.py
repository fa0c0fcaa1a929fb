"""Exits of Compose containers, derived from the engine's events."""

import asyncio
from unittest.mock import MagicMock

from splitbrain.harness.environments.compose.exits import ExitWatch
from tests.support import idle_time


def test_each_exit_ends_with_the_first_start_after_it():
    async def crash_twice():
        watch = ExitWatch(MagicMock(), {"id": "n1"}, {"n1": ()}, on_crash=lambda _: None, on_return=lambda: None)
        for action in ("die", "start", "die", "start"):
            watch._handle_event({"Action": action, "Actor": {"ID": "id", "Attributes": {"exitCode": "1"}}}, "")
            await asyncio.sleep(0)
        watch.close()
        return watch.exits

    first, second = idle_time.run(crash_twice())
    assert first.noticed_s < first.back_s == second.started_s < second.noticed_s < second.back_s
