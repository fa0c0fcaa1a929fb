"""Verifies verdicts on background jobs.

A job is *undone* if it was accepted, and no read after that and after the event "final-reads" shows it. A *probe* is a
job on the key "fresh0" that was accepted at least the redelivery time after any other job was last accepted or first
shown by such a read. The decisive operation of an anomaly is a read, and the certificate names the `job`:

    lost        it is undone, and the read began 3 s or more after a probe was shown
    stuck       it is undone, no read shows a probe, and that read and one of the probe began after the probe's limit
    duplicate   the read shows it twice
    invented    the read shows it, but every submission until then has failed
"""

from functools import partial
from typing import Any

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.certificates import Checks, describe_rule_not_violated
from splitbrain.checkers.certificates.events import Operation, by_key, json_of, json_of_each, operations, select
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict

FRESH = json_of("fresh0")


def verify_jobs(
    history: History, verdict: Verdict, *, redelivery_s: float, stuck_s: float, at_most_once: bool
) -> Checks:
    """Check the whole history, or each anomaly."""
    queue = _Queue(history, redelivery_s, stuck_s)
    if verdict.answer == "valid":
        return [partial(queue.check_valid, at_most_once=at_most_once)]
    return [partial(queue.check_anomaly, anomaly) for anomaly in verdict.anomalies]


class _Queue:
    def __init__(self, history: History, redelivery_s: float, stuck_s: float) -> None:
        self.stuck_s = stuck_s
        self.times = [event.time or 0 for event in history.events]
        self.mark = next((op.index for op in history.events if op.f == "final-reads"), len(self.times) - 1)
        self.adds = {(add.key, json_of(add.argument)): add for add in select(operations(history), "add")}
        self.reads = select(operations(history), "read", kinds=["ok"])
        self.final_reads = by_key(read for read in self.reads if read.response > self.mark)
        accepted = [add for add in self.adds.values() if add.kind == "ok"]
        self.shown = {add: self._find_first_sight(add) for add in with_deadline_checks(accepted)}
        self.undone = {add for add in accepted if add.key != FRESH and not self.shown[add]}
        last_change = max([self.mark, *(self.shown[add] or add.response for add in accepted if add.key != FRESH)])
        due_ns = self.times[last_change] + redelivery_s * 1e9
        self.probes = [add for add in accepted if add.key == FRESH and self.times[add.response] >= due_ns]

    def _find_first_sight(self, add: Operation) -> int:
        """Return the index of the first response that shows a job; 0 if there is none."""
        later = [read for read in self.final_reads.get(add.key, ()) if read.response > add.response]
        return min((read.response for read in later if _count(read, add.argument)), default=0)

    def check_valid(self, *, at_most_once: bool) -> str:
        for read in with_deadline_checks(self.reads):
            jobs = read.result or ()
            has_duplicate = len(set(json_of_each(jobs))) < len(jobs)
            if (at_most_once and has_duplicate) or any(self._is_invented(read, job) for job in jobs):
                return f"the read {read.invoke} shows a duplicate or unsubmitted job."
        return "an accepted job was not done." if self.undone else ""

    def check_anomaly(self, anomaly: Anomaly) -> str:
        read = next((read for read in self.reads if read.invoke == anomaly.decisive_op), None)
        if read is not None and self._violates(anomaly.rule.partition(":")[2], read, anomaly.certificate["job"]):
            return ""
        return describe_rule_not_violated(anomaly.decisive_op, anomaly.rule)

    def _violates(self, rule: str, read: Operation, job: Any) -> bool:
        if rule == "duplicate":
            return _count(read, job) > 1
        if rule == "invented":
            return _count(read, job) > 0 and self._is_invented(read, job)
        if self.adds.get((read.key, json_of(job))) not in self.undone:
            return False
        read_ns = self.times[read.invoke]
        if rule == "lost":
            return any(self.shown[probe] and read_ns >= self.times[self.shown[probe]] + 3e9 for probe in self.probes)
        probed_ns = max((self.times[each.invoke] for each in self.final_reads.get(FRESH, ())), default=0)
        overdue_ns = min(read_ns, probed_ns) - self.stuck_s * 1e9
        return any(not self.shown[probe] and self.times[probe.response] <= overdue_ns for probe in self.probes)

    def _is_invented(self, read: Operation, job: Any) -> bool:
        add = self.adds.get((read.key, json_of(job)))
        return add is None or add.invoke > read.response


def _count(read: Operation, job: Any) -> int:
    return json_of_each(read.result or ()).count(json_of(job))
