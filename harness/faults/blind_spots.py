"""Describes the classes of bugs that an environment cannot show, because it lacks the faults that they need."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from splitbrain.harness.faults.catalogue import available_faults
from splitbrain.harness.interfaces.environment_kind import Environment
from splitbrain.harness.interfaces.protocols import CRASH_POINTS, Tunable

BUGS: Final = {
    "partition": "Bugs that need a partition, such as two leaders,",
    "kill": "Bugs in recovery after a crash",
    "power": "A missing fsync",
    "clock": "Bugs that need a wrong clock, such as leases that last too long,",
    CRASH_POINTS: "Bugs that need a crash between two file operations",
}
"""For each fault: the bugs that need it, as the subject of a sentence."""


def describe_blind_spots(environment: Environment, options: Mapping[str, Any]) -> list[str]:
    """Return a sentence for each class of bugs that cannot be found here, with the reason and a remedy.

    The environment need not have started anything. `options` are the plan's options.
    """
    available = available_faults(environment, options)
    lacking = environment.lacking(options) if isinstance(environment, Tunable) else {}
    sentences = []
    for fault in BUGS:
        if fault not in available:
            reason = lacking.get(fault, f"{environment.name} has no such fault; use --on local as root, or --on docker")
            sentences.append(describe_blind_spot(fault, reason))
    return sentences


def describe_blind_spot(fault: str, reason: str) -> str:
    """Say which bugs cannot be found, because this fault (a key of BUGS) is missing for this reason."""
    return f"{BUGS[fault]} cannot be found here: {reason}."
