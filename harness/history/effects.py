"""Finds faults that had no effect on the product, whatever their own evidence says.

    list(without_effect(faults_of(history)))
    ["pause-1 did not stop n1: it answered the operation 'read' 1.20 s after the injection began."]

- A node that is dead or paused sends no answers. So a successful operation that such a node took and answered while
  the fault was certainly in force refutes the fault's evidence.
- If the environment counts how often servers ran into a fault (`harness.faults.encounters`), at least one fault of each
  kind must have reached them. It is fine if one cut link was never used, but not if none was used.

Limits: operations that do not name the node that answered refute nothing, and a fault of one program cannot be
refuted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final

import numpy as np

from splitbrain.harness.history.faults import FaultWindow, fault_windows
from splitbrain.harness.history.history import History
from splitbrain.harness.history.operations import OK

SILENCING: Final = frozenset({"kill", "stop", "power", "pause", "freeze", "corrupt"})
"""Kinds of faults that keep a node's server from answering until they are lifted."""


def faults_of(history: History) -> list[FaultWindow]:
    """The faults of a history in order of injection, each with the operation that refutes it, if there is one."""
    return [
        replace(window, refutation=refutation, evidence=(*window.evidence, refutation))
        if (refutation := _find_refutation(history, window))
        else window
        for window in fault_windows(history.fault_events)
    ]


def without_effect(faults: Iterable[FaultWindow]) -> Iterator[str]:
    """Yield a sentence for each kind of fault that was refuted or never reached the servers."""
    kinds: dict[str, list[FaultWindow]] = {}
    for fault in faults:
        kinds.setdefault(fault.kind, []).append(fault)
    for kind, same_kind in kinds.items():
        refuted = [fault.refutation for fault in same_kind if fault.refutation]
        if refuted:
            more = f" The same holds for {len(refuted) - 1} more faults." if len(refuted) > 1 else ""
            yield f"{refuted[0]}{more}"
            continue
        reached = [fault.reached for fault in same_kind]
        if False in reached and True not in reached:  # None means unknown, as for very short faults
            missed = next(fault for fault in reversed(same_kind) if fault.reached is False)
            yield f"No fault of the kind {kind} reached the servers: {missed.evidence[-1]}."


def _find_refutation(history: History, fault: FaultWindow) -> str:
    """An operation that a node answered although the fault had silenced it, as a sentence; "" if there is none."""
    if fault.kind not in SILENCING or not fault.injected_proven or fault.certain_until is None:
        return ""
    if fault.program:  # another program of the node may have answered
        return ""
    operations = history.operations
    silent = [code for code, name in enumerate(operations.names) if name in fault.nodes]
    answered = np.flatnonzero(
        (operations.status == OK)
        & np.isin(operations.node, silent)
        & (operations.invoke > fault.certain_from)
        & (operations.completion < fault.certain_until)
    )
    if not len(answered):
        return ""
    row = answered[0]
    node, f = operations.names[operations.node[row]], operations.fs[operations.f[row]]
    later_s = (int(operations.response_ns[row]) - fault.start_ns) / 1e9
    return f"{fault.id} did not stop {node}: it answered the operation {f!r} {later_s:.2f} s after the injection began."
