"""A rolling upgrade: replaces one node at a time during the main phase, while clients work and faults continue.

    n2  old ──────┤ stop, start ├─ responds ─ new ─────────────────────────────────
    n3  old ───────────────────────────────────────┤ stop, start ├─ responds ─ new ─
    n1  old ── the leader comes last ─────────────────────────────────────────────── …

Like an operator, it waits for each node to respond before it replaces the next. It does not wait for a partition to
heal. While a node is being replaced, no fault begins or ends, because that would spoil the fault's evidence.

The history records every step (`observations/upgrades.py`). `harness/health/upgrade.py` requires that all nodes were
confirmed, and `harness/health/exits.py` reports a new version that does not start as a violation.

Limitations: steps that follow an upgrade, such as raising a feature version, are not taken.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from splitbrain.base.errors import PlanError, SetupError
from splitbrain.base.shell import CANNOT_RUN_STATUSES
from splitbrain.harness.faults.leaders import FindClusterStatus
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.planning.plan_guarantees import may_kill_all
from splitbrain.harness.planning.test import Test
from splitbrain.harness.products.custom_server import CustomServer
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.custom_build import is_directory_path
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.protocols import Cluster, MayMissPrograms, StopsProcesses
from splitbrain.interfaces.system import Deployment
from splitbrain.interfaces.upgrades import is_version
from splitbrain.observations.circumstances import LEADER
from splitbrain.observations.servers import ServerExit
from splitbrain.observations.upgrades import NEW, OLD, UPGRADE_OVER, Step, make_upgrade_event
from splitbrain.plan import Plan
from splitbrain.plan.flags import format_flag

POLL_S: Final = 0.2
SETTLE_S: Final = 2.0
"""The least time for which clients work with each mix of versions, unless the run is too short for that."""
IMAGE_SOURCES: Final = ("", "official", "recipe")
"""Values of `--image` that leave the version to the system."""

DOTTED_NUMBER: Final = re.compile(r"\d+(?:\.\d+)+")
CLOCK_CHECKS: Final = 3
"""How many checks in a row must find that clock faults miss a node. A process that is starting may fail one."""


def check_upgrade(test: Test) -> None:
    """Reject an upgrade that cannot be made here, or that the vendor does not support.

    Raises:
        PlanError: The message says which of the two it is.
    """
    plan = test.plan
    if not plan.upgrade_options:
        return
    option = format_flag(plan.upgrade_options[0])
    version = str(plan.options.get("upgrade_to", ""))
    is_custom = isinstance(test.system, CustomServer)
    environment = environment_traits(plan.on)
    if environment.attaches or environment.is_simulated:
        raise PlanError(f"{option} replaces real servers that splitbrain has started, which --on {plan.on} does not.")
    if is_custom and version:
        raise PlanError(
            "A custom system has no versions: specify the new one with --upgrade-server or --upgrade-image."
        )
    if is_custom and plan.scenarios and not may_kill_all(test):
        raise PlanError(
            "An upgrade restarts servers during faults, which a server without persistent data may not survive:"
            " give the server the directory {data}, add durability to --check, or choose the faults with --nemesis."
        )
    if test.system.custom_build or is_directory_path(version):
        raise PlanError(f"{option} takes no directory: put your build in an image, for --image or --upgrade-image.")
    if not version:
        return
    if "image" not in plan.options:
        raise PlanError(f"{option} needs --on docker: --on {plan.on} runs the one version that is installed.")
    system = test.system
    if version.startswith((f"{system.name}@", f"{system.name}:")):
        bare_version = version[len(system.name) + 1 :]
        raise PlanError(f"{option} takes only the version: write {option} {bare_version}.")
    newer = system.at(version)
    # A custom image may hold any version. Then `RollingUpgrade` checks what the servers report.
    is_old_version_known = bool(system.requested_version) or plan.options["image"] in IMAGE_SOURCES
    if not is_old_version_known:
        return
    rejection = _find_rejection(system, system.version, newer.version)
    if rejection:
        raise PlanError(rejection)


def _find_rejection(system: Deployment, old: str, new: str) -> str:
    """Explain why this upgrade is not supported; "" if it is."""
    objection = system.upgrades.explain_unsupported(old, new)
    if not objection:
        return ""
    return f"{system.name} cannot be upgraded from {old} to {new}: {objection}."


class RollingUpgrade:
    """The upgrade of one run.

    Args:
        nemesis: Reports which nodes its faults occupy. It is locked while a node is replaced.
        record: Writes an event to the history.
        shifts_clocks: Whether the run has clock faults, which must reach the new version too.
    """

    def __init__(
        self,
        plan: Plan,
        system: Deployment,
        cluster: Cluster,
        nemesis: FaultNemesis,
        cluster_status: FindClusterStatus,
        record: Callable[[Op], object],
        *,
        shifts_clocks: bool = False,
    ) -> None:
        self._plan = plan
        self._system = system
        self._cluster = cluster
        self._nemesis = nemesis
        self._cluster_status = cluster_status
        self._record = record
        self._shifts_clocks = shifts_clocks
        self._wanted_version = str(plan.options.get("upgrade_to", ""))  # "" if the plan names an image or a command
        self._old_versions: dict[str, str] = {}  # by node; "" if it reports no version
        self._unconfirmed_node: str | None = None  # replaced, but has not responded yet
        self._started_s = 0.0  # when the latest node was replaced, on the event loop's clock
        self._is_refuted = False  # whether a replaced node reported the wrong version
        self._exit_with_preload = ""  # the last lines of a new version that exited while libfaketime was loaded

    async def begin(self) -> None:
        """Record the version of every node.

        Raises:
            SetupError: The servers have a version from which the upgrade is not supported.
        """
        image_version = await self._inspect_upgrade_image()
        for node in self._cluster.nodes:
            version = await self._system.find_version(self._cluster, node) or ""
            if version and self._wanted_version:
                self._require_support(version, self._name_new_version())
            elif version and image_version and not is_version(version, image_version):  # two builds may share a version
                self._require_support(version, image_version)
            self._old_versions[node] = version
        for node, version in self._old_versions.items():
            self._record(make_upgrade_event(node, "before", version or self._name_old_version()))

    @asynccontextmanager
    async def rolling(self, announce: Callable[[Op], None], on_failure: Callable[[], None]) -> AsyncIterator[None]:
        """Replace the nodes in the background while the block runs.

        Args:
            announce: Tells the main phase that it need not wait for the upgrade any longer.
            on_failure: Is called if the upgrade fails, and ends the main phase.

        Raises:
            InfrastructureError: A node could not be replaced.
        """

        def release_main_phase() -> None:
            announce(Op(process=NEMESIS, type="info", f=UPGRADE_OVER))

        async def roll() -> None:
            try:
                await self._replace_all(release_main_phase)
            except Exception:
                on_failure()
                raise
            release_main_phase()

        task = asyncio.create_task(roll(), name="rolling upgrade")
        try:
            yield
            async with self._nemesis.lock:  # no node may be left between its stop and its start
                task.cancel()
        finally:
            task.cancel()
            await asyncio.wait([task])
            error = None if task.cancelled() else task.exception()
        if error is not None:
            raise error

    async def confirm_last(self) -> bool:
        """Query a node that had not responded when the main phase ended. Returns whether none is left."""
        return self._unconfirmed_node is None or await self._confirm(self._unconfirmed_node)

    async def _inspect_upgrade_image(self) -> str:
        """Return the version in `--upgrade-image`; "" if it is unknown.

        The image is inspected before the upgrade, because a server of an unsupported version may never start.
        """
        command = self._system.upgrades.version_command
        if not command or not self._plan.options.get("upgrade_image"):
            return ""
        output = await self._cluster.run_in_upgrade_image(command)
        match = DOTTED_NUMBER.search(output)
        return match[0] if match else ""

    async def _replace_all(self, release_main_phase: Callable[[], None]) -> None:
        loop = asyncio.get_running_loop()
        pending = list(self._cluster.nodes)
        # The old version gets one slice of the run, each mix of versions one, and the new version two.
        share_s = self._plan.time_limit_s / (len(pending) + 2)
        due_s = loop.time()
        while pending and not self._is_refuted:
            due_s += share_s
            await asyncio.sleep(due_s - loop.time())
            node = await self._replace_next(pending)
            pending.remove(node)
            while not await self._confirm(node):
                if self._has_exited(node) and not await self._retry_without_preload(node):
                    release_main_phase()  # the node may never respond
                await asyncio.sleep(POLL_S)
            await asyncio.sleep(min(SETTLE_S, share_s / 2))

    async def _replace_next(self, pending: list[str]) -> str:
        """Replace a follower if one is left, as soon as no fault occupies it. Returns the node."""
        while True:
            cluster_status = await self._cluster_status()
            followers = [node for node in pending if cluster_status.role(node) != LEADER]
            candidates = followers or pending
            async with self._nemesis.lock:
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
        self._unconfirmed_node = node
        await processes.start(node)

    async def _confirm(self, node: str) -> bool:
        """Query a node that was replaced for its version, and record the response. Returns whether there was one."""
        reported = await self._system.find_version(self._cluster, node)
        if reported is None:
            return False
        self._unconfirmed_node = None
        await self._require_reachable_clock(node)
        old_version = self._old_versions[node]
        if reported and self._wanted_version:
            self._is_refuted = reported == old_version or not is_version(reported, self._wanted_version)
        elif reported and old_version and reported != old_version:
            self._require_support(old_version, reported)  # only now is the version of `--upgrade-image` known

        # Two builds may report the same version. The history then names the new one by its image.
        is_same_as_old = reported == old_version and not self._wanted_version
        version = reported
        if not reported or is_same_as_old:
            version = self._name_new_version()
        step: Step = "refuted" if self._is_refuted else "confirmed"
        self._record(make_upgrade_event(node, step, version))
        return True

    def _has_exited(self, node: str) -> bool:
        """Whether the new version of the node has exited unexpectedly.

        Raises:
            SetupError: The shell could not run the user's second command. That is not a server failure.
        """
        exits = self._list_new_exits(node)
        if exits and exits[0].code in CANNOT_RUN_STATUSES and isinstance(self._system, CustomServer):
            for server_exit in exits:
                server_exit.is_normal = True
            raise SetupError(f"The new version cannot be run on {node}: {exits[0].last_lines}.")
        return any(not server_exit.is_normal for server_exit in exits)

    def _list_new_exits(self, node: str) -> list[ServerExit]:
        """Return the exits of the new version of the node that was replaced last."""
        new_exits = []
        for server_exit in self._cluster.list_exits() or ():
            if server_exit.node == node and server_exit.started_s >= self._started_s:
                new_exits.append(server_exit)
        return new_exits

    async def _retry_without_preload(self, node: str) -> bool:
        """If a new version has exited with libfaketime loaded, start it without. Returns whether it was started.

        Some programs reject a preloaded library. So only an exit without ours counts against the new version.
        """
        if not self._cluster.stop_preloading(node):
            return False
        assert self._cluster.processes is not None
        async with self._nemesis.lock:
            for server_exit in self._list_new_exits(node):
                server_exit.is_normal = True
                self._exit_with_preload = server_exit.last_lines
            await self._cluster.processes.start(node)
        return True

    async def _require_reachable_clock(self, node: str) -> None:
        """Raise SetupError if clock faults would miss the new version, which now responds on this node."""
        remedy = "Leave out clock faults with --nemesis, or use --clock-method vdso on an x86-64 machine."
        if self._exit_with_preload:
            raise SetupError(
                f"The new version runs on {node} only without libfaketime. {remedy} It said: {self._exit_with_preload}"
            )
        clocks = self._cluster.clocks
        if not self._shifts_clocks or not isinstance(clocks, MayMissPrograms):
            return
        for _ in range(CLOCK_CHECKS):
            reason = await clocks.why_missed(node)
            if not reason:
                return
            await asyncio.sleep(POLL_S)
        raise SetupError(f"Clock faults would miss the new version on {node}: {reason}.")

    def _require_support(self, old: str, new: str) -> None:
        rejection = _find_rejection(self._system, old, new)
        if rejection:
            raise SetupError(rejection)

    def _name_old_version(self) -> str:
        if self._plan.options.get("image", "") in IMAGE_SOURCES:
            return self._system.version or OLD
        if self._plan.options.get("upgrade_image"):
            return str(self._plan.options["image"])
        return OLD

    def _name_new_version(self) -> str:
        if self._wanted_version:
            return self._system.at(self._wanted_version).version
        return str(self._plan.options.get("upgrade_image") or NEW)
