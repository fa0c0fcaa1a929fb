"""The final reads of sets and counters that are only eventually consistent: they are retried while data is missing.

    add 1 → ok   final reads: n1 → [1], n2 → []   pause   n1 → [1], n2 → []   pause   n1 → [1], n2 → [1]

Each round reads the objects that were incomplete, from every node. The checker `eventual` checks the last response of
each node, and treats the others as ordinary reads.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from splitbrain.generator import Context, Generator, Pending
from splitbrain.generator.lift import apply_event, next_op
from splitbrain.history.op import Op, encode_canonical
from splitbrain.plan import Plan
from splitbrain.verdicts.hierarchy import EVENTUAL
from splitbrain.workloads.read_back import read_from_every_node

CONVERGE_S: Final = 30.0
"""How long the reads are repeated without progress, unless the plan sets a limit for a recovery."""
PROGRESS_S_MAX: Final = 300.0
"""How long they are repeated while missing data keeps arriving, as from the backlog of a queue."""
BACKOFF_FRACTION: Final = 0.25
"""The backoff is this fraction of the elapsed time, so that a real loss costs few reads."""
PAUSE_MIN_NS: Final = 250_000_000

Contents = frozenset[bytes] | float
"""The JSON of each element of a set, or the value of a counter."""


def find_convergence_timeout_s(plan: Plan) -> float:
    """Return how long incomplete final reads are repeated; 0 if the plan does not check eventual consistency."""
    if EVENTUAL not in plan.check:
        return 0.0
    return float(plan.options.get("recovery_limit") or CONVERGE_S)


def limit_convergence_s(plan: Plan) -> float:
    """Like `find_convergence_timeout_s`, but with the time that progress may add."""
    timeout_s = find_convergence_timeout_s(plan)
    return PROGRESS_S_MAX if timeout_s and not plan.options.get("recovery_limit") else timeout_s


@dataclass(frozen=True, slots=True)
class ConvergingReads:
    """Generator of rounds of final reads. Build it with `read_until_complete`.

    Attributes:
        reads: The current round.
        required: By key, the minimum contents that a read of this round must return.
        responses: By key and the queried node, the latest result.
        queried_nodes: By process, the node that it queried last.
        due_ns: When the current round begins.
        began_ns: When the first round began; None before that.
        progress_ns: When a node last returned more than in the round before.
    """

    plan: Plan
    reads: Generator
    required: Mapping[Any, Contents]
    responses: Mapping[tuple[Any, str | None], Any] = field(default_factory=dict)
    queried_nodes: Mapping[int | str, str | None] = field(default_factory=dict)
    due_ns: int = 0
    began_ns: int | None = None
    progress_ns: int = 0

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        if self.began_ns is None:
            return replace(self, began_ns=ctx.time_ns, progress_ns=ctx.time_ns).op(ctx)
        if ctx.time_ns < self.due_ns:
            return Pending(self.due_ns), self
        step = next_op(self.reads, ctx)
        if step is not None:
            return step[0], replace(self, reads=step[1])

        end_ns = min(
            self.progress_ns + round(find_convergence_timeout_s(self.plan) * 1e9),
            self.began_ns + round(limit_convergence_s(self.plan) * 1e9),
        )
        incomplete = {
            key for (key, _), response in self.responses.items() if _is_incomplete(response, self.required.get(key))
        }
        if not incomplete or self.due_ns >= end_ns:
            return None
        pause_ns = max(PAUSE_MIN_NS, round(BACKOFF_FRACTION * (ctx.time_ns - self.progress_ns)))
        return self._begin_round(incomplete, due_ns=min(ctx.time_ns + pause_ns, end_ns)).op(ctx)

    def update(self, ctx: Context, event: Op) -> Generator:
        after = replace(self, reads=apply_event(self.reads, ctx, event))
        if event.type == "invoke":
            return replace(after, queried_nodes={**self.queried_nodes, event.process: event.node})
        if event.type == "ok":
            place = (event.key, self.queried_nodes.get(event.process))
            if place in self.responses and _measure(event.value) > _measure(self.responses[place]):
                after = replace(after, progress_ns=ctx.time_ns)
            return replace(after, responses={**self.responses, place: event.value})
        return after

    def _begin_round(self, keys: set[Any], due_ns: int) -> ConvergingReads:
        """Start a round on these keys. Every element that was read so far must now be on every node."""
        required = dict(self.required)
        for (key, _), response in self.responses.items():
            if key in keys and isinstance(elements := required[key], frozenset):
                required[key] = elements | _to_elements(response)
        reads = read_from_every_node(self.plan, [Op(f="read", key=key) for key in required if key in keys])
        return replace(self, reads=reads, required=required, due_ns=due_ns)


def read_until_complete(plan: Plan, reads: Sequence[Op], events: Sequence[Op]) -> Generator:
    """Send these reads to every node, and retry while they miss data that `events` show, for a bounded time."""
    return ConvergingReads(plan=plan, reads=read_from_every_node(plan, reads), required=_find_required(events))


def _find_required(events: Sequence[Op]) -> dict[Any, Contents]:
    """Find the elements of each set that were acknowledged or read, and the acknowledged sum of each counter."""
    arguments = {}  # the latest one of each process
    elements: dict[Any, set[bytes]] = {}
    sums: dict[Any, float] = {}
    for op in events:
        if op.type == "invoke":
            arguments[op.process] = op.value
        elif op.type == "ok" and op.f == "increment":
            sums[op.key] = sums.get(op.key, 0) + arguments[op.process]
        elif op.type == "ok" and op.f == "add":
            elements.setdefault(op.key, set()).add(encode_canonical(arguments[op.process]))
        elif op.type == "ok" and op.f == "read" and isinstance(op.value, list | tuple):
            elements.setdefault(op.key, set()).update(_to_elements(op.value))
    return {key: frozenset(shown) for key, shown in elements.items()} | sums


def _to_elements(response: Any) -> frozenset[bytes]:
    return frozenset(map(encode_canonical, response)) if isinstance(response, list | tuple) else frozenset()


def _measure(response: Any) -> float:
    return response if isinstance(response, int | float) else len(_to_elements(response))


def _is_incomplete(response: Any, required: Contents | None) -> bool:
    if required is None:
        return False
    if isinstance(required, frozenset):
        return not required <= _to_elements(response)
    return not isinstance(response, int | float) or response < required
