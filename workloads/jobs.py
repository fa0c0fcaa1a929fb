"""Submits background jobs with `add`, and lists the finished ones with `read`. Every accepted job must be done.

After the faults, it submits one more job, and waits for as long as jobs are being done. `checkers/datatypes/jobs.py`
explains how a fresh job then tells lost jobs from stuck ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from splitbrain.base.errors import PlanError
from splitbrain.checkers.datatypes.jobs import FRESH, Backlog, Jobs
from splitbrain.generator import Context, Generator, Pending, phases
from splitbrain.generator.lift import apply_event, next_op
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.verdicts.hierarchy import EXACTLY_ONCE
from splitbrain.workloads import messages
from splitbrain.workloads.convergence import CONVERGE_S, PROGRESS_S_MAX
from splitbrain.workloads.keys import RotatingKeys, list_reads
from splitbrain.workloads.objects import ObjectOps
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import read_from_every_node

REDELIVERY_TIME: Final = Option(
    "redelivery_time",
    0.0,
    "the longest time until the job of a dead worker is redelivered and finished; must be set",
    minimum=0,
    maximum=3600,
    metavar="TIME",
)
READ_FRACTION: Final = 0.2
KEYS: Final = 2
OPS_PER_KEY: Final = 50
POLL_NS: Final = 500_000_000
PAUSE_NS_MAX: Final = 60_000_000_000
"""A campaign takes a run that is silent for minutes to be hung."""
LAST: Final = "last0"
"""The key of the job that follows the faults. Without it, a queue with no backlog could be stuck unnoticed."""


@dataclass(frozen=True, slots=True)
class AwaitJobs:
    """Generator of rounds of final operations, until every job is done, stuck or lost.

    Attributes:
        current, due_ns: The operations of this round, and when it begins.
        submit_until_ns: Until when it tries to submit a job for `LAST`; 0 once one is accepted.
        last_reads: Those of a last round, after the redelivery time, which shows jobs that were done again.
    """

    plan: Plan
    backlog: Backlog
    current: Generator
    next_job: int
    submit_until_ns: int
    end_ns: int
    last_reads: Sequence[Op]
    due_ns: int = 0

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        if ctx.time_ns < self.due_ns:
            return Pending(self.due_ns), self
        step = next_op(self.current, ctx)
        if step is not None:
            return step[0], replace(self, current=step[1])
        next_round = self._plan_round(ctx.time_ns)
        return None if next_round is None else replace(next_round, next_job=self.next_job + 1).op(ctx)

    def update(self, ctx: Context, event: Op) -> Generator:
        after = replace(self, current=apply_event(self.current, ctx, event), backlog=self.backlog.observe(event))
        return replace(after, submit_until_ns=0) if event.type == "ok" and event.key == LAST else after

    def _plan_round(self, now_ns: int) -> AwaitJobs | None:
        backlog = self.backlog
        if now_ns < self.submit_until_ns:
            return replace(self, current=phases(Op(f="add", key=LAST, value=self.next_job)), due_ns=now_ns + POLL_NS)
        if not backlog.missing and self.last_reads:
            current = read_from_every_node(self.plan, self.last_reads)
            due_ns = backlog.progress_ns + round(backlog.redelivery_s * 1e9)
            if due_ns > now_ns + PAUSE_NS_MAX:
                return replace(self, current=current, due_ns=now_ns + PAUSE_NS_MAX)
            return replace(self, current=current, due_ns=due_ns, last_reads=())
        is_decided = backlog.classify(self.due_ns) != "late"  # no read of the past round began before `due_ns`
        if not backlog.missing or is_decided or now_ns >= self.end_ns:
            return None
        keys = sorted(
            {key for key, _ in backlog.missing | backlog.indeterminate} | ({FRESH} if backlog.fresh else set())
        )
        current = read_from_every_node(self.plan, [Op(f="read", key=key) for key in keys])
        if backlog.needs_fresh_job(now_ns):
            if now_ns >= backlog.progress_ns + (backlog.redelivery_s + backlog.stuck_s) * 1e9:
                return None  # the service accepts no job, which the probe of writes reports
            current = phases(Op(f="add", key=FRESH, value=self.next_job), current)
        return replace(self, current=current, due_ns=now_ns + POLL_NS)


class JobsWorkload(Workload):
    """Submits jobs to a queue whose workers belong to the system under test."""

    name = "jobs"
    summary = "background jobs and lists of the finished ones; checked for lost, stuck or duplicated jobs"
    operations = frozenset({"add", "read"})
    options = (REDELIVERY_TIME,)
    examples = messages.SET
    allows_further_writes = True
    has_sessions = False  # a read shows a job only once it has finished

    def check_plan(self, plan: Plan) -> None:
        if not plan.options.get(REDELIVERY_TIME.name):
            raise PlanError(
                "The jobs workload needs --redelivery-time: how long your queue may take to redeliver and finish"
                " the job of a dead worker. Until then, a job is late and not lost."
            )

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="set", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        return ObjectOps(keys=RotatingKeys.of(KEYS, OPS_PER_KEY), change="add", read="read", reads=READ_FRACTION)

    def limit_waiting_s(self, plan: Plan) -> float:
        [checker] = self.checkers(plan)
        return PROGRESS_S_MAX + 2 * checker.redelivery_s + checker.stuck_s

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        [checker] = self.checkers(plan)
        backlog = checker.begin_backlog(events)
        last_job = 1 + sum(op.type == "invoke" and op.f == "add" for op in events)
        reads = list_reads(events, ("add",))
        return AwaitJobs(
            plan=plan,
            backlog=backlog,
            current=phases(Op(f="add", key=LAST, value=last_job), read_from_every_node(plan, reads)),
            next_job=last_job + 1,
            submit_until_ns=backlog.progress_ns + round(checker.stuck_s * 1e9),
            end_ns=backlog.progress_ns + round(self.limit_waiting_s(plan) * 1e9),
            last_reads=reads if checker.at_most_once else (),
        )

    def checkers(self, plan: Plan) -> Sequence[Jobs]:
        redelivery_s = float(plan.options.get(REDELIVERY_TIME.name, 0))
        limit_s = float(plan.options.get("recovery_limit") or 0)
        at_most_once = EXACTLY_ONCE in plan.check
        return (Jobs(redelivery_s, limit_s or CONVERGE_S, at_most_once, is_limit_declared=bool(limit_s)),)


WORKLOAD = JobsWorkload()
