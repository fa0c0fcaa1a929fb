"""The two small files beside the log: the node's vote and its latest snapshot. Each is replaced atomically.

The new content is written to another file, synced, renamed over the old one, and the new name is synced too. So a crash
at any moment leaves either the old or the new content, intact.

>>> from random import Random
>>> from splitbrain.harness.environments.simulation.disk import SimDisk
>>> disk = SimDisk(Random(1))
>>> save_hard_state(disk, generation=3, vote="n2")
>>> load_hard_state(disk)
(3, 'n2')
>>> save_snapshot(disk, Snapshot((2, 9), (0, 0), ("n1",), "{...}"), segment=3)
>>> snapshot, segment = load_snapshot(disk)
>>> snapshot.version, segment
((2, 9), 3)
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any
from zlib import crc32

from ..core.messages import Snapshot, Vote
from .wal import HEADER, CorruptLog

if TYPE_CHECKING:
    from splitbrain.interfaces.protocols import Disk

HARD_STATE = "hard-state"
SNAPSHOT = "snapshot"


def load_hard_state(disk: Disk) -> tuple[int, Vote]:
    """Return (generation, vote) as last saved, or (0, None) on a new disk.

    Raises:
        CorruptLog: The file is damaged. The node must not start, because it could vote twice and elect two leaders.
    """
    saved = _load(disk, HARD_STATE, "it is unknown how this node voted")
    if saved is None:
        return 0, None
    generation, vote = saved
    return generation, vote


def save_hard_state(disk: Disk, generation: int, vote: Vote) -> None:
    """Make `generation` and `vote` durable on `disk`. An OSError leaves the old ones."""
    _save(disk, HARD_STATE, [generation, vote])


def load_snapshot(disk: Disk, *, checked: bool = True) -> tuple[Snapshot | None, int]:
    """Return the snapshot and the first segment of the log that goes with it; (None, 1) on a disk without a snapshot.

    With `checked` off (a seeded bug) the checksum is not compared.

    Raises:
        CorruptLog: The file is damaged. The log no longer holds the entries that it covered.
    """
    saved = _load(disk, SNAPSHOT, "the log no longer holds the entries that it stood for", checked=checked)
    if saved is None:
        return None, 1
    version, members_version, members, state, segment = saved
    snapshot = Snapshot(
        version=tuple(version), members_version=tuple(members_version), members=tuple(members), state=state
    )
    return snapshot, segment


def save_snapshot(disk: Disk, snapshot: Snapshot, segment: int) -> None:
    """Make a snapshot durable. An OSError leaves the old one.

    `segment` is the first segment of the log that is still needed. The caller may remove earlier ones afterwards. If a
    crash prevents that, the next start removes them.
    """
    _save(disk, SNAPSHOT, [*snapshot, segment])


def _load(disk: Disk, name: str, consequence: str, *, checked: bool = True) -> Any:
    """Return a file's content, or None if there is no such file. `consequence` explains why damage is fatal."""
    if name not in disk.list():
        return None
    data = disk.read(name)
    if not _is_intact(data, checked=checked):
        raise CorruptLog(f"{name} is damaged: {consequence}")
    # If the process was killed between rename and sync, a power loss could still bring back the old file.
    disk.sync(name)
    return json.loads(data[HEADER.size :])


def _is_intact(data: bytes, *, checked: bool) -> bool:
    payload = data[HEADER.size :]
    if not payload:
        return False
    length, checksum = HEADER.unpack_from(data)
    if len(payload) != length:
        return False
    return not checked or bool(crc32(payload) == checksum)


def _save(disk: Disk, name: str, content: list[Any]) -> None:
    payload = json.dumps(content, separators=(",", ":")).encode()
    temporary = f"{name}.new"
    try:
        disk.write(temporary, HEADER.pack(len(payload), crc32(payload)) + payload)
    except OSError:
        if temporary in disk.list():
            disk.remove(temporary)  # half a file must not keep a full disk full
        raise
    disk.sync(temporary)
    disk.rename(temporary, name)
    disk.sync(name)
