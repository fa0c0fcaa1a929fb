"""Generates the directory of a long run on etcd, as it is before the analysis.

The events, the log lines and their proportions follow a real run of the `session` workload with partitions and clock
skew. Each scenario takes the leader away and skews a clock, another node is elected, and an audit follows the heal.
Requests to the old leader time out meanwhile, and each timeout is logged.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
import numpy as np

from splitbrain.archive.store import create_run
from splitbrain.harness.faults.catalogue import list_facts
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.verdicts.fault_facts import FAULTS_FILE, encode_facts

NODES = ("n1", "n2", "n3")
CLIENTS = 10
LASTING_SESSIONS = 4
"""So many clients keep their session after an indeterminate write."""
OPERATIONS_PER_S = 91
EVENT_GAP_NS = 1_000_000_000 // (2 * OPERATIONS_PER_S)
KEYS = 3
OPERATIONS_PER_KEY = 400
WRITE_SHARE = 0.24
WRITE_ONCE_SHARE = 0.3
FINAL_READ_SHARE = 0.05
FAULT_SHARE = 0.7
"""The part of each scenario in which its faults are active."""
START = datetime(2026, 1, 1, tzinfo=UTC)
TIMEOUT_LINES = (
    {
        "caller": "etcdserver/v3_server.go:920",
        "msg": "waiting for ReadIndex response took too long, retrying",
        "sent-request-id": 5602938417751254318,
        "retry-timeout": "500ms",
    },
    {
        "caller": "etcdserver/util.go:170",
        "msg": "apply request took too long",
        "took": "1.902179734s",
        "expected-duration": "100ms",
        "prefix": "read-only range ",
        "request": 'key:"w704" ',
        "error": "context canceled",
    },
    {
        "caller": "traceutil/trace.go:171",
        "msg": "trace[1635466123] range",
        "detail": "{range_begin:w704; range_end:; }",
        "duration": "1.902280654s",
        "start": "2026-01-01T22:12:37.182848Z",
        "end": "2026-01-01T22:12:39.085129Z",
        "steps": ["trace[1635466123] 'agreement among raft nodes before linearized reading'  (duration: 1.902187248s)"],
    },
    {
        "caller": "v3rpc/interceptor.go:197",
        "msg": "request stats",
        "start time": "2026-01-01T22:12:37.182841Z",
        "time spent": "1.902328783s",
        "remote": "172.18.0.2:56400",
        "response type": "/etcdserverpb.KV/Range",
        "request content": 'key:"w704" ',
    },
)


def generate_run(store: Path, operations: int, faults: int, kinds: list[str], *, has_stale_reads: bool) -> Path:
    """Write a run with about this many operations into a store, and return its directory.

    Args:
        kinds: The fault types that take the leader away, in turn. Every second fault is a clock skew.
    """
    fields = {
        "system": "etcd",
        "on": "docker",
        "seed": 1,
        "nemesis": [*kinds, "clock-skew"],
        "check": ["linearizability", "read-your-writes", "monotonic-reads"],
        "time_limit_s": operations // OPERATIONS_PER_S,
    }
    plan = prepare_test(fields).plan
    run = create_run(store, plan)
    run.write(FAULTS_FILE, encode_facts(list_facts(plan)))
    with ExitStack() as files:
        logs = {}
        for node in NODES:
            (run.path / "nodes" / node).mkdir(parents=True)
            logs[node] = files.enter_context((run.path / "nodes" / node / "server.log").open("wb"))
        history = files.enter_context((run.path / "history.jsonl").open("wb"))
        writer = _RunWriter(history, logs, has_stale_reads=has_stale_reads)
        writer.write_run(operations, faults, kinds)
    phases = [
        {"at": _format_time(0), "event": "history", "clock_ns": 0},
        {"at": _format_time(writer.now_ns), "event": "phase", "name": "tear down"},
    ]
    run.write("log.jsonl", msgspec.json.Encoder().encode_lines(phases))
    return run.path


def _format_time(time_ns: int) -> str:
    return f"{START + timedelta(microseconds=time_ns // 1000):%Y-%m-%dT%H:%M:%S.%f}Z"


class _RunWriter:
    """Plays the cluster, the clients and the nemesis."""

    def __init__(self, history: BinaryIO, logs: Mapping[str, BinaryIO], *, has_stale_reads: bool) -> None:
        self.history = history
        self.logs = logs
        self.has_stale_reads = has_stale_reads
        self.random = np.random.default_rng(1)
        self.now_ns = 0
        self.event_count = 0
        self.operation_count = 0
        self.fault_count = 0
        self.revision = 1
        self.processes = list(range(CLIENTS))
        self.leaders: list[str] = []
        self.offsets_ms = dict.fromkeys(NODES, 0)
        self.registers: dict[str, tuple[int, int]] = {}  # the value and its revision
        self.write_once_key = "w0"

    def write_run(self, operations: int, faults: int, kinds: list[str]) -> None:
        self.history.write(b'{"splitbrain":1,"model":"register","workload":"session","plan":"generated"}\n')
        self._elect(NODES[0])
        self._send(20 * CLIENTS)
        scenario_count = (faults + 1) // 2
        for number in range(scenario_count):
            remaining = operations * (1 - FINAL_READ_SHARE) - self.operation_count
            has_skew = self.fault_count + 2 <= faults
            self._write_scenario(kinds[number % len(kinds)], remaining / (scenario_count - number), has_skew=has_skew)
        self._audit(is_final=True)
        self._observe("final-reads", None)
        for key in self.registers:
            for node in NODES if key.startswith("k") else NODES[:1]:
                self._complete(self._invoke(0, "read", key, node), down="")
        for probe in ("runs", "reads", "writes"):
            for node in NODES:
                self._observe("probe", {"probe": probe, "node": node, "ending": "passed", "waited_s": 4.0})
        recovery = {"name": "recovery", "seconds": 15, "kind": "estimate"}
        self._observe(
            "end", {"exits": [], "recovery": recovery, "leaders": self.leaders, "events": self.event_count + 1}
        )

    def _write_scenario(self, kind: str, operations: float, *, has_skew: bool) -> None:
        old = self.leaders[-1]
        others = [node for node in NODES if node != old]
        fault = self._describe_fault(kind, old, f"{old} | {' '.join(others)}" if kind == "partition" else old)
        self._record_fault("start", fault)
        if has_skew:
            skewed = NODES[self.random.integers(len(NODES))]
            offset_ms = int(self.random.integers(-12_000, 12_000))
            skew = self._describe_fault("clock-skew", skewed, f"{skewed} {offset_ms:+} ms")
            self._record_fault("start", skew | self._set_clock(skewed, offset_ms))
        self._elect(others[self.random.integers(len(others))])
        self._send(operations * FAULT_SHARE, down=old)
        self._record_fault("stop", fault | {"reached": True})
        if has_skew:
            self._record_fault("stop", skew | self._set_clock(skewed, 0))
        if self.has_stale_reads:
            key = self._choose_key()
            stale = self.registers.get(key, (None, 0))
            self._complete(self._invoke(0, "write", key, self.leaders[-1]), down="")
            self._record(
                self._invoke(0, "read", key, old) | {"type": "ok", "value": stale[0], "version": [1, stale[1]]}
            )
        self._send(operations * (1 - FAULT_SHARE))
        self._audit(is_final=False)

    def _describe_fault(self, kind: str, node: str, detail: str) -> dict[str, Any]:
        self.fault_count += 1
        return {
            "fault": f"{kind}-{self.fault_count}",
            "kind": kind,
            "nodes": [node],
            "detail": detail,
            "proven": True,
            "evidence": "read back from the node",
            "roles": ["leader" if node == self.leaders[-1] else "follower"],
            "phase": "steady",
        }

    def _record_fault(self, verb: str, fault: dict[str, Any]) -> None:
        invocation = {"process": "nemesis", "f": f"{verb}-{fault['kind']}", "value": {}}
        self._record(invocation)
        self._record(invocation | {"type": "ok", "value": fault})

    def _set_clock(self, node: str, offset_ms: int) -> dict[str, Any]:
        before_ms = dict(self.offsets_ms)
        self.offsets_ms[node] = offset_ms
        return {"clocks_ms": {each: [before_ms[each], self.offsets_ms[each]] for each in NODES}}

    def _elect(self, leader: str) -> None:
        self.leaders.append(leader)
        self._observe("claims", {"nodes": [leader], "replaced": []})
        self._observe("leader", {"node": leader, "known_by": "status"})
        for node in NODES:
            role = "leader" if node == leader else "follower"
            for message in ("lost leader b063ce376278837c", *["sent MsgPreVote request"] * 20, f"became {role}"):
                text = f"402ff265b80d4dc1 {message} at term {len(self.leaders)}"
                self._log(node, {"logger": "raft", "caller": "etcdserver/zap_raft.go:77", "msg": text})

    def _audit(self, *, is_final: bool) -> None:
        times = {"began_s": self.now_ns / 1e9 - 1, "ended_s": self.now_ns / 1e9, "waited_s": 0.0}
        self._observe("audit", times | {"state": "agreed", "is_final": is_final, "nodes": NODES, "keys": 200})

    def _send(self, operations: float, down: str = "") -> None:
        """Record batches in which each client has one operation. They take effect in a random order."""
        for _ in range(round(operations / CLIENTS)):
            invocations = []
            for client in range(CLIENTS):
                f = "write" if self.random.random() < WRITE_SHARE else "read"
                key = self._choose_key()
                if self.random.random() < WRITE_ONCE_SHARE:
                    if f == "write":
                        self.write_once_key = f"w{self.operation_count}"
                    key = self.write_once_key
                invocations.append(self._invoke(client, f, key, NODES[self.random.integers(len(NODES))]))
            for client in self.random.permutation(CLIENTS).tolist():
                self._complete(invocations[client], down)

    def _choose_key(self) -> str:
        first = self.operation_count // (KEYS * OPERATIONS_PER_KEY) * KEYS
        return f"k{first + self.random.integers(KEYS)}"

    def _invoke(self, client: int, f: str, key: str, node: str) -> dict[str, Any]:
        self.operation_count += 1
        value = self.operation_count if f == "write" else None
        invocation = {"process": self.processes[client], "f": f, "key": key, "value": value, "node": node}
        if client < LASTING_SESSIONS:
            invocation["session"] = client
        self._record(invocation)
        return invocation

    def _complete(self, invocation: dict[str, Any], down: str) -> None:
        is_write = invocation["f"] == "write"
        if invocation["node"] == down:
            self._record(invocation | {"type": "info" if is_write else "fail", "error": "timeout"})
            if is_write:
                self.processes[invocation["process"] % CLIENTS] += CLIENTS
            for line in TIMEOUT_LINES:
                self._log(down, line)
            return
        if is_write:
            self.revision += 1
            self.registers[invocation["key"]] = (invocation["value"], self.revision)
        value, revision = self.registers.get(invocation["key"], (None, 0))
        self._record(invocation | {"type": "ok", "value": value, "version": [1, revision]})

    def _observe(self, f: str, value: Any) -> None:
        self._record({"process": "nemesis", "type": "info", "f": f, "value": value})

    def _record(self, event: dict[str, Any]) -> None:
        self.now_ns += round(2 * EVENT_GAP_NS * self.random.random())
        self.history.write(msgspec.json.encode({"index": self.event_count, "time": self.now_ns, **event}) + b"\n")
        self.event_count += 1

    def _log(self, node: str, fields: Mapping[str, Any]) -> None:
        self.now_ns += 50_000
        stamp = _format_time(self.now_ns + self.offsets_ms[node] * 1_000_000)
        self.logs[node].write(msgspec.json.encode({"level": "warn", "ts": stamp, **fields}) + b"\n")
