"""Turns the fault events of a history into windows that say when each fault was active.

The process `NEMESIS` injects a fault with the operation `start-<kind>` and lifts it with `stop-<kind>`. The value of
the completion says what was done, and gives the evidence:

    {"fault": "partition-3", "kind": "partition", "nodes": ["n1"], "detail": "n1 n2 | n3 n4 n5",
     "proven": true, "evidence": "n3 did not receive what n1 sent, probed 12 ms after the cut."}

The completion of the stop carries the same "fault", or "all": true if it lifts all faults of its kind.
A window opens when the injection was *invoked* and closes when
the lifting *completed*: in between the fault may have been in force, outside it certainly was not. A scenario
does not wait for the probes of a cut, so its stop gives their result: "was_in_force".

    >>> fault_windows([])
    []

An injection that ends `fail` did not happen, and neither did one that ends `info` with an error of NOT_DONE: there was
no target. A lifting that ends `info` "nothing-to-lift" closes the window all the same, unproven.

Limits: malformed fault events raise no error. A start without a usable completion still opens a window, which is
unproven and named by its kind and number. A stop that matches no open window is ignored.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any, Final

from splitbrain.harness.history.op import NEMESIS, Op

NOT_DONE: Final = frozenset({"no-target", "nothing-to-cut", "unknown-fault"})
"""The error codes with which the nemesis reports that it didn't attempt a fault."""
NOTHING_TO_LIFT: Final = "nothing-to-lift"
_NOUNS: Final = {
    "clock": "clock jump",
    "corrupt": "file corruption",
    "crash-loop": "crash loop",
    "membership": "membership change",
    "power": "power failure",
    "reset": "connection reset",
    "rolling-restart": "rolling restart",
    "stop": "graceful stop",
}
_PLAIN_NOUNS: Final = frozenset({"partition", "kill", "pause", "restart", "freeze"})


def name_fault(kind: str) -> str:
    """A noun for one fault of a kind. Its plural ends in "s".

    >>> [name_fault(kind) for kind in ("kill", "clock", "latency")]
    ['kill', 'clock jump', 'latency fault']
    """
    return kind if kind in _PLAIN_NOUNS else _NOUNS.get(kind, f"{kind} fault")


@dataclass(frozen=True)
class FaultWindow:
    """One fault, from the invocation of its injection to the completion of its lifting.

    Attributes:
        id: Such as "partition-3".
        kind: Such as "partition" or "kill".
        nodes: The nodes that it was aimed at.
        program: The only program of these nodes that it was aimed at; "" for whole nodes.
        crash_point: The file call that it waited for, as in "just after `dump` is renamed"; else "".
        detail: A description for people, such as "n1 n2 | n3 n4 n5".
        roles, phase: The role of each node, and what the cluster was doing, when the fault was injected; empty if
            that is unknown (`harness.history.circumstances`).
        start_ns, stop_ns: times since the run's start; `stop_ns` is None when it was never lifted. A history without
            times has 0 and None.
        start_index, stop_index: the same as event indices; None when it was never lifted.
        injected_proven: whether evidence says that it took effect.
        lifted_proven: whether evidence says that it was lifted.
        evidence: sentences, injection first.
        reached: whether the servers ran into it; None if that isn't counted (`harness.faults.encounters`).
        is_unmet: whether the servers' encounters with it were counted, and there was none. If it was too short to
            expect one, `reached` is None all the same.
        lifting_ns: when the first attempt to lift it began; 0 if there was none.
        hit_nothing: whether the servers that it was to end or to pause had all exited already.
        certain_from, certain_until: event indices of the completed injection and of the attempt to lift it: between
            them it was in force. None: never lifted.
        refutation: a sentence that refutes the evidence, from `harness.history.effects`; else "".
    """

    id: str
    kind: str
    nodes: tuple[str, ...] = ()
    detail: str = ""
    roles: tuple[str, ...] = ()
    phase: str = ""
    start_ns: int = 0
    stop_ns: int | None = None
    start_index: int = 0
    stop_index: int | None = None
    injected_proven: bool = False
    lifted_proven: bool = False
    evidence: tuple[str, ...] = ()
    reached: bool | None = None
    certain_from: int = 0
    certain_until: int | None = None
    refutation: str = ""
    program: str = ""
    crash_point: str = ""
    is_unmet: bool = False
    lifting_ns: int = 0
    hit_nothing: bool = False

    @property
    def had_effect(self) -> bool:
        """Whether the injection is proven, and nothing shows that the system was unaffected."""
        is_in_vain = self.reached is False or self.is_unmet or self.hit_nothing
        return self.injected_proven and not is_in_vain and not self.refutation

    @property
    def proven(self) -> bool:
        """Whether it had an effect and was lifted."""
        return self.had_effect and self.lifted_proven

    @property
    def sides(self) -> tuple[tuple[str, ...], ...]:
        """The groups of nodes that a complete partition separates; () for any other fault or shape.

        A history writes them as "n2 | n1 n3 n4 n5", with the fault's own nodes first.
        """
        shape = self.detail.partition(f", {self.crash_point}")[0] if self.crash_point else self.detail
        sides = tuple(tuple(side.split()) for side in shape.split("|"))
        if len(sides) < 2 or not all(sides) or sides[0] != tuple(self.nodes):
            return ()
        return sides

    def overlaps(self, first_index: int, last_index: int) -> bool:
        """Whether the fault may have been in force at some event index of [first_index, last_index]."""
        return self.start_index <= last_index and (self.stop_index is None or first_index <= self.stop_index)


def fault_windows(events: Iterable[Op]) -> list[FaultWindow]:
    """The windows of a history, in order of injection."""
    windows: list[FaultWindow | None] = []
    open_windows: dict[str, int] = {}
    invoked: dict[str, Op] = {}
    for op in events:
        if op.process != NEMESIS or not isinstance(op.f, str):
            continue
        verb, _, kind = op.f.partition("-")
        if not kind or verb not in {"start", "stop"}:
            continue
        if op.type == "invoke":
            # The fault may be active from here on, even if the injection never completes. Its id is not known yet.
            invoked[op.f] = op
            if verb == "start":
                open_windows[f"? {kind}"] = len(windows)
                windows.append(_new_window(op, kind, len(windows)))
        elif verb == "start":
            _complete_injection(windows, open_windows, invoked.pop(op.f, None), op, kind)
        else:
            _complete_lifting(windows, open_windows, invoked.pop(op.f, op), op, kind)
    return [window for window in windows if window is not None]


def _new_window(op: Op, kind: str, position: int) -> FaultWindow:
    return FaultWindow(f"{kind}-{position + 1}", kind, start_ns=op.time or 0, start_index=op.index)


def _complete_injection(
    windows: list[FaultWindow | None], open_windows: dict[str, int], invocation: Op | None, op: Op, kind: str
) -> None:
    """Fill in a window from the completion of its injection, or drop it if the fault didn't happen."""
    position = open_windows.pop(f"? {kind}", None) if invocation is not None else None
    if op.type == "fail" or _error_code(op.error) in NOT_DONE:  # it certainly did not happen
        if position is not None:
            windows[position] = None
        return
    if position is None:
        position = len(windows)
        windows.append(_new_window(op, kind, position))
    fields = op.value if isinstance(op.value, dict) else {}
    window = windows[position]
    assert window is not None
    windows[position] = window = replace(
        window,
        id=_text(fields.get("fault")) or window.id,
        kind=_text(fields.get("kind")) or kind,
        nodes=_names(fields.get("nodes")),
        program=_text(fields.get("program")),
        crash_point=_text(fields.get("crash_point")),
        detail=_text(fields.get("detail")),
        roles=_names(fields.get("roles")),
        phase=_text(fields.get("phase")),
        injected_proven=op.type == "ok" and fields.get("proven") is True,
        evidence=_read_evidence(op, fields),
        certain_from=op.index,
    )
    open_windows[window.id] = position


def _complete_lifting(
    windows: list[FaultWindow | None], open_windows: dict[str, int], invocation: Op, op: Op, kind: str
) -> None:
    """Close the window that the completion names. If it names none, close the newest open one of its kind, or all."""
    if op.type == "fail" and _error_code(op.error) != NOTHING_TO_LIFT:
        return  # the fault is still active
    fields = op.value if isinstance(op.value, dict) else {}
    name = _text(fields.get("fault"))
    same_kind = [fault for fault, position in open_windows.items() if _kind(windows[position]) == kind]
    if name:
        lifted = [name] if name in open_windows else []
    else:
        lifted = same_kind if fields.get("all") is True else same_kind[-1:]
    for fault in lifted:
        _close_window(windows, open_windows, fault, invocation, op)


def _close_window(
    windows: list[FaultWindow | None], open_windows: dict[str, int], name: str, invocation: Op, op: Op
) -> None:
    fields = op.value if isinstance(op.value, dict) else {}
    window = windows[open_windows[name]]
    assert window is not None
    proven = op.type == "ok" and fields.get("proven") is True
    done = op.type == "ok" or _error_code(op.error) == NOTHING_TO_LIFT
    windows[open_windows[name]] = replace(
        window,
        stop_ns=op.time if done else None,
        stop_index=op.index if done else None,
        injected_proven=window.injected_proven or fields.get("was_in_force") is True,
        lifted_proven=proven,
        lifting_ns=window.lifting_ns or invocation.time or 0,
        is_unmet=fields.get("unmet") is True or fields.get("reached") is False,
        certain_until=window.certain_until or invocation.index,
        reached=reached if isinstance(reached := fields.get("reached"), bool) else None,
        refutation=_text(fields.get("refutation")),
        evidence=window.evidence + _read_evidence(op, fields),
    )
    if done:  # an indeterminate lifting leaves the window open for the next attempt
        del open_windows[name]


def _error_code(error: str | None) -> str:
    return (error or "").partition(":")[0]


def _kind(window: FaultWindow | None) -> str:
    return window.kind if window else ""


def _text(value: Any) -> str:
    return value if isinstance(value, str) else ""


def _names(value: Any) -> tuple[str, ...]:
    if isinstance(value, str):
        return (value,)
    return tuple(str(node) for node in value) if isinstance(value, list | tuple) else ()


def _read_evidence(op: Op, fields: dict[str, Any]) -> tuple[str, ...]:
    evidence = fields.get("evidence")
    parts = evidence if isinstance(evidence, list | tuple) else [evidence]
    sentences = tuple(str(part) for part in parts if part)
    if sentences or not op.error:
        return sentences
    return (f"{op.f}: {op.error}",)
