"""Disk faults: disks that are full, read-only, slow or hung, calls that fail or do nothing, and damaged files.

The evidence is what the environment measured. The environment raises an error if a fault did not take effect or was
not healed. A fault cannot be verified on a disk where the server uses no file.

Damage to files cannot be undone. So all damage of a run affects the same minority of nodes, and every piece of data
stays intact on a majority (`nodes_to_damage`).
"""

from __future__ import annotations

import glob
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import (
    Evidence,
    FaultContext,
    FaultKind,
    Nodes,
    NotNow,
    describe_nodes,
    on_each_node,
    sample_log_uniform,
)
from splitbrain.interfaces.protocols import TRACER, BreaksDisks, Disks, FindsUsedFiles, OutlastsCrashes, Processes
from splitbrain.observations.faults import KILLED_TO_HEAL
from splitbrain.randomness.streams import Streams
from splitbrain.verdicts.fault_facts import STARTS_AGAIN, Damage, Verbs

DAMAGES: Final = {"truncate": 4096, "bitflip": 8}
"""The ways to damage a file, each with the largest number of bytes that it affects."""
ERRORS: Final = ("EIO", "ENOSPC")
NTH_CALL_MAX: Final = {"write": 32, "sync": 4}
"""How many calls a commit may make. Any of them can fail, but mostly one of the first does."""
TRACED: Final = ("error", "lying-fsync")
NEEDS: Final = frozenset({"processes", "disks", "disk-failures"})
UNUSED: Final = "no server uses a file in its data directory"


async def is_unused(disks: Disks, nodes: Nodes) -> bool:
    """Whether it is known that none of these servers keeps anything on its disk."""
    if not isinstance(disks, FindsUsedFiles):
        return False
    used_files = await on_each_node(nodes, disks.used_files)
    return not any(used_files)


class BrokenDisk:
    """Breaks the whole disk of a node. `failure_mode` and `nth` say how, as `BreaksDisks.break_disk` takes them."""

    def __init__(self, context: FaultContext, failure_mode: str, nth: int = 1) -> None:
        self._failure_mode = failure_mode
        self._nth = nth
        self._disks = context.interface(BreaksDisks)
        self._processes = context.interface(Processes)
        self.outlasts_crashes = (
            isinstance(self._disks, OutlastsCrashes) and failure_mode in self._disks.lasting_failures
        )

    async def inject(self, nodes: Nodes) -> Evidence:
        if await is_unused(self._disks, nodes):
            return Evidence(UNUSED, proven=False)
        results = await on_each_node(nodes, lambda node: self._disks.break_disk(node, self._failure_mode, self._nth))
        return Evidence(describe_nodes(nodes, results), proven=True)

    async def heal(self, nodes: Nodes) -> Evidence:
        """Repair the disks and restart the servers that crashed, as an operator would."""
        repairs = await on_each_node(nodes, self._disks.repair_disk)
        states = await on_each_node(nodes, self._processes.state)
        await on_each_node(nodes, self._processes.start)
        texts = [f"{repair.evidence}; server was {state}" for repair, state in zip(repairs, states, strict=True)]
        killed = [node for node, repair in zip(nodes, repairs, strict=True) if repair.killed_server]
        return Evidence(describe_nodes(nodes, texts), proven=True, figures={KILLED_TO_HEAL: killed} if killed else {})


class FailedCall(BrokenDisk):
    """Fails one of the next "write" or "sync" calls of a server, with one of ERRORS."""

    def __init__(self, context: FaultContext, call: str) -> None:
        self._error = context.random.choice(ERRORS)
        nth = round(NTH_CALL_MAX[call] ** (context.random.random() ** 2))
        super().__init__(context, f"{call}-{self._error}", nth)

    async def inject(self, nodes: Nodes) -> Evidence:
        states = await on_each_node(nodes, self._processes.state)
        if "stopped" in states:
            raise NotNow("a server that does not run makes no call")
        return replace(await super().inject(nodes), detail=f"{' '.join(nodes)} ({self._error} at call {self._nth})")


class Corruption:
    """Damages files while their server is down. Healing it starts the server; the damage stays."""

    def __init__(self, context: FaultContext) -> None:
        self._disks = context.interface(BreaksDisks)
        self._processes = context.interface(Processes)
        self._random = context.random
        self.eligible_nodes = frozenset(nodes_to_damage(context.cluster.nodes, context.plan.seed))

    async def inject(self, nodes: Nodes) -> Evidence:
        used_files = await on_each_node(nodes, self._find_used_files)  # before the kill, which closes the files
        await on_each_node(nodes, self._processes.kill)
        damages = []
        for node, files in zip(nodes, used_files, strict=True):
            damages.append(await self._damage(node, files))
        detail = describe_nodes(nodes, damages)
        text = detail
        if any(used_files):
            text += "; the server had this file open, or had written it"
        return Evidence(text, proven=True, detail=detail)

    async def heal(self, nodes: Nodes) -> Evidence:
        """Start the servers. A server may legitimately refuse to start with corrupt files."""
        await on_each_node(nodes, self._processes.start)
        states = await on_each_node(nodes, self._processes.state)
        text = f"started, now {describe_nodes(nodes, states)}; the damage stays"
        return Evidence(text, proven=set(states) <= {"running", "stopped"})

    async def _find_used_files(self, node: str) -> Sequence[str]:
        if not isinstance(self._disks, FindsUsedFiles):
            return ()
        return await self._disks.used_files(node)

    async def _damage(self, node: str, used_files: Sequence[str]) -> str:
        """Damage one file of a node, and return what was done."""
        pattern = "*"  # a simulated disk holds only what its server wrote
        if isinstance(self._disks, FindsUsedFiles):
            if not used_files:
                raise InfrastructureError(
                    f"{node}: its server uses no file in its data directory, so none was damaged."
                )
            pattern = glob.escape(self._random.choice(used_files))
        kind = self._random.choice(tuple(DAMAGES))
        amount = int(sample_log_uniform(self._random, (1, DAMAGES[kind])))
        seed = self._random.getrandbits(31)
        return await self._disks.corrupt(node, pattern, kind, amount, seed)


def nodes_to_damage(nodes: Sequence[str], seed: int) -> tuple[str, ...]:
    """Return the only nodes of a run whose files may be damaged: the largest minority, chosen by the run's seed."""
    random = Streams(seed).stream("faults/harmed")
    minority = random.sample(list(nodes), (len(nodes) - 1) // 2)
    return tuple(sorted(minority))


def _disk_fault(
    summary: str, failure_mode: str, damage: Damage, real_event: str, differs: str, *, voids_guarantees: bool = False
) -> FaultKind:
    return FaultKind(
        summary,
        needs=NEEDS,
        family="disk",
        records_changes=True,
        make=partial(BrokenDisk, failure_mode=failure_mode),
        holds=True,
        uses={f"disk {failure_mode}", TRACER} if failure_mode in TRACED else {f"disk {failure_mode}"},
        damage=damage,
        voids_guarantees=voids_guarantees,
        real_event=real_event,
        differs=differs,
    )


DISK_FULL: Final = _disk_fault(
    "fill disks",
    "full",
    damage="until restarted",
    real_event="Something else fills the disk.",
    differs="Only the data directory is affected, not the logs or /tmp.",
)
DISK_READ_ONLY: Final = _disk_fault(
    "make disks read-only",
    "read-only",
    damage="until restarted",
    real_event="After an error, the kernel makes a file system read-only.",
    differs="To heal it, the harness may have to kill the server and remount the disk.",
)
DISK_SLOW: Final = _disk_fault(
    "make disks slow",
    "slow",
    damage="while active",
    real_event="A disk is overloaded or failing, or a cloud volume is throttled.",
    differs="The bandwidth is limited evenly, and only for the server. On local, strace delays each sync instead.",
)
DISK_HUNG: Final = _disk_fault(
    "make disk writes hang",
    "hung",
    damage="while active",
    real_event="A disk or a network volume stops responding.",
    differs="The file system is frozen: writes hang, but reads still work.",
)
DISK_ERROR: Final = _disk_fault(
    "make fsync fail",
    "error",
    damage="permanent",
    real_event="A disk cannot write, and fsync reports EIO.",
    differs=("The data stays in the page cache, while Linux may drop it. Real servers run under strace meanwhile."),
)
DISK_LYING_FSYNC: Final = _disk_fault(
    "make fsync succeed without syncing",
    "lying-fsync",
    damage="permanent",
    voids_guarantees=True,
    real_event="A disk acknowledges writes that are only in its volatile cache.",
    differs="Nothing is lost unless the power fails too. Real servers run under strace meanwhile.",
)
DISK_FAILED_WRITE: Final = FaultKind(
    "make one write fail with EIO or ENOSPC",
    needs=NEEDS,
    family="disk",
    records_changes=True,
    make=partial(FailedCall, call="write"),
    holds=True,
    uses={TRACER},
    damage="until restarted",
    real_event="A disk has a transient error, or is full for a moment.",
    differs=(
        "The write has no effect at all, while a real one may be partial. On real nodes, strace fails one of the next"
        " writes to a file that exists already, at most once per thread. It misses io_uring and mapped files."
    ),
)
DISK_FAILED_SYNC: Final = FaultKind(
    "make one fsync fail with EIO or ENOSPC",
    needs=NEEDS,
    family="disk",
    records_changes=True,
    make=partial(FailedCall, call="sync"),
    holds=True,
    uses={TRACER},
    damage="until restarted",
    real_event="A disk fails to write some pages, or a thin volume is full for a moment, and fsync reports it once.",
    differs=(
        "The data stays in the page cache, so a second fsync saves it, while Linux may drop it. On real nodes, strace"
        " fails one of the next syncs, at most once per thread. It misses io_uring, msync and O_SYNC."
    ),
)
CORRUPT: Final = FaultKind(
    "truncate files or flip bits in them",
    needs=NEEDS,
    family="disk",
    records_changes=True,
    make=Corruption,
    holds=True,
    effect="kills",
    damage="permanent",
    voids_guarantees=True,
    noun="file corruption",
    verbs=Verbs(start=("is killed and has a file damaged", "are killed and have files damaged"), end=STARTS_AGAIN),
    real_event="Bits rot on a disk, or a file system loses the end of a file.",
    differs=(
        "The server is killed first, and finds the damage when it starts. Only a minority of nodes is ever affected."
    ),
)
