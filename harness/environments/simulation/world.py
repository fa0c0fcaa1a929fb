"""A simulation's "world": its scheduler, and how links, disks and clocks behave without injected faults.

The world defines what can happen, and the seed determines what does. Temporary faults, such as partitions, kills and
full disks, belong to the nemesis. The default is an ordinary cluster: short delays with rare outliers,
first-in-first-out scheduling, disks that keep a prefix of unsynced writes, and slightly drifting clocks.

    SimEnvironment(7, world=World(scheduler="pct", delay=DelayDistribution("heavy-tail"), survivors="subset"))

Probabilities range from 0 to 1. `read_world` builds a world from the fields in a plan or on the command line.

To change one link's bandwidth, loss or delay during a run, use `splitbrain.interfaces.protocols.ShapesLinks`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, Literal

import msgspec

from splitbrain.base.errors import PlanError, suggest_name

PROBABILITY_FIELDS: Final = (
    "loss",
    "duplicate",
    "reorder",
    "lying_syncs",
    "flipped_reads",
    "failed_writes",
    "bad_disks",
    "recovery_crashes",
)


class DelayDistribution(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How long a message takes.

    Attributes:
        kind: The distribution of the time that a message takes beyond `min_ms`.
            "uniform": up to `span_ms`; one message in a hundred takes up to 20 ms more.
            "lognormal": its median is `span_ms` / 2, and it is capped at 10 s.
            "heavy-tail": a Pareto distribution of index 1.5 that begins at `span_ms` / 4, capped at 10 s.
        min_ms: The shortest delay.
        span_ms: The scale of the distribution.
    """

    kind: Literal["uniform", "lognormal", "heavy-tail"] = "uniform"
    min_ms: float = 0.2
    span_ms: float = 1.8


class World(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The settings of `--world`.

    Attributes:
        scheduler: Chooses the next ready callback (`scheduling.py`).
        pct_depth: PCT's d, for bugs that need d ordering constraints.
        pct_steps: The number of callbacks over which the d - 1 priority changes are spread.
        delay: The delay of links between hosts.
        links: Overrides `delay` for single links, by "source>destination".
        loss, duplicate, reorder: Probabilities per message. TCP retransmits, so only datagrams are really lost,
            duplicated or reordered.
        survivors: Which unsynced writes survive a power loss (`file.py`).
        names: Which unsynced name changes survive: a "prefix", as with a journal, or any "subset".
        torn: Where a write can tear: at any "byte", or at a 512-byte "sector".
        lying_syncs: Probability that a sync does nothing.
        flipped_reads: Probability that a read returns one flipped bit.
        failed_writes: Probability that an append, write or sync fails with EIO.
        bad_disks: Probability that a node's disk has the three failures above.
        offset_ms: Maximum initial offset of a wall clock.
        drift_ppm: Maximum drift of a host's clocks.
        recovery_crashes: Probability that a starting server is killed while it reads its disk. It restarts 20 ms later.
        entropy: Whether `os.urandom`, `secrets` and `uuid` are "refused" on nodes, or "seeded".
    """

    scheduler: Literal["fifo", "random", "pct"] = "fifo"
    pct_depth: int = 3
    pct_steps: int = 20_000
    delay: DelayDistribution = DelayDistribution()
    links: dict[str, DelayDistribution] = msgspec.field(default_factory=dict)
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    survivors: Literal["ext4", "prefix", "subset"] = "ext4"
    names: Literal["prefix", "subset"] = "prefix"
    torn: Literal["byte", "sector"] = "byte"
    lying_syncs: float = 0.0
    flipped_reads: float = 0.0
    failed_writes: float = 0.0
    bad_disks: float = 1.0
    offset_ms: float = 0.0
    drift_ppm: float = 50.0
    recovery_crashes: float = 0.0
    entropy: Literal["refused", "seeded"] = "refused"


def read_world(fields: Mapping[str, Any]) -> World:
    """Build a world, converting text to each field's type. `delay` may be just the name of a kind.

    Raises:
        PlanError: A field is unknown or has an invalid value.
    """
    for name in fields:
        if name not in World.__struct_fields__:
            raise PlanError(f"A simulated world has no {name!r}.{suggest_name(name, World.__struct_fields__)}")
    values = dict(fields)
    if isinstance(values.get("delay"), str):
        values["delay"] = {"kind": values["delay"]}
    try:
        world = msgspec.convert(values, World, strict=False)
    except msgspec.ValidationError as error:
        raise PlanError(f"Invalid setting of the simulated world: {error}.") from error

    for name in PROBABILITY_FIELDS:
        probability = getattr(world, name)
        if not 0 <= probability <= 1:
            raise PlanError(f"The simulated world's {name} must be from 0 to 1, found {probability:g}.")
    for name in ("pct_depth", "pct_steps"):
        count = getattr(world, name)
        if count < 1:
            raise PlanError(f"The simulated world's {name} must be above zero, found {count}.")
    return world
