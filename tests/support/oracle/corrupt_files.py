"""History files in every format, with realistic damage: missing, misspelt or wrongly typed fields.

file = spoiled(seed)        a header, events as dictionaries, and options such as --model
file.lines(), file.array(), file.edn()
"""

from __future__ import annotations

import json
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.formats.writer import format_edn
from splitbrain.randomness.streams import Random
from tests.support.oracle.random_transactions import made
from tests.support.oracle.sequential import OBJECTS, random_history

Fields = dict[str, Any]
ODD: tuple[Any, ...] = (None, -1, 0, 2, 1.0, 1.5, True, False, "", "x", "nemesis", 1 << 70, {}, {"a": 1}, [])
ODD += ([1], [1, 2], [None], [1, None], ["x", None], [["r", "x", 1]], [["append", "x"]], [[[1], "x", 1]], [[], []])
NAMES = (
    "index",
    "time",
    "process",
    "type",
    "f",
    "key",
    "value",
    "value",
    "value",
    "node",
    "error",
    "session",
    "version",
)
MISSPELT = {"process": "proc", "type": "kind", "f": "op", "value": "val", "index": "idx", "time": "at", "key": "k"}


@dataclass
class File:
    """A history that can be written in any format."""

    header: Fields
    events: list[Fields]
    options: list[str] = field(default_factory=list)

    def objects(self) -> list[Fields]:
        return [self.header, *self.events] if self.header else self.events

    def lines(self, order: Callable[[Fields], Fields] = dict) -> str:
        return "".join(json.dumps(order(fields), separators=(",", ":")) + "\n" for fields in self.objects())

    def array(self) -> str:
        """One element a line, so that lines have the same numbers."""
        return "[" + ",\n".join(map(json.dumps, self.objects())) + "]\n"

    def edn(self) -> str:
        """EDN has no header."""
        text = ""
        for fields in self.events:
            entries = [f":{name} {format_edn(value)}" for name, value in fields.items()]
            text += "{" + ", ".join(entries) + "}\n"
        return text


def well_formed(random: Random) -> File:
    """Generate a small history of any model, valid or not."""
    model = random.choice((*OBJECTS, "session", "list", "lock", "transactions", "transactions", "register"))
    if model == "transactions":
        events, _ = made(random.randrange(1 << 30))
        header: Fields = {"model": model}
    else:
        like = {"session": "register", "list": "log", "lock": "fenced-lock"}.get(model, model)
        events = random_history(random, OBJECTS[like])
        header = msgspec.to_builtins(OBJECTS[like].header(model))
    records = [{**msgspec.to_builtins(op), "value": op.value} for op in events]
    numbered = random.random() < 0.5
    timed = random.random() < 0.3
    keyed = random.random() < 0.2
    for place, fields in enumerate(records):
        if numbered:
            fields["index"] = place
        if timed:
            fields["time"] = place * 10
        if keyed and model not in ("transactions", "multi-register"):
            fields["value"] = ["k", fields["value"]]
        if fields["value"] is None and random.random() < 0.5 and fields.get("type", "invoke") == "invoke":
            del fields["value"]
    return File({"splitbrain": 1, **header}, records)


def corrupted(seed: int) -> File:
    """Generate a file with up to three corruptions. Its model is given in the header or as an option."""
    random = Random(seed)
    file = well_formed(random)
    for _ in range(random.choice((0, 1, 1, 1, 2, 3))):
        random.choice(CORRUPTIONS)(random, file)
    if random.random() < 0.5:
        model = file.header.pop("model", None)
        initial = file.header.pop("initial", None)
        if model in (*OBJECTS, "session", "transactions"):
            file.options += ["--model", model]
        if initial is not None:
            file.options += ["--initial", json.dumps(initial)]
        file.header = {}
    return file


# ── corruptions ──────────────────────────────────────────────────────────────────────────────────────────────────────


def any_event(random: Random, file: File) -> Fields:
    return random.choice(file.events) if file.events else {}


def lose_a_field(random: Random, file: File) -> None:
    any_event(random, file).pop(random.choice(NAMES), None)


def lose_a_field_everywhere(random: Random, file: File) -> None:
    name = random.choice(NAMES)
    for fields in file.events:
        fields.pop(name, None)


def misspell_a_field(random: Random, file: File) -> None:
    name, other = random.choice(list(MISSPELT.items()))
    is_everywhere = random.random() < 0.5
    events = file.events if is_everywhere else [any_event(random, file)]
    for fields in events:
        if name in fields:
            fields[other] = fields.pop(name)


def change_a_type(random: Random, file: File) -> None:
    any_event(random, file)[random.choice(NAMES)] = deepcopy(random.choice(ODD))


def change_a_part(random: Random, file: File) -> None:
    """Change an element of a nested list, such as a micro-operation."""
    value = any_event(random, file).get("value")
    while isinstance(value, list) and value:
        place = random.randrange(len(value))
        if not isinstance(value[place], list) or random.random() < 0.4:
            value[place : place + 1] = random.choice(([], [deepcopy(random.choice(ODD))], [value[place]] * 2))
            return
        value = value[place]


def change_a_function(random: Random, file: File) -> None:
    names = ("raed", "read", "write", "cas", "txn", "", "add", "drain", 7)
    any_event(random, file)["f"] = random.choice(names)


def change_an_outcome(random: Random, file: File) -> None:
    any_event(random, file)["type"] = random.choice(("invoke", "ok", "fail", "info", "okay"))


def lose_an_event(random: Random, file: File) -> None:
    if len(file.events) > 1:
        file.events.pop(random.randrange(len(file.events)))


def repeat_an_event(random: Random, file: File) -> None:
    if file.events:
        file.events.insert(random.randrange(len(file.events) + 1), dict(any_event(random, file)))


def exchange_two_events(random: Random, file: File) -> None:
    if len(file.events) > 1:
        one, other = random.sample(range(len(file.events)), 2)
        file.events[one], file.events[other] = file.events[other], file.events[one]


def mix_the_events(random: Random, file: File) -> None:
    random.shuffle(file.events)


def drop_invocations(random: Random, file: File) -> None:
    file.events = [fields for fields in file.events if fields.get("type", "invoke") != "invoke"] or file.events
    if random.random() < 0.5:
        for fields in file.events:
            fields.pop("process", None)


def add_fields(random: Random, file: File) -> None:
    for fields in file.events:
        fields |= {"wall-clock": "12:00", "debug": {"value": None, "f": [1]}, "link": 3}


def add_a_fault(random: Random, file: File) -> None:
    fault = {"process": "nemesis", "type": "info", "f": "start-kill", "value": deepcopy(random.choice(ODD))}
    file.events.insert(random.randrange(len(file.events) + 1), fault)


def move_the_header(random: Random, file: File) -> None:
    if file.header:
        file.events.insert(random.randrange(len(file.events) + 1), file.header)
        file.header = {}


def spoil_the_header(random: Random, file: File) -> None:
    name = random.choice(("model", "initial", "fail_cas", "level", "order", "splitbrain", "workload"))
    words = ("snapshot-isolation", "snapshot-isolatoin", "session", "mismatch", "returned", "register", 1, *ODD)
    file.header = {**file.header, name: random.choice(words)}


CORRUPTIONS: tuple[Callable[[Random, File], None], ...] = (
    lose_a_field,
    lose_a_field_everywhere,
    misspell_a_field,
    change_a_type,
    change_a_type,
    change_a_part,
    change_a_part,
    change_a_function,
    change_an_outcome,
    lose_an_event,
    repeat_an_event,
    exchange_two_events,
    mix_the_events,
    drop_invocations,
    add_fields,
    add_a_fault,
    move_the_header,
    spoil_the_header,
)
