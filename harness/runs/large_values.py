"""Finds out how large a value may be, if HTTP requests or a client program do not declare that.

A trial writes ever longer strings, each to a new key, and reads them back. It ends at the first that does not come back
unchanged and in time. That is never an error: the system has not promised to take anything but small numbers.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Collection
from dataclasses import dataclass, field
from itertools import cycle
from typing import Any, Final

from splitbrain.harness.planning.test import Test
from splitbrain.history.op import Op
from splitbrain.interfaces.clients import LARGE_VALUE, VALUE_BYTES_MAX
from splitbrain.interfaces.protocols import Client, Cluster

CHANGES: Final = ("write", "cas", "append", "add")
"""The operations that a trial can send."""
SIZES: Final = (250, 1000, 4000, 16_000, 64_000, 250_000, VALUE_BYTES_MAX)
"""Each is a little below a common limit."""
NUMBER: Final = 41
REQUEST_S: Final = 1.5
LAG_S: Final = 1.0
"""How long a read may return the previous value."""
TRIAL_S: Final = 5.0
POLL_S: Final = 0.05


def list_changes_to_try(test: Test, operations: Collection[str]) -> list[str]:
    """List those of the operations that the clients have, and for which only a trial can find the size limit."""
    clients = test.clients
    if not clients.may_take_large_values:
        return []
    declared = clients.find_declared_operations() or frozenset()
    if LARGE_VALUE in declared or "read" not in declared:
        return []
    changes = [f for f in CHANGES if f in operations and f in declared]
    return [f for f in changes if f != "cas" or "write" in changes]


async def measure_large_values(test: Test, cluster: Cluster, key_prefix: str) -> None:
    """If the plan has `--value-bytes`, find the size that all operations of its workload take."""
    workload = test.workload
    clients = test.clients
    size = workload.find_value_bytes(test.plan) * workload.large_values_per_key
    changes = list_changes_to_try(test, workload.operations)
    if not size or not changes:
        return
    for change in changes:
        if size and test.plan.options.get(change, True):  # `--cas false` turns that operation off
            trial = SizeTrial(test, cluster, key_prefix, change)
            await trial.run(size)
            size = trial.largest
    clients.measured_value_bytes = size


@dataclass
class SizeTrial:
    """The trial of one operation.

    Attributes:
        key_prefix: That of the run's keys.
        change: One of `CHANGES`.
        largest: The largest size that has worked; 0 if none.
        has_survived: Whether a node served before and after the strings, and responded at least to the shortest.
    """

    test: Test
    cluster: Cluster
    key_prefix: str
    change: str
    largest: int = field(default=0, init=False)
    has_survived: bool = field(default=False, init=False)
    _has_response: bool = field(default=True, init=False)

    async def run(self, bytes_max: int) -> None:
        """Try sizes up to `bytes_max`, at the first node that takes a number. The others may be followers."""
        clients = self.test.clients
        options = self.test.settings | {"deadline_s": REQUEST_S}
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + TRIAL_S
        for node in cycle(self.cluster.client_facing_nodes):
            client = clients.open_for_trial(self.cluster, node, options, self._first_change)
            try:
                async with asyncio.timeout_at(deadline_s):
                    if await self._round_trip(client, NUMBER + 1):
                        await self._try_sizes(client, bytes_max)
                        return
                    await asyncio.sleep(POLL_S)
            except TimeoutError:
                return
            finally:
                await client.close()

    @property
    def _first_change(self) -> str:
        return "write" if self.change == "cas" else self.change

    async def _try_sizes(self, client: Client, bytes_max: int) -> None:
        for size in sorted({min(size, bytes_max) for size in SIZES}):
            text = f"{NUMBER + 1}:{secrets.token_hex(size // 2)}"[:size]
            if not await self._round_trip(client, text):
                self.has_survived = False  # also if the trial's time ends now
                if self.largest or self._has_response:
                    self.has_survived = await self._round_trip(client, NUMBER + 1)
                return
            self.largest = size
            self.has_survived = True

    async def _round_trip(self, client: Client, value: int | str) -> bool:
        """Store a number and then the value under a new key, since runs mix both. Return whether a read shows that."""
        key = f"{self.key_prefix}k{1_000_000_000 + secrets.randbelow(1_000_000_000)}"
        steps: list[tuple[str, Any]] = [(self._first_change, NUMBER)]
        if self.change == "cas":
            other = value + 1 if isinstance(value, int) else "9" + value[1:]
            steps += [("cas", [NUMBER, other]), ("cas", [other, value])]
        else:
            steps += [(self.change, value)]
        for f, argument in steps:
            completion = await client.invoke(Op(f=f, key=key, value=argument))
            self._has_response = completion.type != "info" or completion.exchange_status is not None
            if completion.type != "ok" or completion.value is False:
                return False

        expected: list[Any] = [value] if self._first_change == "write" else [[NUMBER, value], [value, NUMBER]]
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + LAG_S
        while True:
            read = await client.invoke(Op(f="read", key=key))
            if read.type != "ok":
                return False
            is_stale = read.value in (None, [], NUMBER, [NUMBER])
            if not is_stale or loop.time() >= deadline_s:
                return read.value in expected
            await asyncio.sleep(POLL_S)
