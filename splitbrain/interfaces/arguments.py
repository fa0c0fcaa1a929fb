"""Parses arguments with argparse. Errors have our exit code and name the nearest option."""

from __future__ import annotations

import argparse
import json
import re
import sys
import textwrap
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn

import msgspec

from splitbrain.base.errors import HelpShown, UsageError, find_closest_name, suggest_name
from splitbrain.base.output import warn
from splitbrain.plan.flags import format_flag, format_setting

if TYPE_CHECKING:
    from splitbrain.interfaces.protocols import Option
    from splitbrain.plan import Setting

JOBS_MAX: Final = 256
UNITS_S: Final = {"ms": 0.001, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0}
JEPSEN_FLAGS: Final = {"--consistency-models": "--check", "--test-count": "--runs"}
"""Our equivalents of Jepsen's and Elle's flags, for "Did you mean". They are not aliases."""
_JUST_BELOW_ZERO: Final = -1e-12
"""As an exclusive lower bound, it allows 0."""
_NONE_WITH_NAMES: Final = "cannot combine none with other names"


class Choices:
    """The allowed values of an argument, computed lazily. Give the argument a `metavar`."""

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
        return textwrap.wrap(text, width, break_on_hyphens=False)


class _Store(argparse.Action):
    """The default action. If a flag is repeated, lists accumulate; otherwise the last value wins, with a warning.

    Attributes:
        separator: Between the items of a list-valued string. The types `names` and `settings` need none.
    """

    def __init__(self, separator: str = "", **settings: Any) -> None:
        super().__init__(**settings)
        self.separator = separator

    def __call__(self, parser: Any, namespace: argparse.Namespace, value: Any, flag: str | None = None) -> None:
        if self in parser.typed:
            value = self._merge(getattr(namespace, self.dest), value)
        parser.typed.add(self)
        setattr(namespace, self.dest, value)

    def _merge(self, earlier: Any, later: Any) -> Any:
        if earlier == later:
            return later
        flag = self.option_strings[0]
        if self.type in (names, nonempty_names):
            if not earlier or not later:
                raise argparse.ArgumentError(self, _NONE_WITH_NAMES)
            return tuple(dict.fromkeys([*earlier, *later]))
        if self.type is settings:
            return _merge_settings(earlier, later)
        if self.separator:
            items = [*earlier.split(self.separator), *later.split(self.separator)]
            return self.separator.join(item for item in dict.fromkeys(items) if item)
        warn(f"{flag} is given more than once; the last value is used.")
        return later


class Parser(argparse.ArgumentParser):
    """Raises UsageError instead of exiting.

    Attributes:
        advise: Returns advice on how to enable an unknown option; "" if it is probably a typo.
        other_flags: Options that another parser of the command takes. A typo may mean one of them.
        typed: The arguments that got a value from the latest command line.
    """

    def __init__(self, **settings: Any) -> None:
        settings.setdefault("formatter_class", _Formatter)
        super().__init__(allow_abbrev=False, **settings)
        self.advise: Callable[[str], str] = lambda _flag: ""
        self.other_flags: list[str] = []
        self.typed: set[argparse.Action] = set()
        self._ignored_flags: list[tuple[str, str, Callable[[argparse.Namespace], bool]]] = []
        self.register("action", None, _Store)

    def warn_if_ignored(self, *flags: str, reason: str, when: Callable[[argparse.Namespace], bool]) -> None:
        """Declare `when` flags are ignored. A user who types one then gets a warning that ends with `reason`."""
        self._ignored_flags += [(flag, reason, when) for flag in flags]

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> tuple[Any, list[str]]:
        self.typed.clear()
        parsed, rest = super().parse_known_args(args, namespace)
        for flag, reason, is_ignored in self._ignored_flags:
            action = self._option_string_actions[flag]
            is_typed = action in self.typed or getattr(parsed, action.dest) is True  # a switch has no value
            if is_typed and is_ignored(parsed):
                warn(f"{flag} does not apply: {reason}.")
        return parsed, rest

    def list_flags(self) -> list[str]:
        """List all its options, as they are typed."""
        return [flag for action in self._actions for flag in action.option_strings]

    def find_option(self, flag: str) -> argparse.Action | None:
        """Find the option that is typed as `flag`, if there is one."""
        return self._option_string_actions.get(flag)

    def exit(self, status: int = 0, message: str | None = None) -> NoReturn:
        """Exit after printing the help. Errors go through `error`."""
        raise HelpShown(status)

    def error(self, message: str) -> NoReturn:
        """Raise argparse's error as a one-sentence UsageError."""
        raise UsageError(f"{self.prog}: {self._reword(message)}")

    def _reword(self, message: str) -> str:
        unknown = re.match(r"unrecognized arguments: (--[\w-]+)", message)
        if unknown is not None:
            return self._describe_unknown_option(unknown[1])
        invalid = re.match(r"argument ([^:]+): invalid choice: '?(.*?)'? \(choose from (.*)\)", message)
        if invalid is not None:
            name, value, listed = invalid.groups()
            choices = [word.strip(" '") for word in listed.split(",")]
            return f"{name} cannot be {value!r}.{suggest_name(value, choices)}"
        rejected = re.match(r"argument ([^:]+): (.*)", message, re.DOTALL)
        if rejected is not None:
            name, complaint = rejected.groups()
            return f"{name} {complaint}."
        return f"{message}."

    def _describe_unknown_option(self, typed: str) -> str:
        advice = self.advise(typed)
        if advice:
            return advice
        flags = [*self.list_flags(), *self.other_flags]
        closest = JEPSEN_FLAGS[typed] if JEPSEN_FLAGS.get(typed) in flags else find_closest_name(typed, flags)
        hint = f"Did you mean {closest!r}?" if closest else "See --help."
        return f"unknown option {typed}. {hint}"


def add_store(parser: argparse.ArgumentParser | argparse._ArgumentGroup, default: Path | None = None) -> None:
    """Add --store."""
    parser.add_argument(
        "--store",
        type=_store_path,
        default=default,
        help="directory for results (default: $SPLITBRAIN_STORE, else ./store)",
    )


def _store_path(text: str) -> Path:
    if not text:  # usually an unset variable, and Path would take it for the working directory
        raise argparse.ArgumentTypeError("must name a directory, not ''")
    return Path(text)


def add_known(parser: argparse.ArgumentParser, default: Path | None = None) -> None:
    """Add --known."""
    parser.add_argument(
        "--known", type=Path, default=default, metavar="FILE", help="findings marked as known (default: known.toml)"
    )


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


def add_options(parser: Parser, title: str, options: Sequence[Option]) -> None:
    """Add the options of a system, a workload or an environment, under the heading `title`.

    Each becomes `--name`, and is parsed into the attribute `option:name`; `collect_given_options` collects them.
    """
    group = parser.add_argument_group(title)
    for option in options:
        metavar = None  # argparse then lists the choices
        if not option.choices:
            metavar = option.metavar or type(option.default).__name__.upper()
        help_text = option.help
        if option.default != "":
            help_text += f" (default: {format_setting(option.default)})"
        group.add_argument(
            format_flag(option.name),
            dest=f"option:{option.name}",
            type=_choose_parser(option),
            choices=option.choices or None,
            metavar=metavar,
            separator=option.separator,
            help=help_text.replace("%", "%%"),
        )


def _choose_parser(option: Option) -> Callable[[str], Any]:
    value_type = type(option.default)
    if value_type is bool:
        return parse_boolean
    if value_type is int and option.name.endswith("_ms"):
        return milliseconds
    if value_type is float and option.metavar == "TIME":
        return seconds_or_none
    return value_type


def collect_given_options(given: argparse.Namespace) -> dict[str, Setting]:
    """Return the values that the user gave for the options of `add_options`, by option name."""
    return {
        name.removeprefix("option:"): value
        for name, value in vars(given).items()
        if name.startswith("option:") and value is not None
    }


# ── values for `type=` of argparse. Each raises `ArgumentTypeError` for a text that it does not accept. ──────────────


def parse_boolean(text: str) -> bool:
    """Parse true/false, on/off, yes/no or 1/0."""
    if text.lower() in ("true", "on", "yes", "1"):
        return True
    if text.lower() in ("false", "off", "no", "0"):
        return False
    raise argparse.ArgumentTypeError(f"must be true or false, not {text!r}")


def positive(text: str) -> float:
    """Parse a number above zero."""
    return _parse_number(text, above=0.0)


def seconds(text: str) -> float:
    """Parse a time above zero, in seconds: 30, 500ms, 5m, 1h30m."""
    return _parse_seconds(text, above=0.0)


def seconds_or_none(text: str) -> float:
    """Parse a time in seconds, which may be 0."""
    return _parse_seconds(text, above=_JUST_BELOW_ZERO)


def milliseconds(text: str) -> int:
    """Parse a time in whole milliseconds: 50, 50ms, 2s."""
    if re.fullmatch(r"-?\d+", text):
        return int(text)
    return round(1000 * _parse_seconds(text, above=_JUST_BELOW_ZERO))


def share(text: str) -> float:
    """Parse a number above zero, up to one."""
    number = _parse_number(text, above=0.0)
    if number > 1:
        raise argparse.ArgumentTypeError(f"must be a fraction above 0 and at most 1, not {text!r}")
    return number


def count(text: str) -> int:
    """Parse a positive integer."""
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"must be a whole number of at least 1, not {text!r}")
    if int(text) > sys.maxsize:
        raise argparse.ArgumentTypeError(f"can be at most {sys.maxsize}, not {text!r}")
    return int(text)


def jobs(text: str) -> int:
    """Parse a number of processes."""
    number = count(text)
    if number > JOBS_MAX:
        raise argparse.ArgumentTypeError(f"can be at most {JOBS_MAX} processes, not {text!r}")
    return number


def names(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list; "none" stands for the empty list."""
    listed = tuple(name for name in text.split(",") if name)
    if "none" not in listed:
        return listed
    if set(listed) != {"none"}:
        raise argparse.ArgumentTypeError(_NONE_WITH_NAMES)
    return ()


def nonempty_names(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list where an empty one would silently mean the default."""
    listed = names(text)
    if not listed:
        raise argparse.ArgumentTypeError(f"needs at least one name, not {text!r}; omit it to use the default")
    return listed


def settings(text: str) -> dict[str, Setting]:
    """Parse names and values: a=1,b=x."""
    values: dict[str, Setting] = {}
    for word in text.split(","):
        if not word:
            continue
        name, _, value = word.partition("=")
        if not name or not value:
            raise argparse.ArgumentTypeError(f"must be comma-separated name=value pairs, not {name!r}")
        values = _merge_settings(values, {name: value})
    return values


def _merge_settings(earlier: dict[str, Setting], later: dict[str, Setting]) -> dict[str, Setting]:
    for name, value in later.items():
        if earlier.get(name, value) != value:
            warn(f"The setting {name} is given more than once; the last value is used.")
    return earlier | later


def _parse_seconds(text: str, above: float) -> float:
    """Parse a duration such as 1h30m. A number without a unit means seconds."""
    parts = re.findall(r"([\d.]+)(ms|s|min|m|h)", text)
    has_units = bool(parts) and "".join(number + unit for number, unit in parts) == text
    try:
        if not has_units:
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
    if not above < number:  # also true for NaN
        raise argparse.ArgumentTypeError(f"must be a number above {max(above, 0):g}, not {text!r}")
    return number
