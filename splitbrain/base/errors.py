"""The errors that can occur outside an operation.

    SplitbrainError                exit code  what it means
    ├── UsageError                     254    invalid arguments or input
    │   ├── PlanError                         a plan names something unknown or has a wrong type
    │   │   └── PluginImportError             a plugin or its driver cannot be imported
    │   └── HistoryError                      a history file is missing or has a malformed line
    ├── BudgetError                      2    time ran out before there was anything to check
    ├── InfrastructureError            255    Docker, SSH, an image or a node failed
    │   ├── SetupError                        the system under test did not become ready
    │   ├── UndoError                         a change could not be undone, and may still be in effect
    │   └── RemoteError                       a command on a node failed or timed out
    └── StoreError                     255    a run directory could not be written or read

A message is one sentence that states what failed, which value was involved, and what to do. The error of a single
operation is not an exception: the worker records it as the operation's outcome.
"""

from __future__ import annotations

import difflib
import shlex
import sys
from collections.abc import Iterable


class SplitbrainError(Exception):
    """The base class of all user-facing errors. The message is one sentence, and `exit_code` is the CLI's status."""

    exit_code = 255


class UsageError(SplitbrainError):
    """Invalid command-line arguments or input files."""

    exit_code = 254


class PlanError(UsageError):
    """A plan names something unknown or has a wrong type."""


class PluginImportError(PlanError):
    """A plugin cannot be imported, for example because a product's driver is missing or broken."""


class HistoryError(UsageError):
    """A history file is missing, or has a malformed line."""


class BudgetError(SplitbrainError):
    """Time ran out before there was anything to check."""

    exit_code = 2


class InfrastructureError(SplitbrainError):
    """Docker, SSH, an image or a node failed."""


class SetupError(InfrastructureError):
    """The system under test did not become ready."""


class UndoError(InfrastructureError):
    """A change could not be undone, and may still be in effect. It ends a campaign."""


class RemoteError(InfrastructureError):
    """A command on a node failed or timed out.

    Attributes:
        status: The exit status; None after a timeout.
        output: The last lines of standard output and standard error.
    """

    def __init__(self, node: str, command: str, status: int | None, output: str = "") -> None:
        self.node = node
        self.command = command
        self.status = status
        self.output = output
        outcome = "gave no response before the deadline" if status is None else f"exited with status {status}"
        command_in_one_line = " ".join(command.split())
        message = f"{node}: `{command_in_one_line}` {outcome}"
        last_lines = output.strip().splitlines()[-3:]
        if last_lines:
            message += ": " + " / ".join(last_lines)
        super().__init__(message)


class StoreError(SplitbrainError):
    """A run directory could not be written or read."""


class HelpShown(SystemExit):
    """A parser has printed its help. Any other SystemExit is a failure: its status would read as a verdict."""


def suggest_name(name: str, known: Iterable[str]) -> str:
    """Return advice to append to an error about an unknown name: the closest known name, or else all of them.

    >>> suggest_name("kil", ["kill", "pause"]), suggest_name("melt", ["kill", "pause"])
    (" Did you mean 'kill'?", ' Known: kill, pause.')
    """
    names = sorted(known)
    closest = find_closest_name(name, names)
    if closest:
        return f" Did you mean {closest!r}?"
    return f" Known: {', '.join(names) or 'none'}."


def find_closest_name(name: str, known: Iterable[str]) -> str | None:
    """Return the known name that `name` abbreviates or misspells; None if none is close.

    >>> find_closest_name("--time", ["--target", "--time-limit"]), find_closest_name("my_store", ["postgres"])
    ('--time-limit', None)
    """

    def normalize(text: str) -> str:
        return text.lstrip("-").lower()  # the dashes would make all options look alike

    typed = normalize(name)
    originals = {normalize(known_name): known_name for known_name in known}
    completions = [word for word in originals if word.startswith(typed)]
    if completions and len(typed) >= 3:  # anything shorter is a prefix by chance
        return originals[min(completions, key=len)]
    similar = difflib.get_close_matches(typed, originals, n=1, cutoff=0.6)
    return originals[similar[0]] if similar else None


def describe_installation(package: str) -> str:
    """Describe how to install a package beside splitbrain, as the end of a sentence.

    The command names this interpreter, because Debian rejects a bare `pip install`. It names no extra of ours, because
    the name `splitbrain` is not ours on PyPI.
    """
    package = shlex.quote(package)
    pip = f"{shlex.quote(sys.executable)} -m pip install {package}"
    return f"run `{pip}` (pipx: `pipx inject splitbrain {package}`; uvx: add `--with {package}`)"
