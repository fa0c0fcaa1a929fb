"""The smallest explanation of a violation: a single misbehaviour that accounts for it.

`harness/analysis/deviations.py` finds it, and a counterexample names it.
"""

from __future__ import annotations

from typing import Literal, NamedTuple


class Deviation(NamedTuple):
    """A single deviation that explains the operations on one key. Operations are named by their invocations.

    Attributes:
        form: "repeated write": `source` took effect a second time. "stale node": the reads of `node` are wrong.
            "lost writes": the changes in `missed` were undone.
        decisive_op: The first operation whose result is wrong without the deviation.
        source: The change that left the value which the decisive operation saw; None if there is no single one.
        missed: The acknowledged changes that the decisive operation should have seen, in completion order.
        node: The node that served the decisive operation, or the stale one; "" if that is unknown.
    """

    form: Literal["repeated write", "stale node", "lost writes"]
    decisive_op: int
    source: int | None
    missed: tuple[int, ...]
    node: str = ""
