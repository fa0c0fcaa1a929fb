"""Waits for a cluster to recover after the last fault. It polls probes, and records each result.

    heal ── recover: ready ── quiet: caught up, agrees ── final reads ── confirm: runs, listens, reads, writes, …

    the recovery limit is   a probe of "confirm" is polled until
    declared                that limit has passed, and one election time after the final reads
    a product's estimate    `Lifecycle.grace_s` after the final reads
    the default             the same, less the time without faults at the end of the main phase

Without a declared limit, it also gets the time for a restart (`ServerWatch.restart_s`).

The loop only observes. `harness/health/recovery.py` decides what a probe that never passed means.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from itertools import count
from typing import Final, Literal

from splitbrain.base.redaction import redact
from splitbrain.harness.health.node_exemptions import find_probe_exemption
from splitbrain.harness.runs.controls import Controls
from splitbrain.observations.faults import fault_windows
from splitbrain.observations.servers import CLUSTER, Ending, ProbeResult, quote_log, to_event

Phase = Literal["recover", "quiet", "confirm"]

POLL_S_MIN: Final = 0.05
POLL_S_MAX: Final = 1.0
POLL_SHARE: Final = 0.1
"""The pause between two polls is this fraction of the time waited so far, within the bounds above."""
ATTEMPTS_MIN: Final = 2
ATTEMPT_S: Final = 120.0
"""How long beyond the deadline a probe may take to respond."""
SILENT_S: Final = 10.0
"""After this long, a warning says what the run is waiting for."""


class PermanentProbeError(Exception):
    """A probe has failed, and retrying would not help. The message is a clause that says why."""

    def __init__(self, problem: str, ending: Ending = "abandoned") -> None:
        super().__init__(problem)
        self.ending = ending


class InconclusiveProbeError(Exception):
    """A probe could not determine its condition. It is retried, but never counts against the server."""


class Probe:
    """One condition that a recovered cluster meets. A subclass sets `name` and implements `check`.

    Attributes:
        name: Its name in the history and the reports.
        phase: When it is polled. A probe of "confirm" comes after the final reads, and must pass for the run to be
            valid. Those of "recover" and "quiet" delay the final reads, and are evaluated by their own rules.
    """

    name: str
    phase: Phase = "confirm"

    def __init__(self, run: Controls) -> None:
        self.run = run

    def begin(self) -> None:
        """Called once, before the first poll."""

    def list_nodes(self) -> Sequence[str]:
        """Return the nodes to probe: [CLUSTER] for the cluster as a whole, or [] to skip the probe."""
        return [CLUSTER]

    async def check(self, node: str) -> str:
        """Return "" if the condition holds, and otherwise a clause that says why not.

        Raises:
            PermanentProbeError: It does not hold, and waiting would not help.
            InconclusiveProbeError: It is unknown whether it holds.
        """
        raise NotImplementedError

    def has_time(self, *, is_within_limit: bool) -> bool:
        """Whether to retry after a failure. Override it to wait longer, as while a replica makes progress."""
        return is_within_limit


class Recovery:
    """Waits for the probes of one run. Create it when the last fault is healed."""

    def __init__(self, run: Controls, probes: Sequence[Probe]) -> None:
        self._run = run
        self._probes = probes
        self._began_s = run.now_s()
        self._faults = fault_windows(run.recorder.events)
        heals_s = [self._began_s if fault.stop_ns is None else fault.stop_ns / 1e9 for fault in self._faults]
        self._waiting_since_s = max(heals_s, default=self._began_s)

    async def wait_for(self, phase: Phase) -> None:
        """Poll the probes of a phase one after another, each on all its nodes concurrently.

        A node that fails a required probe skips the later ones.
        """
        run = self._run
        deadline_s = self._choose_deadline_s(phase)
        failed: set[str] = set()
        for probe in self._probes:
            if probe.phase != phase:
                continue
            probe.begin()
            nodes = [node for node in probe.list_nodes() if node not in failed]
            polls = [asyncio.create_task(self._poll(probe, node, deadline_s)) for node in nodes]
            try:
                results = await asyncio.gather(*polls)
            finally:
                for poll in polls:
                    poll.cancel()
                await run.clients.unrecorded.close()
            for result in results:
                run.recorder.record(to_event(result))
                if result.is_required and not result.has_passed:
                    failed.add(result.node)

    def _choose_deadline_s(self, phase: Phase) -> float:
        run = self._run
        lifecycle = run.test.system.lifecycle
        deadline_s = self._began_s + run.servers.recovery_s
        if phase != "confirm":
            return deadline_s
        # The final reads may have used up a declared limit. An election at that time must not fail a probe.
        election_s = min(lifecycle.elect_s, lifecycle.recovery.seconds)
        grace_s = lifecycle.grace_s
        if lifecycle.recovery.kind == "default":
            # A timeout is not a violation, so the rest of the main phase counts as waiting.
            grace_s -= self._began_s - self._waiting_since_s
        return max(deadline_s, run.now_s() + max(election_s, grace_s, run.servers.restart_s))

    async def _poll(self, probe: Probe, node: str, deadline_s: float) -> ProbeResult:
        run = self._run
        began_s = run.now_s()
        failed_s = None
        has_warned = run.test.environment.is_simulated  # virtual time keeps no user waiting
        ending: Ending | None
        for attempts in count(1):
            attempted_s = run.now_s()
            has_responded = True
            try:
                async with asyncio.timeout(max(0.0, deadline_s - attempted_s) + ATTEMPT_S):
                    problem = await probe.check(node)
            except TimeoutError:
                problem = f"the probe {probe.name!r} got no response"
                has_responded = False
            except InconclusiveProbeError as error:
                problem = str(error)
                has_responded = False
            except PermanentProbeError as error:
                problem = str(error)
                ending = error.ending
                break
            if not problem:
                ending = "passed"
                break
            if has_responded:
                failed_s = attempted_s
            # An attempt that began within a declared limit proves nothing, however late it ends.
            is_declared = run.test.system.lifecycle.recovery.kind == "set"
            is_within_limit = (attempted_s if is_declared else run.now_s()) < deadline_s or attempts < ATTEMPTS_MIN
            has_time = probe.has_time(is_within_limit=is_within_limit)
            if ending := await self._give_up(probe, node, has_time=has_time):
                break
            waited_s = run.now_s() - began_s
            if waited_s >= SILENT_S and not has_warned:
                warning = f"Waiting for {node or 'the cluster'} to recover: {problem}."
                logging.getLogger("servers").warning("%s", run.test.plan.name_services(warning))
                has_warned = True
            await asyncio.sleep(min(POLL_S_MAX, max(POLL_S_MIN, POLL_SHARE * waited_s)))

        assert ending is not None
        if ending == "timed out" and not has_responded:
            ending = "abandoned"
        log = run.cluster.log_tail(node) if node and problem else ""
        return ProbeResult(
            probe=probe.name,
            node=node,
            is_required=probe.phase == "confirm",
            ending=ending,
            problem=redact(problem),
            waited_s=round(run.now_s() - self._waiting_since_s, 3),
            failed_s=failed_s,
            last_lines=redact(quote_log(log)) if log else "",
        )

    async def _give_up(self, probe: Probe, node: str, *, has_time: bool) -> Ending | None:
        """Explain why the wait for a probe that has just failed is over; None if it continues."""
        run = self._run
        servers = run.servers
        if probe.phase != "confirm":  # the surviving nodes need their time before the final reads in any case
            return None if has_time else "timed out"
        if not has_time:
            await servers.refresh_dead()
        if servers.is_in_crash_loop(node):
            return None if has_time and node not in servers.dead else "crash loop"
        if run.stop.is_set() or self._cannot_recover(node) or self._is_exempt(probe, node):
            return "abandoned"
        return None if has_time else "timed out"

    def _cannot_recover(self, node: str) -> bool:
        servers = self._run.servers
        has_crashed = bool(servers.dead) and servers.find_unexpected_exit(self._run.recorder.events) is not None
        return node in servers.dead or servers.lacks_majority or has_crashed

    def _is_exempt(self, probe: Probe, node: str) -> bool:
        """Whether an exemption ends the wait. An unclear one does so only after the usual recovery time."""
        run = self._run
        exits = run.servers.list_exits() or ()
        exemption = find_probe_exemption(probe.name, node, run.test.plan, self._faults, exits)
        if exemption is None:
            return False
        return exemption.effect == "expected" or run.now_s() >= self._began_s + run.servers.recovery_s
