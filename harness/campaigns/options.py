"""The options that every campaign takes: where its runs execute, and which shard this process takes."""

from __future__ import annotations

import argparse
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from splitbrain.interfaces import arguments

T = TypeVar("T")
DASK: Final = "dask://"
TLS: Final = "tls://"


@dataclass(frozen=True)
class Shard:
    """One of `count` shards of a campaign. `number` counts from 1.

    >>> list(Shard(2, 4).select(range(10)))
    [1, 5, 9]
    """

    number: int
    count: int

    def __str__(self) -> str:
        return f"{self.number}/{self.count}"

    def select(self, items: Sequence[T]) -> Sequence[T]:
        """Return this shard's items. The shards take turns, so neighbours go to different shards."""
        return items[self.number - 1 :: self.count]


WHOLE: Final = Shard(number=1, count=1)


def add_campaign_options(
    parser: argparse.ArgumentParser | argparse._ArgumentGroup, usual_jobs: str = "one per core on sim, else 1"
) -> None:
    """Add --jobs, --executor and --shard, which default to None. `usual_jobs` describes the default in the help."""
    parser.add_argument(
        "--jobs",
        "-j",
        type=arguments.jobs,
        metavar="N",
        help=f"concurrent runs (default: {usual_jobs})",
    )
    parser.add_argument(
        "--executor",
        type=parse_executor,
        metavar="URL",
        help="execute the runs on a Dask cluster: dask://HOST:PORT or tls://HOST:PORT",
    )
    parser.add_argument(
        "--shard",
        type=_parse_shard,
        metavar="K/N",
        help="run only shard K of N, such as 3/20 in a CI job",
    )


def parse_executor(text: str) -> str:
    """Validate the value of --executor for argparse."""
    if not re.fullmatch(rf"({DASK}|{TLS})[^/\s]+:\d+", text, re.ASCII):
        raise argparse.ArgumentTypeError(f"must be dask://HOST:PORT or tls://HOST:PORT, not {text!r}")
    return text


def _parse_shard(text: str) -> Shard:
    match = re.fullmatch(r"(\d{1,9})/(\d{1,9})", text, re.ASCII)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"must be K/N with K from 1 to N, such as 3/20, not {text!r}")
    return Shard(number=int(match[1]), count=int(match[2]))
