"""The events that a history consists of.

An operation is two events: an `invoke`, and later one completion that shares its process:

- `ok`    it happened, exactly once, between the two events;
- `fail`  it certainly did not happen and never will;
- `info`  indeterminate: it may have happened, at any time from the invocation until the end.

An uncertain outcome is always `info`. A process whose operation ended `info` is never used again.

Example:
    >>> Op(f="write", key="k1", value=3, process=0).ok(version=(1, 7)).type
    'ok'
"""

from __future__ import annotations

from types import NoneType
from typing import Annotated, Any, Final, Literal

import msgspec

from splitbrain.history.reasons import Reason, find_reason

OpType = Literal["invoke", "ok", "fail", "info"]
Bounded = Annotated[int, msgspec.Meta(ge=-(1 << 63), le=(1 << 63) - 1)]
"""An integer that fits in an int64 column."""
Version = tuple[Bounded, Bounded]
"""(generation, log index), compared lexicographically."""

NEMESIS: Final = "nemesis"
"""The process of every fault event; clients are integers."""
INTERRUPTED: Final = "interrupted"
"""The `f` of the event that records that the user interrupted the main phase."""
ENDED_EARLY: Final = "ended-early"
"""The `f` of the event that records that a monitor stopped it early. Its value describes what failed."""
DERIVED_CONDITIONS: Final = "derived-conditions"
"""The event with the HTTP success conditions that the preflight check has derived, by request."""
FINAL_READS: Final = "final-reads"
"""The `f` of the event after which clients only do the workload's last operations, on a cluster without faults."""
FINAL_READS_TIMED_OUT: Final = "final-reads-cut"
"""The `f` of the event that records that the final reads timed out. Its value describes what was skipped."""
AUDITING: Final = "auditing"
"""The `f` of the event that says whether the next scenario is to wait for an audit: `{"running": true}`."""
LEADER_SEEN: Final = "leader"
"""The `f` of the event that names a new leader: `{"node": "n2", "known_by": "traffic"}` (`faults/leaders.py`).

If there are several leaders, "leaders" has them all, each with the number of its shard: `{"n2": 1, "n3": 2}`. If "node"
is null, no node stands out, and leaders that were inferred before were wrong. "all_lead" is then true if the system
itself reports that all nodes are leaders.
"""
CLAIMS: Final = "claims"
"""The `f` of the event that records a change in which nodes claim to be leaders, and which of these have a successor:
`{"nodes": ["n1", "n2"], "replaced": ["n1"]}`."""
CPU_LOAD: Final = "cpu-load"
"""The `f` of the event that records for which fraction of the main phase the CPUs of this machine were busy."""
OBSERVATIONS: Final = frozenset(
    {"server-exit", "overrun", "audit", "probe", "series", "end", CLAIMS, CPU_LOAD, DERIVED_CONDITIONS}
)
"""The `f` of the events that record observations, mostly of servers (`servers.py`). They affect no operation."""

_encode_sorted: Final = msgspec.json.Encoder(order="deterministic").encode


def encode_canonical(value: Any) -> bytes:
    """Encode a value as JSON with sorted keys, so that equal values give equal bytes."""
    try:
        return _encode_sorted(value)
    except TypeError:  # a client may use keys that aren't strings; a round trip converts them
        return _encode_sorted(msgspec.json.decode(msgspec.json.encode(value)))


def to_text(value: Any) -> str | None:
    """Convert the `error` or `node` of another tool, which may be any JSON value."""
    return value if value is None or isinstance(value, str) else msgspec.json.encode(value).decode()


class Op(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One event of a history.

    Attributes:
        index: The event's position in the history; -1 until it is recorded.
        time: Monotonic nanoseconds since the start of the run, or None if unknown. It serves plots and durations;
            `index` decides the order.
        process: An integer for a client, or `NEMESIS` for a fault.
        type: "invoke" for a call; "ok", "fail" or "info" for its completion.
        f: The function, such as "read", "write", "cas" or "start-partition".
        key: The object; None if the history has only one.
        value: The argument of an invocation, or the result of a completion. A `cas` takes `[old, new]`. If it fails and
            returns the current value, it completes with `[old, new, current]` and the error "mismatch". None is written
            to the file as null, because a missing value means "unknown".
        node: On an invocation, the node to use (None lets the client choose). On a completion, the node that responded.
        session: The session to which session guarantees apply; None means the process.
        version: The version that the system reports for the read or write.
        error: A code and an optional message, such as "timeout" or "not-leader: n2" (`reasons.py`).
        token: On a completion, the newest version that the session had seen.
        applied: On a completion, the newest version that the node had applied.
        final: Marks a read after the system had time to converge, on either of its events. Files call it "final?", as
            Jepsen does. Our runs record the event FINAL_READS instead.
        http_exchange: On a completion, its HTTP requests and responses, shortened and redacted. Only reports use it.
        exchange_status: On a completion, the status of its last HTTP request; None if that got no response.
        unmet: If a derived success condition rejected that response: the "request", the false "clauses", whether it
            "is_read", and whether it "only_lacks_fields".
    """

    index: Bounded = -1
    time: Bounded | None = None
    process: int | str = -1
    type: OpType = "invoke"
    f: str = ""
    key: Any = None
    value: Any = msgspec.field(default_factory=NoneType)  # not None, which would be left out
    node: str | None = None
    session: int | str | None = None
    version: Version | None = None
    error: str | None = None
    token: Version | None = None
    applied: Version | None = None
    final: bool = msgspec.field(default=False, name="final?")
    http_exchange: str | None = None
    exchange_status: int | None = None
    unmet: dict[str, Any] | None = None

    def ok(self, value: Any = msgspec.UNSET, version: Version | None = None, node: str | None = None) -> Op:
        """Complete this operation as one that happened.

        Args:
            value: The result; by default the invocation's value.
            version: The (generation, log index) that was read or written.
            node: The node that responded.
        """
        return self._complete("ok", value, version, node, None)

    def fail(
        self, error: str, value: Any = msgspec.UNSET, version: Version | None = None, node: str | None = None
    ) -> Op:
        """Complete this operation as one that did not happen and never will.

        Args:
            error: A short code and optional text, such as "not-leader: n2".
            value, version, node: As for `ok`.
        """
        return self._complete("fail", value, version, node, error)

    def info(self, error: str, value: Any = msgspec.UNSET, node: str | None = None) -> Op:
        """Complete this operation as one that may or may not have happened.

        Args:
            error: A short code and optional text, such as "timeout".
            value, node: As for `ok`.
        """
        return self._complete("info", value, None, node, error)

    def _complete(self, type_: OpType, value: Any, version: Version | None, node: str | None, error: str | None) -> Op:
        if value is msgspec.UNSET:
            value = self.value
        # This runs once per operation, and positional arguments are faster than keywords.
        return Op(
            self.index,
            self.time,
            self.process,
            type_,
            self.f,
            self.key,
            value,
            node or self.node,
            self.session,
            version,
            error and str(error),
        )

    @property
    def reason(self) -> Reason | None:
        """Why this completion is no success; None if it is one, or its error is not classified."""
        return find_reason(self.error)

    @property
    def starts(self) -> str:
        """The type of the fault that this event injects; "" for any other event."""
        return self.f.removeprefix("start-") if self.process == NEMESIS and self.f.startswith("start-") else ""

    @property
    def stops(self) -> str:
        """The type of the fault that this event heals; "" for any other event."""
        return self.f.removeprefix("stop-") if self.process == NEMESIS and self.f.startswith("stop-") else ""

    def is_client(self) -> bool:
        """Whether this event belongs to a client rather than to a fault."""
        return self.process != NEMESIS


def build_fault_op(verb: Literal["start", "stop"], kind: str, value: Any, time_ns: int | None = None) -> Op:
    """Return the invocation that injects or heals a fault of this type."""
    return Op(process=NEMESIS, time=time_ns, f=f"{verb}-{kind}", value=value)


def process_name(process: int | str) -> str:
    """Format process 3 as "p3". A process with a name keeps it."""
    if isinstance(process, str) and not process.isdecimal():
        return process
    return f"p{process}"
