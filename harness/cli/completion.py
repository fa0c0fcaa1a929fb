"""`splitbrain --completion SHELL`: a script that lets a shell complete commands, options and their values.

The script is made from the parsers of all commands and holds everything it needs, so completing starts no Python. The
options of `run` are those of the default system and workload.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import Final

import shtab

from splitbrain.base import registry
from splitbrain.harness import cli
from splitbrain.interfaces.arguments import Parser

SHELLS: Final = ("bash", "zsh", "fish")
NAMES: Final = {
    "system": "systems",
    "workload": "workloads",
    "nemesis": "faults",
    "on": "environments",
}
"""Arguments that take registered names, and the group of those."""
EXAMPLES: Final = """examples:
  splitbrain --completion bash > ~/.local/share/bash-completion/completions/splitbrain
  splitbrain --completion zsh > ~/.zfunc/_splitbrain
  splitbrain --completion fish > ~/.config/fish/completions/splitbrain.fish
"""


def main(argv: Sequence[str]) -> int:
    """Print the script; returns 0."""
    parser = Parser(
        prog="splitbrain --completion",
        description="Print a script that completes commands and options in your shell.",
        epilog=EXAMPLES,
    )
    parser.add_argument("shell", choices=SHELLS, metavar="SHELL", help="bash, zsh or fish")
    args = parser.parse_args(argv)
    root = argparse.ArgumentParser(prog="splitbrain")
    root.add_argument("--version", action="store_true", help="print the version")
    root.add_argument("--completion", choices=SHELLS, help="print a script for completion")
    _add_commands(root, cli.COMMANDS, {name: cli.module_of(name) for name in cli.COMMANDS})
    sys.stdout.write(shtab.complete(root, shell=args.shell) + "\n")
    return 0


def _add_commands(parent: argparse.ArgumentParser, summaries: Mapping[str, str], modules: Mapping[str, str]) -> None:
    """Add each command with its options. A module with `module_of`, such as `runs`, also gets its `COMMANDS`."""
    commands = parent.add_subparsers()
    for name, summary in summaries.items():
        module = import_module(modules[name])
        parser = argparse.ArgumentParser()  # for a command such as `runs`, which has only subcommands
        if hasattr(module, "build_parser"):
            parser = module.build_parser()
        for action in parser._actions:
            if action.type is Path or action.dest == "store":
                action.complete = shtab.FILE  # type: ignore[attr-defined]  # where shtab looks for it
            if action.dest in NAMES and not action.choices:
                action.choices = registry.names(NAMES[action.dest])
        subparser = commands.add_parser(name, help=summary, parents=[parser], add_help=False)
        if hasattr(module, "module_of"):
            submodules = {command: module.module_of(command) for command in module.COMMANDS}
            _add_commands(subparser, module.COMMANDS, submodules)
