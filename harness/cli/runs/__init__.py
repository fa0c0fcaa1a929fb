"""`splitbrain runs`: the commands about many stored runs. Each is a module of this package."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from typing import Final

from splitbrain.base.errors import UsageError, suggest_name

COMMANDS: Final = {
    "list": "list the stored runs, newest last (the default)",
    "summary": "write one summary over the runs of several CI jobs",
    "known": "list the findings of all runs, or mark one as known",
    "index": "write an HTML index of all runs and findings",
}
USAGE: Final = """usage: splitbrain runs [COMMAND] [OPTIONS]

List and summarize stored runs.

commands:
{commands}

`splitbrain runs COMMAND --help` lists the options of a command.
"""


def main(argv: Sequence[str]) -> int:
    """Run one of `COMMANDS`; returns its exit code."""
    if argv and argv[0] in ("-h", "--help"):
        lines = [f"  {name:<8} {summary}" for name, summary in COMMANDS.items()]
        sys.stdout.write(USAGE.format(commands="\n".join(lines)))
        return 0
    if not argv or argv[0].startswith("-"):
        argv = ["list", *argv]
    name, *rest = argv
    if name not in COMMANDS:
        raise UsageError(f"splitbrain runs: unknown command {name!r}.{suggest_name(name, COMMANDS)}")
    code: int = import_module(module_of(name)).main(rest)
    return code


def module_of(command: str) -> str:
    """The name of the module that implements one of `COMMANDS`."""
    module = "listing" if command == "list" else command
    return f"{__name__}.{module}"
