"""Finds the system and the plan among the positional arguments of `splitbrain run`.

Which options exist depends on the system, so these arguments must be known before a parser can be built.
"""

from __future__ import annotations

import difflib
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NoReturn

from splitbrain.archive.store import resolve_latest
from splitbrain.base import registry, system_files
from splitbrain.base.errors import UsageError
from splitbrain.interfaces.custom_build import make_absolute

ALIASES: Final = {"k8s": "kubernetes", "mongo": "mongodb", "pg": "postgres", "zk": "zookeeper"}
SWITCHES: Final = frozenset(
    {
        "-h",
        "--help",
        "--help-all",
        "--combine",
        "--stop-on-violation",
        "--matrix",
        "--json",
        "--dry-run",
        "--debug",
    }
)
"""The options without a value. Every other option has one, including system, workload and environment options."""
PLAN_SUFFIXES: Final = (".toml", ".json")
HISTORY_SUFFIXES: Final = (".jsonl", ".edn", ".gz")


@dataclass
class Subject:
    """The system or plan to test, and the rest of the command line.

    Attributes:
        system: A registered name, or the absolute path of a Python file.
        options: All other options, with their values.
    """

    system: str | None = None
    plan: Path | None = None
    options: list[str] = field(default_factory=list)


def find_subject(argv: Sequence[str]) -> Subject:
    """Separate the subject from the options of `splitbrain run`. Naming a Python file allows splitbrain to load it.

    >>> find_subject(["--read", "serializable", "etcd@3.5", "--dry-run"])
    Subject(system='etcd@3.5', plan=None, options=['--read', 'serializable', '--dry-run'])

    Raises:
        UsageError: An argument is neither a system nor a file that can be run, or there are two systems or plans.
    """
    subject = Subject()
    remaining = list(argv)
    while remaining:
        argument = remaining.pop(0)
        if argument == "--":
            continue
        if argument == "--server-args" and remaining:  # argparse would take its value for one of our flags
            subject.options.append(f"{argument}={remaining.pop(0)}")
        elif argument.startswith("-"):
            subject.options.append(argument)
            if remaining and _takes_value(argument) and not remaining[0].startswith("--"):
                subject.options.append(remaining.pop(0))
        else:
            _add_argument(subject, argument)
    return subject


def allow_system_file(file: Path) -> str:
    """Allow a system's file that the user named, and return the `system` of its plans."""
    _require_file(file)
    return system_files.allow(file)


def _takes_value(option: str) -> bool:
    """Whether the next argument is this option's value."""
    if option in SWITCHES:
        return False
    if option.startswith("--"):
        return "=" not in option  # --seed=1 has its value already
    return len(option) <= 2  # so has -c5


def _set_system(subject: Subject, argument: str) -> None:
    system = allow_system_file(Path(argument)) if system_files.is_file(argument) else make_absolute(argument)
    if subject.system not in (None, system):
        raise UsageError(f"A run tests one system, not {subject.system} and {system}.")
    subject.system = system


def _add_argument(subject: Subject, argument: str) -> None:
    """Add a positional argument: a system, a plan, or a Compose file."""
    path = resolve_latest(Path(argument))
    if system_files.is_file(argument) or argument.partition("@")[0] in registry.names("systems"):
        _set_system(subject, argument)
    elif _is_compose_file(path):
        subject.options += ["--on", "compose", "--compose-file", argument]
    elif path.suffix in PLAN_SUFFIXES:
        _require_file(path)
        if subject.plan is not None:
            raise UsageError(f"A run has one plan, not {subject.plan} and {path}; `splitbrain nightly` runs many.")
        subject.plan = path
    else:
        _reject_argument(argument)


def _is_compose_file(path: Path) -> bool:
    if path.suffix not in (".yaml", ".yml") or not os.path.isfile(path):  # noqa: PTH113 - Path raises for a long name
        return False
    return re.search(rb"^services *:", path.read_bytes(), re.MULTILINE) is not None


def _reject_argument(argument: str) -> NoReturn:
    """Reject an argument that is neither a system nor a plan, with a hint."""
    from splitbrain.harness.cli.init.image import format_build, is_dockerfile  # `init` is slow to import

    path = Path(argument)
    if is_dockerfile(path):
        raise UsageError(
            f"Build the image with `{format_build(path, 'my-server')}`, and test it with"
            f" `splitbrain run --image my-server --client URL`. `splitbrain init {argument}` writes a plan for that."
        )
    if path.suffix in HISTORY_SUFFIXES:
        raise UsageError(f"{argument} looks like a history: `splitbrain check {argument}` checks one.")
    if os.path.isfile(path / "plan.json"):  # noqa: PTH113 - Path raises for a name that is too long
        raise UsageError(f"{argument} is a run directory: `splitbrain run {path / 'plan.json'}` reruns its plan.")
    if os.path.isdir(argument):  # noqa: PTH112 - as above
        example = min(path.glob("*.py"), default=path / "FILE")
        raise UsageError(f"{argument} is a directory: name a file in it, such as {example}.")
    if os.access(argument, os.X_OK):
        raise UsageError(
            f"{argument} is a program: test it with --server CMD and --client CMD (docs/how-to/test-your-system.md)."
        )
    if os.path.lexists(argument) or path.suffix in (".yaml", ".yml"):
        raise UsageError(f"{argument}: the name of a plan file ends in {' or '.join(PLAN_SUFFIXES)}.")
    if os.sep in argument or os.path.lexists(f"{argument}.py"):
        _require_file(path)
    raise UsageError(f"There is no system or file {argument!r}.{_suggest_system(argument)}")


def _suggest_system(argument: str) -> str:
    """A hint for a misspelt system, a nickname, or the name of an image such as mysql:8.4."""
    systems = registry.names("systems")
    name, separator, version = argument.replace(":", "@", 1).partition("@")
    name = ALIASES.get(name, name)
    if name in systems:
        return f" Did you mean {name + separator + version!r}?"
    return registry.advise_on_name("systems", name)


def _require_file(path: Path) -> None:
    if os.path.lexists(path):
        return
    try:
        neighbours = [neighbour.name for neighbour in path.parent.iterdir()]
    except OSError:
        neighbours = []
    close = difflib.get_close_matches(path.name, neighbours, n=1, cutoff=0.75)
    message = f"There is no file {str(path)!r}."
    if close:
        message += f" Did you mean {str(path.parent / close[0])!r}?"
    raise UsageError(message)
