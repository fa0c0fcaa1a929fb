"""Extracts the sends, reads and commits of log operations, for `logs`, `log_anomalies` and `offsets`.

docs/reference/logs-and-watches.md describes the events. A message is the JSON text of [key, value].
"""

from collections.abc import Iterator, Sequence
from typing import Any, Literal, NamedTuple

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.certificates.events import NEVER, Operation, group, json_of

Ops = Sequence[Operation]


def message_of(key: str, value: Any) -> bytes:
    """The JSON text that identifies a message."""
    return json_of([key, value])


def end_of(op: Operation) -> int:
    """The index of an operation's response, even of an indeterminate one; NEVER if it has none."""
    return op.end.index if op.end else NEVER


def list_reads(op: Operation) -> list[tuple[bytes, int]]:
    """The messages that an operation read, with their offsets."""
    return [(message_of(key, value), offset) for key, offset, value in _list_records(op)]


def list_sends(op: Operation) -> list[bytes]:
    """The messages that an operation sent or tried to send."""
    if op.f not in ("send", "poll", "txn"):
        return []
    return [message_of(key, value) for _, key, value in _select_micro_ops(op.argument, "send")]


def find_acknowledged_offsets(op: Operation) -> dict[bytes, int]:
    """Message → offset, from the responses to an operation's sends, which are ["send", key, [offset, value]]."""
    if op.kind != "ok" and op.result == op.argument:
        return {}  # the response only echoes the request
    acknowledged = {}
    for _, key, record in _select_micro_ops(_list_response_micro_ops(op), "send"):
        if isinstance(record, list):
            offset, value = record
            if offset is not None:
                acknowledged[message_of(key, value)] = offset
    return acknowledged


def find_commits(op: Operation) -> dict[str, int]:
    """Key → the offset that an operation commits for its group."""
    if op.f == "commit":
        return dict(op.argument)
    commits: dict[str, int] = {}
    if op.f == "txn":
        for _, offsets in _select_micro_ops([*op.argument, *_list_response_micro_ops(op)], "commit"):
            commits.update(offsets)
    return commits


def _select_micro_ops(micro_ops: Any, *fs: str) -> list[Any]:
    """Select the micro-ops that begin with one of `fs` and have arguments, such as ["send", key, value]."""
    selected = []
    for micro_op in micro_ops or ():
        if isinstance(micro_op, list) and len(micro_op) > 1 and micro_op[0] in fs and micro_op[1] is not None:
            selected.append(micro_op)
    return selected


def _list_response_micro_ops(op: Operation) -> Any:
    """The micro-ops of an operation's response. A drain counts as one poll."""
    if op.f == "drain" and isinstance(op.result, dict):
        return [["poll", op.result]]
    if op.f in ("send", "poll", "txn") and isinstance(op.result, list):
        return op.result
    return []


def _list_records(op: Operation) -> list[tuple[str, int, Any]]:
    """(key, offset, value) of every record that an operation read."""
    records = []
    for _, logs in _select_micro_ops(_list_response_micro_ops(op), "poll"):
        for key in logs:
            for offset, value in logs[key]:
                records.append((key, offset, value))
    return records


# ── readers that track their own position ─────────────────────────────────────────────────────────────────────────────


class ReaderMove(NamedTuple):
    """An operation read the record at `offset`. Its `position` was the offset just before the one that it wanted."""

    op: Operation
    key: str
    position: int
    offset: int


def list_moves(ops: Ops) -> Iterator[ReaderMove]:
    """Yield a move for each record that was read from a known position."""
    positions_of_process: dict[Any, dict[str, int]] = {}
    for op, subscription in with_subscriptions(ops):
        positions = positions_of_process.setdefault(op.begin.process, {})
        if subscription:
            positions.clear()  # between two operations, the group may move its member
        if op.f == "assign" and op.kind == "ok":
            positions_of_process[op.begin.process] = _assign(positions, op.argument)
        yield from _follow_polls(op, positions)
        if op.kind == "info":
            positions.clear()  # it may have read more than it reported


def _assign(positions: dict[str, int], starts: dict[str, int | None]) -> dict[str, int]:
    """The positions after an assignment. A start of None continues where the reader was."""
    assigned = {}
    for key, start in starts.items():
        if start is not None:
            assigned[key] = start - 1
        elif key in positions:
            assigned[key] = positions[key]
    return assigned


def _follow_polls(op: Operation, positions: dict[str, int]) -> Iterator[ReaderMove]:
    """Yield the moves of one operation, and update its reader's `positions`."""
    if op.f == "drain":
        current = dict.fromkeys(op.argument, -1)  # it starts at the beginning, and does not move the reader
    elif op.kind == "fail":
        current = dict(positions)  # the reader goes back afterwards
    else:
        current = positions
    for f, logs in _select_micro_ops(_list_response_micro_ops(op), "poll", "rebalance"):
        for key in logs:
            if f == "rebalance":
                positions.pop(key, None)
                current.pop(key, None)
                continue
            for offset, _ in logs[key]:
                if key in current:
                    yield ReaderMove(op=op, key=key, position=current[key], offset=offset)
                current[key] = offset


# ── consumer groups ──────────────────────────────────────────────────────────────────────────────────────────────────


def with_subscriptions(ops: Ops) -> Iterator[tuple[Operation, Operation | None]]:
    """Yield each operation with the subscription that its process had when it began."""
    subscriptions: dict[Any, Operation] = {}
    for op in with_deadline_checks(ops):
        process = op.begin.process
        yield op, subscriptions.get(process)
        if op.kind == "ok" and op.f == "subscribe":
            subscriptions[process] = op
        elif op.kind == "ok" and op.f == "assign":
            subscriptions.pop(process, None)


def find_group_name(op: Operation, subscription: Operation | None) -> Any:
    """The group for which an operation commits, or whose offsets it fetches."""
    if op.begin.key is None and subscription:
        return subscription.begin.key
    return op.begin.key


class GroupAction(NamedTuple):
    """An operation's effect on a consumer group in one log.

    Attributes:
        kind: One of
            read     a member read the message at `offset`
            process  a transaction read that message, and would commit the group past it
            commit   it committed `offset`, which may move the group past messages that no client read
            rewind   it committed `offset` without reading this log, which may move the group back
            seek     it subscribed without a start offset, so this member may seek anywhere from then on
            start    it subscribed with a start offset
    """

    kind: Literal["read", "process", "commit", "rewind", "seek", "start"]
    op: Operation
    offset: int = 0


def collect_group_actions(ops: Ops) -> dict[tuple[bytes, str], list[GroupAction]]:
    """(group, key) → the actions of the operations that did not fail."""
    actions: list[tuple[tuple[bytes, str], GroupAction]] = []
    for op, subscription in with_subscriptions(ops):
        if op.kind != "fail" and op.f != "drain":
            actions += _list_actions(op, subscription)
    return group(actions)


def may_be_rewound(actions: Sequence[GroupAction], offset: int, first: Operation, second: Operation) -> bool:
    """Whether a group may have gone back to an offset while or between two transactions ran."""
    start = min(first.invoke, second.invoke)
    end = max(end_of(first), end_of(second))
    for action in actions:
        is_rewind = action.kind == "rewind" and action.offset <= offset and start < action.op.response
        if (is_rewind or action.kind == "seek") and action.op.invoke < end:
            return True
    return False


def _list_actions(op: Operation, subscription: Operation | None) -> Iterator[tuple[tuple[bytes, str], GroupAction]]:
    if op.f == "subscribe" and op.kind == "ok" and isinstance(op.argument, dict):
        for key, start in op.argument.items():
            yield (op.key, key), GroupAction(kind="seek" if start is None else "start", op=op)

    offsets_read = group((key, offset) for key, offset, _ in _list_records(op))
    name = json_of(find_group_name(op, subscription))
    commits = find_commits(op)
    for key, offset in commits.items():
        if key not in offsets_read:
            yield (name, key), GroupAction(kind="rewind", op=op, offset=offset)
        # A member that commits no more than it has just read passes nothing that its reads do not pass.
        if not subscription or key not in offsets_read or offset > max(offsets_read[key]) + 1:
            yield (name, key), GroupAction(kind="commit", op=op, offset=offset)

    commits_all_reads = subscription is not None and not commits
    for key, offsets in offsets_read.items():
        for offset in set(offsets):
            if subscription:
                yield (subscription.key, key), GroupAction(kind="read", op=op, offset=offset)
            if op.f == "txn" and (commits_all_reads or offset < commits.get(key, 0)):
                yield (name, key), GroupAction(kind="process", op=op, offset=offset)
