"""Campaign manifests: the planned runs, written at the start, and the executed runs and exit code, added at the end.

Each campaign, and each shard of one, leaves `manifests/<utc time>-<id>/manifest.json` in its store. The manifest is
stored like a run, since CI templates upload only run directories. `completeness.py` compares it with what is there.
"""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Final

import msgspec

from splitbrain.archive.store import Run

FAMILY: Final = "manifests"
MANIFEST: Final = "manifest.json"


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The plan and the progress of one shard. A campaign that is not sharded is shard 1 of 1.

    Attributes:
        campaign: Equal for the shards of one campaign, and only for these.
        series: Equal for campaigns of which a later one replaces an earlier one.
        began: With microseconds, to order attempts whose directories are named after the same second.
        number, count: As in --shard.
        nightly: The nightly run of its runs; "" unless it is one.
        planned: For a nightly run: the combination and the seed of each run.
        directory: The campaign's own directory in the store; "" without one.
        provisional_codes: The exit codes that the summary recomputes, from the runs of all shards.
        made: The run directories that it recorded.
        failed_runs: How many of its runs could not be completed.
        is_complete: Whether it ran to its end.
        exit_code: The exit code of its command.
    """

    campaign: str
    series: str
    began: Annotated[datetime, msgspec.Meta(tz=True)]
    number: int
    count: Annotated[int, msgspec.Meta(ge=1)]
    nightly: str = ""
    planned: tuple[tuple[str, int], ...] = ()
    directory: str = ""
    provisional_codes: tuple[int, ...] = ()
    made: tuple[str, ...] = ()
    failed_runs: int = 0
    is_complete: bool = False
    exit_code: int = 0

    @property
    def whole(self) -> tuple[str, int]:
        """Equal for the shards that together form one campaign."""
        return self.campaign, self.count


def is_manifest_directory(directory: str) -> bool:
    """Whether a directory `<family>/<run>` of a store should hold a manifest."""
    family, _, _name = directory.partition("/")
    return family == FAMILY


def write_manifest(directory: Run, manifest: Manifest) -> None:
    """Write or replace the manifest of a directory of the family `FAMILY`."""
    directory.write(MANIFEST, msgspec.json.encode(manifest) + b"\n")


def write_exit_code(directory: Run, exit_code: int) -> None:
    """Correct the exit code on a manifest: a command may know more than its campaign did."""
    manifest = read_manifest(directory)
    if manifest is not None and manifest.exit_code != exit_code:
        write_manifest(directory, msgspec.structs.replace(manifest, exit_code=exit_code))


def read_manifest(directory: Run) -> Manifest | None:
    """Read the manifest in a directory; None if it is missing or damaged."""
    try:
        return msgspec.json.decode(directory.read_optional(MANIFEST), type=Manifest)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None
