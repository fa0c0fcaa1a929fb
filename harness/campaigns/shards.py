"""Lets `splitbrain runs summary` tell whether it has all of a campaign that was run in shards, and how each ended.

Each shard leaves a receipt in its store: `shards/<utc time>-<id>/shard.json`. So a shard without cases differs from a
job that crashed, and a shard that is missing, was cut short or failed is noticed. The receipt lies where a run would,
since CI templates upload only run directories.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Annotated, Final, Literal, NamedTuple

import msgspec

from splitbrain.harness.archive.record import Record
from splitbrain.harness.archive.store import Run, create_folder

FAMILY: Final = "shards"
RECEIPT: Final = "shard.json"
NAMED_MAX: Final = 10
MEANINGS: Final = {1: "found a violation or a surprise", 2: "left something undecided", 255: "had runs that failed"}
"""What the exit code of a shard says."""


class Receipt(msgspec.Struct, frozen=True, kw_only=True):
    """What one shard did.

    Attributes:
        campaign: Equal for the shards of one campaign, and only for these.
        series: Equal for campaigns of which a later one replaces an earlier one.
        began: ISO 8601 in UTC, with microseconds.
        number, count: As in --shard.
        runs: How many runs it made.
        failed_runs: How many of them could not be completed.
        is_complete: Whether these are all of its runs.
        exit_code: What its command exited with.
        provisional_codes: The exit codes that the summary decides anew, from the runs of all shards.
    """

    campaign: str
    series: str
    began: str
    number: int
    count: Annotated[int, msgspec.Meta(ge=1)]
    runs: int = 0
    failed_runs: int = 0
    is_complete: bool = False
    exit_code: int = 0
    provisional_codes: tuple[int, ...] = ()


class ReceiptWriter:
    """Writes the receipt of a campaign: when a shard begins, in case it is killed, and when its command ends."""

    def __init__(self, store: Path, receipt: Receipt) -> None:
        self._store = store
        self._receipt = receipt
        self._folder: Run | None = None
        if receipt.count > 1:
            self._write(receipt)

    def end(self, *, runs: int, failed_runs: int, is_complete: bool, exit_code: int) -> None:
        """Record how the campaign ended."""
        receipt = msgspec.structs.replace(
            self._receipt, runs=runs, failed_runs=failed_runs, is_complete=is_complete, exit_code=exit_code
        )
        if receipt.count == 1:
            # The findings of a whole campaign are in its records. It needs a receipt only to say that it failed in
            # another way, or to replace an earlier one.
            receipt = msgspec.structs.replace(receipt, provisional_codes=(1, *receipt.provisional_codes))
            is_needed = _count_code(receipt, excuses_findings=False) or (self._store / FAMILY).is_dir()
            if not (is_complete and is_needed):
                return
        self._write(receipt)

    def _write(self, receipt: Receipt) -> None:
        self._folder = self._folder or create_folder(self._store, FAMILY)
        self._folder.write(RECEIPT, msgspec.json.encode(receipt) + b"\n")


def read_receipts(store: Path) -> list[Receipt]:
    """The receipts in a store. One that is broken is left out."""
    receipts = []
    for folder in sorted((store / FAMILY).glob("2*")):
        with suppress(msgspec.MsgspecError, UnicodeDecodeError):
            content = Run(store).read_optional(f"{FAMILY}/{folder.name}/{RECEIPT}")
            receipts.append(msgspec.json.decode(content, type=Receipt))
    return receipts


class Source(NamedTuple):
    """What the store of one job holds."""

    receipts: Sequence[Receipt]
    records: Sequence[Record]


class Trouble(NamedTuple):
    """Why a summary must not exit with 0, apart from its findings."""

    exit_code: Literal[1, 2, 255]
    sentence: str


def judge_shards(sources: Sequence[Source], tonight: Collection[str], *, excuses_findings: bool) -> Iterator[Trouble]:
    """Yield what is wrong with the campaigns in these stores, except those that are superseded.

    Args:
        sources: The stores of the jobs.
        tonight: The runs that the summary covers. All other runs of the sources belong to earlier summaries.
        excuses_findings: Whether the user lets some findings pass, so that a shard's exit code 1 decides nothing.
    """
    campaigns = _find_current(sources, tonight)
    for position, shards in enumerate(campaigns):
        later = [other for other in campaigns[position + 1 :] if other[0].series == shards[0].series]
        if any(not _describe_missing(other) for other in later):
            continue
        if missing := _describe_missing(shards):
            yield Trouble(2, f"These shards are missing, did not finish, or had other plans or seeds: {missing}.")
        for receipt in shards:
            if code := _count_code(receipt, excuses_findings=excuses_findings):
                who = "A campaign" if receipt.count == 1 else f"The shard {receipt.number}/{receipt.count}"
                yield Trouble(code, f"{who} {MEANINGS[code]}, and exited with {receipt.exit_code}.")


def _find_current(sources: Sequence[Source], tonight: Collection[str]) -> list[list[Receipt]]:
    """For each campaign that no earlier summary has dealt with, the newest receipt of each shard. Oldest first."""
    receipts: list[Receipt] = []
    past = set()
    for source in sources:
        summarized_at = max((record.at for record in source.records if record.run not in tonight), default="")
        receipts += source.receipts
        # Records know only the second, which is the first 19 characters.
        past |= {receipt for receipt in source.receipts if receipt.began[:19] < summarized_at[:19]}

    newest: dict[tuple[str, int], dict[int, Receipt]] = {}
    for receipt in sorted(receipts, key=lambda receipt: receipt.began):
        newest.setdefault((receipt.campaign, receipt.count), {})[receipt.number] = receipt

    campaigns = []
    for by_number in newest.values():
        shards = [by_number[number] for number in sorted(by_number)]
        with_work = [receipt for receipt in shards if receipt.runs or not receipt.is_complete]
        if not (with_work and past.issuperset(with_work)):
            campaigns.append(shards)
    return sorted(campaigns, key=lambda shards: max(receipt.began for receipt in shards))


def _describe_missing(shards: Sequence[Receipt]) -> str:
    """Name the shards of a campaign that are missing or did not finish: "2/4, 3/4"; "" if there are none."""
    count = shards[0].count
    complete = {receipt.number for receipt in shards if receipt.is_complete}
    missing = list(islice((number for number in range(1, count + 1) if number not in complete), NAMED_MAX + 1))
    names = ", ".join(f"{number}/{count}" for number in missing[:NAMED_MAX])
    return f"{names} and more" if len(missing) > NAMED_MAX else names


def _count_code(receipt: Receipt, *, excuses_findings: bool) -> Literal[0, 1, 2, 255]:
    """What the exit code of a shard counts as in the summary."""
    is_final = receipt.exit_code not in receipt.provisional_codes
    if receipt.exit_code == 0:
        return 0
    if receipt.exit_code == 2:
        return 2 if is_final else 0
    if receipt.exit_code != 1:
        return 255 if is_final else 0
    if is_final and not excuses_findings:
        return 1
    return 255 if receipt.failed_runs and 255 not in receipt.provisional_codes else 0  # the 1 has hidden these runs
