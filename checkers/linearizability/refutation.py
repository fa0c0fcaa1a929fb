"""Why a register is not linearizable: a rule, and the steps that violate it.

unwritten-value  (step)                it saw a value that was never written
double-cas       (step, step)          two compare-and-sets replaced the same value, which was written once
cas-cycle        (steps)               compare-and-sets that each need another of them to come first
chain-order      (first, then)         `first` must precede `then`, but began after that had ended
blocks           (a, b, c, d)          a ended before b began, c before d; a and d are in one chain, b and c in another
search           (steps)               these steps have no legal order, regardless of other operations
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from splitbrain.checkers.linearizability.register import RegisterSteps


@dataclass(frozen=True)
class RegisterRefutation:
    """A violated rule and its steps.

    Attributes:
        rule: One of the names in the module docstring.
        steps: Step numbers; -1 is the write of the initial value.
        decisive_op: The step that reveals the violation.
        since: For "search", the event at which the window starts.
        until: The event by which the violation is certain.
        states: For "search", the possible states before the shown steps.
        shown: The steps to show if the proof is long; () shows all.
        states_at: Returns the possible states before an event. Needed if `register` holds only some of the steps.
    """

    rule: str
    steps: tuple[int, ...]
    decisive_op: int
    register: RegisterSteps = field(repr=False)
    since: int = 0
    until: int = -1
    states: tuple[int, ...] = ()
    shown: tuple[int, ...] = ()
    states_at: Callable[[int], tuple[int, ...]] | None = field(default=None, repr=False, compare=False)

    def __post_init__(self) -> None:
        if self.until < 0:
            ends = [self.register.response[step] for step in self.steps if step >= 0]
            object.__setattr__(self, "until", max(ends))
