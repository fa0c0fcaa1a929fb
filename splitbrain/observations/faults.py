"""Turns the fault events of a history into the time windows in which each fault was active.

The process `NEMESIS` injects a fault with the operation `start-<kind>` and heals it with `stop-<kind>`. The value of
the completion says what was done, and gives the evidence:

    {"fault": "partition-3", "kind": "partition", "nodes": ["n1"], "detail": "n1 n2 | n3 n4 n5",
     "proven": true, "evidence": "n3 did not receive what n1 sent, probed 12 ms after the partition."}

The completion of the stop carries the same "fault", or "all": true if it heals all faults of its type.

A window opens when the injection is *invoked*, and closes when the healing *completes*. In between, the fault may have
been in force; outside, it certainly was not.

An injection that ends `fail` did not happen, and neither did one that ends `info` with an error of NOT_DONE: there was
no target. A healing that ends `info` "nothing-to-heal" still closes the window, unverified.

Limitations: malformed fault events raise no error. A start without a usable completion still opens a window, which is
unverified and named by its type and number. A stop that matches no open window is ignored.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.verdicts.fault_facts import NO_KINDS, FaultFacts, find_facts

NOT_DONE: Final = frozenset({"no-target", "nothing-to-cut", "unknown-fault"})
"""The error codes with which the nemesis reports that it didn't attempt a fault."""
REFUSED: Final = "refused"
"""The error code of a fault that the system refused to perform, or whose precondition failed."""
BRIEF_NS: Final = 10_000_000
"""A fault that ends sooner, and leaves nothing behind, resembles the usual jitter of a network or a scheduler."""
NOTHING_TO_HEAL: Final = "nothing-to-heal"
WITHOUT_PROOF: Final = "without_proof"
"""The field of an injection that is true if its only evidence is the success of the user's command."""
FILE_DAMAGE: Final = "file_damage"
"""The field of a power loss's completion that lists for each node what became of its files."""
KILLED_TO_HEAL: Final = "killed_to_heal"
"""The field of a healing that lists the nodes whose servers had to be killed for it."""
CUT_SHORT: Final = "cut_short"
"""The field of an injection that is true if a crash point in its phase came before it was complete."""
OTHER_SUCCESSOR: Final = "other_successor"
"""The field of a switchover that is true if the leader handed over, but not to the requested node."""
ONLY_BYSTANDERS: Final = "only_bystanders"
"""The field of a healing that is true if only the packets of bystanders met the fault (`faults/encounters.py`)."""
EXCHANGES: Final = "exchanges"
"""The field of a healing that lists the messages to dependencies that the fault disturbed, each as
[seconds before this event, calling node, dependency, key, what happened]."""


@dataclass(frozen=True)
class FaultWindow:
    """One fault, from the invocation of its injection to the completion of its healing.

    Attributes:
        id: Such as "partition-3".
        kind: Such as "partition" or "kill".
        nodes: The nodes that it targeted.
        program: The only program of these nodes that it targeted; "" for whole nodes.
        crash_point: The file system call that it waited for, as in "just after `dump` is renamed"; else "".
        file_damage: Each node and what a power loss rolled back or tore there, as in ("n1", "log is torn").
        killed_to_heal: The nodes whose servers had to be killed to heal it.
        detail: A human-readable description, such as "n1 n2 | n3 n4 n5".
        roles, phase: The role of each node, and what the cluster was doing, when the fault was injected; empty if
            that is unknown (`splitbrain.observations.circumstances`).
        start_ns, stop_ns: Times since the start of the run; `stop_ns` is None if it was never healed. A history without
            times has 0 and None.
        start_index, stop_index: The same two times as indexes of events.
        injected_proven: Whether evidence shows that it took effect.
        healed_proven: Whether evidence shows that it was healed.
        evidence: Sentences, first those about the injection.
        reached: Whether the servers ran into it; None if that isn't counted (`harness.faults.encounters`).
        is_unmet: Whether no server ran into it, or the count that was its only evidence is unknown. In that case, and
            if it was too short to expect an encounter, `reached` is None.
        only_bystanders: Whether all packets that met it were from or to services that are neither client-facing nor
            targeted.
        injected_ns: When its injection was complete; 0 if it never was.
        healing_ns: When the first attempt to heal it began; 0 if there was none.
        is_cut_short: Whether a crash point in its phase came before its injection was complete.
        has_other_successor: Whether the leader handed over, but not to the requested node.
        had_no_live_target: Whether the servers that it was to kill or pause had all exited already.
        certain_from, certain_until: It was certainly in force between these two events: the completion of the
            injection, and the first attempt to heal it (None if there was none).
        refutation: A sentence that refutes the evidence, from `splitbrain.observations.fault_effects`; else "".
        stored_facts: The properties of its fault type, if the history records them. Use `facts`.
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
    healed_proven: bool = False
    evidence: tuple[str, ...] = ()
    reached: bool | None = None
    certain_from: int = 0
    certain_until: int | None = None
    refutation: str = ""
    program: str = ""
    crash_point: str = ""
    file_damage: tuple[tuple[str, str], ...] = ()
    killed_to_heal: tuple[str, ...] = ()
    is_unmet: bool = False
    only_bystanders: bool = False
    injected_ns: int = 0
    healing_ns: int = 0
    is_cut_short: bool = False
    has_other_successor: bool = False
    had_no_live_target: bool = False
    stored_facts: FaultFacts | None = None

    @property
    def facts(self) -> FaultFacts:
        """The properties of its fault type. If the history does not record them, they come from the registry."""
        return self.stored_facts or find_facts(self.kind)

    @property
    def had_effect(self) -> bool:
        """Whether the injection is verified, and nothing shows that the system was unaffected."""
        is_in_vain = self.reached is False or self.is_unmet or self.had_no_live_target
        return self.injected_proven and not is_in_vain and not self.refutation

    @property
    def is_transient(self) -> bool:
        """Whether it acts only while it lasts, unlike a kill."""
        return self.facts.effect in ("partitions", "degrades", "pauses", "shifts clocks")

    @property
    def is_brief(self) -> bool:
        """Whether it is transient, and was certainly in force for less than BRIEF_NS."""
        return self.is_transient and 0 < self.healing_ns < self.injected_ns + BRIEF_NS

    @property
    def adds_coverage(self) -> bool:
        """Whether a valid run may claim to have tested it. A brief fault can still cause a violation."""
        return self.had_effect and not self.is_brief

    @property
    def proven(self) -> bool:
        """Whether it had an effect and was healed."""
        return self.had_effect and self.healed_proven

    @property
    def sides(self) -> tuple[tuple[str, ...], ...]:
        """The groups of nodes that a complete partition separates; () for any other fault or shape.

        A history writes them as "n2 | n1 n3 n4 n5", with the fault's own nodes first.
        """
        shape = self.detail
        if self.crash_point:
            shape, _, _ = shape.partition(f", {self.crash_point}")
        sides = tuple(tuple(side.split()) for side in shape.split("|"))
        if len(sides) < 2 or not all(sides) or sides[0] != tuple(self.nodes):
            return ()
        return sides

    def overlaps(self, first_index: int, last_index: int) -> bool:
        """Whether the fault may have been in force at some event index of [first_index, last_index]."""
        return self.start_index <= last_index and (self.stop_index is None or first_index <= self.stop_index)


def fault_windows(events: Iterable[Op], kinds: Mapping[str, FaultFacts] = NO_KINDS) -> list[FaultWindow]:
    """Return the windows of a history, in order of injection. `kinds` is its `Header.fault_kinds`."""
    builder = WindowBuilder()
    for op in events:
        if op.process == NEMESIS and isinstance(op.f, str):
            builder.add(op)
    if not kinds:
        return list(builder.windows.values())
    return [replace(window, stored_facts=kinds.get(window.kind)) for window in builder.windows.values()]


def find_refusals(events: Iterable[Op]) -> dict[str, str]:
    """Return the fault types that the system refused at least once, each with its last error."""
    return {op.starts: str(op.error) for op in events if op.starts and _parse_error_code(op) == REFUSED}


class WindowBuilder:
    """Opens and closes windows as it follows the events of the nemesis."""

    def __init__(self) -> None:
        self.windows: dict[int, FaultWindow] = {}  # by the number of the injection
        self._injections = 0
        self._open: dict[str, int] = {}  # the numbers of the open windows, by fault id, oldest first
        self._invocations: dict[str, Op] = {}  # the pending ones, by function

    def add(self, op: Op) -> None:
        """Follow the next event of the nemesis."""
        if op.f == LEADER_SEEN and _read_fields(op).get("node") is None:
            # No node stands out, so the roles of earlier faults came from a wrong guess.
            self.windows = {number: replace(window, roles=(), phase="") for number, window in self.windows.items()}
        verb, _, kind = op.f.partition("-")
        if not kind or verb not in ("start", "stop"):
            return
        if op.type == "invoke":
            self._invocations[op.f] = op
            if verb == "start":
                # The fault may be active from here on, even if the injection never completes.
                self._open[_provisional_id(kind)] = self._open_window(op, kind)
            return
        invocation = self._invocations.pop(op.f, None)
        if verb == "start":
            self._complete_injection(invocation, op, kind)
        else:
            self._complete_healing(invocation or op, op, kind)

    def _open_window(self, op: Op, kind: str) -> int:
        self._injections += 1
        number = self._injections
        self.windows[number] = FaultWindow(
            id=f"{kind}-{number}", kind=kind, start_ns=op.time or 0, start_index=op.index
        )
        return number

    def _complete_injection(self, invocation: Op | None, op: Op, kind: str) -> None:
        """Fill in a window from the completion of its injection, or drop it if the fault didn't happen."""
        number = None
        if invocation is not None:
            number = self._open.pop(_provisional_id(kind), None)
        if op.type == "fail" or _parse_error_code(op) in NOT_DONE:
            if number is not None:
                del self.windows[number]
            return
        if number is None:
            number = self._open_window(op, kind)
        fields = _read_fields(op)
        window = replace(
            self.windows[number],
            id=_read_text(fields, "fault") or self.windows[number].id,
            kind=_read_text(fields, "kind") or kind,
            nodes=_read_names(fields, "nodes"),
            program=_read_text(fields, "program"),
            crash_point=_read_text(fields, "crash_point"),
            file_damage=_read_file_damage(fields),
            is_cut_short=fields.get(CUT_SHORT) is True,
            has_other_successor=fields.get(OTHER_SUCCESSOR) is True,
            detail=_read_text(fields, "detail"),
            roles=_read_names(fields, "roles"),
            phase=_read_text(fields, "phase"),
            injected_proven=op.type == "ok" and fields.get("proven") is True,
            evidence=_read_evidence(op, fields),
            certain_from=op.index,
            injected_ns=op.time or 0,
        )
        self.windows[number] = window
        self._open[window.id] = number

    def _complete_healing(self, invocation: Op, op: Op, kind: str) -> None:
        """Close the window that the completion names; without a name, the newest open one of its type, or all."""
        if op.type == "fail" and _parse_error_code(op) != NOTHING_TO_HEAL:
            return  # the fault is still active
        fields = _read_fields(op)
        named_id = _read_text(fields, "fault")
        if named_id:
            if named_id in self._open:
                self._close_window(named_id, invocation, op)
            return
        fault_ids = [fault_id for fault_id, number in self._open.items() if self.windows[number].kind == kind]
        if fields.get("all") is not True:
            fault_ids = fault_ids[-1:]
        for fault_id in fault_ids:
            self._close_window(fault_id, invocation, op)

    def _close_window(self, fault_id: str, invocation: Op, op: Op) -> None:
        number = self._open[fault_id]
        window = self.windows[number]
        fields = _read_fields(op)
        reached = fields.get("reached")
        if not isinstance(reached, bool):
            reached = None
        window = replace(
            window,
            healed_proven=op.type == "ok" and fields.get("proven") is True,
            healing_ns=window.healing_ns or invocation.time or 0,
            is_unmet=fields.get("unmet") is True or reached is False,
            only_bystanders=fields.get(ONLY_BYSTANDERS) is True,
            certain_until=window.certain_until or invocation.index,
            reached=reached,
            killed_to_heal=_read_names(fields, KILLED_TO_HEAL),
            refutation=_read_text(fields, "refutation"),
            evidence=window.evidence + _read_evidence(op, fields),
        )
        # An indeterminate healing leaves the window open for the next attempt.
        if op.type == "ok" or _parse_error_code(op) == NOTHING_TO_HEAL:
            window = replace(window, stop_ns=op.time, stop_index=op.index)
            del self._open[fault_id]
        self.windows[number] = window


def _provisional_id(kind: str) -> str:
    """Name a fault whose injection has not completed yet, so that its id is unknown."""
    return f"? {kind}"


def _read_file_damage(fields: dict[str, Any]) -> tuple[tuple[str, str], ...]:
    by_node = fields.get(FILE_DAMAGE)
    if not isinstance(by_node, dict):
        return ()
    return tuple((str(node), phrase) for node in by_node for phrase in _read_names(by_node, node))


def _parse_error_code(op: Op) -> str:
    code, _, _ = (op.error or "").partition(":")
    return code


def _read_fields(op: Op) -> dict[str, Any]:
    return op.value if isinstance(op.value, dict) else {}


def _read_text(fields: dict[str, Any], name: str) -> str:
    value = fields.get(name)
    return value if isinstance(value, str) else ""


def _read_names(fields: dict[str, Any], name: str) -> tuple[str, ...]:
    value = fields.get(name)
    if isinstance(value, str):
        return (value,)
    if isinstance(value, list | tuple):
        return tuple(map(str, value))
    return ()


def _read_evidence(op: Op, fields: dict[str, Any]) -> tuple[str, ...]:
    evidence = fields.get("evidence")
    parts = evidence if isinstance(evidence, list | tuple) else [evidence]
    sentences = tuple(str(part) for part in parts if part)
    if sentences or not op.error:
        return sentences
    return (f"{op.f}: {op.error}",)
