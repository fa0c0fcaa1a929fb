"""Long fork: two reads must not see two writes in opposite orders. Snapshot isolation forbids it, weaker levels do not.

Every key is written once. A read sees a key written, or not yet (null).

    read → x: 1, y: null         the write of x came before the write of y
    read → x: null, y: 1         the opposite order

For each pair of keys, the checker keeps the first read that saw one without the other, and looks for a read that saw
the opposite.

Cost: O(n k²) for n reads of k keys. Source: the long fork test of Jepsen.

Limitations: a key that is written twice, or shown with two values, makes the result "unknown". The other rules of
snapshot isolation are not checked.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any, Final

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates.invariants import verify_long_fork
from splitbrain.checkers.core.calls import Call, iterate_calls
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict, record_anomaly
from splitbrain.checkers.core.wording import format_value
from splitbrain.formats.validate import has_micro_ops
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

MicroOp = Sequence[Any]

KINDS: Final = (
    AnomalyKind(
        name="long-fork",
        headline="Long fork",
        one="pair of reads saw two writes in opposite orders",
        many="pairs of reads saw two writes in opposite orders",
        severity=45,
        cause="stale read",
    ),
)


@dataclass(frozen=True)
class LongFork:
    """Checks that no two reads see two writes in opposite orders."""

    info = CheckerInfo(
        name="long-fork",
        models=("long-fork", "transactions", "rw-register", "list-append"),
        kinds=KINDS,
        polls_budget=True,
        cost="O(n g²) for reads of g keys",
        source="the long fork test of Jepsen",
    )
    verify = staticmethod(verify_long_fork)

    def check(self, history: History, budget: Budget) -> Verdict:
        reads: list[tuple[Call, list[MicroOp]]] = []  # acknowledged transactions, each with its reading micro-ops
        write_counts = Counter[Hashable]()
        values_shown: dict[Hashable, set[Hashable]] = {}
        for call in iterate_calls(history):
            micro_ops = _list_micro_ops(call)
            for f, key, value in micro_ops:
                if f in ("w", "append"):
                    write_counts[to_token(key)] += 1
                elif value is not None:
                    values_shown.setdefault(to_token(key), set()).add(to_token(value))
            read_micro_ops = [micro_op for micro_op in micro_ops if micro_op[0] == "r"]
            if call.ok and read_micro_ops:
                reads.append((call, read_micro_ops))
        counts = {"reads": len(reads)}

        rewritten = [key for key, count in write_counts.items() if count > 1]
        rewritten += [key for key, values in values_shown.items() if len(values) > 1]
        if rewritten:
            key = format_value(rewritten[0])
            why_inconclusive = f"key {key} has more than one value, so its order doesn't follow from null alone"
            return build_verdict(self.info.name, [], counts, "", why_inconclusive)
        why_inconclusive = "" if reads else "there are no reads"
        summary = f"All {len(reads):,} reads see the writes in one order."
        return build_verdict(self.info.name, list(_find_forks(reads)), counts, summary, why_inconclusive)


def _list_micro_ops(call: Call) -> list[MicroOp]:
    """Return the micro-ops [function, key, value] of a transaction that did not fail. Skip malformed ones."""
    if not call.ok and not call.indeterminate:
        return []
    micro_ops = call.result if call.ok else call.argument
    if call.f != "txn" and not has_micro_ops(micro_ops):  # a single read or write
        return [("r", call.key, micro_ops) if call.f == "read" else ("w", call.key, call.argument)]
    if not isinstance(micro_ops, list | tuple):
        return []
    return [micro_op for micro_op in micro_ops if isinstance(micro_op, list | tuple) and len(micro_op) == 3]


def _find_forks(reads: Sequence[tuple[Call, list[MicroOp]]]) -> Iterator[Anomaly]:
    """Yield at most one anomaly for each pair of keys."""
    first_reads: dict[tuple[Hashable, Hashable], Call] = {}  # by (key seen written, key seen not yet written)
    reported: set[tuple[Hashable, Hashable]] = set()
    for read, micro_ops in reads:
        check_deadline()
        written_keys = [key for _, key, value in micro_ops if value is not None]
        unwritten_keys = [key for _, key, value in micro_ops if value is None]
        for written, unwritten in product(written_keys, unwritten_keys):
            pair = (to_token(written), to_token(unwritten))
            opposite_pair = pair[::-1]
            opposite = first_reads.get(opposite_pair)
            first_reads.setdefault(pair, read)
            if opposite is not None and pair not in reported:
                reported |= {pair, opposite_pair}
                one = format_value(written)
                other = format_value(unwritten)
                sentence = (
                    f"Process {opposite.process} saw {other} written and {one} not yet, "
                    f"process {read.process} saw {one} written and {other} not yet."
                )
                yield record_anomaly("long-fork", "long-fork", [opposite], read, sentence, keys=[written, unwritten])
