"""Explains an anomaly from the system's promises: either the configuration allows it, or it is a bug.

There is no explanation if the system does not say what it promises. There is none either if the run had a kind of
fault that the promises don't mention, and the promise depends on the faults.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from splitbrain.harness.plan import Setting
from splitbrain.harness.promises.promise import Promises
from splitbrain.harness.promises.unpromised import find_promising_option, format_option
from splitbrain.harness.verdicts.guarantees import level_of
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
        promises, options, faults: As for `explain_promise`.
        anomaly: Its kind.
        broken: The guarantees that it breaks, the most exact first: `AnomalyGroup.promises`.
    """
    if anomaly in MISSING_AT_THE_END and "durability" in promises.guarantees:
        return _explain_missing(promises, options, faults, broken)
    guarantee = find_declared(promises, broken)
    if guarantee is None:
        return None
    if guarantee == TRANSACTIONS:
        guarantee = _name_level(broken)
    why = explain_promise(promises, options, faults, guarantee, anomaly)
    if "fenced-lock" in broken and guarantee != "fenced-lock" and why is not None and why.promised:
        return None  # a lock needs linearizability, but also leases and tokens, which nobody has promised
    return why


def explain_promise(
    promises: Promises, options: Mapping[str, Setting], faults: Collection[str], guarantee: str, anomaly: str = ""
) -> Why | None:
    """Say whether the system promises a guarantee in this run, and why; None if it does not say.

    Args:
        options: All options of the run.
        faults: The kinds of its proven faults.
        guarantee, anomaly: As for `Promises.promise`.
    """
    configuration = {name: options[name] for name in promises.dimensions if name in options}
    if len(configuration) < len(promises.dimensions):
        return None
    mentioned_faults = frozenset().union(*promises.faults)
    relevant_faults = mentioned_faults & frozenset(faults)
    promise = promises.promise(configuration, relevant_faults, guarantee, anomaly)
    if promise.holds and set(faults) - mentioned_faults:
        # The run had a fault that the table does not mention. Trust only a promise that holds under all faults.
        promise = promises.promise(configuration, mentioned_faults, guarantee, anomaly)
        if not promise.holds:
            return None
    reason = sanitize(promise.reason)
    if promise.holds:
        return Why(promised=True, text="This is a bug: the configuration promises it.", reason=reason)

    option = find_promising_option(promises, configuration, relevant_faults, guarantee, anomaly)
    if option is None:
        return Why(promised=False, text=f"This configuration does not promise it: {reason}.", reason=reason)
    name, safe_value = option
    setting = sanitize(format_option(name, configuration[name]), limit=80)
    remedy = sanitize(format_option(name, safe_value), limit=80)
    return Why(promised=False, text=f"With {setting}, {reason}.", reason=reason, option=setting, remedy=remedy)


def _name_level(broken: Sequence[str]) -> str:
    """Name the isolation level that an anomaly breaks, so that it cannot be taken for a guarantee of single objects."""
    if "long-fork" in broken:
        return "snapshot-isolation"
    if broken[0] == "causal":
        return "strong-session-causal"
    return broken[0] if level_of(broken[0]) else TRANSACTIONS


def _explain_missing(
    promises: Promises, options: Mapping[str, Setting], faults: Collection[str], broken: Sequence[str]
) -> Why | None:
    """Explain a last read that lacks something.

    If durability is promised but stale reads are allowed, there is no explanation: the read may show a loss, which is
    a bug, or may just be stale.
    """
    durability = explain_promise(promises, options, faults, "durability")
    if durability is None or not durability.promised:
        return durability
    guarantee = find_declared(promises, broken)
    if not guarantee:
        return None
    freshness = explain_promise(promises, options, faults, guarantee, "stale-read")
    if freshness is None or not freshness.promised:
        return None
    return durability
