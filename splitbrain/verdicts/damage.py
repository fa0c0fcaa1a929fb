"""Finds the fault that damaged a node's files. The restart that reveals the damage may come much later."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol, TypeVar

from splitbrain.verdicts.fault_facts import FaultFacts


class InjectedFault(Protocol):
    """A `FaultWindow` or a `FaultEvidence`."""

    @property
    def nodes(self) -> tuple[str, ...]: ...
    @property
    def crash_point(self) -> str: ...
    @property
    def file_damage(self) -> tuple[tuple[str, str], ...]: ...
    @property
    def facts(self) -> FaultFacts: ...


Fault = TypeVar("Fault", bound=InjectedFault)


def has_damaged(fault: InjectedFault, node: str) -> bool:
    """Whether a fault failed or interrupted a node's file operations, or tore or dropped its files."""
    if node not in fault.nodes:
        return False
    has_interrupted = fault.facts.crashes and bool(fault.crash_point)
    return _is_disk_error(fault) or has_interrupted or any(damaged == node for damaged, _ in fault.file_damage)


def find_earlier_damage(faults: Iterable[Fault], node: str, crash: Fault | None) -> Fault | None:
    """Return the last of these faults whose damage the restart after `crash` may have revealed.

    A crash that did damage itself is a better explanation than any earlier crash, so only a disk error counts then.
    """
    damaging = [fault for fault in faults if fault is not crash and has_damaged(fault, node)]
    if crash is not None and has_damaged(crash, node):
        damaging = [fault for fault in damaging if _is_disk_error(fault)]
    return damaging[-1] if damaging else None


def _is_disk_error(fault: InjectedFault) -> bool:
    return fault.facts.family == "disk" and fault.facts.damage in ("until restarted", "permanent")
