"""Plays the steps of a scenario as the main phase of a run. The controller does all other phases as usual.

Each client is one process, until one of its operations ends as unknown. An unexpected outcome doesn't stop the
scenario, because later steps often explain it.

Limits: `elect` and `when NODE is elected` poll for the leader every 10 ms, and may miss one that leads for less time.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from splitbrain.harness.base.errors import InfrastructureError, PlanError
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.fault import Evidence
from splitbrain.harness.faults.process import prove_state
from splitbrain.harness.history.answers import AnswerCheck
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.recorder import Recorder
from splitbrain.harness.interfaces.protocols import Client, Clocks, Cluster, Cut, ProcessState
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.runs.interpreter.worker import MAX_ERROR_CHARACTERS
from splitbrain.harness.runs.scenario.language import OPERATIONS, Scenario, ScenarioError, ScenarioStep

FaultRecord = dict[str, Any]
"""A fault as the history records it: {"fault": "kill-1", "kind": "kill", "nodes": ["n1"], "detail": "kill A"}."""

POLL_S: Final = 0.01
PATIENCE_S: Final = 30.0
"""How long a step waits for a leader or another event."""
FAULT_KINDS: Final = {
    "cut": "partition",
    "cut off": "partition",
    "heal": "partition",
    "kill": "kill",
    "power off": "power",
    "start": "kill",
    "pause": "pause",
    "resume": "pause",
    "clock": "clock",
    "reset clock": "clock",
}
"""For each step that injects or lifts a fault: the kind of that fault."""
LIFTING_STEPS: Final = {
    "kill": "start",
    "power": "start",
    "pause": "resume",
    "partition": "heal",
    "clock": "reset clock",
}
"""For each kind of fault: the step that lifts it. Only `Player.heal` uses "reset clock"; a scenario cannot."""
STATES: Final[dict[str, ProcessState]] = {
    "kill": "stopped",
    "power off": "stopped",
    "pause": "paused",
    "start": "running",
    "resume": "running",
}
"""The state of a server that proves each step."""
CLOCK_TOLERANCE_NS: Final = 50_000_000
OUTCOMES: Final = {"ok": "done", "fail": "refused", "info": "unknown"}


class _Stopped(Exception):  # noqa: N818 - nothing went wrong
    """The user has ended the main phase."""


class _CutProbe(NamedTuple):
    """The links of one partition, and the task that probes them while they are cut."""

    links: set[Cut]
    task: asyncio.Task[list[bool]]


@dataclass
class Playback:
    """What happened at the steps of a scenario.

    Attributes:
        steps: When each step began, in nanoseconds, and its text with its outcome.
        surprises: A sentence for each step with an unexpected outcome.
        outcomes: The line number and outcome of each read and write, such as (7, "done").
    """

    steps: list[tuple[int, str]] = field(default_factory=list)
    surprises: list[str] = field(default_factory=list)
    outcomes: list[tuple[int, str]] = field(default_factory=list)


def find_scenario_needs(scenario: Scenario) -> frozenset[str]:
    """Return what the faults of a scenario need, for `Environment.needs`."""
    needs: set[str] = set()
    for step in scenario.steps:
        if step.kind in FAULT_KINDS:
            needs.update(find_fault(FAULT_KINDS[step.kind]).needs)
    return frozenset(needs)


@dataclass
class Player:
    """Plays one scenario on one cluster.

    Attributes:
        open_client: Called with a home node and a process; returns a new client.
        answers: Turns malformed answers into `info`.
        processes: How many process numbers the clients have used.
    """

    scenario: Scenario
    system: System
    cluster: Cluster
    recorder: Recorder
    open_client: Callable[[str, int], Client]
    answers: AnswerCheck
    playback: Playback
    processes: int = 0

    _clients: dict[str, tuple[int, Client]] = field(default_factory=dict)  # name → (current process, its client)
    _opened_clients: list[Client] = field(default_factory=list)
    _client_locks: dict[str, asyncio.Lock] = field(default_factory=dict)  # a client sends one operation at a time
    _background_tasks: list[asyncio.Task[None]] = field(default_factory=list)  # the steps with `meanwhile`
    _acknowledged: Counter[str] = field(default_factory=Counter)  # node → successful operations

    _aliases: dict[str, str] = field(default_factory=dict)  # alias → node
    _last_leader: str | None = None

    _active_faults: list[FaultRecord] = field(default_factory=list)
    _fault_count: int = 0
    _cuts: set[Cut] = field(default_factory=set)  # of all active partitions
    _probes: dict[str, _CutProbe] = field(default_factory=dict)  # by the fault's name
    _original_offsets_ns: dict[str, int] = field(default_factory=dict)  # node → its clock before the first change

    def longest_s(self) -> float:
        """Return how long the steps can take: each may wait for an event, and then for a leader or an answer."""
        steps = self.scenario.steps
        waits_s = sum(int(step.words["amount"]) / 1000 for step in steps if step.kind == "wait")
        return waits_s + len(steps) * (2 * PATIENCE_S + self.scenario.timeout_s)

    async def play(self, stop: asyncio.Event) -> None:
        """Run the steps, until `stop` is set. Then close the clients."""
        self._stop = stop
        self._last_leader = await self.system.leader(self.cluster)
        try:
            with suppress(_Stopped):
                for step in self.scenario.steps:
                    self._raise_if_stopped()
                    await self._run_step(step)
            await self._join()
        except BaseException:
            for probe in self._probes.values():  # nothing will heal the cuts
                probe.task.cancel()
            raise
        finally:
            for task in self._background_tasks:
                task.cancel()
            for client in self._opened_clients:
                await client.close()

    async def heal(self) -> None:
        """Lift the faults that the scenario has left active. Nodes come back first, so that the rest can reach them."""
        for kind, lifting_step in LIFTING_STEPS.items():
            nodes = sorted({fault["nodes"][0] for fault in self._active_faults if fault["kind"] == kind})
            if kind != "partition":
                for node in nodes:
                    step = ScenarioStep(kind=lifting_step, words={"node": node}, line=0, text=lifting_step)
                    await self._run_fault(step)
            elif nodes:  # one step heals all partitions
                await self._run_fault(ScenarioStep(kind=lifting_step, words={}, line=0, text=lifting_step))

    def _raise_if_stopped(self) -> None:
        if self._stop.is_set():
            raise _Stopped

    async def _run_step(self, step: ScenarioStep) -> None:
        if step.when is not None:
            node_name, event = step.when
            await self._wait_for_event(node_name, event)
        if step.kind in OPERATIONS:
            task = asyncio.create_task(self._run_operation(step))
            if step.meanwhile:
                self._background_tasks.append(task)
            else:
                await task
            return
        begun_ns = self.recorder.elapsed_ns()
        await self._act(step)
        if step.kind != "expect":
            self.playback.steps.append((begun_ns, step.text))

    async def _act(self, step: ScenarioStep) -> None:
        words = step.words
        match step.kind:
            case "call":
                self._aliases[words["name"]] = await self._choose_node(words["whom"])
            case "wait":
                with suppress(TimeoutError):
                    async with asyncio.timeout(int(words["amount"]) / 1000):
                        await self._stop.wait()
            case "elect":
                await self._wait_until(self._has_new_leader, "a new leader")
            case "join":
                await self._join()
            case "expect":
                pass
            case _:
                await self._run_fault(step)

    # ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────

    async def _run_operation(self, step: ScenarioStep) -> None:
        """Send a read or a write. If the client still waits for an answer, after `meanwhile`, wait for that first."""
        async with self._client_locks.setdefault(step.words["client"], asyncio.Lock()):
            await self._send(step)

    async def _send(self, step: ScenarioStep) -> None:
        words = step.words
        node = self._resolve_node(words["node"]) if "node" in words else None
        process, client = self._find_or_open_client(words["client"], node)
        value = _parse_value(words["value"]) if "value" in words else None
        call = self.recorder.record(Op(process=process, f=step.kind, key=words["key"], value=value, node=node))
        completion = await self._invoke(client, call)
        completion = self.answers.sanitize(call, completion)
        self.recorder.record(completion)
        if completion.type == "info":
            del self._clients[words["client"]]  # its operation may still happen, so a new process takes its place
        if completion.type == "ok" and completion.node is not None:
            self._acknowledged[completion.node] += 1
        self._note_outcome(step, call, completion)

    def _note_outcome(self, step: ScenarioStep, call: Op, completion: Op) -> None:
        """Add an operation to the playback, and a surprise if its outcome is not the expected one."""
        outcome = _format_outcome(completion)
        self.playback.outcomes.append((step.line, outcome))

        request = step.text.partition("->")[0].strip()
        text = f"{request:<46} -> {outcome}"
        if completion.node:
            text += f" (says {self._find_alias(completion.node)})"
        self.playback.steps.append((call.time or 0, text))

        if step.expected is not None and outcome != step.expected:
            surprise = f"line {step.line}: {step.text!r} came out as {outcome}"
            if completion.error:
                surprise += f" ({completion.error})"
            self.playback.surprises.append(surprise)

    async def _invoke(self, client: Client, call: Op) -> Op:
        try:
            async with asyncio.timeout(self.scenario.timeout_s):
                return await client.invoke(call)
        except TimeoutError:
            return call.info("timeout")
        except Exception as error:  # a client library may raise anything when a node is down
            return call.info(f"{type(error).__name__}: {error}"[:MAX_ERROR_CHARACTERS])

    def _find_or_open_client(self, name: str, node: str | None) -> tuple[int, Client]:
        if name not in self._clients:
            client = self.open_client(node or self.cluster.nodes[0], self.processes)
            self._clients[name] = (self.processes, client)
            self._opened_clients.append(client)
            self.processes += 1
        return self._clients[name]

    async def _join(self) -> None:
        tasks = self._background_tasks
        self._background_tasks = []
        await asyncio.gather(*tasks)

    # ── names, and waiting ───────────────────────────────────────────────────────────────────────────────────────────

    def _resolve_node(self, name: str) -> str:
        node = self._aliases.get(name, name)
        if node not in self.cluster.nodes:
            raise ScenarioError(f"There is no node {name!r}; the nodes are {', '.join(self.cluster.nodes)}.")
        return node

    def _find_alias(self, node: str) -> str:
        """Return the node's first alias, or its name if it has none."""
        for alias, aliased_node in self._aliases.items():
            if aliased_node == node:
                return alias
        return node

    async def _choose_node(self, description: str) -> str:
        """Return the node that a `call` step describes."""
        if description == "the leader":
            await self._wait_until(self._has_leader, "a leader")
            leader = await self.system.leader(self.cluster)
            self._last_leader = leader or self._last_leader
            assert self._last_leader is not None
            return self._last_leader
        leader = await self.system.leader(self.cluster)
        taken = {*self._aliases.values(), leader}
        if description in ("a follower", "another follower"):
            unnamed = [node for node in self.cluster.nodes if node not in taken]
            if not unnamed:
                raise ScenarioError("Every follower already has an alias; use more nodes.")
            return unnamed[0]
        return self._resolve_node(description)

    async def _has_leader(self) -> bool:
        return await self.system.leader(self.cluster) is not None

    async def _has_new_leader(self) -> bool:
        leader = await self.system.leader(self.cluster)
        if leader is None or leader == self._last_leader:
            return False
        self._last_leader = leader
        return True

    async def _wait_for_event(self, name: str, event: str) -> None:
        node = self._resolve_node(name)
        acknowledged_before = self._acknowledged[node]

        async def leads() -> bool:
            return await self.system.leader(self.cluster) == node

        async def has_acknowledged() -> bool:
            return self._acknowledged[node] > acknowledged_before

        if event == "is elected":
            await self._wait_until(leads, f"{name} to be elected")
        else:
            await self._wait_until(has_acknowledged, f"{name} to acknowledge an operation")

    async def _wait_until(self, condition: Callable[[], Awaitable[bool]], goal: str) -> None:
        loop = asyncio.get_running_loop()
        end_s = loop.time() + PATIENCE_S
        while not await condition():
            self._raise_if_stopped()
            if loop.time() > end_s:
                raise InfrastructureError(f"The scenario timed out after {PATIENCE_S:g} s while waiting for {goal}.")
            await asyncio.sleep(POLL_S)

    # ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _run_fault(self, step: ScenarioStep) -> None:
        """Inject or lift a fault, and record that in the history."""
        node = self._resolve_node(step.words["node"]) if "node" in step.words else ""
        kind = FAULT_KINDS[step.kind]
        is_lifting = step.kind in LIFTING_STEPS.values()
        if is_lifting:
            faults = self._remove_active_faults(step, node)
            lifted_kind = faults[0]["kind"] if faults else kind
            f = f"stop-{lifted_kind}"
        else:
            faults = [self._add_active_fault(step, node)]
            f = f"start-{kind}"

        self.recorder.record(Op(process=NEMESIS, f=f))
        if kind != "partition":
            evidence = await self._apply_fault(step, node)
            values = [{**fault, "proven": evidence.proven, "evidence": evidence.text} for fault in faults]
        elif is_lifting:
            values = await self._heal_links(step, faults)
        else:
            await self._cut_links(step, node, faults[0])
            values = faults  # the evidence comes when the links are healed
        for value in values:
            self.recorder.record(Op(process=NEMESIS, type="ok", f=f, value=value))

    def _add_active_fault(self, step: ScenarioStep, node: str) -> FaultRecord:
        kind = FAULT_KINDS[step.kind]
        self._fault_count += 1
        fault = {"fault": f"{kind}-{self._fault_count}", "kind": kind, "nodes": [node], "detail": step.text}
        self._active_faults.append(fault)
        return fault

    def _remove_active_faults(self, step: ScenarioStep, node: str) -> list[FaultRecord]:
        """Remove and return the faults that this step lifts. `node` is "" if the step applies to all nodes."""
        lifted = []
        remaining = []
        for fault in self._active_faults:
            is_on_node = not node or node in fault["nodes"]
            if is_on_node and LIFTING_STEPS[fault["kind"]] == step.kind:
                lifted.append(fault)
            else:
                remaining.append(fault)
        self._active_faults = remaining
        return lifted

    async def _apply_fault(self, step: ScenarioStep, node: str) -> Evidence:
        """Carry out a step that changes a node's clock, power or process."""
        cluster = self.cluster
        match step.kind:
            case "clock":
                clocks = _require(cluster.clocks, step)
                offset_ns = await clocks.offset_ns(node)
                self._original_offsets_ns.setdefault(node, offset_ns)
                shift_ns = int(step.words["amount"]) * 1_000_000
                return await _set_clock(clocks, node, offset_ns, offset_ns + shift_ns)
            case "reset clock":
                clocks = _require(cluster.clocks, step)
                offset_ns = await clocks.offset_ns(node)
                return await _set_clock(clocks, node, offset_ns, self._original_offsets_ns[node])
            case "power off":
                await _require(cluster.disks, step).power_off(node)
            case _:  # kill, start, pause and resume are methods of `Processes`
                action = getattr(_require(cluster.processes, step), step.kind)
                await action(node)
        return await prove_state(_require(cluster.processes, step), [node], STATES[step.kind])

    async def _cut_links(self, step: ScenarioStep, node: str, fault: FaultRecord) -> None:
        """Cut links. They are probed in the background, because the next step may have to beat a timeout."""
        net = _require(self.cluster.net, step)
        links = self._choose_links(step, node)
        self._cuts |= links
        await net.cut(sorted(self._cuts))
        self._probes[fault["fault"]] = _CutProbe(links=links, task=asyncio.create_task(self._probe(links)))

    def _choose_links(self, step: ScenarioStep, node: str) -> set[Cut]:
        peers = [other for other in self.cluster.nodes if other != node]
        if step.kind == "cut off":
            return {(node, peer) for peer in peers}
        if step.words["other"] != "all":
            peer = self._resolve_node(step.words["other"])
            if peer == node:
                raise ScenarioError(f"Line {step.line}: both names mean {node}, and a node cannot be cut from itself.")
            peers = [peer]
        outgoing = {(node, peer) for peer in peers}
        incoming = {(peer, node) for peer in peers}
        return outgoing | incoming

    async def _heal_links(self, step: ScenarioStep, faults: list[FaultRecord]) -> list[FaultRecord]:
        """Heal all links, and return each fault with what the probes found before and after."""
        results_while_cut = []
        for fault in faults:
            probe = self._probes[fault["fault"]]
            results = await probe.task
            if not results:  # a node may have had no power at first
                results = await self._probe(probe.links)
            results_while_cut.append(results)

        self._cuts.clear()
        await _require(self.cluster.net, step).heal()
        probes = [self._probes.pop(fault["fault"]) for fault in faults]
        results_after = await asyncio.gather(*(self._probe(probe.links) for probe in probes))

        values = []
        for fault, while_cut, after in zip(faults, results_while_cut, results_after, strict=True):
            evidence = [
                f"while cut, {sum(while_cut)} of {len(while_cut)} probed links passed",
                f"afterwards, {sum(after)} of {len(after)} did",
            ]
            was_in_force = bool(while_cut) and not any(while_cut)
            is_healed = bool(after) and all(after)
            values.append({**fault, "was_in_force": was_in_force, "proven": is_healed, "evidence": evidence})
        return values

    async def _probe(self, links: set[Cut]) -> list[bool]:
        """Return whether traffic passes each link. Links that cannot be probed are left out."""
        assert self.cluster.net is not None
        offline = {fault["nodes"][0] for fault in self._active_faults if fault["kind"] == "power"}
        offline.update(self.cluster.offline)
        probes = [self.cluster.net.reaches(*link) for link in sorted(links) if offline.isdisjoint(link)]
        answers = await asyncio.gather(*probes, return_exceptions=True)  # a later step may take a node away
        return [answer for answer in answers if isinstance(answer, bool)]


async def _set_clock(clocks: Clocks, node: str, before_ns: int, wanted_ns: int) -> Evidence:
    """Set the offset of a clock, and read it back. It must be closer to the new offset than to the old one."""
    await clocks.set_offset_ns(node, wanted_ns)
    actual_ns = await clocks.offset_ns(node)
    tolerance_ns = max(CLOCK_TOLERANCE_NS, abs(wanted_ns - before_ns) // 2)
    proven = abs(actual_ns - wanted_ns) <= tolerance_ns
    return Evidence(f"{node} is off by {actual_ns / 1e6:+.0f} ms", proven=proven)


def _require(interface: Any, step: ScenarioStep) -> Any:
    """Return the fault interface that a step needs. Raises PlanError if the environment lacks it."""
    if interface is None:
        raise PlanError(f"Line {step.line}: this environment cannot do {step.kind!r}.")
    return interface


def _parse_value(text: str) -> int | str:
    return int(text) if text.lstrip("-").isdecimal() else text


def _format_outcome(op: Op) -> str:
    """Format an operation's outcome as a scenario writes it after the arrow."""
    if op.type == "ok" and op.f == "read":
        return "nothing" if op.value is None else str(op.value)
    return OUTCOMES[op.type]
