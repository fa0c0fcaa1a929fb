"""Chooses which unsynced writes to a file survive a power loss.

It compares two contents: what the server last saw, and what the kernel had made durable. Only bytes in which they
differ can change, and only to the newer value. So nothing durable is undone, however it was written or synced.

    an overwrite   each sector of 512 bytes is old or new; so is a write into space that was reserved before
    an append      a prefix survives, torn at any byte; whole pages within it may read as zeros
    both           often only the overwrites survive, since they need no change of the file's size
    an extension   after ftruncate or fallocate, a file has its old size or its new one

Source: Pillai et al., "All File Systems Are Not Created Equal" (OSDI 2014).

Limitations: a sector gets its last content, never one in between. A file that has become shorter is left as it is. If
ext4 has committed the size of an append without its data, that counts as reserved space.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from splitbrain.randomness.streams import Random

SECTOR_BYTES: Final = 512
PAGE_BYTES: Final = 4096
TORN_PROBABILITY: Final = 0.85
"""Probability that some of a file's unsynced data survives. Otherwise none does."""
REORDERED_PROBABILITY: Final = 0.3
"""Probability that the disk wrote the parts of a file out of order."""
APPEND_PROBABILITY: Final = 0.5
"""Probability that a part of an append survives in a file with overwrites."""


class Piece(NamedTuple):
    """Bytes that have reached the disk."""

    offset: int
    content: bytes


def choose_kept_pieces(durable: bytes, written: bytes, random: Random) -> list[Piece]:
    """Return what to write over the durable content of a file, in the order of the offsets."""
    sectors = _find_changed_sectors(durable, written)
    appended_bytes = max(0, len(written) - len(durable))
    if not (sectors or appended_bytes) or random.random() >= TORN_PROBABILITY:
        return []
    is_reordered = random.random() < REORDERED_PROBABILITY
    if is_reordered:
        pieces = [sector for sector in sectors if random.random() < 0.5]
    else:
        pieces = sectors[: random.randint(0, len(sectors))]
    if appended_bytes and (not sectors or random.random() < APPEND_PROBABILITY):
        end = len(durable) + random.randint(1, appended_bytes)
        pieces += _split_append(written, len(durable), end, random if is_reordered else None)
    return pieces


def choose_kept_extension(durable_size: int, extended_size: int, random: Random) -> list[Piece]:
    """Return what gives a file its new size, or nothing. Afterwards, only writes within its size can survive."""
    survives = extended_size > durable_size and random.random() < 0.5
    return [Piece(extended_size - 1, b"\0")] if survives else []


def _find_changed_sectors(durable: bytes, written: bytes) -> list[Piece]:
    size = min(len(durable), len(written))
    sectors = []
    for page in range(0, size, PAGE_BYTES):
        page_end = min(page + PAGE_BYTES, size)
        if durable[page:page_end] == written[page:page_end]:
            continue
        for start in range(page, page_end, SECTOR_BYTES):
            end = min(start + SECTOR_BYTES, size)
            if durable[start:end] != written[start:end]:
                sectors.append(Piece(start, written[start:end]))
    return sectors


def _split_append(written: bytes, start: int, end: int, random: Random | None) -> list[Piece]:
    """Split a range at page boundaries. With `random`, some pages are left out, but not the first or the last."""
    first_boundary = start - start % PAGE_BYTES + PAGE_BYTES
    starts = [start, *range(first_boundary, end, PAGE_BYTES)]
    pieces = []
    for offset, next_offset in zip(starts, [*starts[1:], end], strict=True):
        is_inner = start < offset and next_offset < end
        if random is None or not is_inner or random.random() < 0.5:
            pieces.append(Piece(offset, written[offset:next_offset]))
    return pieces
