"""Checks the committed offsets of consumer groups: each group has a linearizable register for each log.

    commit {"a": 5}, then committed ["a"] → {"a": 3}        the commit is lost

The `key` of an operation names its group; without one, it is the group that its process joined. An operation on
several logs counts as one operation for each of them. A transaction's micro-op ["commit", offsets] is a commit, too.
This module translates the history into one of registers, and `checkers.linearizability` decides that.

Limitations: if a transaction may have committed offsets that the history lacks, no response of its group is a
violation.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.certificates.offsets import verify_offsets
from splitbrain.checkers.core.calls import Call, iterate_calls
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.wording import format_plain
from splitbrain.checkers.delivery.groups import list_commits
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.history import Header, History, shapes
from splitbrain.history.op import Op
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

WRONG_OFFSET: Final = AnomalyKind(
    name="wrong-committed-offset",
    headline="Wrong committed offset",
    one="log has a wrong committed offset",
    many="logs have a wrong committed offset",
    cause="stale read",
)
_ORIGINAL_FIELDS: Final = ("name", "guarantee", "ops", "decisive_op", "before", "certificate")
"""The fields of a register's anomaly that the certificate keeps, so that the verifier can rebuild it."""


@dataclass(frozen=True)
class OffsetConsistency:
    """Checks that a consumer group reads back the offset that it committed last."""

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
        registers = _translate_history(history)
        verdict = Linearizability().check(registers.history, budget)
        anomalies = tuple(
            _translate_anomaly(anomaly, registers.origins)
            for anomaly in verdict.anomalies
            if to_token(anomaly.key) not in registers.uncertain
        )
        if verdict.anomalies and not anomalies:
            reason = "an indeterminate transaction may have committed offsets that the history does not record."
            return Verdict(checker=self.info.name, answer="unknown", summary="Inconclusive.", reason=reason)
        if verdict.answer == "valid":
            verdict = replace(verdict, summary="Each group read back its last committed offsets.")
        return replace(verdict, checker=self.info.name, anomalies=anomalies, unlisted={})


class _OffsetRegisters(NamedTuple):
    """A history of registers that stands for the commits and the reads of offsets.

    Attributes:
        origins: For each of its events, the index of the original one.
        uncertain: The tokens of the registers that a transaction may have written without naming its offsets.
    """

    history: History
    origins: list[int]
    uncertain: set[Token]


def _translate_history(history: History) -> _OffsetRegisters:
    translated: list[tuple[int, Op]] = []  # each event with the index of its original
    group_of_process: dict[Any, Any] = {}
    uncertain_groups = set()
    reads = []
    for call, end in zip(iterate_calls(history), history.operations.completion.tolist(), strict=True):
        if call.f == "subscribe" and call.ok:
            group_of_process[call.process] = call.key
        elif call.f == "assign" and call.ok:
            group_of_process.pop(call.process, None)
        group = group_of_process.get(call.process) if call.key is None else call.key
        if call.f == "committed" and call.ok:
            reads.append((call, end, group))
        elif call.f in ("commit", "txn"):
            has_response = call.f == "txn" and shapes.fits(shapes.LOG_RESPONSE, call.result)
            offsets = list_commits(call, call.result if has_response else [])
            if offsets:
                translated += _split_by_log(history, call, end, group, "write", offsets)
            elif call.f == "txn" and call.indeterminate and any(micro_op[0] == "commit" for micro_op in call.argument):
                uncertain_groups.add(to_token(group))

    uncertain: set[Token] = set()
    for call, end, group in reads:
        offsets_read = {log: call.result.get(log) for log in call.argument}
        translated += _split_by_log(history, call, end, group, "read", offsets_read)
        if to_token(group) in uncertain_groups:
            uncertain.update(to_token(_name_register(group, log)) for log in call.argument)

    translated.sort(key=itemgetter(0))
    events = [replace(event, index=index) for index, (_, event) in enumerate(translated)]
    return _OffsetRegisters(
        history=History(Header(model="register"), events),
        origins=[origin for origin, _ in translated],
        uncertain=uncertain,
    )


def _translate_anomaly(anomaly: Anomaly, origins: list[int]) -> Anomaly:
    """Restate the anomaly of a register in terms of the original history."""
    return replace(
        anomaly,
        name=WRONG_OFFSET.name,
        guarantee="offset-consistency",
        sentence=f"No order of the commits explains the offset that {_describe_register(anomaly.key)}.",
        before="",
        ops=tuple(sorted({origins[index] for index in anomaly.ops})),
        decisive_op=None if anomaly.decisive_op is None else origins[anomaly.decisive_op],
        certificate={name: getattr(anomaly, name) for name in _ORIGINAL_FIELDS},
    )


def _name_register(group: Any, log: str) -> Any:
    return log if group is None else [group, log]


def _describe_register(register: Any) -> str:
    if isinstance(register, str):
        return f"the group read for log {format_plain(register)}"
    group, log = register
    return f"group {format_plain(group)} read for log {format_plain(log)}"


def _split_by_log(
    history: History, call: Call, end: int, group: Any, f: str, offsets: Mapping[str, int | None]
) -> Iterator[tuple[int, Op]]:
    """Yield the events of a call once for each of its logs, with the index of the original. `end` may be -1."""
    origins = [call.invoke, end] if end >= 0 else [call.invoke]
    for origin in origins:
        event = history.events[origin]
        has_value = f == "write" or event.type != "invoke"
        for log in sorted(offsets):
            register_event = Op(
                time=event.time,
                process=f"{call.invoke}/{log}",  # the parts of one call overlap, so each needs a separate process
                type=event.type,
                f=f,
                key=_name_register(group, log),
                value=offsets[log] if has_value else None,
            )
            yield origin, register_event
