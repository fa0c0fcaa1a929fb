"""Large values with small histories: the history has a number, and the system gets a long text that begins with it.

    7  →  "7:9f86d081884c7d65…"  →  7

The number and the run's seed decide the text, so every client can check every byte that it reads. A string that is
truncated, corrupt, or spliced from two writes is recorded as a short description. No client wrote that value, so the
checkers report it.

Sizes are spread evenly over the orders of magnitude. If that would fill disks and memories, fewer values are large.
With a small `--value-bytes`, a run can afford more: all values are near that size, until they add up to `BULK_BYTES`.
"""

from __future__ import annotations

import hashlib
import math
import re
from dataclasses import dataclass
from itertools import takewhile
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Client

BYTES_PER_S: Final = 1_000_000
"""The mean throughput of large values, if every operation writes one."""
BULK_VALUE_BYTES: Final = 16_000
"""Up to this `--value-bytes`, a run begins with values that are all large. These span several pages and buffers."""
BULK_BYTES: Final = 32_000_000
"""The total size of those values. A server with a heap of 128 MB may keep them all in memory."""
SIMULATED_BULK_BYTES: Final = 3_000_000
"""A simulation keeps the logs and snapshots of all nodes in the harness's memory."""
SMALL_BYTES: Final = 256
"""The maximum size of the other values."""
PLAIN_BYTES_MAX: Final = 40
"""A longer string in a response cannot be a key or a protocol keyword."""
_PADDED: Final = re.compile(r"(\d{1,18}):")


@dataclass(frozen=True)
class Padding:
    """Turns numbers into texts, and back.

    Attributes:
        bytes_max: The size of the largest text.
        rate: Operations per second, times the nodes that store each value.
        seed: The run's seed. With it, a value that an earlier run left behind does not pass.
        bulk_count: Each number below this gets at least a quarter of `bytes_max`. Workloads count their values up.
    """

    bytes_max: int
    rate: float
    seed: int
    bulk_count: int = 0

    def pad(self, value: Any) -> Any:
        """Return the text for a non-negative integer. Other values, and tiny sampled sizes, get no padding."""
        if type(value) is not int or value < 0:
            return value
        head = f"{value}:"
        filler_size = self._choose_size(value) - len(head)
        if filler_size <= 0:
            return value
        # A hash cannot be compressed much, and differs at every position from that of another number.
        filler = hashlib.shake_128(f"{self.seed} {value}".encode()).hexdigest(filler_size // 2 + 1)
        return head + filler[:filler_size]

    def strip(self, response: Any) -> Any:
        """Replace each padded string in a response, at any depth, by its number, or by an error description."""
        if isinstance(response, list | tuple):
            return [self.strip(part) for part in response]
        if isinstance(response, dict):
            return {name: self.strip(part) for name, part in response.items()}
        if not isinstance(response, str):
            return response
        head = _PADDED.match(response)
        if head is None:
            return (
                response if len(response) <= PLAIN_BYTES_MAX else f"damaged: {len(response)} bytes, {response[:12]!r}"
            )
        number = int(head[1])
        written = str(self.pad(number))
        if response == written:
            return number
        matching_length = sum(takewhile(bool, map(str.__eq__, response, written)))
        return f"damaged {number}: wrong from byte {matching_length} of {len(written)}"

    def _choose_size(self, number: int) -> int:
        digest = hashlib.shake_128(f"size {self.seed} {number}".encode()).digest(8)
        class_sample = int.from_bytes(digest[:4]) / 2**32
        size_sample = int.from_bytes(digest[4:]) / 2**32
        if number < self.bulk_count:
            return int(self.bytes_max * (1 + 3 * size_sample) / 4)
        mean_bytes = self.bytes_max / math.log(self.bytes_max + 1)
        is_large = class_sample * mean_bytes * self.rate < BYTES_PER_S
        largest = self.bytes_max if is_large else min(self.bytes_max, SMALL_BYTES)
        return int((largest + 1) ** size_sample)


def count_bulk_values(value_bytes: int, *, is_simulated: bool = False) -> int:
    """Return `Padding.bulk_count` for a positive `--value-bytes`."""
    mean_bytes = (value_bytes / 4 + value_bytes) / 2
    total_bytes = SIMULATED_BULK_BYTES if is_simulated else BULK_BYTES
    return int(total_bytes / mean_bytes) if value_bytes <= BULK_VALUE_BYTES else 0


class PaddedValues:
    """A `Client` that wraps another one: it pads what is written, and checks and strips what is read."""

    def __init__(self, client: Client, padding: Padding) -> None:
        self._client = client
        self._padding = padding

    async def invoke(self, op: Op) -> Op:
        completion = await self._client.invoke(replace(op, value=self._pad_argument(op)))
        return replace(completion, value=self._padding.strip(completion.value))

    async def close(self) -> None:
        await self._client.close()

    def _pad_argument(self, op: Op) -> Any:
        if op.f in ("write", "put", "append", "add"):
            return self._padding.pad(op.value)
        if op.f == "cas":
            return [self._padding.pad(value) for value in op.value]
        if op.f in ("txn", "send"):
            return [self._pad_micro_op(micro_op) for micro_op in op.value]
        return op.value

    def _pad_micro_op(self, micro_op: list[Any]) -> list[Any]:
        if micro_op[0] not in ("put", "send"):
            return micro_op
        f, key, value = micro_op
        return [f, key, self._padding.pad(value)]
