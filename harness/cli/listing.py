"""`splitbrain list`: list the installed plugins."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from splitbrain.base import registry
from splitbrain.base.errors import PlanError, UsageError
from splitbrain.base.output import escape_line
from splitbrain.harness.analysis import suites
from splitbrain.interfaces.arguments import Parser
from splitbrain.interfaces.failover import find_failover

FACTS: Final = ("role", "checkers", "cost", "source")
GROUPS: Final = ("systems", "workloads", "faults", "checkers", "models", "environments")


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain list",
        description="List the installed systems, workloads, faults, checkers, models or environments.",
        epilog="`splitbrain list mysql` lists the versions and workloads of one system.",
    )
    parser.add_argument("what", choices=GROUPS, nargs="?", help="(default: the systems)")
    return parser


def main(argv: Sequence[str]) -> int:
    """Print a table; returns 0."""
    if argv and argv[0] == "runs":
        raise UsageError("Stored runs are listed by `splitbrain runs list`.")
    if len(argv) == 1 and argv[0] in registry.names("systems"):
        sys.stdout.writelines(escape_line(line) + "\n" for line in _describe_system(argv[0]))
        return 0
    args = build_parser().parse_args(argv)
    group = args.what or "systems"
    rows = _describe_group(group)
    width = max((len(row["name"]) for row in rows), default=0)

    def print_line(label: str, text: str) -> None:
        line = f"{label:<{width}}  {text}"
        sys.stdout.write(escape_line(line.rstrip()) + "\n")

    for row in rows:
        print_line(row["name"], row["summary"])
        facts = [f"{fact}: {row[fact]}" for fact in FACTS if row.get(fact)]
        if facts:
            print_line("", "; ".join(facts))
    if args.what is None:
        sys.stdout.write(f"\nAlso: splitbrain list {'|'.join(GROUPS[1:])}\n")
    return 0


def _describe_system(name: str) -> Iterator[str]:
    """Lines about a system's versions and workloads."""
    system = registry.load("systems", name)
    yield f"{name}: {registry.summary(system)}"
    if system.version:
        yield f"default    {system.version}"
    if system.versions:
        yield f"recipes    {', '.join(system.versions)}"
    if system.image:
        oldest = f", from {system.oldest_version} on" if system.oldest_version else ""
        yield f"official   {system.image.format(version='VERSION')} for {name}@VERSION{oldest}"
    yield f"workloads  {', '.join(find_workloads(name))}"
    if failover := find_failover(name):
        yield f"failover   --nemesis {failover}"


def find_workloads(system: str) -> list[str]:
    """The names of the workloads that a system can run with their default options."""
    return [workload for workload in registry.names("workloads") if _supports(system, workload)]


def _supports(system: str, workload: str) -> bool:
    """Whether the system's clients can do all that the workload needs with its default options."""
    from splitbrain.harness.planning.resolve import find_incompatibility
    from splitbrain.harness.planning.selection import fill_in_options, select

    try:
        selection = select({"system": system, "workload": workload})
    except PlanError:  # a plugin that cannot be loaded
        return False
    plan = msgspec.structs.replace(selection.plan, options=fill_in_options(selection))
    return not find_incompatibility(plan, selection.system, selection.workload)


def _describe_group(group: str) -> list[dict[str, str]]:
    """Return the name and the summary of each member of a group. Checkers and models also have some of FACTS."""
    if group == "models":
        return suites.describe_models()
    if group == "checkers":
        return [suites.describe_checker(name) for name in registry.names(group)]
    return [{"name": name, "summary": _summarize(group, name)} for name in registry.names(group)]


def _summarize(group: str, name: str) -> str:
    """Return a plugin's summary, or its import error, so that a broken plugin does not hide the others."""
    try:
        return registry.summary(registry.load(group, name))
    except PlanError as error:
        return str(error)
