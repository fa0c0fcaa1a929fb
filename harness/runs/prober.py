"""Sends the requests of the probes `reads` and `writes`, and collects them for the history.

A probe repeats a request that succeeded in the workload. A write gets a new value, and a key that nobody else is
using, so a healthy system has no reason to reject it.

A violation needs evidence that a node has to serve, and a pass needs evidence that it need not:

    in the baseline                                                the node is
    it served concurrently with others, and no node has a role     required: an outage can be a violation
    it only failed, and it never served later: a witness           not probed
    some only failed, and none ever served concurrently: leaders   not probed
    otherwise                                                      assumed: an outage makes the run untested

If no node is required, the CLUSTER is. A probe of it tries one node after another.
"""

from __future__ import annotations

import asyncio
import dataclasses
from bisect import insort
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Sequence
from itertools import count
from typing import Final

from msgspec.structs import replace

from splitbrain.base.blocking_calls import call_detached
from splitbrain.formats.recorder import redact_error
from splitbrain.harness.health import outages
from splitbrain.harness.health.recorded_run import LEADER_READS
from splitbrain.harness.health.traffic import Attempt, Traffic, group_by_key
from splitbrain.harness.runs.controls import Controls
from splitbrain.history.functions import FUNCTIONS, READING_MICRO_OPS, Access, is_served
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason
from splitbrain.observations.servers import CLUSTER, Sample, Series

FIRST_KEY: Final = 2_000_000_000
"""Keys look like those of the workload, in case a client parses them."""
USES_MAX: Final = 20
"""How often a key is written, so that no collection fills up and no account runs dry."""
CONDITIONAL: Final = ("cas", "delete", "remove")
REJECTIONS_MIN: Final = 5
"""Fewer failures in the baseline may be chance, and show no role."""
ASSUMED_RATE: Final = 0.5
IN_FLIGHT_MAX: Final = 8
"""How many probes of one series are sent within the timeout of an operation, if none gets a response."""


class Prober:
    """The probes of one run.

    Attributes:
        series: Every series that was begun.
        undone_at: The nodes at which the function that reverts a probe, such as `release`, has been served.
    """

    def __init__(self, run: Controls) -> None:
        self.series: list[Series] = []
        self._values = count(1_000_000_000)
        self.undone_at = set[str]()
        self._run = run
        self._nodes = list(run.cluster.client_facing_nodes)  # the one that served last comes first
        self._key_numbers = count(FIRST_KEY)
        self._free_keys = deque([self._name_key()])
        self._has_written = False  # to a key of our own
        self._uses = Counter[str]()
        self._baselines: dict[tuple[Access, str], list[Attempt]] = defaultdict(list)

    def reset(self, first_value: int) -> None:
        """Continue with unused keys, and with values from this number on. A server may reject duplicates."""
        self._values = count(first_value)
        self._free_keys = deque([self._name_key()])
        self.undone_at = set[str]()

    def can_send(self, access: Access) -> bool:
        """Whether there is a way to probe the reads, or the writes."""
        if self._run.is_driven:
            return access in self._run.probe_callbacks
        return access == "reads" or self._run.test.workload.allows_further_writes

    async def sees_empty_key(self, read: Op | None) -> bool:
        """Whether a read like this one finds nothing under an unused key. A client may ignore keys."""
        if read is None or read.f != "read" or read.value is not None:
            return False
        read = Op(f=read.f, key=self._free_keys[0])
        completions = await asyncio.gather(*(self._run.clients.unrecorded.send(node, read) for node in self._nodes))
        values = [completion.value for completion in completions if completion.type == "ok"]
        return bool(values) and not any(values)

    async def extend_baseline(
        self, access: Access, example: Op, node: str, is_before_faults: Callable[[], bool]
    ) -> None:
        """Send one probe. It belongs to the baseline if it also ends before the first fault."""
        attempt = await self._probe(access, example, node)
        if is_before_faults():
            self._baselines[access, example.f].append(attempt)

    def list_targets(self, traffic: Traffic, all_traffic: Sequence[Traffic]) -> list[str]:
        """List the required and the assumed nodes of a function."""
        test = self._run.test
        baseline = [each for one in all_traffic if one.access == traffic.access for each in self._pool(one).baseline]
        failures = Counter(each.node for each in baseline if not each.sample.is_served)
        traffic = self._pool(traffic)
        nodes = list(self._run.cluster.client_facing_nodes)
        if traffic.is_shared:
            serving = _find_serving([*traffic.baseline, *traffic.attempts])
            assumed = [node for node in nodes if node in serving or failures[node] < REJECTIONS_MIN]
        elif test.system.only_leader_answers or test.clients.only_leader_answers or len(nodes) == 1:
            assumed = []
        elif test.system.lifecycle.recovery.kind == "set":
            assumed = nodes if _count_rejections(baseline) < REJECTIONS_MIN else []
        else:  # no probes have extended the baseline, and no limit is claimed
            assumed = nodes if len(_find_serving(traffic.baseline)) > 1 and not failures else []
        return list(dict.fromkeys([*self._list_required(traffic), *(assumed if traffic.periods else ())]))

    def _list_required(self, traffic: Traffic) -> list[str]:
        """List the nodes that must serve again. A node that rejected requests has a role, which a failover may move."""
        do_nodes_differ = self._serves_at_leader(traffic.access) or _count_rejections(traffic.baseline)
        return [node for node in traffic.serving_nodes if node in self._nodes and not do_nodes_differ] or [CLUSTER]

    def _serves_at_leader(self, access: Access) -> bool:
        test = self._run.test
        reads_replicas = access == "reads" and test.plan.options.get("read") not in (None, *LEADER_READS)
        return (test.system.only_leader_answers or test.clients.only_leader_answers) and not reads_replicas

    def begin_series(self, traffic: Traffic, node: str, *, key: str = "", interval_s: float = 0.0) -> Series:
        """Return an empty series. With `interval_s`, it is one that monitors a limit."""
        own = dataclasses.replace(traffic, baseline=self._baselines[traffic.access, traffic.f])
        pooled = self._pool(traffic)
        is_assumed = node not in (CLUSTER, *self._list_required(pooled))
        if key and node != CLUSTER:  # it may never have held that key
            is_assumed |= node not in _find_serving(group_by_key(traffic.attempts).get(key, []))
        expected = max(pooled.estimate_rate(node), own.estimate_rate(node) if own.baseline else 0.0)
        expected = max(outages.cap_rate(expected, own.select_baseline(each)) for each in self._resolve(node))
        series = Series(
            access=traffic.access,
            f=traffic.f,
            node=node,
            key=key,
            expected=max(expected, ASSUMED_RATE) if is_assumed else expected,
            is_assumed=is_assumed,
            spacing_s=max(interval_s, self._choose_patience_s(traffic)) if interval_s else 0.0,
            samples=[],
        )
        self.series.append(series)
        return series

    async def extend(
        self, series: Series, traffic: Traffic, example: Op, interval_s: float, is_due: Callable[[], bool]
    ) -> None:
        """Send a probe every `interval_s` while `is_due()`. Probes overlap only if a response is overdue."""
        is_workload_served = all(sample.is_served for sample in traffic.series.samples[-USES_MAX:])
        if series.access == "reads" and not series.key:  # a node may hold only some of the keys
            served = (each for each in reversed(traffic.attempts) if each.node == series.node and each.sample.is_served)
            example = next((each.invocation for each in served), example)
        may_reuse_key = series.access == "writes" and is_workload_served and not (series.spacing_s or series.key)

        async def probe() -> None:
            attempt = await self._probe(series.access, example, series.node, keeps_key=bool(series.key))
            if may_reuse_key and not self._has_written:
                # The service may accept only the workload's keys. Its final reads are over, so try one of those.
                control = await self._probe(series.access, example, series.node, keeps_key=True)
                attempt = control if control.completion.type == "ok" else attempt
            insort(series.samples, attempt.sample)

        patience_s = self._choose_patience_s(traffic)
        async with asyncio.TaskGroup() as probes:
            while is_due():
                next_s = self._run.now_s() + interval_s
                await asyncio.wait([probes.create_task(probe())], timeout=patience_s)
                await asyncio.sleep(next_s - self._run.now_s())

    def _pool(self, traffic: Traffic) -> Traffic:
        attempts = [*traffic.baseline, *self._baselines[traffic.access, traffic.f]]
        return dataclasses.replace(traffic, baseline=sorted(attempts, key=lambda attempt: attempt.sample.sent_s))

    def _choose_patience_s(self, traffic: Traffic) -> float:
        """Return how long a probe may hold up the next. Overlapping requests must not overload a slow service."""
        samples = [attempt.sample for attempt in self._pool(traffic).baseline or traffic.attempts]
        latency_s = max((each.latency_s for each in samples if each.is_served), default=0.0)
        return max(self._run.test.plan.op_timeout_s / IN_FLIGHT_MAX, 2 * latency_s)

    def _resolve(self, target: str) -> Sequence[str]:
        return [target] if target != CLUSTER else list(self._nodes)

    def _name_key(self) -> str:
        return f"k{next(self._key_numbers)}"

    async def _probe(self, access: Access, example: Op, target: str, *, keeps_key: bool = False) -> Attempt:
        run = self._run
        sent_s = run.now_s()
        # With one key to spare, the keys move between the nodes. That shows whether they are replicas or shards.
        key = self._free_keys.popleft()
        if not self._free_keys:
            self._free_keys.append(self._name_key())
        failures = []
        for node in self._resolve(target):
            op = Op(time=run.recorder.elapsed_ns(), f=example.f, key=example.key, value=example.value)
            if access == "writes":
                op = self._renew(op if keeps_key else _move(op, key))
                self._uses[key] += 1
            completion = await (self._call_back(access, op, node) if run.is_driven else self._send(op, node))
            completion = replace(completion, node=node)
            # On a key of our own, the data cannot explain the rejection of an unconditional write.
            may_be_rejected = keeps_key or is_conditional(example)
            if served := completion.type == "ok" or (may_be_rejected and is_served(completion)):
                self._has_written |= access == "writes" and not keeps_key
                run.servers.note_served(node)
                self._nodes.remove(node)
                self._nodes.insert(0, node)
                break
            failures.append(completion)
        else:
            completion = next((each for each in failures if each.reason in outages.NO_EVIDENCE), failures[0])
        if self._uses[key] < USES_MAX:
            self._free_keys.append(key)
        error = "" if served else redact_error(completion.error or "")
        return Attempt(Sample(round(sent_s, 3), round(run.now_s(), 3), served, error), op, completion)

    def _renew(self, write: Op) -> Op:
        """Give a write new values."""
        if write.f == "txn":
            steps = [[f, key, next(self._values) if isinstance(value, int) else value] for f, key, value in write.value]
            return replace(write, value=steps)
        is_number = FUNCTIONS[write.f].stores_argument and isinstance(write.value, int)
        return replace(write, value=next(self._values)) if is_number else write

    async def _send(self, op: Op, node: str) -> Op:
        clients = self._run.clients.unrecorded
        if op.f == "cas":  # with its old value it would mismatch, which even a read-only node can report
            read = await clients.send(node, Op(f="read", key=op.key))
            if read.type == "ok" and read.value is None:
                read = await clients.send(node, Op(f="write", key=op.key, value=next(self._values)))
            if read.type == "ok" and isinstance(read.value, int):
                op = replace(op, value=[read.value, next(self._values)])
        last = completion = await clients.send(node, op)
        if undo := FUNCTIONS[op.f].undone_by:
            if completion.type == "ok":
                token = None if FUNCTIONS[undo].reads else completion.value
                last = await clients.send(node, replace(op, f=undo, value=token))
                self.undone_at.update([node, CLUSTER] if is_served(last) else [])
            if last.type != "ok":
                self._uses[op.key] = USES_MAX  # a lock may still be held
        return completion

    async def _call_back(self, access: Access, op: Op, node: str) -> Op:
        try:
            async with asyncio.timeout(self._run.test.plan.op_timeout_s):
                error = await call_detached(self._run.probe_callbacks[access], node)
        except TimeoutError:
            error = Reason.TIMEOUT
        return op.info(error) if error else op.ok()


def _count_rejections(attempts: Sequence[Attempt]) -> int:
    """Count the failures at nodes that served nothing, and the repeated ones on keys that a node never served."""
    requests = [((each.node, str(each.invocation.key)), each.sample) for each in attempts if each.node]
    served = {place for place, sample in requests if sample.is_served}
    failures = Counter(place for place, _ in requests if place not in served)
    serving = _find_serving(attempts)
    return sum(times for (node, _), times in failures.items() if node not in serving or times >= REJECTIONS_MIN)


def _find_serving(attempts: Sequence[Attempt]) -> set[str]:
    return {attempt.node for attempt in attempts if attempt.node and attempt.sample.is_served}


def is_conditional(write: Op) -> bool:
    """Whether its effect depends on the stored data. Writing null is a deletion."""
    return write.f in CONDITIONAL or (write.f == "write" and write.value is None)


def _move(write: Op, key: str) -> Op:
    """Return the smallest write of this kind to another key."""
    if write.f == "txn":
        return replace(write, value=[[f, key, 0] for f, _, _ in write.value if f not in READING_MICRO_OPS][:1])
    return replace(write, key=key, value=write.value | {"amount": 1} if write.f == "transfer" else write.value)
