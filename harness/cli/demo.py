"""`splitbrain demo`: show that splitbrain catches a broken system, and does not accuse a correct one."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Sequence
from importlib import import_module
from typing import Final

from splitbrain.harness.archive.store import default_store, latest_run, open_run
from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.cli import run
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.verdicts.verdict import EXIT_CODES, Outcome

COMMANDS: Final = {
    "anomalies": "reproduce published anomalies, on Docker",
}
MODULES: Final = {"anomalies": "known_anomalies"}
FAULTS: Final = "--on sim --nemesis partition --target leader --time-limit 30 --seed 11"
RUNS: Final[tuple[tuple[str, Outcome, str], ...]] = (
    ("quorum", "valid", "the leader is cut off again and again; a majority acknowledges"),
    ("async", "violation", "the same faults; the leader alone acknowledges, which must fail"),
)
"""For each run: its --replication, the outcome that it must have, and its heading."""


def build_parser() -> Parser:
    """Build the parser for the plain demo. Each of `COMMANDS` has its own."""
    lines = [f"  splitbrain demo {name:<10} {summary}" for name, summary in COMMANDS.items()]
    parser = Parser(
        prog="splitbrain demo",
        usage="splitbrain demo [anomalies] [OPTIONS]",
        description="Make two simulated runs: one is valid, and one finds a violation.",
        epilog="\n".join(["a longer demonstration, with its own --help:", *lines]),
    )
    arguments.add_store(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Make both runs, or one of `COMMANDS`; returns 0 if all came out as it should."""
    if argv and argv[0] in COMMANDS:
        code: int = import_module(module_of(argv[0])).main(argv[1:])
        return code
    parser = build_parser()
    parser.add_argument("name", nargs="?", choices=COMMANDS, metavar="NAME", help="anomalies, see below")
    args = parser.parse_args(argv)
    if args.name:  # it came after --store
        return main([args.name, "--store", str(args.store)])
    store_option = ["--store", str(args.store)] if args.store else []
    for number, (replication, outcome, heading) in enumerate(RUNS, 1):
        words = [*FAULTS.split(), "--replication", replication, *store_option]
        sys.stdout.write(f"── {number} of {len(RUNS)}: {heading}\nsplitbrain run {shlex.join(words)}\n")
        sys.stdout.flush()
        code = run.main(words)
        if code == 130:  # Ctrl-C ends the demonstration, not only this run
            return code
        if code != EXIT_CODES[outcome]:
            raise SplitbrainError(f"The outcome of this run should have been {outcome!r}, but it exited with {code}.")
        sys.stdout.write("\n")
    page = open_run(latest_run(args.store or default_store())).report_path
    sys.stdout.write("Both came out as they should: the first kept its promises, the second broke them\n")
    sys.stdout.write(f"and was caught. The page of the second run:\n{page}\n")
    return 0


def module_of(command: str) -> str:
    """The name of the module that implements one of `COMMANDS`."""
    return f"{__package__}.{MODULES[command]}"
