"""Decides whether a trial shows the same finding as the failing run."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from splitbrain.base.errors import UsageError, suggest_name
from splitbrain.harness.shrink.experiments import TrialOutcome
from splitbrain.verdicts.anomalies import list_anomalies
from splitbrain.verdicts.result import Finding, Result


class Identity(NamedTuple):
    """What makes anomalies of different runs the same, as in `Anomaly`. A title has only a name."""

    name: str
    guarantee: str = ""
    signature: str = ""


@dataclass(frozen=True)
class Wanted:
    """The finding that a trial must show.

    Attributes:
        name: Its anomaly type, such as "lost-write", or its title, such as "split-brain".
        identities: Its anomalies.
        is_expected: Whether exemptions covered them. If not, an exempted anomaly is another finding.
    """

    name: str
    identities: frozenset[Identity]
    is_expected: bool

    @classmethod
    def choose(cls, result: Result, name: str | None = None) -> Wanted:
        """Return the run's finding that is called `name`, or else the one that heads its report.

        Raises:
            UsageError: It has none.
        """
        identities = _identify(result)
        if not identities or not result.findings:
            raise UsageError(f"Nothing to shrink: the run is {result.outcome}, and shows no anomaly.")
        name = name or _list_findings(result)[0].kind.name
        names = {identity.name for identity in identities}
        if name not in names:
            raise UsageError(f"The run shows no anomaly {name!r}.{suggest_name(name, names)}")
        named = frozenset(identity for identity in identities if identity.name == name)
        return cls(name, named, is_expected=name not in _list_unexpected(result))

    def is_alone(self, result: Result) -> bool:
        """Whether a run has no other finding, apart from expected ones."""
        return _list_unexpected(result) == {self.name}

    @property
    def guarantees(self) -> frozenset[str]:
        return frozenset(identity.guarantee for identity in self.identities)

    def classify(self, result: Result) -> TrialOutcome:
        """Return whether a trial shows the finding."""
        if result.outcome == "violation":
            counts = self.is_expected or self.name in _list_unexpected(result)
            return "same" if counts and self.identities & _identify(result) else "other"
        # A run of a few seconds may cover too little to be valid. It still had its chance to fail.
        return "none" if result.failure is None and result.counts.ok > 0 and not result.interrupted else "unknown"


def _list_findings(result: Result) -> list[Finding]:
    return [*(title.finding for title in result.titles), *result.findings]


def _list_unexpected(result: Result) -> set[str]:
    return {finding.kind.name for finding in _list_findings(result) if finding.guaranteed is not False}


def _identify(result: Result) -> set[Identity]:
    identities = {Identity(title.finding.kind.name) for title in result.titles}
    for each in list_anomalies(result):
        if each.verdict.answer == "invalid":
            identities.add(Identity(each.anomaly.name, each.anomaly.guarantee, each.anomaly.signature))
    return identities
