"""How long a run of a hunt lasts, how many faults fit into it, and how long it waits for responses.

All of these follow the pace that earlier runs have measured.
"""

from __future__ import annotations

import math
from typing import Final

from splitbrain.harness.faults.schedule.scenarios import ELECTION_S_MIN
from splitbrain.history.profile import Profile
from splitbrain.plan.script import SERVING, START

SCENARIOS_PER_RUN: Final = 4
ELECTIONS_PER_SCENARIO: Final = 5
"""About how long one of the longer scenarios lasts, in election times."""
ELECTIONS_AT_FIRST: Final = 3.0
"""In a shorter run, a slow system would be down for most of the time, and the run would reach no verdict."""
SERVING_S: Final = 0.4
"""About how long a cluster serves between two crash points."""
SINGLE_NODE_CRASHES: Final = 10
"""A single node has no elections, so its run lasts as long as this many crash points."""
OVERHEADS: Final = 3.0
"""The main phase of a real run is at least this many times as long as its fixed overhead."""
ELECTIONS_PER_TIMEOUT: Final = 5
"""A patient client must outlast a partition, to receive the deposed leader's response."""
SERVICE_S_MIN: Final = 5.0
SERVICE_MARGIN: Final = 3.0
LONGEST_TIMEOUT_S: Final = 10.0
LONGEST_RUN_S: Final = 60.0


def choose_length_s(profile: Profile, *, elect_s: float = 0.0, overhead_s: float = 0.0, is_single: bool) -> float:
    """Return the length of a main phase.

    Args:
        elect_s: The declared election time of a real system. It is used until one is measured.
        overhead_s: The time that a real run needs however short it is.
        is_single: Whether the run crashes a single node.
    """
    length_s = SCENARIOS_PER_RUN * _estimate_scenario_s(profile)
    if is_single:
        length_s = min(length_s, SINGLE_NODE_CRASHES * (profile.recovery_s + SERVING_S))
    elif not profile.elections_s:
        length_s = max(length_s, ELECTIONS_AT_FIRST * elect_s)
    return round(min(max(length_s, OVERHEADS * overhead_s), LONGEST_RUN_S), 1)


def count_crashes(profile: Profile, phase: str, length_s: float, nodes: int) -> int:
    """Return how many crash points in a phase fit into a run."""
    if phase not in (SERVING, START):  # each needs a scenario that causes it
        return math.ceil(length_s / _estimate_scenario_s(profile))
    election_s = profile.election_s if nodes > 1 else 0.0
    return math.ceil(length_s / (max(election_s, profile.recovery_s) + SERVING_S))


def limit_service_s(profile: Profile, set_up_s: float) -> float:
    """Return how long a cluster of an untried size may take to serve, if other sizes took `set_up_s` to be ready."""
    return round(max(SERVICE_S_MIN, SERVICE_MARGIN * (set_up_s + profile.election_s)), 1)


def choose_op_timeout_s(profile: Profile, usual_s: float) -> float:
    """Return the deadline of a patient client on real nodes, which is at least the usual one."""
    outlasting_s = min(LONGEST_TIMEOUT_S, ELECTIONS_PER_TIMEOUT * profile.election_s)
    return max(usual_s, round(outlasting_s, 1))


def _estimate_scenario_s(profile: Profile) -> float:
    return ELECTIONS_PER_SCENARIO * max(ELECTION_S_MIN, profile.election_s) + profile.recovery_s
