"""The first line of a history file: its model and how to interpret it. It has no timestamps or host names."""

from __future__ import annotations

from typing import Any, Final, Literal

import msgspec

from splitbrain.history.op import encode_canonical
from splitbrain.history.reasons import Reason, find_reason
from splitbrain.verdicts.fault_facts import FaultFacts

FailedCas = Literal["drop", "mismatch", "returned"]
NilReads = Literal["null", "unknown"]
EDN_HEADER: Final = b"; splitbrain header: "
"""Begins the comment in which an EDN file that we wrote has its header, as JSON."""


class Header(msgspec.Struct, frozen=True, omit_defaults=True):
    """Metadata that determines how a history is interpreted. Unknown fields only cause a warning.

    Attributes:
        splitbrain: The version of our format; 0 for a file from another tool.
        model: The data type, such as "register" or "queue"; "" if unspecified.
        initial: The state of every object before its first operation.
        fail_cas: The meaning of a failed compare-and-set. "drop": nothing. "mismatch": at some point during the
            operation, the state differed from the expected value. "returned": the third element of the value is the
            state that was seen instead, so it counts as a read.
        nil_reads: The meaning of a null read. "null": the object was empty. "unknown": the value is unknown.
        workload: The workload that produced the history.
        plan: A digest of the plan.
        source: Where a history from another tool came from.
        level: The isolation level to check, or several names for it; "" lets the checker choose.
        order: "session" if events are ordered only within each session, as when several recordings were merged; "time"
            if the order follows from the times alone, so that simultaneous events of two processes have none; "" for
            one total order.
        final_reads: "guessed" if the reads marked `final?` are only the last ones of a run that may have been
            interrupted. Then they can show that the nodes converged, but not that they failed to.
        expected: The verdict that the file's author expects. Checkers ignore it.
        fault_kinds: The properties of each fault type in the history. A run stores this in `faults.json` instead.
        initial_unknown: Whether each object may start with an arbitrary value. Then `initial` is not used.
        truncated: A sentence if the file was converted from a truncated one; see `History.truncated`.
    """

    splitbrain: Literal[0, 1] = 0
    model: str = ""
    initial: Any = None
    fail_cas: FailedCas = "drop"
    nil_reads: NilReads = "null"
    workload: str = ""
    plan: str = ""
    source: str = ""
    level: str | tuple[str, ...] = ""
    order: Literal["", "session", "time"] = ""
    expected: bool | None = None
    final_reads: Literal["", "guessed"] = ""
    fault_kinds: dict[str, FaultFacts] = msgspec.field(default_factory=dict)
    initial_unknown: bool = False
    truncated: str = ""

    def is_initial_unspecified(self) -> bool:
        """Whether this is another tool's history of single values, whose initial value is unspecified."""
        is_given = self.splitbrain or self.initial is not None or self.initial_unknown
        return not is_given and self.model in ("register", "cas-register", "kv")

    def is_mismatch(self, error: str | None) -> bool:
        """Whether a compare-and-set that failed with this error has observed the state.

        Other tools record no error for a mismatch. In our own format, the error must say so.
        """
        if self.fail_cas == "drop":
            return False
        if error:
            return find_reason(error) is Reason.MISMATCH if self.splitbrain else error.startswith(Reason.MISMATCH)
        return not self.splitbrain

    def returns_state(self, error: str | None) -> bool:
        """Whether the third element in the value of such a compare-and-set is the state that it observed."""
        return self.fail_cas == "returned" and self.is_mismatch(error)


def get_initial(initial: Any, key: Any) -> Any:
    """Return a key's initial value. `initial` is one value for all keys, or an object such as {"x": 1, "7": 2}."""
    if not isinstance(initial, dict):
        return initial
    name = key if isinstance(key, str) else encode_canonical(key).decode()
    return initial.get(name)
