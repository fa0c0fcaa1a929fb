"""Runs the commands of a plan's faults, on this machine or inside a node.

On Docker, the node runs a command as it does the init command. On Compose, `docker exec` runs it, so that
`splitbrain cleanup` can repeat a healing command without a cluster.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Final, NamedTuple

from splitbrain.base import commands
from splitbrain.base.shell import CANNOT_RUN_STATUSES, KILL_SESSION, ShellCommand, describe_ending
from splitbrain.harness.faults.fault import FaultContext, NotNow
from splitbrain.harness.faults.targets import ClusterView
from splitbrain.harness.products.placeholders import fill_placeholders, fill_roles, list_roles
from splitbrain.interfaces.product_protocol import HasContainer
from splitbrain.interfaces.protocols import Cluster

POLL_S: Final = 0.02
VERIFY_POLL_S: Final = 0.2
STEADY_S: Final = 1.5
"""How long a restarted server must stay up. One that cannot rejoin its cluster exits soon after its start."""


class CommandEnding(NamedTuple):
    """A command's exit status, or None if it was killed at the deadline, and the end of its output."""

    status: int | None
    output: str

    def describe(self) -> str:
        return describe_ending(self.status, self.output)


@dataclass(frozen=True)
class FaultCommand:
    """A command whose placeholders are filled in. Without `node` and `container`, it runs on this machine.

    Attributes:
        node: The Docker node in which it runs.
        container: The id of the user's container in which it runs.
        directory: The working directory on this machine; None for that of this process.
    """

    text: str
    node: HasContainer | None = None
    container: str = ""
    directory: str | None = None
    keeps_output: bool = True

    @property
    def host_text(self) -> str:
        """The command for a shell on this machine."""
        return shlex.join(["docker", "exec", self.container, "sh", "-c", self.text]) if self.container else self.text

    async def run(self, deadline_s: float, *, dies_with_us: bool = True) -> CommandEnding:
        """Run it until it ends, or until a deadline on the event loop's clock.

        Args:
            dies_with_us: Whether it is killed if this process is. An injection must not finish after `cleanup` has run.
        """
        loop = asyncio.get_running_loop()
        if self.node is not None:
            result = await self.node.run_in_container(["sh", "-c", self.text], max(0.0, deadline_s - loop.time()))
            output = (result.stdout + result.stderr).decode(errors="replace")
            return CommandEnding(result.returncode if result.returncode >= 0 else None, output)
        with ShellCommand(self.host_text, self.directory) as command, ExitStack() as stack:
            if dies_with_us:
                watchdog = commands.start_watchdog(KILL_SESSION, str(command.process.pid))
                stack.callback(commands.cancel_watchdog, watchdog)
            while command.process.poll() is None and loop.time() < deadline_s:  # noqa: ASYNC110 - it cannot be awaited
                await asyncio.sleep(POLL_S)
            return CommandEnding(command.process.returncode, command.read_output() if self.keeps_output else "")


def build_command(
    cluster: Cluster, text: str, node: str, roles: Mapping[str, str | None], *, inside: str | None
) -> FaultCommand:
    """Fill in the placeholders of a command.

    Args:
        node: The node that `{node}` and `{host}` stand for.
        roles: The nodes that `{leader}` and `{follower}` stand for.
        inside: The node in which it runs; None for this machine.

    Raises:
        NotNow: No node has a role that the command names.
    """
    members = cluster.members
    assert members is not None
    known = {role: members[name] for role, name in roles.items() if name is not None}
    if unknown := list_roles(text) - known.keys():
        raise NotNow(f"no {max(unknown)} is known")
    filled = fill_placeholders(fill_roles(text, known, members.nodes), members[node], members.nodes)
    if inside is None:
        return FaultCommand(filled)
    place = members[inside]
    if isinstance(place, HasContainer):
        return FaultCommand(filled, node=place)
    return FaultCommand(filled, container=cluster.describe_location(inside)["container"])


def shuffle_followers(context: FaultContext, view: ClusterView) -> list[str]:
    """Return the replicas other than the leader in random order, those that no fault disturbs first."""
    services = context.plan.find_services()
    service = services.get(view.leader or "")
    followers = [node for node in context.cluster.nodes if node != view.leader]
    if service is not None and context.plan.is_application:  # an application is not a follower of its database
        followers = [node for node in followers if services[node].is_called == service.is_called]
    context.random.shuffle(followers)
    return sorted(followers, key=lambda node: node in view.disturbed)


async def is_running(cluster: Cluster, node: str) -> bool:
    """Whether a node's server is neither down nor paused. True if the environment cannot tell."""
    return cluster.processes is None or await cluster.processes.state(node) == "running"


async def start_if_exited(cluster: Cluster, node: str) -> bool:
    """Start a node's server if it has exited, and return whether it had."""
    if cluster.processes is None or await is_running(cluster, node):
        return False
    await cluster.notice_exits(node)
    await cluster.processes.start(node)
    return True


async def await_verification(
    verify_commands: Sequence[FaultCommand], deadline_s: float, is_expected: Callable[[int], bool]
) -> str:
    """Repeat each command until its exit status is the expected one. Return how one ended instead; "" if none did."""
    loop = asyncio.get_running_loop()

    async def repeat(command: FaultCommand) -> str:
        last_description = ""
        while True:
            ending = await command.run(deadline_s)
            if ending.status is None:
                return last_description or ending.describe()
            if is_expected(ending.status):
                return ""
            last_description = ending.describe()
            if ending.status in CANNOT_RUN_STATUSES or loop.time() + VERIFY_POLL_S >= deadline_s:
                return last_description
            await asyncio.sleep(VERIFY_POLL_S)

    failures = await asyncio.gather(*map(repeat, verify_commands))
    return next(filter(None, failures), "")
