"""The table of fast rules, by model. `decision` explains what a rule answers.

Linearizability is NP-complete in general. For these objects it takes nearly linear time if every value is put in only
once, which tests usually arrange. The rules are exact: where one cannot decide, it returns None, and the search does.

The counter and grow-only rules are imported on first use, to keep the start of a check fast.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.datatypes import mutex, queue, set_members, stack
from splitbrain.checkers.models.decision import Decide, Decision


def _decide_counter(calls: Sequence[Call], initial: Any = None) -> Decision:
    from splitbrain.checkers.datatypes import counter

    return counter.decide(calls, initial)


def _decide_set(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Judge a set by its reads if it has any, and else element by element."""
    if any(call.f == "read" for call in calls):
        return _decide_grow_only("add", calls, initial)
    return set_members.decide(calls, initial)


def _decide_grow_only(f: str, calls: Sequence[Call], initial: Any = None) -> Decision:
    """Judge a list (`f` is "append") or a set ("add") that only grows."""
    if not calls:
        return []
    if any(call.f not in (f, "read") for call in calls):
        return None
    from splitbrain.checkers.datatypes.grow_only import GrowOnlyObject

    return GrowOnlyObject(calls, f, initial).judge().to_decision()


FAST_PATHS: Final[dict[str, Decide]] = {
    "queue": queue.decide,
    "stack": stack.decide,
    "set": _decide_set,
    "grow-set": partial(_decide_grow_only, "add"),
    "log": partial(_decide_grow_only, "append"),
    "mutex": mutex.decide,
    "counter": _decide_counter,
}
