"""Committed offsets of consumer groups: each group has a linearizable register for each log.

    commit {"a": 5}, then committed ["a"] → {"a": 3}        the commit is lost

The `key` of an operation names its group; without one, it is the group that its process joined. An operation on
several logs counts as one operation for each of them. A transaction's step ["commit", offsets] is a commit, too.

Limits: if a transaction may have committed offsets that the history lacks, no answer of its group is a violation.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.checkers.certificates.offsets import verify_offsets
from splitbrain.checkers.datatypes.calls import Call, calls_of
from splitbrain.checkers.delivery.groups import list_commits
from splitbrain.checkers.json_values import Token, token_of
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_plain
from splitbrain.harness.history import Header, History, shapes
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind, Verdict

WRONG_OFFSET: Final = AnomalyKind(
    name="wrong-committed-offset",
    headline="A consumer group's offset was not the one that it had committed",
    one="log has a wrong committed offset",
    many="logs have a wrong committed offset",
)
_TRANSLATED: Final = ("name", "guarantee", "ops", "culprit", "before")


@dataclass(frozen=True)
class OffsetConsistency:
    """A consumer group gets the offset that it committed last."""

    info = CheckerInfo(
        name="offset-consistency",
        kinds=(WRONG_OFFSET,),
        polls_budget=True,
        models=("kafka",),
        cost="as linearizability",
        source="a register for each consumer group and log",
    )
    verify = staticmethod(verify_offsets)

    def check(self, history: History, budget: Budget) -> Verdict:
        registers, origins, vague = _as_registers(history)
        verdict = Linearizability().check(registers, budget)

        def translate(anomaly: Anomaly) -> Anomaly:
            return replace(
                anomaly,
                name="wrong-committed-offset",
                guarantee="offset-consistency",
                sentence=f"No order of the commits explains the offset that {_describe_register(anomaly.key)}.",
                before="",
                ops=tuple(sorted({origins[index] for index in anomaly.ops})),
                culprit=None if anomaly.culprit is None else origins[anomaly.culprit],
                certificate={name: getattr(anomaly, name) for name in (*_TRANSLATED, "certificate")},
            )

        anomalies = tuple(translate(anomaly) for anomaly in verdict.anomalies if token_of(anomaly.key) not in vague)
        if verdict.anomalies and not anomalies:
            reason = "only an indeterminate transaction can explain a group's offsets, and its answer names none."
            return Verdict(self.info.name, "unknown", "Undecided.", reason=reason)
        if verdict.answer == "valid":
            verdict = replace(verdict, summary="Each group was told the offsets that it had committed last.")
        return replace(verdict, checker=self.info.name, anomalies=anomalies)


def _as_registers(history: History) -> tuple[History, list[int], set[Token]]:
    """Translate a history.

    Returns:
        The history of the registers; for each of its events, the index of the original; and the tokens of the
        registers that a transaction may have written without naming its offsets.
    """
    parts: list[tuple[int, Op]] = []
    groups: dict[Any, Any] = {}  # by process, the name of the group that it joined
    vague_groups = set()
    reads = []
    for call, end in zip(calls_of(history), history.operations.completion.tolist(), strict=True):
        if call.f in ("subscribe", "assign") and call.ok:
            groups[call.process] = call.key if call.f == "subscribe" else None
        group = groups.get(call.process) if call.key is None else call.key
        if call.f == "committed" and call.ok:
            reads.append((call, end, group))
        elif call.f in ("commit", "txn"):
            steps = call.result if call.f == "txn" and shapes.fits(shapes.LOG_ANSWERED, call.result) else []
            offsets = list_commits(call, steps)
            if offsets:
                parts += _split(history, call, end, group, "write", offsets)
            elif call.f == "txn" and call.indeterminate and any(step[0] == "commit" for step in call.argument):
                vague_groups.add(token_of(group))
    vague: set[Token] = set()
    for call, end, group in reads:
        parts += _split(history, call, end, group, "read", {log: call.result.get(log) for log in call.argument})
        if token_of(group) in vague_groups:
            vague.update(token_of(_name_register(group, log)) for log in call.argument)

    parts.sort(key=itemgetter(0))
    events = [replace(event, index=index) for index, (_, event) in enumerate(parts)]
    return History(Header(model="register"), events), [origin for origin, _ in parts], vague


def _name_register(group: Any, log: str) -> Any:
    return log if group is None else [group, log]


def _describe_register(register: Any) -> str:
    if isinstance(register, str):
        return f"the group was told for log {format_plain(register)}"
    group, log = register
    return f"group {format_plain(group)} was told for log {format_plain(log)}"


def _split(
    history: History, call: Call, end: int, group: Any, f: str, offsets: Mapping[str, int | None]
) -> Iterator[tuple[int, Op]]:
    """Yield the events of a call once for each of its logs, with the index of the original."""
    for origin in (call.invoke, end) if end >= 0 else (call.invoke,):
        event = history.events[origin]
        for log in sorted(offsets):
            key = _name_register(group, log)
            value = None if (f, event.type) == ("read", "invoke") else offsets[log]
            yield (
                origin,
                Op(time=event.time, process=f"{call.invoke}/{log}", type=event.type, f=f, key=key, value=value),
            )
