"""The properties of a fault type, for checkers and reports, which never depend on a fault's name.

A `FaultKind` declares these facts. A run writes those of its fault types to `faults.json`, so that it can be checked
and shown where its plugins are missing:

    {"bitrot": {"summary": "flip bits in files", "effect": "kills", "damage": "permanent"}}

A history that is read from a run directory has them in `Header.fault_kinds`. The facts of any other type come from the
registry.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Final, Literal

import msgspec

from splitbrain.base import registry
from splitbrain.base.errors import PlanError, UsageError
from splitbrain.base.memory import read_bounded
from splitbrain.plan.plan import FAULT_ALIASES

FAULTS_FILE: Final = "faults.json"

Effect = Literal[
    "partitions", "degrades", "kills", "restarts", "pauses", "shifts clocks", "fails over", "disturbs clients", "other"
]
Family = Literal["partition", "network", "client", "crash", "pause", "clock", "disk", "resources", "other"]
"""The faults that a timeline draws alike."""
_FAMILIES: Final[Mapping[Effect, Family]] = {
    "partitions": "partition",
    "degrades": "network",
    "disturbs clients": "client",
    "kills": "crash",
    "restarts": "crash",
    "pauses": "pause",
    "shifts clocks": "clock",
}
Damage = Literal["none", "while active", "while recovering", "until restarted", "permanent"]


class Verbs(msgspec.Struct, frozen=True):
    """The verb phrases that describe a fault's nodes in a counterexample.

    Attributes:
        start: When it begins, for one node and for several, as in ("is killed", "are killed").
        end: When it is healed, as in ("starts again", "start again").
    """

    start: tuple[str, str]
    end: tuple[str, str]


STARTS_AGAIN: Final = ("starts again", "start again")
RESUMES: Final = ("resumes", "resume")
CLOCK_IS_RESET: Final = ("has its clock reset", "have their clocks reset")
USUAL_VERBS: Final[Mapping[Effect, Verbs]] = {
    "kills": Verbs(start=("is killed", "are killed"), end=STARTS_AGAIN),
    "pauses": Verbs(start=("is paused", "are paused"), end=RESUMES),
    "shifts clocks": Verbs(start=("has its clock skewed", "have their clocks skewed"), end=CLOCK_IS_RESET),
}


class FaultFacts(msgspec.Struct, frozen=True, omit_defaults=True):
    """The properties of a fault type.

    Attributes:
        summary: A description in a few words.
        effect: "partitions": links are blocked. "degrades": links are slow or unreliable. "kills": servers are
            down until it is healed. "restarts": servers exit and restart while it lasts. "pauses": servers are
            suspended until it is healed. "shifts clocks": wall clocks are wrong. "fails over": another node is
            promoted. "disturbs clients": messages between clients and servers are lost or late.
        damage: When an affected server may exit. "none": never. "while active": if it ran during the fault. "while
            recovering": also if it was started just after the fault. "until restarted": if it ran during the fault,
            at any time until its next start; it may also refuse to serve. "permanent": at any later time, without
            recovering.
        voids_guarantees: Whether it is outside every system's fault model. Any later anomaly, on any node, makes the
            run untested.
        loses_unsynced: Whether its nodes lose power, and with it all data that they have not synced.
        noun: What one such fault is called, such as "power loss". Its plural is regular. Empty for "NAME fault".
        verbs: The wording for its nodes in a counterexample; null for the default of its effect.
        family: How timelines draw it; null if that follows from its effect.
    """

    summary: str = ""
    effect: Effect = "other"
    damage: Damage = "none"
    loses_unsynced: bool = False
    noun: str = ""
    verbs: Verbs | None = None
    voids_guarantees: bool = False
    family: Family | None = None

    def find_family(self) -> Family:
        """Return the declared family, or else that of the effect."""
        return self.family or _FAMILIES.get(self.effect, "other")

    @property
    def hits_network(self) -> bool:
        """Whether it changes links, and nothing else."""
        return self.effect in ("partitions", "degrades")

    @property
    def crashes(self) -> bool:
        """Whether servers lose their memory."""
        return self.effect in ("kills", "restarts")

    @property
    def silences(self) -> bool:
        """Whether servers are unresponsive until it is healed."""
        return self.effect in ("kills", "pauses")

    @property
    def interrupts(self) -> bool:
        """Whether servers stop running, if only briefly."""
        return self.crashes or self.silences

    def acts_like(self, other: FaultFacts) -> bool:
        """Whether both are known to have the same effect, regardless of their names."""
        if self.effect == "other" or self.effect != other.effect:
            return False
        return self.damage == other.damage and self.loses_unsynced == other.loses_unsynced

    def can_amount_to(self, other: FaultFacts) -> bool:
        """Whether a system may be unable to distinguish this fault from the other, more basic one.

        Lost packets can isolate a node, a slow machine resembles a paused one, and a server that exits resembles a
        killed one. A disk that fails can lose what was not synced. A client whose messages are lost or late is like one
        that is partitioned or paused: its lease may expire.
        """
        if self is UNKNOWN or other.damage != "none":
            return False
        if other.loses_unsynced:
            return self.loses_unsynced or self.damage in ("until restarted", "permanent")
        if self.effect == "disturbs clients":
            return other.effect in ("partitions", "pauses")
        if other.effect == "partitions":
            return self.hits_network or self.damage == "while recovering"
        if other.effect == "kills":
            return self.crashes or self.damage != "none"
        return other.effect == "pauses" and self.effect in ("pauses", "other")


UNKNOWN: Final = FaultFacts()
"""The facts of an undeclared fault type. It exempts no anomaly."""
NO_KINDS: Final[Mapping[str, FaultFacts]] = MappingProxyType({})


def find_facts(kind: str, stored: Mapping[str, FaultFacts] = NO_KINDS) -> FaultFacts:
    """Return the facts of a fault type: those in `stored`, else those in the registry, else UNKNOWN."""
    if kind in stored:
        return stored[kind]
    kind = FAULT_ALIASES.get(kind, kind)
    if not registry.has("faults", kind):
        return UNKNOWN
    try:
        return getattr(registry.load("faults", kind), "facts", UNKNOWN)
    except PlanError:  # a product's driver may be missing on this machine
        return UNKNOWN


def name_fault(kind: str, stored: Mapping[str, FaultFacts] = NO_KINDS) -> str:
    """Return the noun for one fault of a type. Its plural is regular.

    >>> [name_fault(kind) for kind in ("kill", "clock-skew", "latency")]
    ['kill', 'clock skew', 'latency fault']
    """
    return find_facts(kind, stored).noun or f"{kind} fault"


def encode_facts(kinds: Mapping[str, FaultFacts]) -> bytes:
    """Return the content of `faults.json`."""
    return msgspec.json.format(msgspec.json.encode(kinds), indent=1) + b"\n"


def read_facts(directory: Path) -> dict[str, FaultFacts]:
    """Read the facts in a run directory, by kind; {} if the file is missing, damaged or a link."""
    file = directory / FAULTS_FILE
    try:
        if file.is_symlink() or not file.is_file():
            return {}
        return msgspec.json.decode(read_bounded(file), type=dict[str, FaultFacts])
    except (OSError, msgspec.MsgspecError, UnicodeDecodeError):
        return {}


def require_facts(directory: Path, kinds: Iterable[str]) -> None:
    """Reject a run whose fault facts are missing: anomalies that they exempt would be false positives.

    Raises:
        UsageError: Neither the run directory nor the registry has the facts of one of these fault types.
    """
    stored = read_facts(directory)
    for kind in kinds:
        if find_facts(kind, stored) is UNKNOWN:
            file = directory / FAULTS_FILE
            state = "damaged" if file.exists() else "missing"
            raise UsageError(
                f"{file} is {state}, and the fault {kind!r} is not installed, so the run cannot be checked."
                " Restore the file, or add --plugin FILE."
            )
