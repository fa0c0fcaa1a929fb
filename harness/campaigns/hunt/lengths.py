"""How long a run of a hunt lasts, how many scenarios it has, and how long its clients wait.

All three follow the pace that earlier runs have measured.
"""

from __future__ import annotations

import math
from typing import Final

from splitbrain.harness.faults.schedule.scenarios import ELECTION_S_MIN
from splitbrain.history.profile import Profile

FAULTS_PER_RUN: Final = (3, 4)
"""How many scenarios or fault types a run has, in turn, if it is long enough."""
MORE_ON_REAL_NODES: Final = 1
"""A real run has more, because it takes seconds to set up and to tear down. Its faults also take time to inject."""
ELECTIONS_PER_SCENARIO: Final = 6
"""About how long a scenario and its pause last, in election times."""
ELECTIONS_AT_FIRST: Final = 4.0
"""In a shorter run, a slow system would be down for most of the time, and the run would reach no verdict."""
ELECTIONS_PER_TIMEOUT: Final = 5
"""A patient client must outlast a partition, to receive the deposed leader's response."""
LONGEST_TIMEOUT_S: Final = 10.0
LONGEST_RUN_S: Final = 60.0


def choose_length_s(profile: Profile, elect_s: float, *, is_long: bool) -> float:
    """Return a length of the main phase that is enough for a run's scenarios. Those on real nodes are long.

    Args:
        elect_s: The system's declared election time. It is used until one is measured.
    """
    scenarios = max(FAULTS_PER_RUN) + (2 * MORE_ON_REAL_NODES if is_long else 0)
    length_s = scenarios * _estimate_scenario_s(profile)
    if is_long and not profile.elections_s:
        length_s = max(length_s, ELECTIONS_AT_FIRST * elect_s)
    return round(min(length_s, LONGEST_RUN_S), 1)


def count_faults(profile: Profile, run_number: int, length_s: float, *, is_long: bool) -> int:
    """Return how many scenarios or fault types a run gets: the usual number, if they fit."""
    usual = FAULTS_PER_RUN[run_number % len(FAULTS_PER_RUN)] + (MORE_ON_REAL_NODES if is_long else 0)
    fitting = math.ceil(length_s / _estimate_scenario_s(profile))
    return min(usual, fitting)


def choose_op_timeout_s(profile: Profile, usual_s: float) -> float:
    """Return the deadline of a patient client on real nodes, which is at least the usual one."""
    outlasting_s = min(LONGEST_TIMEOUT_S, ELECTIONS_PER_TIMEOUT * profile.election_s)
    return max(usual_s, round(outlasting_s, 1))


def _estimate_scenario_s(profile: Profile) -> float:
    return ELECTIONS_PER_SCENARIO * max(ELECTION_S_MIN, profile.election_s) + profile.recovery_s
