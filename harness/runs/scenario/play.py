"""Plays the steps of a scenario as the main phase of a run. The controller does all other phases as usual.

Each client is one process, until an operation of it ends as unknown. An unexpected outcome doesn't stop the
scenario, because later steps often explain it.

Limits: `elect` and `when NODE is elected` poll for the leader every 10 ms, and may miss one that leads for less.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from splitbrain.harness.base.errors import InfrastructureError, PlanError
from splitbrain.harness.faults.fault import Evidence
from splitbrain.harness.faults.process import prove_state
from splitbrain.harness.history.answers import AnswerCheck
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.recorder import Recorder
from splitbrain.harness.interfaces.protocols import Client, Clocks, Cluster, Cut, ProcessState
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.runs.scenario.language import Scenario, ScenarioError, ScenarioStep

POLL_S: Final = 0.01
PATIENCE_S: Final = 30.0
KINDS: Final = {
    "cut": ("partition", True),
    "cut off": ("partition", True),
    "heal": ("partition", False),
    "kill": ("kill", True),
    "power off": ("power", True),
    "start": ("kill", False),
    "pause": ("pause", True),
    "resume": ("pause", False),
    "clock": ("clock", True),
    "reset clock": ("clock", False),
}
"""For each step: the kind of fault, and whether the step starts (True) or ends it."""
LIFTING_STEPS: Final = {
    "kill": "start",
    "power": "start",
    "pause": "resume",
    "partition": "heal",
    "clock": "reset clock",
}
"""For each kind of fault: the step that lifts it after the last line. No scenario can say "reset clock"."""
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


@dataclass
class Player:
    """The main phase of one run of a scenario.

    Attributes:
        open_client: Opens a client with this home node, for this process.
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
    _clients: dict[str, tuple[int, Client]] = field(default_factory=dict)
    _opened: list[Client] = field(default_factory=list)
    _turns: dict[str, asyncio.Lock] = field(default_factory=dict)
    _names: dict[str, str] = field(default_factory=dict)
    _cuts: set[Cut] = field(default_factory=set)
    _probes: dict[str, tuple[set[Cut], asyncio.Task[list[bool]]]] = field(default_factory=dict)
    _offsets_ns: dict[str, int] = field(default_factory=dict)
    _running: list[asyncio.Task[None]] = field(default_factory=list)
    _acknowledged: dict[str, int] = field(default_factory=dict)
    _last_leader: str | None = None
    _active_faults: list[dict[str, Any]] = field(default_factory=list)
    _fault_count: int = 0

    def longest_s(self) -> float:
        """How long the steps can take: each may wait for an event, and then for a leader or an answer."""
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
                    self._leave_if_stopped()
                    await self._run_step(step)
            await self._join()
        except BaseException:
            for _, probing in self._probes.values():  # nothing will heal the cuts
                probing.cancel()
            raise
        finally:
            for task in self._running:
                task.cancel()
            for client in self._opened:
                await client.close()

    async def heal(self) -> None:
        """Lift the faults that the scenario has left in force. Nodes come back first, so that the rest reaches them."""
        for kind, lifting in LIFTING_STEPS.items():
            nodes = sorted({fault["nodes"][0] for fault in self._active_faults if fault["kind"] == kind})
            for node in nodes[:1] if kind == "partition" else nodes:
                words = {} if kind == "partition" else {"node": node}
                await self._run_fault(ScenarioStep(kind=lifting, words=words, line=0, text=lifting))

    def _leave_if_stopped(self) -> None:
        if self._stop.is_set():
            raise _Stopped

    async def _run_step(self, step: ScenarioStep) -> None:
        if step.when is not None:
            await self._wait_for_event(*step.when)
        if step.kind in ("write", "read"):
            task = asyncio.create_task(self._run_operation(step))
            if step.meanwhile:
                self._running.append(task)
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
                self._names[words["name"]] = await self._choose_node(words["whom"])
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
        """Send a read or a write. A client that still waits for an answer, after `meanwhile`, gets that first."""
        async with self._turns.setdefault(step.words["client"], asyncio.Lock()):
            await self._send(step)

    async def _send(self, step: ScenarioStep) -> None:
        words = step.words
        node = self._node(words["node"]) if "node" in words else None
        process, client = self._client(words["client"], node)
        value = _parse_value(words["value"]) if "value" in words else None
        call = self.recorder.record(Op(process=process, f=step.kind, key=words["key"], value=value, node=node))
        completion = self.answers.sanitize(call, await self._invoke(client, call))
        self.recorder.record(completion)
        if completion.type == "info":
            del self._clients[words["client"]]  # its operation may still happen, so a new process takes its place
        if completion.type == "ok" and completion.node is not None:
            self._acknowledged[completion.node] = self._acknowledged.get(completion.node, 0) + 1

        outcome = _format_outcome(completion)
        self.playback.outcomes.append((step.line, outcome))
        source = f" (says {self._alias_of(completion.node)})" if completion.node else ""
        request = step.text.partition("->")[0].strip()
        self.playback.steps.append((call.time or 0, f"{request:<46} -> {outcome}{source}"))
        if step.expected is not None and outcome != step.expected:
            why = f" ({completion.error})" if completion.error else ""
            self.playback.surprises.append(f"line {step.line}: {step.text!r} came out as {outcome}{why}")

    async def _invoke(self, client: Client, call: Op) -> Op:
        try:
            async with asyncio.timeout(self.scenario.timeout_s):
                return await client.invoke(call)
        except TimeoutError:
            return call.info("timeout")
        except Exception as error:  # a client library may raise anything when a node is down
            return call.info(f"{type(error).__name__}: {error}"[:300])

    def _client(self, name: str, node: str | None) -> tuple[int, Client]:
        if name not in self._clients:
            client = self.open_client(node or self.cluster.nodes[0], self.processes)
            self._clients[name] = self.processes, client
            self._opened.append(client)
            self.processes += 1
        return self._clients[name]

    async def _join(self) -> None:
        running = self._running
        self._running = []
        await asyncio.gather(*running)

    # ── names, and waiting ───────────────────────────────────────────────────────────────────────────────────────────

    def _node(self, name: str) -> str:
        node = self._names.get(name, name)
        if node not in self.cluster.nodes:
            raise ScenarioError(f"There is no node {name!r}; the nodes are {', '.join(self.cluster.nodes)}.")
        return node

    def _alias_of(self, node: str | None) -> str:
        return next((name for name, other in self._names.items() if other == node), str(node))

    async def _choose_node(self, description: str) -> str:
        if description == "the leader":
            await self._wait_until(self._has_leader, "a leader")
            leader = await self.system.leader(self.cluster)
            assert leader is not None or self._last_leader is not None
            self._last_leader = leader or self._last_leader
            return str(self._last_leader)
        taken = {*self._names.values(), await self.system.leader(self.cluster)}
        if description in ("a follower", "another follower"):
            unnamed = [node for node in self.cluster.nodes if node not in taken]
            if not unnamed:
                raise ScenarioError("Every follower already has an alias; use more nodes.")
            return unnamed[0]
        return self._node(description)

    async def _has_leader(self) -> bool:
        return await self.system.leader(self.cluster) is not None

    async def _has_new_leader(self) -> bool:
        leader = await self.system.leader(self.cluster)
        if leader is None or leader == self._last_leader:
            return False
        self._last_leader = leader
        return True

    async def _wait_for_event(self, name: str, event: str) -> None:
        node = self._node(name)
        if event == "is elected":

            async def leads() -> bool:
                return await self.system.leader(self.cluster) == node

            await self._wait_until(leads, f"{name} to be elected")
            return
        before = self._acknowledged.get(node, 0)

        async def acknowledged() -> bool:
            return self._acknowledged.get(node, 0) > before

        await self._wait_until(acknowledged, f"{name} to acknowledge an operation")

    async def _wait_until(self, condition: Callable[[], Awaitable[bool]], goal: str) -> None:
        loop = asyncio.get_running_loop()
        end_s = loop.time() + PATIENCE_S
        while not await condition():
            self._leave_if_stopped()
            if loop.time() > end_s:
                raise InfrastructureError(f"The scenario timed out after {PATIENCE_S:g} s while waiting for {goal}.")
            await asyncio.sleep(POLL_S)

    # ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _run_fault(self, step: ScenarioStep) -> None:
        """Start or end a fault, and record that in the history."""
        node = self._node(step.words["node"]) if "node" in step.words else ""
        kind, begins = KINDS[step.kind]
        if begins:
            self._fault_count += 1
            fault = {"fault": f"{kind}-{self._fault_count}", "kind": kind, "nodes": [node], "detail": step.text}
            self._active_faults.append(fault)
            faults = [fault]
        else:
            kinds = ("kill", "power") if step.kind == "start" else (kind,)
            faults = [each for each in self._active_faults if each["kind"] in kinds and node in ("", *each["nodes"])]
            self._active_faults = [each for each in self._active_faults if each not in faults]
        f = f"{'start' if begins else 'stop'}-{faults[0]['kind'] if faults else kind}"
        self.recorder.record(Op(process=NEMESIS, f=f))
        if kind == "partition":
            completions = await (self._cut(step, node, faults[0]) if begins else self._heal(step, faults))
        else:
            evidence = await self._apply_fault(step, node)
            completions = [{**fault, "proven": evidence.proven, "evidence": evidence.text} for fault in faults]
        for value in completions:
            self.recorder.record(Op(process=NEMESIS, type="ok", f=f, value=value))

    async def _apply_fault(self, step: ScenarioStep, node: str) -> Evidence:
        cluster = self.cluster
        match step.kind:
            case "clock":
                clocks = _require(cluster.clocks, step)
                offset_ns = await clocks.offset_ns(node)
                self._offsets_ns.setdefault(node, offset_ns)
                return await _set_clock(clocks, node, offset_ns, offset_ns + int(step.words["amount"]) * 1_000_000)
            case "reset clock":
                clocks = _require(cluster.clocks, step)
                return await _set_clock(clocks, node, await clocks.offset_ns(node), self._offsets_ns[node])
            case "power off":
                await _require(cluster.disks, step).power_off(node)
            case _:
                await getattr(_require(cluster.processes, step), step.kind)(node)
        return await prove_state(_require(cluster.processes, step), [node], STATES[step.kind])

    async def _cut(self, step: ScenarioStep, node: str, fault: dict[str, Any]) -> list[dict[str, Any]]:
        """Cut links. They are probed in the background, because the next step may have to beat a timeout."""
        net = _require(self.cluster.net, step)
        others = [other for other in self.cluster.nodes if other != node]
        if step.kind == "cut off":
            cuts = {(node, other) for other in others}
        else:
            other = step.words["other"]
            ends = others if other == "all" else [self._node(other)]
            if ends == [node]:
                raise ScenarioError(f"Line {step.line}: both names mean {node}, and a node cannot be cut from itself.")
            cuts = {cut for end in ends for cut in ((node, end), (end, node))}
        self._cuts |= cuts
        await net.cut(sorted(self._cuts))
        self._probes[fault["fault"]] = cuts, asyncio.create_task(self._probe(cuts))
        return [fault]

    async def _heal(self, step: ScenarioStep, faults: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Heal all links, and return each fault with what the probes found before and after."""
        before = []
        for fault in faults:
            cuts, probing = self._probes[fault["fault"]]
            before.append(await probing or await self._probe(cuts))  # a node may have had no power at first
        self._cuts.clear()
        await _require(self.cluster.net, step).heal()
        after = await asyncio.gather(*(self._probe(self._probes.pop(fault["fault"])[0]) for fault in faults))
        completions = []
        for fault, while_cut, healed in zip(faults, before, after, strict=True):
            evidence = [
                f"while cut, {sum(while_cut)} of {len(while_cut)} probed links passed",
                f"afterwards, {sum(healed)} of {len(healed)} did",
            ]
            was_in_force = bool(while_cut) and not any(while_cut)
            is_healed = bool(healed) and all(healed)
            completions.append({**fault, "was_in_force": was_in_force, "proven": is_healed, "evidence": evidence})
        return completions

    async def _probe(self, links: set[Cut]) -> list[bool]:
        """Whether each link passes. Links that cannot be probed are left out."""
        assert self.cluster.net is not None
        dark = {fault["nodes"][0] for fault in self._active_faults if fault["kind"] == "power"}
        dark.update(self.cluster.offline)
        probes = [self.cluster.net.reaches(*link) for link in sorted(links) if dark.isdisjoint(link)]
        answers = await asyncio.gather(*probes, return_exceptions=True)  # a later step may take a node away
        return [answer for answer in answers if isinstance(answer, bool)]


async def _set_clock(clocks: Clocks, node: str, before_ns: int, wanted_ns: int) -> Evidence:
    """Set the offset of a clock, and read it back."""
    await clocks.set_offset_ns(node, wanted_ns)
    actual_ns = await clocks.offset_ns(node)
    tolerance_ns = max(CLOCK_TOLERANCE_NS, abs(wanted_ns - before_ns) // 2)
    return Evidence(f"{node} is off by {actual_ns / 1e6:+.0f} ms", proven=abs(actual_ns - wanted_ns) <= tolerance_ns)


def _require(interface: Any, step: ScenarioStep) -> Any:
    if interface is None:
        raise PlanError(f"Line {step.line}: this environment cannot do {step.kind!r}.")
    return interface


def _parse_value(text: str) -> int | str:
    return int(text) if text.lstrip("-").isdecimal() else text


def _format_outcome(op: Op) -> str:
    """Word an operation's outcome as a scenario would after the arrow."""
    if op.type == "ok" and op.f == "read":
        return "nothing" if op.value is None else str(op.value)
    return OUTCOMES[op.type]
