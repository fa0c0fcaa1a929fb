"""Parses the scenario language: one step per line, with its expected outcome after an arrow.

    A lost acknowledged write                     the title: the first line
    nodes 3                                       settings: nodes, workload, seed, timeout, and any option as
    with replication async, read leader           `with NAME VALUE, ...`

    call the leader A
    write x=1 by alice on A           -> done     also: refused, unknown
    read x by bob on B                -> 1        also: nothing
    cut A from all                                also: cut A from B; cut A off, one way: no node hears A
    heal
    kill A; pause A; power off A; start A; resume A
    set the clock of A by -500 ms
    wait 300 ms
    elect                                         waits until another node is the leader
    meanwhile write x=2 by carol on A -> unknown  runs in the background until `join` or the end
    join
    when A has acknowledged, cut A from all       waits for A's next successful answer; also: when A is elected
    expect lost-write                             an anomaly or a guarantee; or: expect nothing broken

`#` begins a comment. Nodes are called n1, n2, ..., and `call` gives an alias to `the leader`, `a follower` or
`another follower`. Keys and values are words or integers.

>>> parse("A story\\nwrite x=1 by alice on n1 -> done\\nexpect nothing broken").steps[0].words["key"]
'x'
"""

from __future__ import annotations

import re
from argparse import ArgumentTypeError
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import MappingProxyType
from typing import Final

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import UsageError, suggest_name
from splitbrain.harness.interfaces.arguments import parse_truth
from splitbrain.harness.plan import Setting

NO_CHOICES: Final[Mapping[str, Sequence[str]]] = MappingProxyType({})
FILE: Final = "scenario.txt"
"""The copy of a scenario in the directory of its run."""
NAME: Final = r"[A-Za-z][\w-]*"

FORMS: Final = {
    "call": rf"call (?P<whom>the leader|a follower|another follower|{NAME}) (?P<name>{NAME})",
    "write": rf"write (?P<key>{NAME})\s*=\s*(?P<value>-?\w+) by (?P<client>{NAME})(?: on (?P<node>{NAME}))?",
    "read": rf"read (?P<key>{NAME}) by (?P<client>{NAME})(?: on (?P<node>{NAME}))?",
    "cut": rf"cut (?P<node>{NAME}) from (?P<other>all|{NAME})",
    "cut off": rf"cut (?P<node>{NAME}) off, one way",
    "heal": r"heal",
    "kill": rf"kill (?P<node>{NAME})",
    "pause": rf"pause (?P<node>{NAME})",
    "power off": rf"power off (?P<node>{NAME})",
    "start": rf"start (?P<node>{NAME})",
    "resume": rf"resume (?P<node>{NAME})",
    "clock": rf"set the clock of (?P<node>{NAME}) by (?P<amount>[+-]?\d+) ms",
    "wait": r"wait (?P<amount>\d+) ms",
    "elect": r"elect",
    "join": r"join",
    "expect": rf"expect (?P<what>nothing broken|{NAME})",
}
"""The syntax of every kind of step."""
OPERATIONS: Final = ("write", "read")
WHEN: Final = re.compile(rf"when (?P<node>{NAME}) (?P<event>has acknowledged|is elected), (?P<rest>.+)")
SETTINGS: Final = {
    "nodes": (r"\d+", "a number"),
    "workload": (NAME, "a name"),
    "seed": (r"\d+", "a number"),
    "timeout": (r"\d+ ms", "a time such as 500 ms"),
}
"""The syntax of each setting, and its description for error messages."""


class ScenarioError(UsageError):
    """A line of a scenario is not understood."""


@dataclass(frozen=True)
class ScenarioStep:
    """One step of a scenario.

    Attributes:
        kind: A key of `FORMS`.
        words: The named groups of that form.
        line, text: The line's number and content.
        expected: The text after the arrow, if there is one.
        meanwhile: Whether the step runs in the background.
        when: The (node, event) to wait for before the step.
    """

    kind: str
    words: dict[str, str]
    line: int
    text: str
    expected: str | None = None
    meanwhile: bool = False
    when: tuple[str, str] | None = None


@dataclass(frozen=True)
class Scenario:
    """A parsed scenario file.

    Attributes:
        name: The file's name, for error messages.
        text: The whole file. A run stores it, so that it can be replayed.
        title: The first line.
        options: The values of its `with` lines, as text.
    """

    name: str
    text: str
    title: str
    steps: tuple[ScenarioStep, ...]
    nodes: int = 3
    workload: str = "register"
    seed: int = 1
    timeout_s: float = 2.0
    options: dict[str, str] = field(default_factory=dict)


def parse(text: str, name: str = "scenario") -> Scenario:
    """Parse the text of a scenario. `name` stands for the file in error messages.

    Raises:
        ScenarioError: A line is wrong. The message says which, what was found and what was expected.
    """
    lines = _find_content_lines(text)
    if not lines:
        raise ScenarioError(f"{name}: the file is empty; its first line is the title.")
    _, title = lines[0]
    settings: dict[str, str] = {}
    options: dict[str, str] = {}
    steps: list[ScenarioStep] = []
    for number, line in lines[1:]:
        where = f"{name}, line {number}"
        if line.startswith("with "):
            options |= _parse_options(line.removeprefix("with "), where)
        elif line.partition(" ")[0] in SETTINGS:
            settings |= _parse_setting(line, where)
            if steps:
                raise ScenarioError(f"{where}: settings must come before the first step, found {line!r}.")
        else:
            steps.append(_parse_step(line, number, where))
    if not any(step.kind == "expect" for step in steps):
        raise ScenarioError(f"{name}: there is no `expect`; say what is broken in the end, or `expect nothing broken`.")
    timeout_ms = int(settings.get("timeout", "2000 ms").removesuffix(" ms"))
    return Scenario(
        name=name,
        text=text,
        title=title,
        steps=tuple(steps),
        nodes=int(settings.get("nodes", "3")),
        workload=settings.get("workload", "register"),
        seed=int(settings.get("seed", "1")),
        timeout_s=timeout_ms / 1000,
        options=options,
    )


def read_scenario(path: Path) -> Scenario:
    """Read a scenario from its file.

    Raises:
        UsageError: The file cannot be read, or a line is wrong.
    """
    try:
        return parse(path.read_text(encoding="utf-8"), str(path))
    except OSError as error:
        raise UsageError(f"{path}: the scenario cannot be read: {error.strerror}.") from error
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise UsageError(f"{path}, line {line}: there is a byte that is not UTF-8.") from error


def read_stored_scenario(run: Run) -> Scenario | None:
    """Read the scenario that a stored run played; None if it followed a workload."""
    file = run.file(FILE)
    return read_scenario(file) if file.is_file() else None


def _find_content_lines(text: str) -> list[tuple[int, str]]:
    """Return (line number, line) for each line that is not empty once its comment is removed."""
    lines = []
    for number, line in enumerate(text.splitlines(), start=1):
        content = line.partition("#")[0].strip()
        if content:
            lines.append((number, content))
    return lines


def _parse_setting(line: str, where: str) -> dict[str, str]:
    name, _, value = line.partition(" ")
    syntax, description = SETTINGS[name]
    if re.fullmatch(syntax, value) is None:
        raise ScenarioError(f"{where}: {name} expects {description}, found {value!r}.")
    return {name: value}


def _parse_options(text: str, where: str) -> dict[str, str]:
    options = {}
    for part in text.split(","):
        words = part.split()
        if len(words) != 2:
            raise ScenarioError(f"{where}: `with` expects NAME VALUE, with commas between; found {' '.join(words)!r}.")
        name, value = words
        options[name.replace("-", "_")] = value
    return options


def _parse_step(line: str, number: int, where: str) -> ScenarioStep:
    """Parse `[when NODE EVENT,] [meanwhile] STEP [-> OUTCOME]`."""
    text, arrow, outcome = line.partition("->")
    text = text.strip()
    expected = outcome.strip() if arrow else None

    when = None
    when_match = WHEN.fullmatch(text)
    if when_match is not None:
        when = (when_match["node"], when_match["event"])
        text = when_match["rest"]
    meanwhile = text.startswith("meanwhile ")
    text = text.removeprefix("meanwhile ")

    for kind, form in FORMS.items():
        match = re.fullmatch(form, text)
        if match is None:
            continue
        if (arrow or meanwhile) and kind not in OPERATIONS:
            raise ScenarioError(f"{where}: only a read or a write has an outcome or takes `meanwhile`: {line!r}.")
        words = {group: value for group, value in match.groupdict().items() if value is not None}
        return ScenarioStep(
            kind=kind, words=words, line=number, text=line, expected=expected, meanwhile=meanwhile, when=when
        )
    raise ScenarioError(f"{where}: not understood: {line!r}.{_suggest_form(text)}")


def _suggest_form(text: str) -> str:
    """Show the syntax of the step that begins with the same word, or else the nearest first word."""
    first_word = text.split()[0] if text else ""
    for kind, form in FORMS.items():
        if kind.split()[0] == first_word:
            return f" Wanted: {_describe_form(form)}"
    return suggest_name(first_word, {kind.split()[0] for kind in FORMS})


def _describe_form(form: str) -> str:
    """Turn the regular expression of a step into text for people.

    >>> _describe_form(FORMS["write"])
    'write KEY=VALUE by CLIENT on NODE'
    """
    named_group = r"\(\?P<(\w+)>(?:[^()]|\[[^\]]*\])*\)"
    with_placeholders = re.sub(named_group, lambda group: group[1].upper(), form)
    for syntax in ("(?:", ")?", r"\s*"):
        with_placeholders = with_placeholders.replace(syntax, "")
    return with_placeholders


def convert_options(
    options: dict[str, str], defaults: dict[str, Setting], name: str, choices: Mapping[str, Sequence[str]] = NO_CHOICES
) -> dict[str, Setting]:
    """Convert a scenario's options to the types of their defaults, and fill in the rest.

    Args:
        options: The scenario's options, as text.
        defaults: Every known option with its default.
        name: The file, for error messages.
        choices: The allowed values of options that have a fixed set.

    Raises:
        ScenarioError: An option is unknown or has an invalid value.
    """
    values = dict(defaults)
    for option, text in options.items():
        if option not in defaults and option.replace("_", "-") in defaults:
            option = option.replace("_", "-")
        if option not in defaults:
            raise ScenarioError(f"{name}: there is no option {option!r}.{suggest_name(option, defaults)}")
        option_type = type(defaults[option])
        try:
            value = parse_truth(text) if option_type is bool else option_type(text)
        except (ValueError, ArgumentTypeError) as error:
            raise ScenarioError(f"{name}: {option} must be {option_type.__name__}, not {text!r}.") from error
        if choices.get(option) and value not in choices[option]:
            raise ScenarioError(f"{name}: {option} cannot be {text!r}.{suggest_name(text, choices[option])}")
        values[option] = value
    return values


def find_client_names(steps: Iterable[ScenarioStep]) -> set[str]:
    """Return the names of the clients in these steps."""
    return {step.words["client"] for step in steps if "client" in step.words}
