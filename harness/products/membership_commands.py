"""The fault `membership`, and its implementation for a plan that has the commands:

    [membership]
    remove = "dbctl remove {node}"
    add = "dbctl add {node} {host}"
    members = "dbctl list"

The commands run in a member that stays, and `{node}` is the one that leaves. The evidence is the output of `members`,
or without that command, the exit of the removed server. Data is wiped only after such evidence: no system has to
survive a member that forgets its data.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Final

from splitbrain.base import registry
from splitbrain.harness.faults.fault import Evidence, Fault, FaultContext, FaultKind, FaultRefused, Nodes, NotNow
from splitbrain.harness.faults.membership import POLL_S, WAIT_S, Membership
from splitbrain.harness.faults.targets import ClusterView
from splitbrain.harness.products.custom_server import find_named_nodes, list_names
from splitbrain.harness.products.fault_commands import (
    STEADY_S,
    CommandEnding,
    build_command,
    is_running,
    shuffle_followers,
    start_if_exited,
)
from splitbrain.interfaces.product_protocol import is_listening
from splitbrain.observations.circumstances import FOLLOWER, LEADER
from splitbrain.plan.plan import MembershipCommands


class CommandMembership:
    """Removes one node; healing adds it again, within `rejoin_s`. It implements `ChoosesTargets`."""

    def __init__(self, context: FaultContext, commands: MembershipCommands, rejoin_s: float) -> None:
        assert context.cluster.members is not None
        self.view = ClusterView()
        self._context = context
        self._cluster = context.cluster
        self._members = context.cluster.members
        self._commands = commands
        self._rejoin_s = rejoin_s
        self._peers: list[str] = []  # the members that stay
        self._was_listening = False
        self._was_removed = False
        self._was_added = False
        self._was_wiped = False

    def choose_targets(self) -> Nodes:
        if self.view.taken:
            raise NotNow(f"{' '.join(sorted(self.view.taken))} has not been added again yet")
        running = set(self._cluster.nodes) - self.view.held
        free = [node for node in self._context.choose_nodes(self.view) if node in running]
        if not free:
            raise NotNow(f"the cluster has no running {self._context.target}")
        return (self._context.random.choice(free),)

    async def inject(self, nodes: Nodes) -> Evidence:
        (node,) = nodes
        self._peers = shuffle_followers(self._context, replace(self.view, leader=node))
        if not await self._is_member(node):
            raise NotNow(f"{self._describe(node, is_member=False)} even before `remove`")
        self._was_listening = await is_listening(*self._cluster.address(node))
        ending = await self._run(self._commands.remove, node)

        # A command may fail after it has taken effect, as when the leader that it talks to is removed.
        has_failed = ending.status not in (0, None)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + (STEADY_S if has_failed else WAIT_S)
        while True:
            await asyncio.sleep(POLL_S)
            is_member = None
            try:
                is_member = await self._is_member(node)
                observation = self._describe(node, is_member=is_member)
            except NotNow as reason:
                observation = str(reason)
            if is_member is False:
                self._was_removed = True
                return Evidence(observation, proven=True, detail=f"without {node}")
            if loop.time() >= deadline_s:
                break
        text = f"`remove` {ending.describe()}; {observation}"
        if has_failed and is_member:
            raise FaultRefused(text)
        return Evidence(text, proven=False)

    async def heal(self, nodes: Nodes) -> Evidence:
        """Add the node, and wait until it has rejoined. Raises `NotNow` after `rejoin_s`, so that it is retried."""
        (node,) = nodes
        if node in self.view.held:
            raise NotNow(f"another fault holds {node}")
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._rejoin_s
        while True:
            try:
                await self._rejoin(node)
                break
            except NotNow as reason:
                if loop.time() >= deadline_s:
                    raise NotNow(f"{node} has not rejoined after {self._rejoin_s:g} s: {reason}") from reason
            await asyncio.sleep(POLL_S)
        wiped = "; its data was wiped" if self._was_wiped else ""
        return Evidence(self._describe(node, is_member=True) + wiped, proven=True)

    async def _rejoin(self, node: str) -> None:
        """Make one attempt to add a node and to start it. Raises `NotNow` unless it is a member afterwards.

        etcd must be added before it starts, and other servers after that. So it is started even if `add` fails.
        """
        is_member = await self._is_member(node)
        self._was_removed |= not is_member
        needs_wipe = self._commands.wipe and self._was_removed and not self._was_wiped
        if needs_wipe:
            await self._members[node].kill()  # or `add` might admit its old identity
        needs_add = not is_member if self._commands.members else not self._was_added
        failure = ""
        if needs_add:
            ending = await self._run(self._commands.add, node)
            self._was_added = ending.status == 0
            failure = "" if self._was_added else f"`add` {ending.describe()}"
        if needs_wipe:
            self._members.wiped.add(node)
            await self._members[node].restart(wipe=True)
            self._was_wiped = True
        await start_if_exited(self._cluster, node)
        await asyncio.sleep(STEADY_S)

        if failure:
            raise NotNow(failure)
        if not await self._is_member(node):
            raise NotNow(self._describe(node, is_member=False))
        if not await is_running(self._cluster, node):
            raise NotNow("its server has exited")
        if self._was_listening and not await is_listening(*self._cluster.address(node)):
            raise NotNow("its server does not listen")

    async def _is_member(self, node: str) -> bool:
        """Whether `members` lists a node, or without that command, its server runs. Raises `NotNow` if it fails."""
        if not self._commands.members:
            return await is_running(self._cluster, node)
        ending = await self._run(self._commands.members, node)
        if ending.status != 0:
            raise NotNow(f"`members` {ending.describe()}")
        listed = find_named_nodes(ending.output, list_names(self._members, self._cluster.aliases))
        if not listed:
            raise NotNow(f"`members` printed the name or address of no node, and {ending.describe()}")
        return node in listed

    def _describe(self, node: str, *, is_member: bool) -> str:
        if self._commands.members:
            return f"`members` lists {node}" if is_member else f"`members` does not list {node}"
        return f"{node} is running, and the plan has no `members`" if is_member else f"{node} has exited"

    async def _run(self, text: str, node: str) -> CommandEnding:
        """Run a command for a node in another member, the leader if possible. Raises `NotNow` if there is none."""
        status = await self._context.query_status()
        peers = [peer for peer in self._peers if peer not in self.view.held]
        if not peers:
            raise NotNow("no other member is running")
        roles = {LEADER: status.leader, FOLLOWER: next((peer for peer in peers if peer != status.leader), None)}
        peer = status.leader if status.leader in peers else peers[0]
        command = build_command(self._cluster, text, node, roles, inside=peer if self._commands.on == "node" else None)
        return await command.run(asyncio.get_running_loop().time() + self._commands.timeout_s)


def _make_membership(context: FaultContext) -> Fault:
    plan = context.plan
    system = registry.load("systems", plan.system)
    rejoin_s = system.lifecycle.with_options(plan.options).recovery.seconds
    if plan.membership:
        return CommandMembership(context, plan.membership, rejoin_s)
    return Membership(context.cluster, system, rejoin_s)


MEMBERSHIP: Final = FaultKind(
    "remove nodes from the cluster and add them again",
    needs={"membership"},
    make=_make_membership,
    slot="members",
    damage="while recovering",  # a server that is started to join again may still learn of its removal
    noun="membership change",
    real_event="An operator removes a node, and later adds it again.",
    differs="The node keeps its name and its address.",
)
