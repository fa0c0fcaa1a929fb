"""Reads the operations in a Porcupine HTML visualization, often the only artifact of a failed test.

The file has each operation as a client, two times and a description:

    put('a', 'x')        get('a') -> 'x'        append('a', 'y')        cas(1, 2) -> ok        read() -> null

Limitations: a model describes its operations as it likes. Only these forms are read, which are those of Porcupine's own
models; any other is rejected.
Source: visualization.go of https://github.com/anishathalye/porcupine.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

from splitbrain.formats.fields import Record
from splitbrain.formats.key_value import USUAL_FUNCTIONS
from splitbrain.formats.validate import MalformedError, quote_value

_DATA: Final = re.compile(r'\bdata\s*=\s*(?=\{\s*"Partitions"|\[\s*\{\s*"History")')
_DESCRIPTION: Final = re.compile(r"(?P<f>\w+)\((?P<arguments>.*?)\)(?: (?:->|→) (?P<result>.*))?", re.DOTALL)
_VALUE: Final = r"""'[^']*'|"[^"\\]*"|-?\d{1,18}|null|nil|<nil>"""
_VALUES: Final = re.compile(rf"(?:(?:{_VALUE})(?:, ?(?:{_VALUE}))*)?")
_ARGUMENT_COUNTS: Final = {"get": 0, "delete": 0, "put": 1, "append": 1, "cas": 2}
"""Without the key, which comes first if there is one."""
_OUTCOMES: Final = {None: "ok", "ok": "ok", "true": "ok", "fail": "fail", "false": "fail", "unknown": "info"}


def read_page(text: str) -> tuple[list[Record], int]:
    """Return a record for each operation (see `records`), and the line in which they stand.

    Raises:
        MalformedError: The page is not Porcupine's, or has an operation that is not understood.
    """
    match = _DATA.search(text)
    if match is None:
        raise MalformedError("this HTML file has no operations; expected a history or a Porcupine visualization")
    records = []
    try:
        data, _ = json.JSONDecoder().raw_decode(text, match.end())
        json.dumps(data, ensure_ascii=False).encode()  # rejects half of a surrogate pair
        partitions = data["Partitions"] if isinstance(data, dict) else data  # older pages have only the list
        for number, partition in enumerate(partitions):
            for element in partition["History"]:
                record = {
                    "process": element["ClientId"],
                    "key": number if len(partitions) > 1 else None,
                    "start": element.get("OriginalStart", element["Start"]),
                    "end": element.get("OriginalEnd", element["End"]),
                }
                records.append(record | _parse_description(element["Description"]))
    except (ValueError, LookupError, TypeError) as error:
        raise MalformedError("the operations in this Porcupine visualization are truncated or corrupt") from error
    return records, text.count("\n", 0, match.end()) + 1


def _parse_description(description: str) -> Record:
    rejection = MalformedError(
        f"the visualization describes an operation as {quote_value(description)}; expected one such as put('k', 'v'),"
        " append('k', 'v'), delete('k'), cas('k', 'old', 'new') -> ok or get('k') -> 'v'"
    )
    match = _DESCRIPTION.fullmatch(description)
    if match is None or not _VALUES.fullmatch(match["arguments"]):
        raise rejection
    f = USUAL_FUNCTIONS.get(match["f"].lower())
    arguments = list(map(_parse_value, re.findall(_VALUE, match["arguments"])))
    if f is None or len(arguments) - _ARGUMENT_COUNTS[f] not in (0, 1):
        raise rejection

    record: Record = {"f": match["f"]}
    if len(arguments) > _ARGUMENT_COUNTS[f]:
        record["key"] = arguments.pop(0)
    if arguments:
        record["value"] = arguments if f == "cas" else arguments[0]
    result = match["result"]
    if f == "get" and result != "unknown":
        if not re.fullmatch(_VALUE, result or ""):
            raise rejection
        return record | {"value": _parse_value(result)}
    if result not in _OUTCOMES or (result == "false" and f != "cas") or (result is None and f == "cas"):
        raise rejection
    return record | {"type": _OUTCOMES[result]}


def _parse_value(text: str) -> Any:
    if text[0] in "'\"":
        return text[1:-1]
    return int(text) if text[-1].isdigit() else None
