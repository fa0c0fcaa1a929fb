"""`splitbrain demo`: show that splitbrain catches a broken system, and passes a correct one."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Sequence
from importlib import import_module
from typing import Final

from splitbrain.archive.store import default_store, latest_run, open_run
from splitbrain.base.errors import SplitbrainError
from splitbrain.harness.cli import run
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.verdicts.verdict import EXIT_CODES, Outcome

COMMANDS: Final = {
    "anomalies": "reproduce published anomalies, on Docker",
}
MODULES: Final = {"anomalies": "known_anomalies"}
JOB: Final = "--nemesis partition,clock-skew --check linearizability,read-your-writes,monotonic-reads"
SEED: Final = "--seed 1"
RUNS: Final[tuple[tuple[str, Outcome, str], ...]] = (
    ("", "valid", "quorum replication and linearizable reads, which must pass"),
    (
        "--replication async --read follower",
        "violation",
        "asynchronous replication and follower reads, which must fail",
    ),
)
"""For each run: the options of the store, the outcome that it must have, and its heading."""


def build_parser() -> Parser:
    """Build the parser for the plain demo. Each of `COMMANDS` has its own."""
    lines = [f"  splitbrain demo {name:<10} {summary}" for name, summary in COMMANDS.items()]
    parser = Parser(
        prog="splitbrain demo",
        usage="splitbrain demo [anomalies] [OPTIONS]",
        description="Test a leader-follower store under partitions and clock skew. One configuration passes, and a"
        " weaker one is caught.",
        epilog="\n".join(["a longer demonstration, with its own --help:", *lines]),
    )
    parser.add_argument("--on", choices=("sim", "docker"), default="sim", help="where nodes run (default: sim)")
    arguments.add_store(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Execute both runs, or one of `COMMANDS`; returns 0 if every outcome is as expected."""
    if argv and argv[0] in COMMANDS:
        code: int = import_module(module_of(argv[0])).main(argv[1:])
        return code
    parser = build_parser()
    parser.add_argument("name", nargs="?", choices=COMMANDS, metavar="NAME", help="anomalies, see below")
    args = parser.parse_args(argv)
    if args.name:  # it came after an option
        others = list(argv)
        others.remove(args.name)
        return main([args.name, *others])
    store_option = ["--store", str(args.store)] if args.store else []
    for number, (settings, outcome, heading) in enumerate(RUNS, 1):
        words = ["--on", args.on, *JOB.split(), *SEED.split(), *settings.split(), *store_option]
        sys.stdout.write(f"── {number} of {len(RUNS)}: {heading}\nsplitbrain run {shlex.join(words)}\n")
        sys.stdout.flush()
        code = run.main(words)
        if code == 130:  # Ctrl-C ends the demonstration, not only this run
            return code
        if code != EXIT_CODES[outcome]:
            raise SplitbrainError(f"The outcome of this run should have been {outcome!r}, but it exited with {code}.")
        sys.stdout.write("\n")
    page = open_run(latest_run(args.store or default_store())).report_path
    sys.stdout.write("As expected, the first configuration passed and the second was caught.\n")
    sys.stdout.write(f"The HTML report of the second run:\n{page}\n")
    return 0


def module_of(command: str) -> str:
    """The name of the module that implements one of `COMMANDS`."""
    return f"{__package__}.{MODULES[command]}"
