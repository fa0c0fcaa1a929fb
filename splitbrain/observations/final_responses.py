"""Which nodes served the final reads. A rejected read alone proves nothing, since many followers never serve reads."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Final, NamedTuple

from splitbrain.history.op import FINAL_READS, Op, encode_canonical

HARMLESS_READS: Final = ("read", "txn", "contains")
"""The functions of final reads that change nothing, and that a serving node does not reject."""
REPEATED_TURNS_MIN: Final = 3
"""How often the responses must return to an earlier node. A leader change can cause one or two such turns."""


class Rejection(NamedTuple):
    """A final read that did not succeed: its invocation, which names the node, and its error."""

    read: Op
    error: str


class FinalResponses(NamedTuple):
    """How the nodes responded to the final reads.

    Attributes:
        serving: The nodes that served at least one final read.
        rejections: For each other queried node, the reads that it rejected.
    """

    serving: set[str]
    rejections: dict[str, list[Rejection]]


def find_final_responses(events: Sequence[Op]) -> FinalResponses:
    """Classify the nodes by their responses to the final reads. A redirected read counts for its original node."""
    start = next((op.index for op in reversed(events) if op.f == FINAL_READS), len(events))
    serving = set()
    rejections: dict[str, list[Rejection]] = {}
    invocations: dict[int | str, Op] = {}
    for op in events[start:]:
        if op.type == "invoke":
            invocations[op.process] = op
            continue
        read = invocations.pop(op.process, None)
        if read is None or read.f not in HARMLESS_READS:
            continue
        node = read.node or op.node
        if node is None:
            continue
        if op.type == "ok":
            serving.add(node)
        else:
            rejections.setdefault(node, []).append(Rejection(read, op.error or ""))
    rejecting_nodes = sorted(rejections.keys() - serving)
    return FinalResponses(serving=serving, rejections={node: rejections[node] for node in rejecting_nodes})


def served_concurrently(successes: Sequence[Op]) -> bool:
    """Whether several nodes served reads concurrently, and not as the leaders of different times or keys."""
    # Responses by n1, n1, n2, n1 are the turns n1, n2, n1, of which one is repeated.
    turns = [node for node, _ in groupby(op.node for op in successes)]
    repeated_turns = len(turns) - len(set(turns))
    if repeated_turns < REPEATED_TURNS_MIN:
        return False
    nodes_by_key: dict[bytes, set[str | None]] = {}
    for op in successes:
        nodes_by_key.setdefault(encode_canonical(op.key), set()).add(op.node)
    return any(len(nodes) > 1 for nodes in nodes_by_key.values())


def any_final_read_succeeded(events: Sequence[Op]) -> bool:
    """Whether an operation has succeeded since the final reads began."""
    for op in reversed(events):
        if op.f == FINAL_READS:
            break
        if op.type == "ok":
            return True
    return False
