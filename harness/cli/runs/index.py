"""`splitbrain runs index`: write an HTML index of all runs in a store."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from splitbrain.archive import index
from splitbrain.archive.store import default_store
from splitbrain.harness.publishing import overview, records
from splitbrain.interfaces.arguments import Parser, add_known, add_store


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain runs index",
        description="Write store/index.html: all runs, with what is new, open, flaky, known, resolved and untested.",
    )
    add_store(parser)
    add_known(parser)
    parser.add_argument("--rebuild", action="store_true", help="first rebuild the index from the run directories")
    return parser


def main(argv: Sequence[str]) -> int:
    """Write the HTML index and print its path; returns 0."""
    args = build_parser().parse_args(argv)
    page = write_index(args.store or default_store(), args.known, again=args.rebuild)
    sys.stdout.write(f"{page}\n")
    return 0


def write_index(store: Path, known: Path | None, *, again: bool = False) -> Path:
    """Write the HTML index, and return its path. With `again`, first read all run directories."""
    if again or not (store / index.INDEX).exists():
        records.add_missing_records(store)
        index.rebuild(store)
    overview.write_overview(store, known)
    return store / overview.PAGE
