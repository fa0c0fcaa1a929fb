"""`splitbrain list`: list the installed plug-ins."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError, UsageError
from splitbrain.harness.base.output import one_line
from splitbrain.harness.interfaces.arguments import Parser

THINGS: Final = ("systems", "workloads", "faults", "checkers", "models", "environments")


def build_parser() -> Parser:
    """The parser of `splitbrain list`."""
    parser = Parser(prog="splitbrain list", description="List what is installed, with one line about each.")
    parser.add_argument("what", choices=THINGS, nargs="?", help="(default: the systems)")
    return parser


def main(argv: Sequence[str]) -> int:
    """Print a table; returns 0."""
    if argv and argv[0] == "runs":
        raise UsageError("Stored runs are listed by `splitbrain runs list`.")
    given = build_parser().parse_args(argv)
    group = given.what or "systems"
    names = registry.names(group)
    width = max(map(len, names), default=0)
    for name in names:
        sys.stdout.write(one_line(f"{name:<{width}}  {_summary(group, name)}".rstrip()) + "\n")
        if group == "checkers":
            sys.stdout.write(one_line(f"{'':<{width}}  {_describe_role_and_cost(name)}".rstrip()) + "\n")
    if given.what is None:
        sys.stdout.write(f"\nAlso: splitbrain list {'|'.join(THINGS[1:])}\n")
    return 0


def _describe_role_and_cost(checker: str) -> str:
    from splitbrain.harness.runs.suites import describe_checker

    row = describe_checker(checker)
    return "; ".join(f"{fact}: {row[fact]}" for fact in ("role", "cost", "source") if row[fact])


def _summary(group: str, name: str) -> str:
    """Return a plug-in's summary, or its import error, so that a broken plug-in does not hide the others."""
    try:
        return registry.summary(registry.load(group, name))
    except PlanError as error:
        return str(error)
