"""Finds out whether a cluster that refused the last writes of a run accepts a write again.

    write → ok   kill   write → fail, write → fail, …   heal   final reads → ok   further writes → fail

Faults may explain every refusal in the history, however many there are. So these further writes are the best evidence.
They come after the final reads, and are not recorded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from itertools import count
from typing import Final, NamedTuple

from splitbrain.harness.health.refusals import REFUSALS_MIN, is_mismatch, is_write, list_last_refused
from splitbrain.harness.runs.replicas import FIRST_MARK, Changes
from splitbrain.history.op import Op

ROUNDS_MIN: Final = 3
"""How often each node is asked, even if the time is up or a new key could be written."""
POLL_S: Final = 0.5
FIRST_KEY: Final = FIRST_MARK + 1_000_000
"""Beyond the marks of the audits."""


class FurtherWrites(NamedTuple):
    """What came of the further writes. The defaults mean that there was no reason to try any.

    Attributes:
        wrote_again: Whether one was accepted.
        only_new_key: Whether that was a write to a new key, while the last write of the history was still refused.
        refusals: The completions of the last attempts, if none was accepted.
    """

    wrote_again: bool = False
    only_new_key: bool = False
    refusals: Sequence[Op] = ()


async def wait_for_a_write(
    events: Sequence[Op], nodes: Sequence[str], ask: Callable[[str, Op], Awaitable[Op]], deadline_s: float
) -> FurtherWrites:
    """Write through every node until one accepts, if the history ends with refusals of writes that used to work.

    Args:
        events: The history of a workload that `allows_further_writes`.
        deadline_s: On the event loop's clock.
    """
    refused = list_last_refused(events)
    if len(refused) < REFUSALS_MIN:
        return FurtherWrites()
    changes = Changes(by_element=False)
    for event in filter(is_write, events):
        changes.on_event(event)
    if changes.example is None:
        return FurtherWrites()

    # A write may be refused because its key is new, or because it is a repetition. So both kinds are tried.
    repetition = Op(f=refused[-1].f, key=refused[-1].key, value=refused[-1].value)
    keys = (f"k{number}" for number in count(FIRST_KEY))
    rounds = 0
    wrote_new_key = False
    while True:
        rounds += 1
        is_late = asyncio.get_running_loop().time() >= deadline_s
        completions = []
        for node in nodes:
            if not wrote_new_key:
                mark, _ = changes.build_mark(next(keys))
                completions.append(await ask(node, mark))
                wrote_new_key = completions[-1].type == "ok"
            completions.append(await ask(node, repetition))
            if completions[-1].type == "ok" or (wrote_new_key and is_mismatch(completions[-1])):
                return FurtherWrites(wrote_again=True)
        if rounds >= ROUNDS_MIN and wrote_new_key:  # a repetition may be refused for ever, so don't wait for it
            return FurtherWrites(wrote_again=True, only_new_key=True)
        if rounds >= ROUNDS_MIN and is_late:
            return FurtherWrites(refusals=completions)
        await asyncio.sleep(POLL_S)
