"""Committed offsets of consumer groups: each group has a linearizable register for each log.

    commit {"a": 5}, then committed ["a"] → {"a": 3}        the commit is lost

The `key` of an operation names its group. An operation on several logs counts as one operation for each of them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.checkers.certificates.delivery import verify_offsets
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_plain
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.verdict import Anomaly, Verdict

_AS_REGISTER: Final = {"commit": "write", "committed": "read"}
_TRANSLATED: Final = ("name", "guarantee", "ops", "culprit")


@dataclass(frozen=True)
class OffsetConsistency:
    """A consumer group gets the offset that it committed last."""

    info = CheckerInfo(
        name="offset-consistency",
        polls_budget=True,
        cost="as linearizability",
        source="a register for each consumer group and log",
    )
    verify = staticmethod(verify_offsets)

    def check(self, history: History, budget: Budget) -> Verdict:
        registers, origins = _as_registers(history)
        verdict = Linearizability().check(registers, budget)

        def translate(anomaly: Anomaly) -> Anomaly:
            return replace(
                anomaly,
                name="wrong-committed-offset",
                guarantee="offset-consistency",
                sentence=f"No order of the commits explains the committed offsets of {format_plain(anomaly.key)}.",
                ops=tuple(sorted({origins[index] for index in anomaly.ops})),
                culprit=None if anomaly.culprit is None else origins[anomaly.culprit],
                certificate={name: getattr(anomaly, name) for name in (*_TRANSLATED, "certificate")},
            )

        return replace(verdict, checker=self.info.name, anomalies=tuple(map(translate, verdict.anomalies)))


def _as_registers(history: History) -> tuple[History, list[int]]:
    """Return the history of the registers, and for each of its events the index of the original."""
    events: list[Op] = []
    origins = []
    running: dict[Any, Op] = {}
    for op in history.events:
        if op.f not in _AS_REGISTER or not op.is_client():
            continue
        if op.type == "invoke":
            running[op.process] = op
        asked = running[op.process]
        offsets = asked.value if op.f == "commit" else op.value if op.type == "ok" else {}
        for place, log in enumerate(asked.value):
            key, process = log if asked.key is None else [asked.key, log], f"{op.process!r}/{place}"
            events.append(Op(len(events), op.time, process, op.type, _AS_REGISTER[op.f], key, offsets.get(log)))
            origins.append(op.index)
    return History(Header(model="register"), events), origins
