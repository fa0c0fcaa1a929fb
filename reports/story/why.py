"""Explains an anomaly from the system's promises: either the configuration allows it, or it is a bug.

A system that does not say what it promises gives no reason. Neither does one whose promises leave out a kind of fault
that the run had, unless they hold under every kind.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from splitbrain.harness.history.levels import level_of
from splitbrain.harness.interfaces.matrix.promise import Promises
from splitbrain.harness.interfaces.matrix.unpromised import option_text, promising_option
from splitbrain.harness.plan import Setting
from splitbrain.reports.levels import TRANSACTIONS
from splitbrain.reports.promised import find_declared
from splitbrain.reports.story.structure import Why
from splitbrain.reports.text import sanitize

MISSING_AT_THE_END: Final = ("lost-element", "lost-append", "lost-increment", "lost")
"""Anomalies in which the last read lacks something. It is lost, unless that read was stale."""


def explain_anomaly(
    promises: Promises, options: Mapping[str, Setting], faults: Collection[str], anomaly: str, broken: Sequence[str]
) -> Why | None:
    """Say whether the system promises that an anomaly does not happen; None if it does not say.

    Args:
        promises, options, faults: As for `why`.
        anomaly: Its kind.
        broken: The guarantees that it breaks, the most exact first: `Group.promises`.
    """
    if anomaly in MISSING_AT_THE_END and "durability" in promises.guarantees:
        return _why_missing(promises, options, faults, broken)
    guarantee = find_declared(promises, broken)
    if guarantee is None:
        return None
    if guarantee == TRANSACTIONS:
        guarantee = _name_level(broken)
    reason = explain_promise(promises, options, faults, guarantee, anomaly)
    if "fenced-lock" in broken and guarantee != "fenced-lock" and reason and reason.promised:
        return None  # a lock needs linearizability, but also leases and tokens, which nobody has promised
    return reason


def explain_promise(
    promises: Promises, options: Mapping[str, Setting], faults: Collection[str], guarantee: str, anomaly: str = ""
) -> Why | None:
    """The reason, None when the system does not give one.

    Args:
        promises: The system's table of promises.
        options: All options of the run.
        faults: The kinds of its proven faults.
        guarantee, anomaly: As for `Promises.promise`.
    """
    configuration = {name: options[name] for name in promises.dimensions if name in options}
    if len(configuration) < len(promises.dimensions):
        return None
    known = frozenset().union(*promises.faults)
    happened = known & frozenset(faults)
    promise = promises.promise(configuration, happened, guarantee, anomaly)
    if promise.holds and set(faults) - known:
        promise = promises.promise(configuration, known, guarantee, anomaly)
        if not promise.holds:
            return None  # the promises do not cover this fault
    reason = sanitize(promise.reason, 300)
    if promise.holds:
        return Why(True, "This is a bug: the configuration promises it.", reason)
    option = promising_option(promises, configuration, happened, guarantee, anomaly)
    if option is None:
        return Why(False, f"This configuration does not promise it: {reason}.", reason)
    name, value = option
    now = sanitize(option_text(name, configuration[name]), 80)
    better = sanitize(option_text(name, value), 80)
    return Why(False, f"With {now}, {reason}.", reason, now, better)


def _name_level(broken: Sequence[str]) -> str:
    """The isolation level that an anomaly breaks, by a name that no guarantee of single objects has."""
    if "long-fork" in broken:
        return "snapshot-isolation"
    if broken[0] == "causal":
        return "strong-session-causal"
    return broken[0] if level_of(broken[0]) else TRANSACTIONS


def _why_missing(
    promises: Promises, options: Mapping[str, Setting], faults: Collection[str], broken: Sequence[str]
) -> Why | None:
    """Where only stale reads are allowed, there is no reason: they excuse no loss, but the last read may be one."""
    durable = explain_promise(promises, options, faults, "durability")
    if durable is None or not durable.promised:
        return durable
    guarantee = find_declared(promises, broken)
    fresh = explain_promise(promises, options, faults, guarantee, "stale-read") if guarantee else None
    return durable if fresh and fresh.promised else None
