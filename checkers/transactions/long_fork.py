"""Long fork: two reads must not see two writes in opposite orders. Snapshot isolation forbids it, weaker levels do not.

Every key is written once. A read sees a key written, or not yet (null).

    read → x: 1, y: null         the write of x came before that of y
    read → x: null, y: 1         and the other way round

For each pair of keys, the checker keeps the first read that saw one without the other, and looks for a read that saw
the opposite. Takes O(n k²) for reads of k keys.

Limits: a key that is written twice, or shown with two values, makes the answer "unknown". The other rules of
snapshot isolation are not checked.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.checkers.certificates.invariants import verify_long_fork
from splitbrain.checkers.datatypes.calls import Call, calls_of
from splitbrain.checkers.finding import finding, verdict_of
from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_value
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind, Verdict

Step = Sequence[Any]

KINDS: Final = (
    AnomalyKind(
        name="long-fork",
        headline="Two writes were seen in opposite orders",
        one="pair of reads saw two writes in opposite orders",
        many="pairs of reads saw two writes in opposite orders",
        severity=42,
    ),
)


@dataclass(frozen=True)
class LongFork:
    """All reads see the writes in one order."""

    info = CheckerInfo(
        name="long-fork",
        kinds=KINDS,
        polls_budget=True,
        cost="O(reads²) per group of keys",
        source="the long fork test of Jepsen",
    )
    verify = staticmethod(verify_long_fork)

    def check(self, history: History, budget: Budget) -> Verdict:
        reads: list[tuple[Call, list[Step]]] = []
        values: dict[Hashable, set[Hashable]] = {}
        writers: dict[Hashable, int] = {}
        for call in calls_of(history):
            for step in _list_steps(call):
                key = token_of(step[1])
                if step[0] in ("w", "append"):
                    writers[key] = writers.get(key, 0) + 1
                elif step[2] is not None:
                    values.setdefault(key, set()).add(token_of(step[2]))
            if call.ok and (steps := [step for step in _list_steps(call) if step[0] == "r"]):
                reads.append((call, steps))
        several = [key for key, number in writers.items() if number > 1]
        several += [key for key, shown in values.items() if len(shown) > 1]
        if several:
            reason = (
                f"key {format_value(several[0])} has more than one value, so its order doesn't follow from null alone"
            )
            return verdict_of(self.info.name, [], {"reads": len(reads)}, "", reason)
        anomalies = list(_find_forks(reads))
        summary = f"All of {len(reads):,} reads see the writes in one order."
        return verdict_of(
            self.info.name, anomalies, {"reads": len(reads)}, summary, "" if reads else "there are no reads"
        )


def _list_steps(call: Call) -> list[Step]:
    """Return the steps [function, key, value] of a transaction that did not fail."""
    value = call.result if call.ok else call.argument if call.indeterminate else ()
    parts = value if isinstance(value, list | tuple) else ()
    return [part for part in parts if isinstance(part, list | tuple) and len(part) == 3]


def _find_forks(reads: Sequence[tuple[Call, list[Step]]]) -> Iterator[Anomaly]:
    first: dict[tuple[Hashable, Hashable], Call] = {}
    reported: set[tuple[Hashable, Hashable]] = set()
    for call, steps in reads:
        checkpoint()
        seen = [step[1] for step in steps if step[2] is not None]
        unseen = [step[1] for step in steps if step[2] is None]
        for present in seen:
            for missing in unseen:
                pair = token_of(present), token_of(missing)
                other = first.get(pair[::-1])
                first.setdefault(pair, call)
                if other is not None and pair not in reported:
                    reported |= {pair, pair[::-1]}
                    sentence = (
                        f"Process {other.process} saw {format_value(missing)} written and {format_value(present)} not "
                        "yet, process "
                        f"{call.process} saw {format_value(present)} written and {format_value(missing)} not yet."
                    )
                    yield finding("long-fork", "long-fork", [other], call, sentence, keys=[present, missing])
