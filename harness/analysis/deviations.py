"""Finds the single deviations (a repeated write, a stale node, lost writes) that explain an anomaly on one key.

    write 1, write 2, write 3, read 1
    repeated write    the write of 1 may take effect once more
    stale node        the reads of one node are omitted
    lost writes       the writes of 2 and 3 are omitted, and so is what was read meanwhile

Each is applied to the history, and the model's checker runs again. On one key, all three often fit. The rest
of the history distinguishes them:

- A system loses the end of its log, so no write of that time survives on another key.
- A write that is applied again gets a new version.
- A node can lag only behind another one that serves. If others return wrong values at the same time, none of them lags.

Limitations: transactions, and keys with more than OPERATIONS_MAX operations, get no explanation. Nor does a key on
which several things went wrong, which includes stale reads that are allowed.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final

import msgspec
import numpy as np

from splitbrain.base.errors import PlanError
from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.harness.analysis import suites
from splitbrain.history import History
from splitbrain.history.functions import is_read_only
from splitbrain.history.op import Op, Version, encode_canonical
from splitbrain.history.operations import NEVER, OK, Interner
from splitbrain.verdicts.deviation import Deviation
from splitbrain.verdicts.verdict import Verdict

OPERATIONS_MAX: Final = 20_000
TRIAL_S: Final = 1.0
"""The time for one check of one key."""
NEARBY: Final = 30
"""A deviation is first tried on this many operations before the decisive operation, and as many after it."""
NEIGHBOURS_MAX: Final = 5
"""The most reads of other nodes that are checked for being wrong too."""
OVERWRITES: Final = ("write", "put")
INSERTIONS: Final = ("add", "append")


class _Call(msgspec.Struct, frozen=True):
    """An operation. `index` and `end` number its events. If it is indeterminate, it never completes."""

    index: int
    request: Op
    end: int = NEVER
    answer: Op | None = None

    @property
    def node(self) -> str:
        return "" if self.answer is None else self.answer.node or ""

    @property
    def version(self) -> Version | None:
        return None if self.answer is None else self.answer.version

    @property
    def is_ok(self) -> bool:
        return self.answer is not None and self.answer.type == "ok"

    @property
    def is_read(self) -> bool:
        """Whether it changed nothing, like a read or a cas that found another value."""
        return is_read_only(self.request) or (self.answer is not None and self.answer.type == "fail")

    @property
    def written(self) -> Any:
        return self.request.value[1] if self.request.f == "cas" else self.request.value

    @property
    def seen(self) -> Any:
        """The value that a read or a cas found. An indeterminate cas took effect only if it found what it expected."""
        if self.answer is None:
            return self.request.value[0] if self.request.f == "cas" else None
        if self.request.f != "cas":
            return self.answer.value
        return self.request.value[0] if self.is_ok else self.answer.value[-1]


def find_deviations(history: History, key: Any, verdicts: Sequence[Verdict] = ()) -> list[Deviation]:
    """Return the single deviations that explain all that went wrong on a key, the likeliest first.

    Args:
        verdicts: Those of this history, which may save checking the whole key again.
    """
    header = history.header
    if header.order or suites.is_transactional(header.model):
        return []
    calls = _read_key(history, key)
    try:
        checker = suites.suite_of(header, {call.request.f for call in calls})[0]
    except PlanError:  # the model is not installed here
        return []
    decisive_op, witnesses = _find_anomaly_in_verdict(history, checker, calls, verdicts) or _find_anomaly(
        history, checker, calls
    )
    # Session guarantees are checked where replicas lag. Without the nodes, lag cannot be told from a loss.
    if decisive_op is None or (not decisive_op.node and any(verdict.obligations for verdict in verdicts)):
        return []
    source, missed = _find_missed(calls, decisive_op, header.initial)
    nearby = _select_nearby(calls, decisive_op, [*filter(None, [source]), *missed[-1:]])

    def explains(changed: Sequence[_Call]) -> bool:
        # Most trials fail near the decisive op. To refute one on the whole key, a search tries every order before it.
        if nearby and _check(history, checker, _extract_subhistory(changed, nearby))[0].answer == "invalid":
            return False
        return _check(history, checker, changed)[0].answer == "valid"

    loss = Deviation(
        form="lost writes",
        decisive_op=decisive_op.index,
        source=None if source is None else source.index,
        missed=tuple(call.index for call in missed),
        node=decisive_op.node,
    )
    repeated = []
    if source is not None and missed and source.request.f in OVERWRITES:
        is_renewed = _has_new_version(calls, decisive_op, source, missed)
        if is_renewed is not False and explains([*calls, _Call(source.index, source.request)]):
            repeated = [loss._replace(form="repeated write")]
            if is_renewed:
                return repeated

    lost = []
    if (
        missed
        and not _has_survivor(history, missed, decisive_op)
        and explains(_undo(calls, source, missed, decisive_op))
    ):
        lost = [loss]

    stale = []
    since = missed[0].index if missed else witnesses[0].index
    serving_nodes = {call.node for call in calls if call.index >= since and call.is_ok} - {""}
    for node in sorted({call.node for call in witnesses if call.is_read} - {""}):
        if serving_nodes - {node} and explains([call for call in calls if not call.is_read or call.node != node]):
            stale.append(loss._replace(form="stale node", node=node))
    if stale and _is_another_node_wrong(history, checker, decisive_op):
        stale = []
    return [*stale, *lost, *repeated]


def _select_nearby(calls: Sequence[_Call], decisive_op: _Call, involved: Sequence[_Call]) -> set[int]:
    """Return the indexes of `involved` and of the operations around the decisive op; none except on a long register."""
    functions = {call.request.f for call in calls}
    if len(calls) <= 2 * NEARBY or not functions <= {"read", "get", "cas", *OVERWRITES}:
        return set()
    position = bisect_left(calls, decisive_op.index, key=lambda call: call.index)
    return {call.index for call in (*involved, *calls[max(0, position - NEARBY) : position + NEARBY])}


def _extract_subhistory(calls: Sequence[_Call], indexes: Collection[int]) -> list[_Call]:
    """Return a part of a register's operations, chosen among `indexes`, that is valid if all of them together are.

    A legal order stays legal without a change, if all that may have seen its value is omitted too.
    """
    possible = [call for call in calls if call.answer is None or call.answer.type == "ok"]
    part = [call for call in possible if call.index in indexes]
    left_out = [call for call in possible if call.index not in indexes]
    while left_out:
        values = {Interner.token(call.written) for call in left_out if call.request.f not in ("read", "get")}
        left_out = [call for call in part if call.request.f not in OVERWRITES and Interner.token(call.seen) in values]
        part = [call for call in part if call not in left_out]
    return part


def _is_another_node_wrong(history: History, checker: Checker, decisive_op: _Call) -> bool:
    """Whether the first wrong response for another key came from another node while the decisive operation ran."""
    operations = history.operations
    is_meanwhile = (
        (operations.status == OK) & (operations.invoke < decisive_op.end) & (operations.response > decisive_op.index)
    )
    meanwhile = _read_rows(history, np.flatnonzero(is_meanwhile).tolist())
    reads = [call for call in meanwhile if call.is_read and call.node not in ("", decisive_op.node)]
    for read in reads[:NEIGHBOURS_MAX]:
        other, _ = _find_anomaly(history, checker, _read_key(history, read.request.key))
        if other is not None and other.index == read.index:
            return True
    return False


def _read_key(history: History, key: Any) -> list[_Call]:
    """Return the operations of a key; none if there are too many."""
    operations = history.operations
    codes = [code for code, other in enumerate(operations.keys) if Interner.token(other) == Interner.token(key)]
    rows = np.flatnonzero(np.isin(operations.key, codes))
    return _read_rows(history, rows.tolist()) if len(rows) <= OPERATIONS_MAX else []


def _read_rows(history: History, rows: list[int]) -> list[_Call]:
    operations = history.operations
    events = history.events
    spans = zip(operations.invoke[rows].tolist(), operations.response[rows].tolist(), strict=True)
    return [_Call(index, events[index], end, None if end == NEVER else events[end]) for index, end in spans]


def _check(history: History, checker: Checker, calls: Sequence[_Call]) -> tuple[Verdict, list[int]]:
    """Check some operations, each as a separate process and without versions.

    Returns:
        The verdict, and for each event that it numbers, the index in `history`.
    """
    events = []
    for process, call in enumerate(calls):
        for op in filter(None, (call.request, call.answer)):
            events.append(msgspec.structs.replace(op, process=process, version=None))
    events.sort(key=lambda op: op.index)
    numbered = [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]
    verdict = run_checker(History(history.header, numbered), checker, Budget(TRIAL_S))
    return verdict, [op.index for op in events]


def _find_anomaly_in_verdict(
    history: History, checker: Checker, calls: Sequence[_Call], verdicts: Sequence[Verdict]
) -> tuple[_Call, list[_Call]] | None:
    """Like `_find_anomaly`, from the checker's verdict; None unless a check of the nearby operations confirms it."""
    calls_by_index = {call.index: call for call in calls}
    known = [anomaly for verdict in verdicts if verdict.checker == checker.info.name for anomaly in verdict.anomalies]
    on_key = [anomaly for anomaly in known if calls_by_index.keys() >= {anomaly.decisive_op, *anomaly.ops}]
    if len(on_key) != 1:
        return None
    [anomaly] = on_key
    decisive_op = calls_by_index[anomaly.decisive_op or 0]
    witnesses = [calls_by_index[index] for index in anomaly.ops] or [decisive_op]
    nearby = _select_nearby(calls, decisive_op, witnesses)
    if nearby and _find_anomaly(history, checker, _extract_subhistory(calls, nearby))[0] is decisive_op:
        return decisive_op, witnesses
    return None


def _find_anomaly(history: History, checker: Checker, calls: Sequence[_Call]) -> tuple[_Call | None, list[_Call]]:
    """Return the decisive op of the first anomaly, and all its operations; (None, []) if there is none."""
    if not calls:
        return None, []
    verdict, indexes = _check(history, checker, calls)
    anomalies = [anomaly for anomaly in verdict.anomalies if anomaly.decisive_op is not None]
    if not anomalies:
        return None, []
    anomaly = min(anomalies, key=lambda anomaly: anomaly.decisive_op or 0)
    calls_by_index = {call.index: call for call in calls}
    decisive_op = calls_by_index[indexes[anomaly.decisive_op or 0]]
    if decisive_op.answer is None:
        return None, []
    return decisive_op, [calls_by_index[indexes[index]] for index in anomaly.ops] or [decisive_op]


def _find_missed(calls: Sequence[_Call], decisive_op: _Call, initial: Any) -> tuple[_Call | None, list[_Call]]:
    """Return the one change that left what the decisive op saw, and the later ones that had ended before it began."""
    is_mismatch = (
        decisive_op.request.f == "cas" and decisive_op.answer is not None and len(decisive_op.answer.value or ()) == 3
    )
    if decisive_op.request.f not in ("read", "get", "cas") or not (decisive_op.is_ok or is_mismatch):
        return None, []
    changes = [call for call in calls if not call.is_read and call is not decisive_op]
    finished = sorted((call for call in changes if call.end < decisive_op.index), key=lambda call: call.end)
    if all(call.request.f in INSERTIONS for call in changes) and isinstance(decisive_op.seen, list | tuple | None):
        return None, [call for call in finished if call.written not in (decisive_op.seen or ())]
    if any(call.request.f not in (*OVERWRITES, "cas") for call in changes):
        return None, []

    seen = encode_canonical(decisive_op.seen)
    sources = [call for call in changes if encode_canonical(call.written) == seen and call.index < decisive_op.end]
    if not sources and decisive_op.seen == initial:
        return None, finished
    if len(sources) != 1:
        return None, []
    [source] = sources
    # An indeterminate change had taken effect when a read first showed it.
    answered = [call for call in calls if source.index < call.end < source.end and call.is_ok]
    sightings = [call.end for call in answered if call.is_read and encode_canonical(call.seen) == seen]
    written_by = min([source.end, *sightings])
    return source, [call for call in finished if call.index > written_by]


def _has_new_version(calls: Sequence[_Call], decisive_op: _Call, source: _Call, missed: Sequence[_Call]) -> bool | None:
    """Whether the old value that a read saw was written after the changes that it missed; None if that is unknown."""
    missed_versions = [call.version for call in missed if call.version is not None]
    if not decisive_op.is_read or decisive_op.version is None or not missed_versions:
        return None
    if decisive_op.version == source.version or decisive_op.version < max(missed_versions):
        return False
    # Some systems give a read the version of the whole store, which is always new.
    versions = {encode_canonical(call.written): call.version for call in calls if call.is_ok and not call.is_read}
    earlier_reads = [call for call in calls if call.is_ok and call.is_read and call.end < missed[-1].index]
    matches = [
        call.version == versions[value] for call in earlier_reads if (value := encode_canonical(call.seen)) in versions
    ]
    return True if matches and all(matches) else None


def _undo(calls: Sequence[_Call], source: _Call | None, missed: Sequence[_Call], decisive_op: _Call) -> list[_Call]:
    """Leave out the missed changes, and the reads between them and the decisive op. Others then may be lost too."""
    since = min(call.index for call in missed)
    undone = {call.index for call in missed}
    kept = []
    for call in calls:
        if call is source or call.end < since or call.index >= decisive_op.index:
            kept.append(call)
        elif not call.is_read and call.index not in undone:
            kept.append(_Call(call.index, call.request))
    return kept


def _has_survivor(history: History, missed: Sequence[_Call], decisive_op: _Call) -> bool:
    """Whether the decisive op's node later shows a change of another key that was made between two missed ones."""
    operations = history.operations
    is_ok = operations.status == OK
    is_between = is_ok & (operations.invoke > missed[0].end) & (operations.response < missed[-1].index)
    nodes = {call.node for call in missed}
    between = _read_rows(history, np.flatnonzero(is_between)[:OPERATIONS_MAX].tolist())
    written = {
        encode_canonical([call.request.key, call.written])
        for call in between
        if not call.is_read and call.node in nodes and call.request.key != decisive_op.request.key
    }
    if not written:
        return False
    later = np.flatnonzero(is_ok & (operations.invoke > decisive_op.index))[-OPERATIONS_MAX:]
    responded_there = [call for call in _read_rows(history, later.tolist()) if call.node == decisive_op.node]
    return not written.isdisjoint(_list_values_read(responded_there))


def _list_values_read(calls: Collection[_Call]) -> Iterator[bytes]:
    """Yield each value that a read returned, with its key. Of a list or a set, yield the elements."""
    for call in calls:
        if call.is_read and call.request.f != "txn":
            for value in call.seen if isinstance(call.seen, list | tuple) else [call.seen]:
                yield encode_canonical([call.request.key, value])
