"""Gives the anomalies of a checker an alias, to show that nothing depends on the name."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain import AnomalyKind, Budget, CheckerInfo, History, Verdict
from splitbrain.checkers.core.compose import check_in_process
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.core.symptoms import with_symptoms
from splitbrain.verdicts.verdict import Symptom

PREFIX = "second~"


def rename_kind(kind: AnomalyKind) -> AnomalyKind:
    return replace(kind, name=PREFIX + kind.name)


def to_first_names(value: Any) -> Any:
    """Return a result or a script as JSON data, in which all anomalies have their original names."""
    return msgspec.json.decode(msgspec.json.encode(value).replace(PREFIX.encode(), b""))


@dataclass(frozen=True)
class Renaming:
    """A checker that returns the verdict of `original`, with the alias of each anomaly."""

    original: Checker

    @property
    def info(self) -> CheckerInfo:
        return self.original.info

    def check(self, history: History, budget: Budget) -> Verdict:
        return _rename(check_in_process(history, self.original, budget))

    def find_symptoms(self, history: History, verdict: Verdict) -> list[Symptom]:
        first = msgspec.convert(to_first_names(verdict), type=Verdict)
        return [_rename_symptom(symptom) for symptom in with_symptoms(history, first, self.original, Budget()).symptoms]


def _rename_symptom(symptom: Symptom) -> Symptom:
    return replace(
        symptom,
        kind=rename_kind(symptom.kind),
        anomaly=PREFIX + symptom.anomaly if symptom.anomaly else "",
        yields_to=PREFIX + symptom.yields_to if symptom.yields_to else "",
    )


def _rename(verdict: Verdict) -> Verdict:
    return replace(
        verdict,
        anomalies=tuple(replace(anomaly, name=PREFIX + anomaly.name) for anomaly in verdict.anomalies),
        unlisted={PREFIX + name: indices for name, indices in verdict.unlisted.items()},
        kinds=tuple(rename_kind(kind) for kind in verdict.kinds),
        parts=tuple(_rename(part) for part in verdict.parts),
    )
