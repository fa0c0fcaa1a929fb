"""Lets `splitbrain runs summary` tell whether it has all of a campaign that was run in shards.

Each shard leaves a receipt in its store: `shards/<utc time>-<id>/shard.json`. So a shard without cases differs from a
job that crashed, and a shard that is missing or was cut short is noticed. The receipt lies where a run would, since CI
templates upload only run directories.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Annotated, Final

import msgspec

from splitbrain.harness.archive.store import Run, create_folder
from splitbrain.harness.campaigns.options import Shard

FAMILY: Final = "shards"
RECEIPT: Final = "shard.json"
NAMED_MAX: Final = 10


class Receipt(msgspec.Struct, frozen=True, kw_only=True):
    """What one shard did.

    Attributes:
        campaign: Equal for the shards of one campaign, and only for these.
        number, count: As in --shard.
        runs: How many runs it made.
        is_complete: Whether these are all of its runs.
    """

    campaign: str
    number: int
    count: Annotated[int, msgspec.Meta(ge=1)]
    runs: int
    is_complete: bool


def begin_receipt(store: Path, campaign: str, shard: Shard) -> Run:
    """Record that a shard has begun, in case it is killed. Returns the folder for `write_receipt`."""
    folder = create_folder(store, FAMILY)
    write_receipt(folder, campaign, shard, runs=0, is_complete=False)
    return folder


def write_receipt(folder: Run, campaign: str, shard: Shard, *, runs: int, is_complete: bool) -> None:
    """Record how far a shard got."""
    receipt = Receipt(campaign=campaign, number=shard.number, count=shard.count, runs=runs, is_complete=is_complete)
    folder.write(RECEIPT, msgspec.json.encode(receipt) + b"\n")


def read_receipts(store: Path) -> list[Receipt]:
    """The receipts in a store, oldest first. One that is broken is left out."""
    receipts = []
    for folder in sorted((store / FAMILY).glob("2*")):
        with suppress(msgspec.MsgspecError, UnicodeDecodeError):
            content = Run(store).read_optional(f"{FAMILY}/{folder.name}/{RECEIPT}")
            receipts.append(msgspec.json.decode(content, type=Receipt))
    return receipts


def describe_gaps(stores: Sequence[Path]) -> Iterator[str]:
    """Yield a sentence for each campaign that these stores do not hold completely."""
    complete: dict[tuple[str, int], set[int]] = {}
    for store in stores:
        receipts = read_receipts(store)
        for receipt in receipts:
            # A store that is used night after night also has the receipts of earlier campaigns.
            if receipt.campaign == receipts[-1].campaign:
                numbers = complete.setdefault((receipt.campaign, receipt.count), set())
                if receipt.is_complete:
                    numbers.add(receipt.number)
    for (_, count), numbers in complete.items():
        missing = list(islice((number for number in range(1, count + 1) if number not in numbers), NAMED_MAX + 1))
        if missing:
            names = ", ".join(f"{number}/{count}" for number in missing[:NAMED_MAX])
            more = " and more" if len(missing) > NAMED_MAX else ""
            yield f"These shards are missing, did not finish, or had other plans or seeds: {names}{more}."
