"""Samples the load for each run of a hunt: its rate, and its number of clients."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from splitbrain.harness.campaigns.hunt.balancer import Picks
from splitbrain.harness.runs.resolve import MAXIMA, Test
from splitbrain.verdicts.hunt import Column

RATES: Final = {1.0: 4.0, 3.0: 3.0, 0.05: 0.8, 10.0: 0.3}
"""The weight of each multiple of the usual rate. Races need a high one; nearly equal logs need a very low one."""
REAL_RATES: Final = {3.0: 5.0, 1.0: 2.0, 15.0: 1.5, 0.05: 1.0}
"""On real nodes a high rate costs no time, and it brings more snapshots and compactions."""
CLIENT_COUNTS: Final = {1: 4.0, 4: 1.0}
"""The weight of each multiple of the usual number of clients. The highest rate always gets the most."""
OPERATIONS_MIN: Final = 150
"""The lowest rate is raised until a run has about this many operations, or it could not reach a verdict."""


class LoadSampler:
    """The rates and the numbers of clients that the user has left open."""

    def __init__(self, test: Test, length_s: float, fixed_fields: Collection[str]) -> None:
        """Take the user's test, the length of its first run, and the fields of the plan that the user has set."""
        plan = test.plan
        self._usual_rate = plan.rate
        self._rates: dict[Column, float] = {}
        self._client_counts: dict[Column, float] = {}
        if plan.operations is not None:
            return
        if "rate" not in fixed_fields:
            lowest_rate = min(plan.rate, round(OPERATIONS_MIN / length_s) or 1)
            for factor, weight in (RATES if test.environment.is_simulated else REAL_RATES).items():
                rate = min(max(plan.rate * factor, lowest_rate), MAXIMA["rate"])
                self._rates.setdefault(Column(name="rate", value=f"{rate:g}"), weight)
        if "concurrency" not in fixed_fields:
            for factor, weight in CLIENT_COUNTS.items():
                self._client_counts[Column(name="concurrency", value=str(plan.concurrency * factor))] = weight

    def choose(
        self, picks: Picks, *, needs_writes: bool, is_race: bool = False, is_plain: bool = False
    ) -> tuple[dict[str, float], list[Column], list[Column]]:
        """Choose a load. A run that `needs_writes`, as for a snapshot, gets no rate below the usual one.

        A race gets a rate above it. A plain run gets the most frequent load, which leaves time for recoveries.

        Returns:
            The fields of the plan that it sets, its values, and those of them that are defaults.
        """
        fields: dict[str, float] = {}
        columns = []
        crowds = _select_heaviest(self._client_counts) if is_plain else self._client_counts
        if self._rates:
            lowest = self._usual_rate if needs_writes else 0.0
            rates = {rate: weight for rate, weight in self._rates.items() if _get_number(rate) >= lowest}
            if is_race:
                rates = {rate: weight for rate, weight in rates.items() if _get_number(rate) > self._usual_rate}
            if is_plain:
                rates = _select_heaviest(rates)
            rate = picks.choose(rates or self._rates)
            fields["rate"] = float(rate.value)
            columns.append(rate)
            if crowds and rate == max(self._rates, key=_get_number):  # a few clients could not send that much
                crowds = {max(crowds, key=_get_number): 1.0}
        if crowds:
            crowd = picks.choose(crowds)
            fields["concurrency"] = int(crowd.value)
            columns.append(crowd)
        return fields, columns, list(self._client_counts)[:1]

    def list_columns(self) -> list[Column]:
        """List each rate and each number of clients, in rising order."""
        return [*sorted(self._rates, key=_get_number), *sorted(self._client_counts, key=_get_number)]


def _select_heaviest(weights: dict[Column, float]) -> dict[Column, float]:
    return {column: weight for column, weight in weights.items() if weight == max(weights.values())}


def _get_number(column: Column) -> float:
    return float(column.value)
