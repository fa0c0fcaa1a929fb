"""The workloads of Maelstrom that have their own function names.

`broadcast` adds a message to a set that is eventually consistent. `echo` stores nothing. Its counters, sets, ids,
registers and transactions are written as Jepsen's are, and its logs are in `jepsen_kafka`.

Source: https://github.com/jepsen-io/maelstrom, doc/workloads.md.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from typing import Final

from msgspec.structs import replace

from splitbrain.formats.normalize import ArrangementError
from splitbrain.formats.validate import MODELS, WrittenEvent

BROADCAST: Final = "broadcast"
ECHO: Final = "echo"


def is_broadcast(functions: Set[str], model: str) -> bool:
    """Whether these are the functions of the broadcast workload, and `model`, if there is one, is a set."""
    return functions - {"read"} == {BROADCAST} and (not model or "add" in MODELS.get(model, ()))


def rename_broadcasts(events: Sequence[WrittenEvent]) -> list[WrittenEvent]:
    """Call each broadcast an add."""
    return [replace(event, f="add") if event.f == BROADCAST else event for event in events]


def reject_echo(events: Sequence[WrittenEvent]) -> ArrangementError:
    """Build the error for a history of the echo workload."""
    first = next(event for event in events if event.f == ECHO)
    return ArrangementError(
        first, "this is Maelstrom's echo workload, which stores nothing, so there is no consistency to check"
    )
