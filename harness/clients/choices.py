"""Randomized settings in a user's command: `--server "db --snapshot-every {choose:20,5000}"`.

Each choice is sampled once for a run, so all nodes get the same value. The plan then holds it behind an arrow,
`{choose:20,5000->20}`, and running that plan again uses that value. A value is inserted as it was typed.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

import msgspec

from splitbrain.base.errors import PlanError
from splitbrain.plan import Plan, Setting
from splitbrain.plan.flags import format_flag
from splitbrain.plan.plan import START_OPTIONS
from splitbrain.randomness.streams import Streams

COMMANDS: Final = (*START_OPTIONS, "upgrade_server", "client", "init_command", "ready_command", "leader_command")
"""The options that may hold choices. Their order decides which values a seed samples."""
SERVER_COMMANDS: Final = tuple(name for name in COMMANDS if name != "client")
ARROW: Final = "->"
CHOICE_START: Final = re.compile(r"(?<!\$)\{choose:")
CHOICE: Final = re.compile(r"(?<!\$)\{choose:([^{}]*)\}")
LIKE_A_CHOICE: Final = re.compile(r"(?<![$%{])\{([A-Za-z]+)[:=][^{}]*,[^{}]*\}")
"""Matches what may be a mistyped choice, such as {chose:1,2}."""
SIMILARITY_MIN: Final = 0.8
LAST_WORD: Final = re.compile(r"([A-Za-z][\w.-]*)[\s\"'=:]*$")


@dataclass(frozen=True, kw_only=True)
class ChoicePlaceholder:
    """One `{choose:…}`.

    Attributes:
        option, start: The option whose command holds it, and the index of its brace there.
        name: Its name in reports: the word before it, such as "snapshot-every"; else the choice itself.
        values: The alternatives.
        sampled: The value behind the arrow; None if none has been sampled yet.
    """

    option: str
    start: int
    name: str
    values: tuple[str, ...]
    sampled: str | None


def find_choices(plan: Plan) -> list[ChoicePlaceholder]:
    """Find the choices in all commands of a plan, in order.

    Raises:
        PlanError: A choice is malformed.
    """
    choices: list[ChoicePlaceholder] = []
    for option in COMMANDS:
        choices += _parse(option, str(plan.options.get(option, "")))
    return choices


def _parse(option: str, command: str) -> Iterator[ChoicePlaceholder]:
    advice = "Use the form {choose:20,5000}: two or more values, without braces."
    if len(CHOICE_START.findall(command)) != len(CHOICE.findall(command)):
        raise PlanError(f"{format_flag(option)}: a {{choose:…}} is not closed, or has braces inside. {advice}")
    for match in LIKE_A_CHOICE.finditer(command):
        is_similar = difflib.get_close_matches(match[1].lower(), ["choose", "choice"], cutoff=SIMILARITY_MIN)
        if is_similar and not CHOICE.fullmatch(match[0]):
            raise PlanError(f"{format_flag(option)}: {match[0]} is not a valid choice. {advice}")
    for match in CHOICE.finditer(command):
        listed, arrow, sampled = match[1].partition(ARROW)
        values = tuple(listed.split(","))
        if len(values) < 2:
            raise PlanError(f"{format_flag(option)}: {match[0]} needs at least two values. {advice}")
        if arrow and sampled not in values:
            raise PlanError(f"{format_flag(option)}: in {match[0]}, {sampled!r} is not one of the values.")
        preceding_word = LAST_WORD.search(command[: match.start()])
        name = preceding_word[1] if preceding_word else forget_values(match[0])
        yield ChoicePlaceholder(
            option=option,
            start=match.start(),
            name=name,
            values=values,
            sampled=sampled if arrow else None,
        )


def with_values(plan: Plan, values: Mapping[ChoicePlaceholder, str]) -> Plan:
    """Return the plan with a value for each of these unsampled choices."""
    options = dict(plan.options)
    # From the right, so that an insertion moves no choice that is still to come.
    for choice in sorted(values, key=lambda choice: -choice.start):
        command = str(options[choice.option])
        end = command.index("}", choice.start)
        options[choice.option] = f"{command[:end]}{ARROW}{values[choice]}{command[end:]}"
    return msgspec.structs.replace(plan, options=options)


def sample_choices(plan: Plan) -> Plan:
    """Return the plan with a value for each unsampled choice. Its seed decides which.

    Raises:
        PlanError: A choice is malformed.
    """
    unsampled = [choice for choice in find_choices(plan) if choice.sampled is None]
    if not unsampled:
        return plan
    random = Streams(plan.seed).stream("choices")
    return with_values(plan, {choice: random.choice(choice.values) for choice in unsampled})


def reopen(plan: Plan, typed: Mapping[str, object]) -> Plan:
    """Give a resolved plan the commands of the options that the user `typed`, so that each seed samples new values."""
    commands = {name: str(typed[name]) for name in COMMANDS if name in typed}
    return msgspec.structs.replace(plan, options=plan.options | commands)


def with_commands(stored: Plan, commands: Mapping[str, Setting]) -> Plan:
    """Return a stored plan with commands that the user gave again. Their choices keep the stored run's values.

    Raises:
        PlanError: A choice is malformed, or masking has hidden which of its values was sampled.
    """
    plan = msgspec.structs.replace(stored, options={**stored.options, **commands})
    values = {}
    for old, new in zip(find_choices(stored), find_choices(plan), strict=False):
        is_same = old.name == new.name and len(old.values) == len(new.values)
        if is_same and new.sampled is None and old.sampled is not None:
            # Match the values by their position, since the old ones may be masked.
            pairs = zip(old.values, new.values, strict=True)
            candidates = {new_value for old_value, new_value in pairs if old_value == old.sampled}
            if len(candidates) > 1:
                raise PlanError("The run does not record which value was chosen. Add ->VALUE to the choice.")
            values[new] = candidates.pop()
    return with_values(plan, values)


def insert_values(command: str) -> str:
    """Replace each choice by the value that was sampled.

    >>> insert_values("db --every {choose:20,5000->20} {choose:,--fast->}")
    'db --every 20 '
    """

    def select_sampled(choice: re.Match[str]) -> str:
        _, _, sampled = choice[1].partition(ARROW)
        return sampled

    return CHOICE.sub(select_sampled, command)


def forget_values(command: str) -> str:
    """Return a command as it was before its choices were sampled.

    >>> forget_values("db --every {choose:20,5000->20}")
    'db --every {choose:20,5000}'
    """

    def drop_sampled(choice: re.Match[str]) -> str:
        listed, _, _ = choice[1].partition(ARROW)
        return "{choose:" + listed + "}"

    return CHOICE.sub(drop_sampled, command)
