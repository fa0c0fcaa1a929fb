"""A fault plugin: one bit of a file flips while its server is down. See docs/how-to/writing-a-fault.md."""

from collections.abc import Sequence

from splitbrain import BreaksDisks, Evidence, FaultContext, FaultKind, Processes, Verbs


class Bitrot:
    """Kills a server and damages one of its files. Healing it starts the server."""

    def __init__(self, context: FaultContext) -> None:
        self.processes = context.interface(Processes)
        self.disks = context.interface(BreaksDisks)
        self.random = context.random
        self.eligible_nodes = frozenset({"n1"})  # the damage stays, so all other nodes must keep their data

    async def inject(self, nodes: Sequence[str]) -> Evidence:
        (node,) = nodes
        await self.processes.kill(node)
        damage = await self.disks.corrupt(node, "*", "bitflip", amount=1, seed=self.random.getrandbits(31))
        state = await self.processes.state(node)
        return Evidence(f"{node} {state}; {damage}", proven=state == "stopped")

    async def heal(self, nodes: Sequence[str]) -> Evidence:
        (node,) = nodes
        await self.processes.start(node)
        state = await self.processes.state(node)
        return Evidence(f"{node} was started, and is {state}", proven=state in ("running", "stopped"))


BITROT = FaultKind(
    summary="flip one bit in a file",
    needs={"processes", "disks", "disk-failures"},
    make=Bitrot,
    holds=True,
    effect="kills",
    damage="permanent",
    voids_guarantees=True,
    noun="flipped bit",
    verbs=Verbs(start=("is killed, and a bit flips", "are killed, and bits flip"), end=("is started", "are started")),
)

FAULTS = {"bitrot": BITROT}
