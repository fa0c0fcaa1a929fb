"""Disks that fail: full, read-only, slow, hung, with errors, with an fsync that does nothing; and damaged files.

Evidence is what the environment measured. It raises if the fault did not take effect or is not lifted. A fault is not
proven on a disk where the server uses no file.

Damage cannot be lifted. So all damage of a run hits the same nodes, a minority, and every piece of data stays intact on
a majority (`nodes_to_damage`).
"""

from __future__ import annotations

import glob
import math
from collections.abc import Sequence
from typing import Final

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, describe_nodes, on_each_node
from splitbrain.harness.interfaces.protocols import BreaksDisks, Disks, FindsUsedFiles, Processes
from splitbrain.harness.randomness.streams import Streams

DAMAGES: Final = {"truncate": 4096, "bitflip": 8}
"""How files are damaged, and how many bytes of them at most."""
NEEDS: Final = frozenset({"processes", "disks", "breakages"})
UNUSED: Final = "no server uses a file in its data folder"


async def is_unused(disks: Disks, nodes: Nodes) -> bool:
    """Whether it is known that none of these servers keeps anything on its disk."""
    return isinstance(disks, FindsUsedFiles) and not any(await on_each_node(nodes, disks.used_files))


class BrokenDisk:
    """Breaks the whole disk of a node."""

    def __init__(self, context: FaultContext) -> None:
        self._breakage = context.kind.removeprefix("disk-")
        self._disks, self._processes = context.interface(BreaksDisks), context.interface(Processes)

    async def inject(self, nodes: Nodes) -> Evidence:
        if await is_unused(self._disks, nodes):
            return Evidence(UNUSED, proven=False)
        results = await on_each_node(nodes, lambda node: self._disks.break_disk(node, self._breakage))
        return Evidence(describe_nodes(nodes, results), proven=True)

    async def lift(self, nodes: Nodes) -> Evidence:
        """Repair the disks and restart the servers that crashed, as an operator would."""
        results = await on_each_node(nodes, self._disks.mend_disk)
        states = await on_each_node(nodes, self._processes.state)
        await on_each_node(nodes, self._processes.start)
        texts = [f"{text}; server was {state}" for text, state in zip(results, states, strict=True)]
        return Evidence(describe_nodes(nodes, texts), proven=True)


class Corruption:
    """Damages files while their server is down. Lifting it starts the server; the damage stays."""

    def __init__(self, context: FaultContext) -> None:
        self._disks, self._processes = context.interface(BreaksDisks), context.interface(Processes)
        self._random = context.random
        self.may_hit = frozenset(nodes_to_damage(context.cluster.nodes, context.plan.seed))

    async def inject(self, nodes: Nodes) -> Evidence:
        used = await on_each_node(nodes, self._find_used)  # before the kill, which closes the files
        await on_each_node(nodes, self._processes.kill)
        damages = [await self._damage(node, files) for node, files in zip(nodes, used, strict=True)]
        damage = describe_nodes(nodes, damages)
        text = f"{damage}; the server had this file open, or had written it" if any(used) else damage
        return Evidence(text, proven=True, detail=damage)

    async def lift(self, nodes: Nodes) -> Evidence:
        """Start the servers. A server may legitimately refuse damaged files and stop."""
        await on_each_node(nodes, self._processes.start)
        states = await on_each_node(nodes, self._processes.state)
        text = f"started, now {describe_nodes(nodes, states)}; the damage stays"
        return Evidence(text, proven=set(states) <= {"running", "stopped"})

    async def _find_used(self, node: str) -> Sequence[str]:
        return await self._disks.used_files(node) if isinstance(self._disks, FindsUsedFiles) else ()

    async def _damage(self, node: str, used: Sequence[str]) -> str:
        path = "*"  # a simulated disk holds only what its server wrote
        if isinstance(self._disks, FindsUsedFiles):
            if not used:
                raise InfrastructureError(f"{node}: its server uses no file in its data folder, so none was damaged.")
            path = glob.escape(self._random.choice(used))
        kind = self._random.choice(tuple(DAMAGES))
        amount = max(1, int(math.exp(self._random.uniform(0, math.log(DAMAGES[kind])))))
        return await self._disks.corrupt(node, path, kind, amount, self._random.getrandbits(31))


def nodes_to_damage(nodes: Sequence[str], seed: int) -> tuple[str, ...]:
    """The only nodes of a run whose files may be damaged: a minority."""
    return tuple(sorted(Streams(seed).stream("faults/harmed").sample(list(nodes), (len(nodes) - 1) // 2)))


DISK_FULL: Final = FaultKind("fill disks", NEEDS, BrokenDisk, holds=True)
DISK_READ_ONLY: Final = FaultKind("make disks refuse writes", NEEDS, BrokenDisk, holds=True)
DISK_SLOW: Final = FaultKind("make disks slow", NEEDS, BrokenDisk, holds=True)
DISK_HUNG: Final = FaultKind("make disks answer nothing", NEEDS, BrokenDisk, holds=True)
DISK_ERROR: Final = FaultKind("make fsync fail", NEEDS, BrokenDisk, holds=True)
DISK_LYING_FSYNC: Final = FaultKind("make fsync do nothing", NEEDS, BrokenDisk, holds=True)
CORRUPT: Final = FaultKind("truncate files or flip bits in them", NEEDS, Corruption, holds=True)
