"""The faults and client operations that a plan can list explicitly.

docs/reference/plans.md describes the format, under "Listed faults", "Triggers" and "Listed operations".

At a disk or message event, a kill, a power loss or a partition with explicit `links` takes effect at once. A kill at
"sync" falls between an append and its fsync; a partition at "send" drops that very message.

A fault at one of FILE_SYSCALLS is a crash point. These work on real servers, too.

Faults that follow each other in the list and name the same `scenario` are timed by the system's progress, not by the
clock:

    [[faults]]
    scenario = "partition, then kill"  # begins when the scenario before it is over, and the cluster serves again
    kind = "partition"
    target = "leader"
    until = "served"                 # lasts until a successor has acknowledged a write, and then duration_s more
    duration_s = 0.5

    [[faults]]
    scenario = "partition, then kill"
    kind = "kill"
    target = "there"                 # the node that the previous fault targeted
    cue = "healed"                   # at_s counts from the end of the fault before it, not from its start
    at_s = 0.1
    duration_s = 0.2

>>> PlannedFault(kind="kill", at_s=1.5, target="n1").duration_s is None
True
"""

from __future__ import annotations

import re
from fnmatch import fnmatchcase
from typing import Any, Final, Literal

import msgspec

ACKNOWLEDGED: Final = "acknowledged"
DISK_EVENTS: Final = ("append", "sync", "write", "rename", "remove", "truncate")
NEXT_SYNC: Final = "next-sync"
CREATE: Final = "create"
FILE_SYSCALLS: Final = {
    CREATE: "created",
    "rename": "renamed",
    "sync": "synced",
    "truncate": "truncated",
    "remove": "deleted",
}
"""The disk events that can be seen on real servers, each with its participle. The simulation has no CREATE."""
NUMBERS: Final = "|".join(
    (
        r"(?<![^\W_])(?=[^\W_]*[a-z\d])(?=[^\W_]+[A-Z])[^\W_]{7,}",  # a random word: a capital follows its first letter
        r"\b(?=[a-f]*\d)[0-9a-f]+\b",  # a number in hex
        r"(?<=tmp)\w{6,8}\b",  # the random part of a temporary name
        r"\d+",
    )
)
"""Matches the variable parts of a file name."""
START: Final = "start"
SERVING: Final = "serving"
CATCH_UP: Final = "catch-up"
PHASES: Final = {START: "during a start", SERVING: "while serving", CATCH_UP: "during catch-up"}
"""The phases of every node, each with its wording for messages. Some faults add one (`faults/phases.py`)."""
BRIEF_LAG_WRITES: Final = 12
"""A node that has missed no more writes than this has no phase CATCH_UP."""
SEND: Final = "send"
SENT: Final = "sent"
EFFECTS: Final = (*DISK_EVENTS, SEND, SENT)
"""The disk and message events, at which a fault can take effect immediately."""
SAME_NODE: Final = "there"
"""As a fault's target: the node at which its trigger happened; in a scenario, the previous fault's target."""
Cue = Literal["started", "healed", "replaced", "lagged", "suspected", "recovered"]
Until = Literal["", "elected", "served", "last", "lagged", "healed"]


def split_target(target: str) -> tuple[str, str]:
    """Split a target into its nodes and its program. The program is "" if the target means whole nodes.

    >>> split_target("leader:sentinel"), split_target("n1,n2")
    (('leader', 'sentinel'), ('n1,n2', ''))
    """
    nodes, _, program = target.partition(":")
    return nodes, program


def mask_numbers(path: str) -> str:
    """Replace each number with "#", so that the files of one series have one name.

    >>> mask_numbers("wal/0000000a-00f3.wal"), mask_numbers("data1/tmpk2_x9qab"), mask_numbers("cafe.db")
    ('wal/#-#.wal', 'data#/tmp#', 'cafe.db')
    >>> mask_numbers("S-R3F-xKqmTzpa/tav.idx"), mask_numbers("MANIFEST-000005"), mask_numbers("Snapshot.db")
    ('S-R#F-#/tav.idx', 'MANIFEST-#', 'Snapshot.db')
    """
    return re.sub(NUMBERS, "#", path)


def _make_glob(file: str) -> str:
    return mask_numbers(file).replace("[", "[[]")  # a bracket in a name is literal


def describe_phase(phase: str) -> str:
    """Describe a phase, such as "during stop"."""
    return PHASES.get(phase, f"during {phase}")


def _intern_defaults(struct: Any) -> None:
    """Replace each field that equals its default with the default object itself.

    msgspec omits defaults by identity, not by equality, and equal plans must encode to equal bytes.
    """
    defaults = struct.__struct_defaults__
    fields_with_defaults = struct.__struct_fields__[-len(defaults) :]
    for name, default in zip(fields_with_defaults, defaults, strict=True):
        value = getattr(struct, name)
        if value is not default and type(value) is type(default) and value == default:
            msgspec.structs.force_setattr(struct, name, default)


class Trigger(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """An event that triggers a fault, instead of a fixed time.

    Attributes:
        event: What to wait for. See "Triggers" in docs/reference/plans.md.
        node: Where it must happen: a node's name, "leader", or "" for any node.
        count: Fire on the nth matching event from the fault's `at_s` on (1 = first).
        delay_s: Seconds between that event and the fault.
        file: For a disk event: the file, relative to the data directory; "" for any. "#" stands for a number, and "*"
            for any text. For a rename, this is the new name.
        when: For a disk event: whether the fault is injected "before" or "after" the call. On real nodes, "next-sync"
            injects it just before the file's next sync, when the call and the writes since then are still unsynced.
        phase: Only events of a node in this phase count: "start", "serving", "catch-up", or the kind of a fault that is
            a phase, such as "stop" or "etcd-defragment". "" for any. Another fault of the plan must cause it.
        only_new: For a disk event: whether only a node's first such call on each name counts, ignoring numbers.
        besides: For a disk event: files that do not count, written like `file`. A hunt lists those that it knows.
    """

    event: str
    node: str = ""
    count: int = 1
    delay_s: float = 0.0
    file: str = ""
    when: Literal["before", "after", "next-sync"] = "before"
    phase: str = ""
    only_new: bool = False
    besides: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        _intern_defaults(self)

    @property
    def is_file_syscall(self) -> bool:
        """Whether its fault is a crash point."""
        return self.event in FILE_SYSCALLS

    @property
    def glob(self) -> str:
        """The `fnmatch` pattern for the masked names of its files."""
        return _make_glob(self.file) or "*"

    @property
    def excluded_globs(self) -> list[str]:
        """The same for the files that do not count."""
        return [_make_glob(file) for file in self.besides]

    def matches_file(self, path: str) -> bool:
        masked = mask_numbers(path)
        return fnmatchcase(masked, self.glob) and not any(fnmatchcase(masked, glob) for glob in self.excluded_globs)

    def matches_node(self, node: str, leader: str | None) -> bool:
        return self.node in ("", node) or (self.node == "leader" and node == leader)

    def matches_phase(self, phase: str) -> bool:
        return self.phase in ("", phase)

    def describe(self) -> str:
        """Describe the trigger.

        >>> Trigger("rename", file="dump", when="after").describe(), Trigger("elected", delay_s=0.5).describe()
        ('just after `dump` is renamed', '0.5 s after the event "elected"')
        >>> Trigger("sync", phase="start").describe()
        'just before a file is synced during a start'
        """
        phase = f" {describe_phase(self.phase)}" if self.phase else ""
        if self.delay_s:
            timing = f"{self.delay_s:g} s after"
        elif self.when == NEXT_SYNC:
            timing = "just before the first sync after"
        elif self.is_file_syscall:
            timing = f"just {self.when}"
        else:
            timing = "at"
        if not self.is_file_syscall:
            return f'{timing} the event "{self.event}"{phase}'
        special_names = {"": "a file of a new name" if self.only_new else "a file", ".": "the data directory"}
        file = special_names.get(self.file, f"`{self.file}`")
        return f"{timing} {file} is {FILE_SYSCALLS[self.event]}{phase}"


class FileOperation(msgspec.Struct, frozen=True):
    """How often the servers of a run made one of FILE_SYSCALLS on a file. The other fields are as in `Trigger`."""

    event: str
    file: str
    count: int
    phase: str = SERVING


class PlannedFault(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, kw_only=True):
    """One fault.

    Attributes:
        kind: "partition", "kill", ...
        at_s: Seconds from the beginning of the main phase. In a scenario, it counts from the `cue`, and for the
            scenario's first fault from when the cluster serves again.
        after: A trigger to wait for. It counts events from `at_s` on.
        duration_s: Seconds from when it took effect until it is healed; None to keep it until the final heal.
        target: As in a plan, or `SAME_NODE`.
        partition: The shape, as in a plan.
        links: The blocked one-way links of a partition, reset or port fault, instead of target and shape. Each end is a
            node, or a role that is resolved when the fault fires ("leader", "follower-2"). If faults may overlap, these
            three types can be active concurrently on different links.
        offset_ms: How far a clock jumps; None for a random offset.
        delay_ms: By how much a link delays each packet; None for a random delay.
        draw: The seed of the fault's remaining random choices.
        scenario: The scenario that it belongs to; "" for none.
        cue: What must have happened to the fault before it: it "started", it was "healed", or the leader that it
            targeted was "replaced" by one that serves. If no successor is seen, this fault is skipped. Or its node
            has "lagged" by its `writes`, or is "suspected": it has been away for as long as the longest election.
            Or the cluster has "recovered": all earlier faults of the scenario are healed,
            and a later write was acknowledged. That wait is bounded, and `SAME_NODE` is then the first fault's node.
        until: In a scenario, `duration_s` counts from when another leader is "elected", or has "served" a write. The
            wait is bounded (`faults/schedule/pacing.py`). With "last", it counts from the start of the last fault.
            With "lagged", it counts from when its node lags by `writes`, and with "healed", from when the scenario's
            other faults are healed. A fault outside a scenario can wait only for "served".
        wait_s: Marks an attempt at the run's first failover, and limits its wait for a successor. Its scenario is
            skipped if there has been a failover.
        writes: In a scenario, its node has lagged once other nodes have acknowledged this many writes. The wait is
            bounded. With more than BRIEF_LAG_WRITES, the healed node is in the phase "catch-up".
        hit: The nodes that it affected in the recorded run; informational only.
    """

    kind: str
    at_s: float = 0.0
    after: Trigger | None = None
    duration_s: float | None = None
    target: str = "random"
    partition: str = "auto"
    links: tuple[tuple[str, str], ...] | None = None
    offset_ms: float | None = None
    delay_ms: float | None = None
    draw: int = 0
    scenario: str = ""
    cue: Cue = "started"
    until: Until = ""
    wait_s: float = 0.0
    writes: int = 0
    hit: str = ""

    def __post_init__(self) -> None:
        _intern_defaults(self)

    @property
    def is_timed(self) -> bool:
        """Whether `at_s` alone determines when it starts."""
        return self.after is None and not self.scenario

    @property
    def is_first_failover(self) -> bool:
        """Whether it is an attempt at the run's first failover."""
        return self.wait_s > 0

    def without_trigger(self) -> PlannedFault:
        """Return the same fault at a fixed time. If it targeted the node of its trigger, it targets any one node."""
        return msgspec.structs.replace(self, after=None, target="one" if self.target == SAME_NODE else self.target)


class PlannedOp(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, kw_only=True):
    """One client operation. Its worker starts it at the given time, or as soon afterwards as it is free.

    Attributes:
        at_s: Seconds from the beginning of its phase.
        worker: The number of the worker that sends it.
        f, key, value, node: As in `Op`.
        phase: "main", or "final" for the reads after the heal and the quiet period.
    """

    at_s: float = 0.0
    worker: int = 0
    f: str
    key: Any = None
    value: Any = None
    node: str | None = None
    phase: Literal["main", "final"] = "main"

    def __post_init__(self) -> None:
        _intern_defaults(self)
