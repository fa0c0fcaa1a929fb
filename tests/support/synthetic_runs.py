"""Synthetic, seeded histories and results for the tests of reports."""

from __future__ import annotations

import dataclasses
import random
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.archive.store import FORMAT, FORMAT_FILE, Run
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.harness.analysis.outcome import decide
from splitbrain.harness.analysis.run_facts import Failure
from splitbrain.harness.health.availability import Availability
from splitbrain.history import Header, History
from splitbrain.history.op import NEMESIS, Op
from splitbrain.plan import Plan
from splitbrain.verdicts.result import Counts, FaultEvidence, Result
from splitbrain.verdicts.verdict import FAILED, Anomaly, Answer, Outcome, Verdict
from tests.support.synthetic_evidence import build_evidence

MS = 1_000_000
SECOND = 1_000_000_000
FIRST_SCRIPT_PROCESS = 900
FAULTS = (
    build_evidence(
        fault="partition-1",
        kind="partition",
        nodes=("n1", "n2"),
        detail="n1 n2 | n3 n4 n5",
        start_ns=4 * SECOND,
        stop_ns=9 * SECOND,
        proven=True,
        evidence=("12 cut links probed, nothing passes (n1→n3, n3→n1…)", "12 links probed, all pass again"),
        sides=(("n1", "n2"), ("n3", "n4", "n5")),
    ),
    build_evidence(
        fault="kill-1",
        kind="kill",
        nodes=("n3",),
        detail="n3",
        start_ns=12 * SECOND,
        stop_ns=14 * SECOND,
        proven=True,
        evidence=("n3 stopped", "n3 running"),
    ),
    build_evidence(
        fault="pause-1",
        kind="pause",
        nodes=("n2",),
        detail="n2",
        start_ns=18 * SECOND,
        stop_ns=None,
        proven=False,
        evidence=("n2 paused",),
    ),
)
TimedEvent = tuple[int, int, Op]
"""An event with its sort key: (time in nanoseconds, rank among events of the same time, event)."""


def busy_history(operations: int, seed: int = 1, processes: int = 24, keys: int = 50, length_s: int = 30) -> History:
    """Many clients on many keys for `length_s` seconds; latencies are long-tailed and grow under faults."""
    rng = random.Random(seed)
    events: list[TimedEvent] = []
    interval_ns = length_s * SECOND // operations
    timeout_share = min(0.002, 12 / operations)
    free_at_ns = dict.fromkeys(range(processes), 0)
    turns = deque(range(processes))
    next_process = processes
    values: dict[int, int] = {}  # by key
    for number in range(operations):
        start_ns = number * interval_ns + rng.randrange(interval_ns or 1)
        for _ in range(len(turns)):  # take the next process that is free; if none is, wait for the last one tried
            process = turns[0]
            turns.rotate(-1)
            if free_at_ns[process] < start_ns:
                break
        start_ns = max(start_ns, free_at_ns[process] + 1)
        key = rng.randrange(keys)
        f = rng.choice(("read", "read", "write", "cas"))
        value = {"read": None, "write": number, "cas": [values.get(key), number]}[f]
        node = f"n{process % 5 + 1}"
        invocation = Op(
            index=0, time=start_ns, process=process, type="invoke", f=f, key=f"k{key}", value=value, node=node
        )

        is_under_fault = any(fault.start_ns <= start_ns < (fault.stop_ns or length_s * SECOND) for fault in FAULTS)
        log_latency_ms = 2.0 if is_under_fault else 1.0
        error_factor = 5 if is_under_fault else 1
        stop_ns = start_ns + int(rng.lognormvariate(log_latency_ms, 0.7) * MS)
        roll = rng.random()
        if roll < timeout_share * error_factor:
            completion = invocation.info("timeout: no answer within 2 s")
            stop_ns = start_ns + 2 * SECOND
            # A new process takes the place of one whose operation is indeterminate.
            turns[turns.index(process)] = next_process
            process = next_process
            next_process += 1
        elif roll < 0.02 * error_factor:
            completion = invocation.fail("not-leader: n2")
        elif f == "read":
            completion = invocation.ok(values.get(key), version=(1, number), node=node)
        else:
            completion = invocation.ok(value, version=(1, number), node=node)
            values[key] = number
        free_at_ns[process] = stop_ns
        events.append((start_ns, number * 2, invocation))
        events.append((stop_ns, number * 2 + 1, msgspec.structs.replace(completion, time=stop_ns)))
    return History(Header(splitbrain=1, model="cas-register"), in_order([*events, *fault_events()]))


def fault_events() -> list[TimedEvent]:
    """Return the nemesis' events for FAULTS. Starting or stopping a fault takes 20 ms."""
    events = []
    for fault in FAULTS:
        value = {
            "fault": fault.fault,
            "kind": fault.kind,
            "nodes": list(fault.nodes),
            "detail": fault.detail,
            "proven": True,
            "evidence": fault.evidence[0],
        }
        start = Op(index=0, time=fault.start_ns, process=NEMESIS, f=f"start-{fault.kind}")
        events += [(fault.start_ns, -2, start), (fault.start_ns + 20 * MS, -1, start.ok(value))]
        if fault.stop_ns is not None:
            stop = Op(index=0, time=fault.stop_ns - 20 * MS, process=NEMESIS, f=f"stop-{fault.kind}")
            healed = stop.ok({**value, "evidence": fault.evidence[1]})
            events += [(fault.stop_ns - 20 * MS, -2, stop), (fault.stop_ns, -1, healed)]
    return [(time_ns, rank, msgspec.structs.replace(op, time=time_ns)) for time_ns, rank, op in events]


def in_order(events: Sequence[TimedEvent]) -> list[Op]:
    """Sort events, and number them."""
    ordered = sorted(events, key=lambda event: event[:2])
    return [msgspec.structs.replace(op, index=index) for index, (_, _, op) in enumerate(ordered)]


STALE = (  # (process, f, value, from ms, to ms, how it ended)
    (4, "write", 5, 41_210, 41_300, "ok"),
    (2, "read", 3, 41_250, 41_275, "ok"),
    (7, "read", 5, 41_240, 41_262, "ok"),
    (9, "write", 8, 41_255, 41_290, "info"),
    (2, "read", 3, 41_310, 41_335, "ok"),
)
"""A small script: process 7 saw the new value, and later process 2 saw the old one again."""


def stale_history(value_of: Any = lambda value: value, key: Any = "k17") -> History:
    events = []
    for number, (process, f, value, start, stop, status) in enumerate(STALE):
        recorded_value = value_of(value)
        argument = None if f == "read" else recorded_value
        invocation = Op(index=0, time=start * MS, process=process, f=f, key=key, value=argument, node="n1")
        completion = (
            invocation.info("timeout") if status == "info" else invocation.ok(recorded_value, version=(2, number))
        )
        events += [
            (start * MS, number * 2, invocation),
            (stop * MS, number * 2 + 1, msgspec.structs.replace(completion, time=stop * MS)),
        ]
    return History(Header(splitbrain=1, model="register"), in_order(events))


def stale_anomaly(history: History, key: Any = "k17", sentence: str = "") -> Anomaly:
    invocations = [op.index for op in history.events if op.type == "invoke"]
    decisive_op = max(invocations)
    return Anomaly(
        name="non-linearizable",
        guarantee="linearizability",
        sentence=sentence or "p2 read 3 after p7 had read 5, although nothing wrote 3 again in between.",
        key=key,
        ops=tuple(invocations),
        decisive_op=decisive_op,
        before="3",
        rule="register-order",
        certificate={"ops": invocations},
    )


def verdicts_of(anomalies: Sequence[Anomaly]) -> tuple[Verdict, ...]:
    if anomalies:
        answer: Answer = "invalid"
        summary = f"{len(anomalies)} of 50 keys is not linearizable."
    else:
        answer = "valid"
        summary = "All 50 keys are linearizable."
    counts = {"anomalies": len(anomalies), "keys": 50}
    linearizability = Verdict("linearizability", answer, summary=summary, anomalies=tuple(anomalies), counts=counts)
    # Tests put anomalies of other checkers into this verdict too.
    info = dataclasses.replace(Linearizability().info, kinds=(*Availability().info.kinds, *Transactions.info.kinds))
    return (
        with_checker_info(linearizability, info),
        about("read-your-writes", "valid", summary="Every session read what it had written.", counts={"sessions": 20}),
        Verdict(
            "statistics",
            "valid",
            "98.1 % of the operations succeeded.",
            measures={"latency_ms_p99": 21.5},
            role="measure",
        ),
    )


def about(guarantee: str, answer: Answer, **fields: Any) -> Verdict:
    """The verdict of a checker that checks one guarantee."""
    return Verdict(guarantee, answer, guarantees={guarantee: answer}, **fields)


def result_of(
    history: History,
    anomalies: Sequence[Anomaly] = (),
    outcome: Outcome | None = None,
    faults: Sequence[FaultEvidence] = FAULTS,
    **more: Any,
) -> Result:
    operations = history.operations
    ok_fail_info = [int((operations.status == status).sum()) for status in range(3)]
    if outcome is None:
        outcome = "violation" if anomalies else "valid"
    defaults: dict[str, Any] = {
        "outcome": outcome,
        "headline": "Linearizability was violated." if anomalies else "Linearizability and read-your-writes held.",
        "title": "leader-follower / register on sim",
        "counts": Counts(len(operations), *ok_fail_info),
        "verdicts": verdicts_of(anomalies),
        "plan": msgspec.to_builtins(Plan(seed=8842, nemesis=("partition", "kill", "pause"))),
        "duration_ns": max((op.time or 0 for op in history.events[-1:]), default=0),
        "repeat": "splitbrain run --nemesis partition,kill,pause --replication async --seed 8842",
        "faults": tuple(faults),
    }
    result = Result(**{**defaults, **more})
    failure = Failure(result.outcome, result.reason) if result.outcome in FAILED else None
    why_untested = "Too little evidence." if result.outcome == "untested" else ""
    rows = decide(result.verdicts, result.findings, failure, why_untested=why_untested).guarantees
    return msgspec.structs.replace(result, guarantees=rows)


def write_run(directory: Path, history: History, result: Result) -> Run:
    """A run directory with plan, history and verdict, as a run leaves it."""
    run = Run(directory)
    run.write(FORMAT_FILE, str(FORMAT).encode())
    run.write("plan.json", msgspec.json.encode(result.plan))
    lines = [msgspec.json.encode(history.header), *(msgspec.json.encode(op) for op in history.events)]
    run.write("history.jsonl", b"\n".join(lines) + b"\n")
    run.write("verdict.json", result.to_json())
    return run


def spliced(history: History, script: History, at_ns: int) -> tuple[History, list[int]]:
    """Insert `script` at `at_ns`, with new processes. Returns the history and the invocation indices of `script`."""
    shift_ns = at_ns - (script.events[0].time or 0)
    events = [(op.time or 0, rank, op) for rank, op in enumerate(history.events)]
    for op in script.events:
        time_ns = (op.time or 0) + shift_ns
        moved = msgspec.structs.replace(op, time=time_ns, process=FIRST_SCRIPT_PROCESS + int(op.process))
        events.append((time_ns, len(events), moved))
    ordered = in_order(events)
    counterexample_events = [op for op in ordered if isinstance(op.process, int) and op.process >= FIRST_SCRIPT_PROCESS]
    invocations = [op.index for op in counterexample_events if op.type == "invoke"]
    return History(history.header, ordered), invocations
