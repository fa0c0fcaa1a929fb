"""Parses arguments with argparse. Errors have our exit code and name the nearest option."""

from __future__ import annotations

import argparse
import json
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn

import msgspec

from splitbrain.harness.base.errors import HelpShown, UsageError, find_meant, nearest

if TYPE_CHECKING:
    from splitbrain.harness.interfaces.protocols import Option
    from splitbrain.harness.plan import Setting

JOBS_MAX: Final = 256


UNITS_S: Final = {"ms": 0.001, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0}


class Choices:
    """The words that an argument allows, found only when they are needed. Give the argument a `metavar`."""

    def __init__(self, find: Callable[[], Sequence[str]]) -> None:
        self._find = find

    def __contains__(self, word: object) -> bool:
        return word in self._find()

    def __iter__(self) -> Iterator[str]:
        return iter(self._find())


class _Formatter(argparse.RawDescriptionHelpFormatter):
    """Wraps a paragraph that is written as one line, keeps the lines of examples, and splits no word at a hyphen."""

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        if "\n" in text:
            return super()._fill_text(text, width, indent)
        return "\n".join(indent + line for line in self._split_lines(text, width - len(indent)))

    def _split_lines(self, text: str, width: int) -> list[str]:
        import textwrap

        return textwrap.wrap(text, width, break_on_hyphens=False)


class Parser(argparse.ArgumentParser):
    """Raises UsageError instead of exiting.

    Attributes:
        advise: Says how to make an unknown option available; "" if it is probably a typo.
        other_flags: Options that another parser of the command takes. A typo may mean one of them.
    """

    def __init__(self, **settings: Any) -> None:
        settings.setdefault("formatter_class", _Formatter)
        super().__init__(allow_abbrev=False, **settings)
        self.advise: Callable[[str], str] = lambda _flag: ""
        self.other_flags: list[str] = []

    def list_flags(self) -> list[str]:
        """All its options, as they are typed."""
        return [flag for action in self._actions for flag in action.option_strings]

    def find_option(self, flag: str) -> argparse.Action | None:
        """The option that is typed as `flag`, if there is one."""
        return self._option_string_actions.get(flag)

    def exit(self, status: int = 0, message: str | None = None) -> NoReturn:
        """End the command after its help. Complaints go through `error`."""
        raise HelpShown(status)

    def error(self, message: str) -> NoReturn:
        """Raise argparse's complaint as a UsageError of one sentence."""
        if (typo := re.match(r"unrecognized arguments: (--[\w-]+)", message)) is not None:
            if advice := self.advise(typo[1]):
                raise UsageError(f"{self.prog}: {advice}")
            known = [*self.list_flags(), *self.other_flags]
            meant = find_meant(typo[1], known)
            hint = f"Did you mean {meant!r}?" if meant else "See --help."
            raise UsageError(f"{self.prog}: unknown option {typo[1]}. {hint}")
        choice = re.match(r"argument ([^:]+): invalid choice: '?(.*?)'? \(choose from (.*)\)", message)
        if choice is not None:
            known = [word.strip(" '") for word in choice[3].split(",")]
            raise UsageError(f"{self.prog}: {choice[1]} cannot be {choice[2]!r}.{nearest(choice[2], known)}")
        if (argument := re.match(r"argument ([^:]+): (.*)", message, re.DOTALL)) is not None:
            message = " ".join(argument.groups())
        raise UsageError(f"{self.prog}: {message}.")


def add_store(parser: argparse.ArgumentParser | argparse._ArgumentGroup) -> None:
    """Add --store."""
    parser.add_argument("--store", type=Path, help="folder for results (default: $SPLITBRAIN_STORE, else ./store)")


def add_json(parser: argparse.ArgumentParser | argparse._ArgumentGroup) -> None:
    """Add --json. The command prints its result with `print_json`."""
    parser.add_argument("--json", action="store_true", help="print the result as one JSON document")


def print_json(data: Any) -> None:
    """Write data to standard output as one line of JSON."""
    try:
        text = msgspec.json.encode(data).decode()
    except UnicodeEncodeError:  # a path may hold any bytes, which `json` escapes as Python's `os.fsdecode` reads them
        text = json.dumps(msgspec.to_builtins(data), separators=(",", ":"))
    sys.stdout.write(text + "\n")


def add_options(parser: argparse.ArgumentParser, title: str, options: Sequence[Option]) -> None:
    """Add the options of a system, a workload or an environment as a group.

    Args:
        parser: Gets the group.
        title: The group's heading in --help.
        options: Each becomes `--name`, and is parsed into `option:name`.
    """
    group = parser.add_argument_group(title)
    for option in options:
        kind: Any = parse_truth if isinstance(option.default, bool) else type(option.default)
        if kind is int and option.name.endswith("_ms"):
            kind = milliseconds
        default = str(option.default).lower() if isinstance(option.default, bool) else option.default
        group.add_argument(
            flag(option.name),
            dest=f"option:{option.name}",
            type=kind,
            choices=option.choices or None,
            metavar=None if option.choices else option.metavar or type(option.default).__name__.upper(),
            help=(option.help if default == "" else f"{option.help} (default: {default})").replace("%", "%%"),
        )


def given_options(given: argparse.Namespace) -> dict[str, Setting]:
    """Return the values that the user gave for the options of `add_options`, by option name."""
    return {
        name.removeprefix("option:"): value
        for name, value in vars(given).items()
        if name.startswith("option:") and value is not None
    }


def flag(name: str) -> str:
    """An option as it is typed: `--heartbeat-ms` for `heartbeat_ms`."""
    return f"--{name.replace('_', '-')}"


def parse_truth(text: str) -> bool:
    """Parse true/false, on/off, yes/no or 1/0."""
    truths = {"true": True, "on": True, "yes": True, "1": True, "false": False, "off": False, "no": False, "0": False}
    if text.lower() not in truths:
        raise argparse.ArgumentTypeError(f"must be true or false, not {text!r}")
    return truths[text.lower()]


def positive(text: str) -> float:
    """A number above zero."""
    return _parse_number(text, above=0.0)


def seconds(text: str) -> float:
    """A time above zero, in seconds: 30, 500ms, 5m, 1h30m."""
    return _parse_seconds(text, above=0.0)


def seconds_or_none(text: str) -> float:
    """A time in seconds, which may be 0."""
    return _parse_seconds(text, above=-1e-12)


def milliseconds(text: str) -> int:
    """A time in whole milliseconds: 50, 50ms, 2s."""
    if re.fullmatch(r"-?\d+", text):
        return int(text)
    return round(1000 * _parse_seconds(text, above=-1e-12))


def share(text: str) -> float:
    """A number above zero, up to one."""
    number = _parse_number(text, above=0.0)
    if number > 1:
        raise argparse.ArgumentTypeError(f"must be a share above 0 and up to 1, not {text!r}")
    return number


def count(text: str) -> int:
    """A whole number of at least one."""
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"must be a whole number of at least 1, not {text!r}")
    if int(text) > sys.maxsize:
        raise argparse.ArgumentTypeError(f"can be at most {sys.maxsize}, not {text!r}")
    return int(text)


def jobs(text: str) -> int:
    """A number of processes."""
    number = count(text)
    if number > JOBS_MAX:
        raise argparse.ArgumentTypeError(f"can be at most {JOBS_MAX} processes, not {text!r}")
    return number


def names(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list; "none" stands for the empty list."""
    return tuple(name for name in text.split(",") if name and name != "none")


def settings(text: str) -> dict[str, Setting]:
    """Names and values: a=1,b=x."""
    pairs = [word.partition("=") for word in text.split(",") if word]
    wrong = next((name for name, equals, value in pairs if not (name and equals and value)), None)
    if wrong is not None:
        raise argparse.ArgumentTypeError(f"must be name=value, with commas between them, not {wrong!r}")
    return {name: value for name, _, value in pairs}


def _parse_seconds(text: str, above: float) -> float:
    """Parse a duration such as 1h30m. A number without a unit means seconds."""
    parts = re.findall(r"([\d.]+)(ms|s|min|m|h)", text)
    try:
        if "".join(f"{number}{unit}" for number, unit in parts) != text or not parts:
            return _parse_number(text, above)
        total = sum(_parse_number(number, above=-1.0) * UNITS_S[unit] for number, unit in parts)
        return _parse_number(str(total), above)
    except argparse.ArgumentTypeError as error:
        example = "a time such as 30, 500ms, 30s or 5m"
        raise argparse.ArgumentTypeError(f"must be {example}, not {text!r}") from error


def _parse_number(text: str, above: float) -> float:
    try:
        number = float(text)
    except ValueError:
        number = float("nan")
    if number >= 1e9:
        raise argparse.ArgumentTypeError(f"must be a number below 1,000,000,000, not {text!r}")
    if not above < number:
        raise argparse.ArgumentTypeError(f"must be a number above {max(above, 0):g}, not {text!r}")
    return number
