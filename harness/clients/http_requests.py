"""The HTTP requests that a plan declares, and where the value is in their responses.

    http_write = 'PUT /items/{key} {"value": {value}}'
    http_read = "GET /items/{key} -> data.value"

The first line of a request has its method, its path, perhaps a body, and perhaps the place of the value behind `->`.
Additional lines are headers. `docs/reference/http.md` has the rules; `http_client.py` sends the requests.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final
from urllib.parse import quote

from splitbrain.base.errors import PlanError, suggest_name
from splitbrain.interfaces.conditions import when_set
from splitbrain.interfaces.protocols import Option
from splitbrain.plan.flags import format_flag

READS: Final = {
    "write": "http_read",
    "cas": "http_read",
    "delete": "http_read",
    "append": "http_read_list",
    "increment": "http_read_counter",
    "add": "http_read_set",
}
"""For each operation that changes something, the option that reads it back. Each falls back on `http_read`."""
SEPARATORS: Final = {
    "http_headers": "\n",
    "http_done": ",",
    "http_absent": ",",
    "http_mismatch": ",",
    "http_refused": ",",
}
CONDITIONS: Final = {
    "http_read_list": when_set("http_append"),
    "http_read_set": when_set("http_add"),
    "http_read_counter": when_set("http_increment"),
    "http_delete": when_set("http_write"),
    "http_mismatch": when_set("http_cas"),
}
OPTIONS: Final = tuple(
    Option(name, default, summary, is_implicit=True, separator=SEPARATORS.get(name, ""), applies=CONDITIONS.get(name))
    for name, default, summary in (
        ("http_read", "", "HTTP: reads a key; -> names the value's field: 'GET /items/{key} -> value'"),
        ("http_write", "", "HTTP: replaces the value of a key: 'PUT /items/{key} {value}'"),
        ("http_cas", "", "HTTP: writes {value} only if the key holds {old}"),
        ("http_delete", "", "HTTP: removes a key that --http-write has written: 'DELETE /items/{key}'"),
        ("http_append", "", "HTTP: adds {value} to the end of a list"),
        ("http_add", "", "HTTP: adds {value} to a set"),
        ("http_increment", "", "HTTP: adds 1 to a counter"),
        ("http_read_list", "", "HTTP: reads a list; empty: as --http-read"),
        ("http_read_set", "", "HTTP: reads a set; empty: as --http-read"),
        ("http_read_counter", "", "HTTP: reads a counter; empty: as --http-read"),
        ("http_headers", "", "HTTP: headers of every request, one per line: 'Idempotency-Key: {id}'"),
        ("http_done", "200,201,204", "HTTP: the statuses that mean success"),
        ("http_absent", "404", "HTTP: the statuses of a read that mean that the key does not exist"),
        ("http_mismatch", "412", "HTTP: the statuses of --http-cas that mean that the key held another value"),
        ("http_refused", "307,308", "HTTP: the statuses that mean that the request definitely failed"),
    )
)
FIRST_LINE: Final = re.compile(r"(?P<method>[A-Z]+) +(?P<path>/\S*)(?P<body>.*?)(?: +-> *(?P<place>[^\s\"']+))?")
HEADER: Final = re.compile(r"(?P<name>[\w-]+): *(?P<value>.*)")
PLACEHOLDER: Final = re.compile(r"\$\{(?P<variable>\w+)\}|\{(?P<name>[A-Za-z_]\w*)\}")
NUMBER: Final = re.compile(r"-?\d{1,19}(?:\.0*)?")
QUOTED_LARGE_VALUE: Final = re.compile(r'"\d+:\w+"')


class ResponseShapeError(Exception):
    """A response has no value, or one of the wrong shape. The message is a clause."""


@dataclass(frozen=True)
class Request:
    """One declared request, with its placeholders not yet filled in.

    Attributes:
        option: The name of the option that declares it.
        place: Where the value is in the response, as `find_value` takes it; "" if the plan does not specify it.
    """

    option: str
    method: str
    path: str
    body: str
    headers: Mapping[str, str]
    place: str

    def fill_in(self, values: Mapping[str, str]) -> tuple[str, bytes | None, dict[str, str]]:
        """Return the path, the body and the headers, with these texts for the placeholders, by name."""
        encode = partial(quote, safe="", errors="surrogateescape")
        path, separator, query = self.path.partition("?")
        # Before the query, a variable may stand for several segments of the path.
        path = _fill_in(path, {name: encode(text) for name, text in values.items() if f"{{{name}}}" in path})
        path += separator + _fill_in(query, values, encode)
        headers = {name: _fill_in(text, values) for name, text in self.headers.items()}
        if not self.body:
            return path, None, headers
        if "Content-Type" not in headers:
            is_form = re.match(r"[\w-]+=", self.body) is not None
            headers["Content-Type"] = "application/x-www-form-urlencoded" if is_form else "application/json"
        return path, _fill_in(self.body, values).encode(), headers


@dataclass(frozen=True)
class Api:
    """Everything that a plan declares about an HTTP service.

    Attributes:
        changes: The request of each declared operation that changes something, by its `f`.
        reads: By the same `f`, the request that reads what it has changed; none if the plan has no read.
        done, absent, mismatch, refused: The statuses of the options with these names.
    """

    changes: Mapping[str, Request]
    reads: Mapping[str, Request]
    done: frozenset[int]
    absent: frozenset[int]
    mismatch: frozenset[int]
    refused: frozenset[int]


def list_declared(options: Mapping[str, Any]) -> list[str]:
    """List the operations that change something, and for which a plan's options have a request."""
    return [f for f in READS if options.get(f"http_{f}")]


def parse_api(options: Mapping[str, Any]) -> Api:
    """Read the requests from a plan's options.

    Raises:
        PlanError: A request or a status is malformed, or no request changes anything.
    """
    settings = {option.name: options.get(option.name, option.default) for option in OPTIONS}
    changes = {}
    reads = {}
    for f in list_declared(settings):
        changes[f] = _parse_request(f"http_{f}", settings)
        read_option = READS[f] if settings[READS[f]] else "http_read"
        if settings[read_option]:
            reads[f] = _parse_request(read_option, settings)
        elif f != "increment":  # the numbers that increments return can be checked alone
            raise PlanError(
                f"Specify how to read what {format_flag(f'http_{f}')} has written: --http-read 'GET /…/{{key}}'."
            )
    if not changes.keys() - {"cas", "delete"}:
        raise PlanError(
            "Specify how to update a key with --http-write, --http-append, --http-add or --http-increment,"
            " as in --http-write 'PUT /items/{key} {value}' (docs/how-to/test-a-service.md)."
        )
    return Api(
        changes=changes,
        reads=reads,
        done=_parse_statuses("http_done", settings),
        absent=_parse_statuses("http_absent", settings),
        mismatch=_parse_statuses("http_mismatch", settings),
        refused=_parse_statuses("http_refused", settings),
    )


def find_value(response: Any, place: str) -> Any:
    """Return the part of a decoded response that `place` names. A string that is an integer becomes that number.

    Args:
        place: Names of fields and positions in lists, with dots. `*` stands for every element of a list. With `?` at
            the end, a part that is missing is None. "" and "." are the whole response.

    Raises:
        ResponseShapeError: The response has no such part.

    >>> find_value({"cart": {"lines": [{"sku": "3"}, {"sku": 4}]}}, "cart.lines.*.sku")
    [3, 4]
    """
    steps = [step for step in place.removesuffix("?").split(".") if step]
    try:
        return _to_numbers(_follow(response, steps))
    except LookupError:
        if place.endswith("?"):
            return None
        raise ResponseShapeError(f"it has no `{place}`") from None


def _follow(part: Any, steps: list[str]) -> Any:
    if not steps:
        return part
    step, *rest = steps
    if isinstance(part, dict):
        return _follow(part[step], rest)
    if isinstance(part, list) and step == "*":
        return [_follow(element, rest) for element in part]
    if isinstance(part, list) and step.isdecimal():
        return _follow(part[int(step)], rest)
    raise LookupError(step)


def _to_numbers(value: Any) -> Any:
    """Workloads write integers, and a service may keep them as texts or as floats."""
    if isinstance(value, list):
        return [_to_numbers(element) for element in value]
    if isinstance(value, str | float) and NUMBER.fullmatch(str(value)):
        return int(str(value).partition(".")[0])
    if isinstance(value, str) and QUOTED_LARGE_VALUE.fullmatch(value):  # the service did not decode it as JSON
        return value[1:-1]
    return value


def _parse_request(option: str, settings: Mapping[str, Any]) -> Request:
    flag = format_flag(option)
    first_line, _, own_headers = settings[option].strip().partition("\n")
    match = FIRST_LINE.fullmatch(first_line.strip())
    if match is None:
        raise PlanError(f"{flag} must begin with a method and a path, as in 'GET /items/{{key}}', not {first_line!r}.")
    headers = _parse_headers("--http-headers", settings["http_headers"]) | _parse_headers(flag, own_headers)
    request = Request(
        option=option,
        method=match["method"],
        path=match["path"],
        body=match["body"].strip(),
        headers=headers,
        place=match["place"] or "",
    )
    _check_placeholders(request)
    return request


def _parse_headers(flag: str, text: str) -> dict[str, str]:
    headers = {}
    for line in filter(None, map(str.strip, text.splitlines())):
        match = HEADER.fullmatch(line)
        if match is None:
            start = re.split("[ =]", line)[0]  # the rest may be a credential
            raise PlanError(f"{flag}: {start!r}… is not a header, such as 'Name: value'. A body goes after the path.")
        headers[match["name"].title()] = match["value"]
    return headers


def _check_placeholders(request: Request) -> None:
    """Reject unknown placeholders. Also reject missing required ones, which would cause false positives."""
    flag = format_flag(request.option)
    needed = ["key"]
    known = ["key", "id"]
    if not request.option.startswith(("http_read", "http_delete")):
        known.append("value")
        if request.option != "http_increment":
            needed.append("value")
    if request.option == "http_cas":
        known.append("old")
        needed.append("old")

    text = " ".join([request.path, request.body, *request.headers.values()])
    used = [match["name"] for match in PLACEHOLDER.finditer(text) if match["name"]]
    for name in used:
        if name not in known:
            raise PlanError(f"{flag}: {{{name}}} is not a placeholder of this request.{suggest_name(name, known)}")
    for name in needed:
        if name not in used:
            raise PlanError(f"{flag} must contain {{{name}}}.")
    for match in PLACEHOLDER.finditer(text):
        if match["variable"] and match["variable"] not in os.environ:
            raise PlanError(f"{flag}: the environment has no variable {match['variable']}.")
    for match in PLACEHOLDER.finditer(" ".join([request.path, *request.headers.values()])):
        if match["variable"] and not os.environ[match["variable"]].isprintable():
            raise PlanError(f"{flag}: the variable {match['variable']} has a line break or another control character.")


def _parse_statuses(option: str, settings: Mapping[str, Any]) -> frozenset[int]:
    words = settings[option].replace(",", " ").split()
    if not all(re.fullmatch(r"[1-5]\d\d", word) for word in words):
        raise PlanError(
            f"{format_flag(option)} takes comma-separated statuses, such as 404,410, not {settings[option]!r}."
        )
    return frozenset(map(int, words))


def _fill_in(template: str, values: Mapping[str, str], encode: Callable[[str], str] = str) -> str:
    def replace(match: re.Match[str]) -> str:
        if match["variable"]:
            return encode(os.environ[match["variable"]])
        text = values[match["name"]]
        is_in_quotes = template.endswith('"', 0, match.start()) and template.startswith('"', match.end())
        if is_in_quotes and text.startswith('"'):  # a large value is a JSON string already
            text = text[1:-1]
        return encode(text)

    return PLACEHOLDER.sub(replace, template)


def format_values(f: str, key: Any, value: Any, request_id: str) -> dict[str, str]:
    """Return the text of each placeholder for one operation. Values are written as JSON."""
    values = {"key": str(key), "id": request_id}
    if f == "cas":
        old, value = value
        values["old"] = json.dumps(old)
    return values | {"value": json.dumps(value)}
