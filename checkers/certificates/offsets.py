"""Verifies verdicts on the committed offsets of consumer groups.

Definition (docs/reference/logs-and-watches.md). For each group and log, the committed offset is a linearizable
register: a commit writes it, and `committed` reads it. So the history is translated to one of registers, and
`registers` checks that.

Certificates number the events of these registers: an event about two logs counts as two, in the order of their keys.
An anomaly's certificate holds the fields of the register's anomaly.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.events import Operation, operations
from splitbrain.checkers.certificates.log_events import find_commits, find_group_name, with_subscriptions
from splitbrain.checkers.certificates.registers import verify_registers
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.verdicts.verdict import Verdict


def verify_offsets(history: History, verdict: Verdict) -> Checks:
    """Check the order of each group and log, or each anomaly."""
    events: list[Op] = []
    for op, subscription in with_subscriptions(operations(history)):
        events += _list_register_events(op, find_group_name(op, subscription))
    events.sort(key=lambda event: event.index)
    renumbered = [replace(event, index=index) for index, event in enumerate(events)]
    anomalies = tuple(replace(anomaly, **anomaly.certificate) for anomaly in verdict.anomalies)
    return verify_registers(History(Header(), renumbered), replace(verdict, anomalies=anomalies))


def _list_register_events(op: Operation, group_name: Any) -> Iterator[Op]:
    """Translate an operation to one read or write for each log, each by a process of its own."""
    f = "write"
    offsets: Mapping[str, Any] = find_commits(op)
    if op.f == "committed" and op.kind == "ok":
        f = "read"
        offsets = {log: op.result.get(log) for log in op.argument}
    for log in sorted(offsets):
        process = f"{op.invoke}/{log}"
        key = log if group_name is None else [group_name, log]
        argument = offsets[log] if f == "write" else None
        yield replace(op.begin, process=process, f=f, key=key, value=argument)
        if op.end is not None:
            yield replace(op.end, process=process, f=f, key=key, value=offsets[log])
