"""`splitbrain completion`: a script that lets a shell complete commands, options and their values.

    splitbrain completion bash > ~/.local/share/bash-completion/completions/splitbrain
    splitbrain completion zsh > ~/.zfunc/_splitbrain
    splitbrain completion fish > ~/.config/fish/completions/splitbrain.fish

The script is made from the parsers of all commands and holds everything it needs, so completing starts no Python. The
options of `run` are those of the default system and workload.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from splitbrain.harness.base import registry
from splitbrain.harness.cli import COMMANDS, MODULES
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs import planning

SHELLS: Final = ("bash", "zsh", "fish")


def build_parser() -> Parser:
    """The parser of `splitbrain completion`."""
    parser = Parser(
        prog="splitbrain completion",
        description="Print a script that completes commands and options in your shell.",
        epilog=f"examples:\n{(__doc__ or '').split(chr(10) * 2)[1]}\n",
    )
    parser.add_argument("shell", choices=SHELLS)
    return parser


def main(argv: Sequence[str]) -> int:
    """Print the script; returns 0."""
    import shtab

    given = build_parser().parse_args(argv)
    sys.stdout.write(shtab.complete(whole_parser(shtab.FILE), shell=given.shell) + "\n")
    return 0


def whole_parser(files: Any) -> argparse.ArgumentParser:
    """One parser with all commands; `files` is what marks an argument as a path."""
    whole = argparse.ArgumentParser(prog="splitbrain")
    commands = whole.add_subparsers(dest="command")
    for name, summary in COMMANDS.items():
        parser = _parser_of(name)
        for action in parser._actions:
            if action.type is Path:
                action.complete = files  # type: ignore[attr-defined]  # where shtab looks for it
        commands.add_parser(name, help=summary, parents=[parser], add_help=False)
    return whole


def _parser_of(command: str) -> argparse.ArgumentParser:
    if command == "run":
        defaults = Plan()
        system, workload = registry.load("systems", defaults.system), registry.load("workloads", defaults.workload)
        return planning.build_parser(system, workload)
    module = import_module(f"splitbrain.harness.cli.{MODULES.get(command, command)}")
    parser: argparse.ArgumentParser = module.build_parser()
    return parser
