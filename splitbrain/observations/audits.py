"""The results of replica audits. Each is an event of the history (`servers.py`).

`harness/runs/audit.py` runs the audits, and `harness/health/replicas.py` checks them.
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

Seconds = Annotated[float, msgspec.Meta(ge=-1e9, le=1e9)]
"""A time on the history's clock. The bounds keep a damaged file from overflowing a count of nanoseconds."""
AuditState = Literal["agreed", "diverged", "behind", "unsettled"]
"""The state of the replicas when an audit ended.

    agreed       all that responded had the same data
    diverged     replicas that had caught up had different data
    behind       a replica was missing data, and had not caught up
    unsettled    they differed, and nothing shows why: no write succeeded, for example
"""


class Difference(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """A key on which replicas disagree, or their digests.

    Attributes:
        key: None for digests.
        element: The element of a set that was looked up; None if the whole key was read.
        answers: By node, its value as a short text; None if it has none.
        changed_by: The index of the invocation that last tried to change it.
    """

    key: str | None = None
    element: int | str | None = None
    answers: dict[str, str | None]
    changed_by: int | None = None


class Audit(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """One comparison of the replicas, with the wait for those that lag.

    Attributes:
        began_s, ended_s: On the history's clock.
        is_final: Whether it came after the last fault, when no client wrote any more.
        nodes: The replicas that were compared.
        silent: The replicas that should have responded, and did not.
        keys: How many keys were read from them; 0 if digests were compared.
        unread: How many more keys there were, for which the time was too short.
        differing: The number of differences at its end.
        differences: The first of them.
        behind: The replicas that had not caught up.
        waited_s: For how long the replicas had been "diverged", or "behind" without progress.
        is_overdue: Whether that reached their time limit.
    """

    began_s: Seconds
    ended_s: Seconds
    state: AuditState
    is_final: bool = False
    nodes: tuple[str, ...] = ()
    silent: tuple[str, ...] = ()
    keys: int = 0
    unread: int = 0
    differing: int = 0
    differences: tuple[Difference, ...] = ()
    behind: tuple[str, ...] = ()
    waited_s: float = 0.0
    is_overdue: bool = False
