"""A checker with a custom anomaly type: a register reads as empty after a write to it was acknowledged.

splitbrain run --plugin examples/plugins/empty_read.py --check never-empty --read follower
"""

from splitbrain import Anomaly, AnomalyKind, Budget, CheckerInfo, History, Op, Verdict

EMPTY_READ = AnomalyKind(
    name="empty-read",
    headline="Written keys were empty",
    single="A written key was empty",
    one="read found a written key empty",
    many="reads found a written key empty",
    cause="stale read",
    counted="anomalies",
)


class NeverEmpty:
    """No read finds a key empty once a write to it was acknowledged."""

    info = CheckerInfo("never-empty", kinds=(EMPTY_READ,))

    def check(self, history: History, budget: Budget) -> Verdict:
        invocations: dict[int | str, Op] = {}  # by process: its latest invocation
        first_writes: dict[str, tuple[Op, Op]] = {}  # by key: the invocation and the completion
        anomalies = []
        for op in history.events:
            if op.type == "invoke":
                invocations[op.process] = op
            elif op.type == "ok" and op.f == "write":
                first_writes.setdefault(op.key, (invocations[op.process], op))
            elif op.type == "ok" and op.f == "read" and op.value is None and op.key in first_writes:
                write, acknowledgement = first_writes[op.key]
                read = invocations[op.process]
                if acknowledgement.index < read.index:
                    anomalies.append(describe_empty_read(write, read))
        return Verdict(
            checker=self.info.name,
            answer="invalid" if anomalies else "valid",
            summary=f"{len(first_writes)} keys were written, and {len(anomalies)} reads found one of them empty.",
            anomalies=tuple(anomalies),  # return all: reports list the first 100, and count the rest
            counts={"anomalies": len(anomalies)},
        )


def describe_empty_read(write: Op, read: Op) -> Anomaly:
    """Name the two operations by their invocations. The read is the one that cannot be right."""
    return Anomaly(
        name=EMPTY_READ.name,
        guarantee="linearizability",
        sentence=f"p{write.process} wrote {write.value} to {write.key}, and later p{read.process} found it empty.",
        key=read.key,
        ops=(write.index, read.index),
        decisive_op=read.index,
    )


CHECKERS = {"never-empty": NeverEmpty}
