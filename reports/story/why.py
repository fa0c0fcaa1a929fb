"""Explains a broken guarantee from the system's promises: either the configuration gives it up, or it is a bug.

A system that does not say what it promises gives no reason. Neither does one whose promises leave out a kind of fault
that the run had, unless they hold under every kind.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from splitbrain.harness.interfaces.matrix.promise import Promise, Promises
from splitbrain.harness.interfaces.matrix.unpromised import option_text, promising_option
from splitbrain.harness.plan import Setting
from splitbrain.reports.story.structure import Why
from splitbrain.reports.text import inert


def why(promises: Promises, options: Mapping[str, Setting], faults: Collection[str], guarantee: str) -> Why | None:
    """The reason, None when the system does not give one.

    Args:
        promises: The system's table of promises.
        options: All options of the run.
        faults: The kinds of its proven faults.
        guarantee: As in `Anomaly.guarantee`.
    """
    configuration = {name: options[name] for name in promises.dimensions if name in options}
    if len(configuration) < len(promises.dimensions):
        return None
    known = frozenset().union(*promises.faults)
    promise = promises.promise(configuration, known & frozenset(faults), guarantee)
    if promise.holds and set(faults) - known:
        promise = promises.promise(configuration, known, guarantee)
        if not promise.holds:
            return None  # the promises do not cover this fault
    if promise.holds:
        return Why(True, "This is a bug: the configuration promises it.", inert(promise.reason, 300))
    return _not_promised(promises, configuration, known & frozenset(faults), guarantee, promise)


def why_lost(promises: Promises, options: Mapping[str, Setting], faults: Collection[str]) -> Why | None:
    """Explain elements that the last read of a set lacks. `promises`, `options` and `faults` are as for `why`.

    Where only stale reads are allowed, there is no reason: they excuse no loss, but the last read may have been one.
    """
    if not {"durability", "linearizability"} <= set(promises.guarantees):
        return None
    durable, fresh = (why(promises, options, faults, name) for name in ("durability", "linearizability"))
    if durable and durable.promised and not (fresh and fresh.promised):
        return None
    return durable


def _not_promised(
    promises: Promises,
    configuration: Mapping[str, Setting],
    faults: frozenset[str],
    guarantee: str,
    promise: Promise,
) -> Why:
    """Name the one option that gives the promise up, if changing it alone would keep it."""
    reason = inert(promise.reason, 300)
    if (option := promising_option(promises, configuration, faults, guarantee)) is None:
        return Why(False, f"This configuration does not promise it: {reason}.", reason)
    name, value = option
    now, better = (inert(option_text(name, setting), 80) for setting in (configuration[name], value))
    return Why(False, f"With {now}, {reason}.", reason, now, better)
