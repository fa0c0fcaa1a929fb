"""The fault `switchover`: asks the leader to hand over to a follower, by the plan's command or the product's API.

    switchover = { command = "patronictl switchover --force --candidate {follower}" }

The evidence is the new leader that the system reports, or else the plan's `verify`. An inferred leader is no evidence.
A refusal changes nothing, so it is retried like any fault that cannot be injected now.

Limitations: an election that happens by chance just after the request counts, if the requested follower wins it.
"""

from __future__ import annotations

import asyncio
from typing import Final

from splitbrain.base import registry
from splitbrain.base.blocking_calls import call
from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, FaultRefused, Nodes, NotNow
from splitbrain.harness.faults.targets import ClusterView
from splitbrain.harness.products.fault_commands import (
    FaultCommand,
    await_verification,
    build_command,
    shuffle_followers,
)
from splitbrain.harness.products.placeholders import list_roles
from splitbrain.observations.circumstances import FOLLOWER, LEADER, ClusterStatus
from splitbrain.observations.faults import OTHER_SUCCESSOR
from splitbrain.plan.plan import COMMAND_TIMEOUT_S
from splitbrain.verdicts.fault_facts import Verbs

POLL_S: Final = 0.2
SETTLE_S: Final = 4.0
"""The least time since another fault was healed. A node that returns may force an election."""
ROUNDS: Final = 2
"""How often each follower is proposed. Soon after a recovery, the only eligible one may not have caught up yet."""
STEP_DOWN_SHARE: Final = 0.2
"""A leader that still leads after this fraction of the timeout has refused. Some tools exit with 0 regardless."""


class Switchover:
    """Proposes one follower after another, until the leader accepts one. It implements `ChoosesTargets`."""

    def __init__(self, context: FaultContext) -> None:
        self.view = ClusterView()
        self._context = context
        self._commands = context.plan.switchover or None
        self._timeout_s = self._commands.timeout_s if self._commands else COMMAND_TIMEOUT_S
        self._names_follower = not self._commands or FOLLOWER in list_roles(self._commands.command)

    def choose_targets(self) -> Nodes:
        """Return the leader, unless other faults disturb more than a minority of followers."""
        view = self.view
        nodes = self._context.cluster.nodes
        if view.leader is None:
            raise NotNow("the cluster has no leader")
        if not view.disturbed <= set(nodes) - {view.leader} or 2 * len(view.disturbed) >= len(nodes):
            raise NotNow("another fault may replace the leader, which would hide the evidence")
        return (view.leader,)

    async def inject(self, nodes: Nodes) -> Evidence:
        (leader,) = nodes
        if self.view.healed_ago_s is not None:
            await asyncio.sleep(SETTLE_S - self.view.healed_ago_s)
        loop = asyncio.get_running_loop()
        last_attempt_s = loop.time() + self._timeout_s
        followers = shuffle_followers(self._context, self.view) or [leader]  # one address may stand for many nodes
        refusals = []
        for follower in ROUNDS * (followers if self._names_follower else followers[:1]):
            try:
                return await self._switch(leader, follower)
            except NotNow as refusal:
                refusals.append(str(refusal))
            if loop.time() > last_attempt_s:
                break
        raise FaultRefused("; ".join(dict.fromkeys(refusals)))

    async def heal(self, nodes: Nodes) -> Evidence:
        return Evidence("nothing to undo", proven=True)

    async def _switch(self, leader: str, follower: str) -> Evidence:
        """Request one switchover, and wait for its evidence. Raises `NotNow` if it is refused."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._timeout_s
        if self._commands and self._commands.verify:
            verify = self._build_command(self._commands.verify, leader, follower)
            return await self._switch_and_verify(leader, follower, verify, deadline_s)

        before = await self._context.query_status()
        if leader not in _list_leaders(before):
            raise NotNow(f"the system does not report {leader} as its leader")
        is_accepted, response = await self._request(leader, follower, deadline_s)
        refused_s = loop.time() + (STEP_DOWN_SHARE * self._timeout_s if is_accepted else 0.0)
        has_stepped_down = False
        while True:
            leaders = _list_leaders(await self._context.query_status())
            has_stepped_down |= leader not in leaders
            successors = leaders - _list_leaders(before)
            if successors and leader not in leaders:
                successor = min(successors)
                if self._names_follower and successor != follower:
                    text = f"{response}; {successor} is the leader instead of {follower}"
                    return Evidence(text, proven=False, figures={OTHER_SUCCESSOR: True})
                return Evidence(f"{successor} is the leader", proven=True, detail=f"{leader} to {successor}")
            if leader in leaders and loop.time() >= refused_s:
                raise NotNow(f"{leader} is {'again' if has_stepped_down else 'still'} the leader: {response}")
            if loop.time() >= max(deadline_s, refused_s):
                return Evidence(f"{response}; there is no leader after {self._timeout_s:g} s", proven=False)
            await asyncio.sleep(POLL_S)

    async def _switch_and_verify(self, leader: str, follower: str, verify: FaultCommand, deadline_s: float) -> Evidence:
        if (await verify.run(deadline_s)).status == 0:
            raise NotNow("`verify` succeeds even before the switchover")
        is_accepted, response = await self._request(leader, follower, deadline_s)
        if not is_accepted:
            raise NotNow(response)
        if failure := await await_verification([verify], deadline_s, lambda status: status == 0):
            raise NotNow(f"{response}; `verify` {failure}")
        return Evidence("`verify` failed before the command, and succeeded after it", proven=True)

    async def _request(self, leader: str, follower: str, deadline_s: float) -> tuple[bool, str]:
        """Send the request. Return whether it was accepted, and a clause about the response."""
        if self._commands:
            ending = await self._build_command(self._commands.command, leader, follower).run(deadline_s)
            return ending.status == 0, f"the command {ending.describe()}"
        system = registry.load("systems", self._context.plan.system)
        members = system.members_of(self._context.cluster)
        try:
            await call(system.switch_over, members[leader], members[follower])
        except Exception as error:  # whatever a client library raises
            return False, f"{type(error).__name__}: {error}"
        return True, "the request was accepted"

    def _build_command(self, text: str, leader: str, follower: str) -> FaultCommand:
        inside = leader if self._commands and self._commands.on == "node" else None
        return build_command(self._context.cluster, text, leader, {LEADER: leader, FOLLOWER: follower}, inside=inside)


def _list_leaders(status: ClusterStatus) -> set[str]:
    """Return the leader, or that of each shard."""
    return set(filter(None, [status.leader, *(shard.leader for shard in status.shards)]))


SWITCHOVER: Final = FaultKind(
    "ask the leader to hand over to a follower",
    needs={"switchover"},
    make=Switchover,
    target=LEADER,
    records_changes=True,  # there is nothing to undo
    timeout_s=COMMAND_TIMEOUT_S,
    effect="fails over",
    noun="switchover",
    verbs=Verbs(start=("hands over leadership", "hand over leadership"), end=("has handed over", "have handed over")),
    real_event="An operator moves the leader away from a machine before its maintenance.",
    differs="It is not requested while another fault affects the leader or a majority.",
)
