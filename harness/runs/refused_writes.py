"""Finds out whether a cluster that refused the last writes of a run accepts a write again.

    write → ok   kill   write → fail, write → fail, …   heal   final reads → ok   further writes → fail

Faults may explain every refusal in the history, however many there are. So these further writes are the best evidence.
They come after the final reads, and are not recorded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from itertools import count
from typing import Final

from splitbrain.checkers.health.refusals import REFUSALS_MIN, is_write, list_last_refused
from splitbrain.harness.history.op import Op
from splitbrain.harness.runs.replicas import FIRST_MARK, Changes

ROUNDS_MIN: Final = 3
"""How often each node is asked, even if the time is up."""
POLL_S: Final = 0.5
FIRST_KEY: Final = FIRST_MARK + 1_000_000
"""Beyond the marks of the audits."""


async def wait_for_a_write(
    events: Sequence[Op], nodes: Sequence[str], ask: Callable[[str, Op], Awaitable[Op]], deadline_s: float
) -> list[Op] | None:
    """Write through every node until one accepts, if the history ends with refusals of writes that used to work.

    Args:
        events: The history of a workload that `allows_further_writes`.
        deadline_s: On the event loop's clock.

    Returns:
        The completions of the last attempts if none was accepted; [] if one was; None if there was no reason to try.
    """
    refused = list_last_refused(events)
    if len(refused) < REFUSALS_MIN:
        return None
    changes = Changes(by_element=False)
    for event in filter(is_write, events):
        changes.on_event(event)
    if changes.example is None:
        return None

    # A write may be refused because its key is new, or because it is a repetition. So both kinds are tried.
    repetition = Op(f=refused[-1].f, key=refused[-1].key, value=refused[-1].value)
    keys = (f"k{number}" for number in count(FIRST_KEY))
    rounds = 0
    while True:
        is_last = rounds + 1 >= ROUNDS_MIN and asyncio.get_running_loop().time() >= deadline_s
        completions = []
        for node in nodes:
            mark, _ = changes.build_mark(next(keys))
            for write in (mark, repetition):
                completions.append(await ask(node, write))
                if completions[-1].type == "ok":
                    return []
        if is_last:
            return completions
        rounds += 1
        await asyncio.sleep(POLL_S)
