"""How long a run of a hunt lasts, how many faults fit into it, and how long it waits for responses.

All of these follow the pace that earlier runs have measured.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final, NamedTuple

from splitbrain.harness.campaigns.hunt.time_use import AWAITING_SERVICE, CHANGING, PHASES
from splitbrain.harness.faults.schedule.scenarios import ELECTION_S_MIN
from splitbrain.observations.profile import Profile
from splitbrain.plan.script import SERVING, START

SCENARIOS_MAX: Final = 4
SPARE_SCENARIOS: Final = 2
"""A run has time for this many long scenarios, plus half a scenario per distinct scenario."""
ELECTIONS_PER_SCENARIO: Final = 4
"""About how long one of the longer scenarios lasts, in election times."""
FAULTS_PER_SCENARIO: Final = 2
ELECTIONS_AT_FIRST: Final = 3.0
"""In a shorter run, a slow system would be down for most of the time, and the run would reach no verdict."""
ELECTIONS_MEASURED_MIN: Final = 3
"""Fewer measurements may all be outliers, such as an election over slow links."""
SERVING_S: Final = 0.4
"""About how long a cluster serves between two crash points."""
SINGLE_NODE_CRASHES: Final = 12
"""A single node has no elections, so its run lasts as long as this many crash points."""
OVERHEADS: Final = 3.0
"""The main phase of a real run is at least this many times as long as its fixed overhead."""
ELECTIONS_PER_TIMEOUT: Final = 5
"""A patient client must outlast a partition, to receive the deposed leader's response."""
SERVICE_S_MIN: Final = 5.0
SERVICE_MARGIN: Final = 3.0
LONGEST_TIMEOUT_S: Final = 10.0
LONGEST_RUN_S: Final = 60.0
CHEAP_RESTART_S: Final = 0.5
CRASH_SHARE_MIN: Final = 0.2


class Costs(NamedTuple):
    """The seconds that real nodes need, and simulated ones do not.

    Attributes:
        run_s: For a run, however short it is.
        fault_s: To inject and heal a fault, and to serve again.
        restart_s: To crash servers and start their processes again.
    """

    run_s: float = 0.0
    fault_s: float = 0.0
    restart_s: float = 0.0

    @property
    def crash_share(self) -> float:
        """The fraction of the usual crashes that a run with bursts gets, so that they leave time for other faults."""
        return max(CRASH_SHARE_MIN, CHEAP_RESTART_S / max(CHEAP_RESTART_S, self.restart_s))


PRODUCT_COSTS: Final = Costs(fault_s=1.5, restart_s=2.0)
"""The guess for a built-in product, until a run is measured."""


def measure_costs(seconds: Mapping[str, float], faults: int, restart_s: float) -> Costs:
    """Derive the costs of a run from its `time_use` and its number of faults."""
    run_s = sum(seconds.get(PHASES[phase], 0.0) for phase in ("provision", "set up", "recover", "tear down"))
    return Costs(run_s, (seconds.get(CHANGING, 0.0) + seconds.get(AWAITING_SERVICE, 0.0)) / max(1, faults), restart_s)


def choose_length_s(profile: Profile, costs: Costs, scenarios: int, *, elect_s: float, is_single: bool) -> float:
    """Return the length of a main phase.

    Args:
        scenarios: How many different scenarios the run repeats.
        elect_s: The declared election time of a real system, which is used until some are measured; else 0.
        is_single: Whether the run crashes a single node.
    """
    shortest_s = OVERHEADS * costs.run_s
    if elect_s and not is_single and len(profile.elections_s) < ELECTIONS_MEASURED_MIN:
        shortest_s = max(shortest_s, ELECTIONS_AT_FIRST * max(elect_s, 2 * profile.election_s))
        profile = Profile(recoveries_s=profile.recoveries_s)
    scenario_s = _estimate_scenario_s(profile) + FAULTS_PER_SCENARIO * costs.fault_s
    length_s = (SPARE_SCENARIOS + scenarios / 2) * scenario_s
    if is_single:
        length_s = min(length_s, SINGLE_NODE_CRASHES * (max(profile.recovery_s, costs.fault_s / 2) + SERVING_S))
    return round(min(max(length_s, shortest_s), LONGEST_RUN_S), 1)


def count_crashes(profile: Profile, phase: str, length_s: float, nodes: int) -> int:
    """Return how many crash points in a phase fit into a run."""
    if phase not in (SERVING, START):  # each needs a scenario that causes it
        return math.ceil(length_s / _estimate_scenario_s(profile))
    election_s = profile.election_s if nodes > 1 else 0.0
    return math.ceil(length_s / (max(election_s, profile.recovery_s) + SERVING_S))


def limit_service_s(profile: Profile, set_up_s: float, size_ratio: float) -> float:
    """Return how long a cluster of an untried size may take to serve.

    Args:
        set_up_s: How long other sizes took to be ready.
        size_ratio: Its number of nodes, divided by the usual one. More nodes start more slowly on the same CPUs.
    """
    limit_s = max(SERVICE_S_MIN, SERVICE_MARGIN * (set_up_s + profile.election_s))
    return round(limit_s * max(1.0, size_ratio) ** 2, 1)


def choose_op_timeout_s(profile: Profile, usual_s: float) -> float:
    """Return the deadline of a patient client on real nodes, which is at least the usual one."""
    outlasting_s = min(LONGEST_TIMEOUT_S, ELECTIONS_PER_TIMEOUT * profile.election_s)
    return max(usual_s, round(outlasting_s, 1))


def _estimate_scenario_s(profile: Profile) -> float:
    return ELECTIONS_PER_SCENARIO * max(ELECTION_S_MIN, profile.election_s) + profile.recovery_s
