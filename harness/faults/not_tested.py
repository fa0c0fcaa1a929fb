"""Describes the classes of bugs that are not tested because the environment lacks the faults that trigger them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from splitbrain.interfaces.environment_kind import Environment, environment_traits
from splitbrain.interfaces.protocols import CRASH_POINTS, POWER_OFF
from splitbrain.verdicts.fault_facts import find_facts

BUGS: Final = {
    "net": "Bugs that need a partition, such as two leaders,",
    "processes": "Bugs in recovery after a crash",
    POWER_OFF: "A missing fsync",
    "clocks": "Bugs that need clock skew, such as leases that last too long,",
    CRASH_POINTS: "Bugs that need a crash between two file operations",
}
"""For each capability: the bugs that need it, as the subject of a sentence."""
NEED_OF_EFFECT: Final = {"partitions": "net", "kills": "processes", "restarts": "processes", "shifts clocks": "clocks"}


def list_not_tested(environment: Environment, options: Mapping[str, Any], kinds: Iterable[str] = ()) -> list[str]:
    """Return a sentence for each class of bugs that cannot be found here, with the reason and a remedy.

    The environment need not have started anything. `options` are the plan's options, and `kinds` its custom faults. One
    of those may do what the environment cannot.
    """
    offered = set(environment.faults)
    if "disks" in offered:
        offered.add(POWER_OFF)
    lacking = environment.find_unavailable(options)
    sentences = []
    replaced = {NEED_OF_EFFECT.get(find_facts(kind).effect) for kind in kinds}
    untestable = []
    for need in BUGS:
        if need in replaced:
            continue
        if need not in lacking and need not in offered and environment_traits(environment.name).attaches:
            untestable.append(BUGS[need][0].lower() + BUGS[need][1:].removesuffix(","))
        elif need in lacking or need not in offered:
            reason = lacking.get(need, f"{environment.name} has no such fault; use --on local as root, or --on docker")
            sentences.append(describe_not_tested(need, reason))
    if untestable:
        sentences.append(f"Only servers that splitbrain starts (--server) can show {'; '.join(untestable)}.")
    return sentences


def describe_not_tested(need: str, reason: str) -> str:
    """Describe which bugs cannot be found, because `need`, a key of BUGS, is missing for this reason."""
    return f"{BUGS[need]} cannot be found here: {reason}."
