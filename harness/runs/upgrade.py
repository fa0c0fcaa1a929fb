"""A rolling upgrade: replaces node after node during the main phase, while clients work and faults go on.

    n2  old ──────┤ stop, start ├─ answers ── new ─────────────────────────────────
    n3  old ───────────────────────────────────────┤ stop, start ├─ answers ── new ─
    n1  old ── the leader comes last ─────────────────────────────────────────────── …

As an operator would, it waits for each node to answer before it takes the next. It does not wait for a partition to
heal. While a node is being replaced, no fault begins or ends, because that would spoil the fault's evidence.

The history has every step (`history/upgrades.py`). `checkers/evidence.py` demands that all nodes were confirmed, and
`checkers/exits.py` accuses a new version that does not start.

Limits: steps that follow an upgrade, such as raising a feature version, are not taken.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final

from splitbrain.harness.base.errors import PlanError, SetupError
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.history.circumstances import Situation
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.servers import ServerExit
from splitbrain.harness.history.upgrades import NEW, OLD, UPGRADE_OVER, Step, make_upgrade_event
from splitbrain.harness.interfaces.arguments import flag
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.interfaces.protocols import Cluster, MayMissPrograms, StopsProcesses
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.interfaces.upgrades import is_version
from splitbrain.harness.plan import Plan
from splitbrain.harness.products.own_server import CANNOT_RUN, OwnServer
from splitbrain.harness.runs.promises import Resolved, may_kill_all

POLL_S: Final = 0.2
SETTLE_S: Final = 2.0
"""How long clients work with each mix of versions at least, unless the run is too short for that."""
IMAGE_SOURCES: Final = ("", "official", "recipe")
"""Values of `--image` that leave the version to the system."""

DOTTED_NUMBER: Final = re.compile(r"\d+(?:\.\d+)+")
CLOCK_LOOKS: Final = 3
"""How often in a row a node must seem out of libfaketime's reach. A process that is just starting may seem so once."""


def check_upgrade(test: Resolved) -> None:
    """Refuse an upgrade that cannot be made here, or that the product's makers do not support.

    Raises:
        PlanError: It says which of the two.
    """
    plan = test.plan
    if not plan.upgrade_options:
        return
    option = flag(plan.upgrade_options[0])
    version = str(plan.options.get("upgrade_to", ""))
    is_own = isinstance(test.system, OwnServer)
    environment = environment_traits(plan.on)
    if environment.attaches or environment.is_simulated:
        raise PlanError(f"{option} replaces real servers that splitbrain has started, which --on {plan.on} does not.")
    if is_own and version:
        raise PlanError("Your own server has no versions: name the second with --upgrade-server or --upgrade-image.")
    if is_own and plan.episodes and not may_kill_all(test):
        raise PlanError(
            "An upgrade restarts servers during faults, which one that keeps no data need not survive:"
            " give --server the folder {data}, or choose the faults with --nemesis."
        )
    if not version:
        return
    if "image" not in plan.options:
        raise PlanError(f"{option} needs --on docker: --on {plan.on} runs the one version that is installed.")
    system = test.system
    if version.startswith((f"{system.name}@", f"{system.name}:")):
        raise PlanError(f"{option} takes only the version: write {option} {version[len(system.name) + 1 :]}.")
    newer = system.at(version)
    # Another image may hold any version. Then `RollingUpgrade` goes by what the servers report.
    is_known = bool(system.requested_version) or plan.options["image"] in IMAGE_SOURCES
    if is_known and (refusal := _find_refusal(system, system.version, newer.version)):
        raise PlanError(refusal)


def _find_refusal(system: System, old: str, new: str) -> str:
    """A sentence if this upgrade is not supported; else ""."""
    objection = system.upgrades.find_objection(old, new)
    if not objection:
        return ""
    return f"{system.name} cannot be upgraded from {old} to {new}: {objection}."


class RollingUpgrade:
    """The upgrade of one run.

    Args:
        nemesis: Says which nodes its faults occupy, and stands still while a node is replaced.
        situation: Asks the cluster who leads.
        record: Writes an event to the history.
        shifts_clocks: Whether the run has clock faults, which must reach the new version too.
    """

    def __init__(
        self,
        plan: Plan,
        system: System,
        cluster: Cluster,
        nemesis: FaultNemesis,
        situation: Callable[[], Awaitable[Situation]],
        record: Callable[[Op], object],
        *,
        shifts_clocks: bool = False,
    ) -> None:
        self._plan = plan
        self._system = system
        self._cluster = cluster
        self._nemesis = nemesis
        self._situation = situation
        self._record = record
        self._shifts_clocks = shifts_clocks
        self._exit_with_preload = ""  # the last lines of a new version that has been started again without libfaketime
        self._wanted = str(plan.options.get("upgrade_to", ""))
        self._reported: dict[str, str] = {}  # by node, before the upgrade; "" if it reports no version
        self._unconfirmed: str | None = None
        self._started_s = 0.0  # of the node that was replaced last, on the event loop's clock
        self._is_refuted = False

    async def begin(self) -> None:
        """Record the version of every node.

        Raises:
            SetupError: The servers have a version from which the upgrade is not supported.
        """
        in_image = await self._ask_upgrade_image()
        for node in self._cluster.nodes:
            reported = await self._system.find_version(self._cluster, node) or ""
            if reported and self._wanted:
                self._require_support(reported, self._name_new_version())
            elif reported and in_image and not is_version(reported, in_image):  # two builds may have one version
                self._require_support(reported, in_image)
            self._reported[node] = reported
        for node, reported in self._reported.items():
            self._record(make_upgrade_event(node, "before", reported or self._name_old_version()))

    @asynccontextmanager
    async def rolling(self, announce: Callable[[Op], None], stop: asyncio.Event) -> AsyncIterator[None]:
        """While inside, replace the nodes.

        Args:
            announce: Tells the main phase that it need not wait for the upgrade any longer.
            stop: Is set if the upgrade fails, which ends the main phase.

        Raises:
            InfrastructureError: A node could not be replaced.
        """

        def release_main_phase() -> None:
            announce(Op(process=NEMESIS, type="info", f=UPGRADE_OVER))

        async def roll() -> None:
            try:
                await self._replace_all(release_main_phase)
            except Exception:
                stop.set()
                raise
            release_main_phase()

        task = asyncio.create_task(roll(), name="rolling upgrade")
        try:
            yield
            async with self._nemesis.turn:  # no node may be left between its stop and its start
                task.cancel()
        finally:
            task.cancel()
            await asyncio.wait([task])
            error = None if task.cancelled() else task.exception()
        if error is not None:
            raise error

    async def confirm_last(self) -> None:
        """Once the cluster has recovered, ask a node that had not answered when the main phase ended."""
        if self._unconfirmed is not None:
            await self._confirm(self._unconfirmed)

    async def _ask_upgrade_image(self) -> str:
        """The version in `--upgrade-image`; "" if it is unknown. An unsupported one may never start to tell it."""
        command = self._system.upgrades.version_command
        if not command or not self._plan.options.get("upgrade_image"):
            return ""
        number = DOTTED_NUMBER.search(await self._cluster.run_in_upgrade_image(command))
        return number[0] if number else ""

    async def _replace_all(self, release_main_phase: Callable[[], None]) -> None:
        loop = asyncio.get_running_loop()
        pending = list(self._cluster.nodes)
        # The old version gets one share of the run, each mix of versions one, and the new version two.
        share_s = self._plan.time_limit_s / (len(pending) + 2)
        due_s = loop.time()
        while pending and not self._is_refuted:
            due_s += share_s
            await asyncio.sleep(due_s - loop.time())
            node = await self._replace_next(pending)
            pending.remove(node)
            while not await self._confirm(node):
                if self._has_exited(node) and not await self._retry_without_preload(node):
                    release_main_phase()
                await asyncio.sleep(POLL_S)
            await asyncio.sleep(min(SETTLE_S, share_s / 2))

    async def _replace_next(self, pending: list[str]) -> str:
        """Replace a follower if one is left, as soon as no fault occupies it. Returns the node."""
        while True:
            leader = (await self._situation()).leader
            candidates = [node for node in pending if node != leader] or pending
            async with self._nemesis.turn:
                free = [node for node in candidates if node not in self._nemesis.find_occupied()]
                if free:
                    await self._replace(free[0])
                    return free[0]
            await asyncio.sleep(POLL_S)

    async def _replace(self, node: str) -> None:
        processes = self._cluster.processes
        assert isinstance(processes, StopsProcesses)
        self._record(make_upgrade_event(node, "stopping"))
        await processes.stop(node)
        self._cluster.install_upgrade(node)
        self._started_s = asyncio.get_running_loop().time()
        self._record(make_upgrade_event(node, "started", self._name_new_version()))
        self._unconfirmed = node
        await processes.start(node)

    async def _confirm(self, node: str) -> bool:
        """Ask a node that was replaced for its version, and record the answer. Returns whether there was one."""
        reported = await self._system.find_version(self._cluster, node)
        if reported is None:
            return False
        self._unconfirmed = None
        await self._require_reachable_clock(node)
        before = self._reported[node]
        if reported and self._wanted:
            self._is_refuted = reported == before or not is_version(reported, self._wanted)
        elif reported and before and reported != before:
            self._require_support(before, reported)  # only now is the version of `--upgrade-image` known
        # Two builds may report the same version.
        version = reported if self._wanted or reported != before else ""
        step: Step = "refuted" if self._is_refuted else "confirmed"
        self._record(make_upgrade_event(node, step, version or self._name_new_version()))
        return True

    def _has_exited(self, node: str) -> bool:
        """Whether the new version of the node has ended by itself.

        Raises:
            SetupError: The shell could not run the user's second command. No server is to blame for that.
        """
        exits = self._list_new_exits(node)
        if exits and exits[0].code in CANNOT_RUN and isinstance(self._system, OwnServer):
            for each in exits:
                each.is_normal = True
            raise SetupError(f"The new version cannot be run on {node}: {exits[0].last_lines}.")
        return any(not each.is_normal for each in exits)

    def _list_new_exits(self, node: str) -> list[ServerExit]:
        """The exits of the new version of the node that was replaced last."""
        exits = self._cluster.list_exits() or ()
        return [each for each in exits if each.node == node and each.started_s >= self._started_s]

    async def _retry_without_preload(self, node: str) -> bool:
        """If a new version has exited with libfaketime loaded, start it without. Returns whether it did so.

        Some programs refuse a preloaded library. So only an exit without ours counts against the new version.
        """
        if not self._cluster.stop_preloading(node):
            return False
        assert self._cluster.processes is not None
        async with self._nemesis.turn:
            for each in self._list_new_exits(node):
                each.is_normal = True
                self._exit_with_preload = each.last_lines
            await self._cluster.processes.start(node)
        return True

    async def _require_reachable_clock(self, node: str) -> None:
        """Raise SetupError if clock faults would miss the new version, which now answers on this node."""
        remedy = "Leave out clock faults with --nemesis, or use --clock-method vdso on an x86-64 machine."
        if self._exit_with_preload:
            raise SetupError(
                f"The new version runs on {node} only without libfaketime. {remedy} It said: {self._exit_with_preload}"
            )
        clocks = self._cluster.clocks
        if not self._shifts_clocks or not isinstance(clocks, MayMissPrograms):
            return
        for _ in range(CLOCK_LOOKS):
            reason = await clocks.why_missed(node)
            if not reason:
                return
            await asyncio.sleep(POLL_S)
        raise SetupError(f"Clock faults would miss the new version on {node}: {reason}.")

    def _require_support(self, old: str, new: str) -> None:
        if refusal := _find_refusal(self._system, old, new):
            raise SetupError(refusal)

    def _name_old_version(self) -> str:
        if self._plan.options.get("image", "") in IMAGE_SOURCES:
            return self._system.version or OLD
        if self._plan.options.get("upgrade_image"):
            return str(self._plan.options["image"])
        return OLD

    def _name_new_version(self) -> str:
        if self._wanted:
            return self._system.at(self._wanted).version
        return str(self._plan.options.get("upgrade_image") or NEW)
