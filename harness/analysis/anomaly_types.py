"""Lists the anomaly types that can be reported, for the reference and for the names in a nightly file."""

from __future__ import annotations

from contextlib import suppress

from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.checkers.core.protocol import Checker
from splitbrain.harness.analysis.suites import create_checkers
from splitbrain.harness.analysis.without_reads import CONFLICTING_UPDATES
from splitbrain.harness.health.missing_data import LOST_DATA
from splitbrain.verdicts.verdict import AnomalyKind


def list_anomaly_types() -> list[AnomalyKind]:
    """Return the anomaly types that the installed checkers declare, one of each name."""
    kinds = {kind.name: kind for kind in (*COMMON_KINDS, CONFLICTING_UPDATES, LOST_DATA)}
    for checker in _create_installed_checkers().values():
        for kind in checker.info.kinds:
            kinds.setdefault(kind.name, kind)
    return list(kinds.values())


def _create_installed_checkers() -> dict[str, Checker]:
    checkers = {}
    for name in registry.names("checkers"):
        with suppress(PlanError, TypeError):  # a plugin that is broken, or needs arguments
            [checkers[name]] = create_checkers([name])
    return checkers
