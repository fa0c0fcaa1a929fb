"""`splitbrain init`: look at the current folder, and write a short plan that runs."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.cli.init import plans
from splitbrain.harness.cli.init.compose_file import find_compose_file
from splitbrain.harness.cli.init.system_file import write_system
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.workloads.starters import format_starter

DESCRIPTION: Final = """Write plan.toml, a short test for what is in this folder. In a Compose file,
this finds the databases and the web service. It overwrites no file."""
EXAMPLES: Final = """examples:
  splitbrain init                      a plan, for the Compose file if there is one
  splitbrain init deploy/compose.yaml  a plan for this Compose file
  splitbrain init --workload queue     a plan, and a client program to adapt
  splitbrain init my-store             no plan, but a whole system in Python
"""


def build_parser() -> Parser:
    parser = Parser(prog="splitbrain init", description=DESCRIPTION, epilog=EXAMPLES)
    parser.add_argument(
        "subject", nargs="?", metavar="FILE|NAME", help="a Compose file, or the name of a new system and its folder"
    )
    parser.add_argument("--workload", "-w", help=f"also write {plans.CLIENT_FILE}, a client program for this workload")
    return parser


def main(argv: Sequence[str]) -> int:
    """Write the files, and say what to do next; returns 0.

    Raises:
        UsageError: A file exists already, or the Compose file cannot be read.
    """
    args = build_parser().parse_args(argv)
    if args.subject and not args.subject.endswith((".yml", ".yaml")):
        if args.workload:
            raise UsageError(f"--workload writes a client program, which a system needs not: leave out {args.subject}.")
        sys.stdout.write(write_system(args.subject))
        return 0

    compose_file = Path(args.subject) if args.subject else find_compose_file(Path())
    if compose_file is None:
        draft = plans.draft_without_compose(args.workload)
    else:
        draft = plans.draft_for_compose(compose_file, args.workload)
    files = {plans.PLAN_FILE: draft.plan}
    if draft.starter:
        files[plans.CLIENT_FILE] = format_starter(draft.starter)
    _write_new_files(files)
    commands = "".join(f"  {command}\n" for command in draft.commands)
    sys.stdout.write(f"Wrote {' and '.join(files)}. {draft.advice}\n\n{commands}")
    return 0


def _write_new_files(files: Mapping[str, str]) -> None:
    for name in files:
        if Path(name).exists():
            raise UsageError(f"{name} exists. Rename or remove it, and try again.")
    for name, text in files.items():
        try:
            Path(name).write_text(text, encoding="utf-8")
        except OSError as error:
            raise UsageError(f"{name} cannot be written: {error.strerror}.") from error
