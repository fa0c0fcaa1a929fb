"""What a campaign plans, written before it starts, and what it made and exited with, added when it ends.

Each campaign, and each shard of one, leaves `receipts/<utc time>-<id>/receipt.json` in its store. The receipt lies
where a run would, since CI templates upload only run directories. `evidence.py` compares it with what is there.
"""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Final

import msgspec

from splitbrain.harness.archive.store import Run

FAMILY: Final = "receipts"
RECEIPT: Final = "receipt.json"


class Receipt(msgspec.Struct, frozen=True, kw_only=True):
    """The plan and the progress of one shard. A campaign that is not divided is shard 1 of 1.

    Attributes:
        campaign: Equal for the shards of one campaign, and only for these.
        series: Equal for campaigns of which a later one replaces an earlier one.
        began: With microseconds, to order attempts whose folders are named after the same second.
        number, count: As in --shard.
        night: The night of its runs; "" unless it is one.
        planned: For a night: the combination and the seed of each run.
        folder: The campaign's own directory in the store; "" without one.
        provisional_codes: The exit codes that the summary decides anew, from the runs of all shards.
        made: The directories to which it gave a record.
        failed_runs: How many of its runs could not be completed.
        is_complete: Whether it ran to its end.
        exit_code: What its command exited with.
    """

    campaign: str
    series: str
    began: Annotated[datetime, msgspec.Meta(tz=True)]
    number: int
    count: Annotated[int, msgspec.Meta(ge=1)]
    night: str = ""
    planned: tuple[tuple[str, int], ...] = ()
    folder: str = ""
    provisional_codes: tuple[int, ...] = ()
    made: tuple[str, ...] = ()
    failed_runs: int = 0
    is_complete: bool = False
    exit_code: int = 0

    @property
    def whole(self) -> tuple[str, int]:
        """Equal for the shards that together make one campaign."""
        return self.campaign, self.count


def write_receipt(folder: Run, receipt: Receipt) -> None:
    """Write or replace the receipt of a folder of the family `FAMILY`."""
    folder.write(RECEIPT, msgspec.json.encode(receipt) + b"\n")


def write_exit_code(folder: Run, exit_code: int) -> None:
    """Correct the exit code on a receipt: a command may know more than its campaign did."""
    receipt = read_receipt(folder)
    if receipt is not None and receipt.exit_code != exit_code:
        write_receipt(folder, msgspec.structs.replace(receipt, exit_code=exit_code))


def read_receipt(folder: Run) -> Receipt | None:
    """Read the receipt in a folder; None if it is missing or damaged."""
    try:
        return msgspec.json.decode(folder.read_optional(RECEIPT), type=Receipt)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None
