"""The HTTP requests that a plan declares, and where the value is in their responses.

    http_write = 'PUT /items/{key} {"value": {value}}'
    http_read = "GET /items/{key} -> data.value"

The first line of a request has its method, its path, perhaps a body, and perhaps a JMESPath expression behind `->`.
Additional lines are headers. `docs/reference/http.md` has the rules; `http_client.py` sends the requests.
"""

from __future__ import annotations

import json
import os
import re
import uuid  # noqa: TID251 - with ids from the seed, a repeated run would look like a retry of the first one
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Final
from urllib.parse import quote

import jmespath
from jmespath.exceptions import JMESPathError, JMESPathTypeError

from splitbrain.base.errors import PlanError, suggest_name
from splitbrain.interfaces.conditions import when_set
from splitbrain.interfaces.protocols import Option
from splitbrain.plan.flags import format_flag
from splitbrain.plan.plan import HTTP_REFUSED

READS: Final = {
    "write": "http_read",
    "cas": "http_read",
    "delete": "http_read",
    "append": "http_read_list",
    "increment": "http_read_counter",
    "add": "http_read_set",
    "transfer": "http_read",
}
"""For each operation that changes something, the option that reads it back. Each falls back on `http_read`."""
SEPARATORS: Final = {
    "http_headers": "\n",
    "http_ok": "\n",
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
        ("http_transfer", "", "HTTP: moves {amount} from the account {from} to the account {to}"),
        ("http_create", "", "HTTP: creates an empty object before its first use; -> names its ID: 'POST /carts -> id'"),
        ("http_next_page", "", "HTTP: reads the next page of a list: 'GET /items/{key}?after={next} -> cursor'"),
        ("http_read_list", "", "HTTP: reads a list; empty: as --http-read"),
        ("http_read_set", "", "HTTP: reads a set; empty: as --http-read"),
        ("http_read_counter", "", "HTTP: reads a counter; empty: as --http-read"),
        ("http_headers", "", "HTTP: headers of every request, one per line: 'Idempotency-Key: {id}'"),
        ("http_ok", "", "HTTP: success conditions, one per line: 'read: !(body.errors)'; empty: derived"),
        ("http_done", "200,201,204", "HTTP: the statuses that mean success"),
        ("http_absent", "404", "HTTP: the statuses of a read that mean that the key does not exist"),
        ("http_mismatch", "412", "HTTP: the statuses of --http-cas that mean that the key held another value"),
        ("http_refused", HTTP_REFUSED, "HTTP: the statuses that mean that the request definitely failed"),
    )
)
FIRST_LINE: Final = re.compile(r"(?P<method>[A-Z]+) +(?P<path>/\S*|\{next\})(?P<rest>.*)")
BODY_AND_PLACE: Final = re.compile(r'(?P<body>(?:[^"]|"(?:[^"\\]|\\.)*")*?) +-> *(?P<place>.+)')
"""An arrow within a JSON string belongs to the body."""
DOTTED_PATH: Final = re.compile(r"(?:[\w*$-]|@\w|\.)*\??")
IDEMPOTENCY_KEY: Final = re.compile(r"\{idempotency_key\}|idempoten[\w-]*\W{1,4}[\w-]*\{id\}", re.IGNORECASE)
"""Elsewhere, {id} may only be for tracing, and a retry would apply the write twice."""
DECORATED_VALUE: Final = re.compile(r"(?P<prefix>[\w-]*)\{value\}(?P<suffix>[\w-]*)")
PLACEHOLDERS: Final = {
    "http_write": ("key value", ""),
    "http_append": ("key value", ""),
    "http_add": ("key value", ""),
    "http_cas": ("key value old|etag", ""),
    "http_increment": ("", "key value"),
    "http_transfer": ("from to amount", "key"),
    "http_create": ("", "key account balance"),
    "http_next_page": ("next|page|page_index|offset", "key"),
}
"""The required and the optional placeholders of each request. Any other request needs {key}."""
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
        place: The expression after `->`; "" if there is none.
        ok: Its condition in `http_ok`; "" if there is none.
    """

    option: str
    method: str
    path: str
    body: str
    headers: Mapping[str, str]
    place: str
    ok: str

    @property
    def name(self) -> str:
        """Its name in `http_ok`."""
        return self.option.removeprefix("http_")

    @cached_property
    def text(self) -> str:
        """Its path, body and headers."""
        return " ".join([self.path, self.body, *(f"{name}: {value}" for name, value in self.headers.items())])

    @cached_property
    def is_idempotent(self) -> bool:
        """Whether it has an idempotency key."""
        return bool(IDEMPOTENCY_KEY.search(self.text))

    @cached_property
    def _expression(self) -> str:
        return _to_jmespath(self.place)

    def uses(self, placeholder: str) -> bool:
        """Whether it contains a placeholder, such as "key"."""
        return f"{{{placeholder}}}" in self.text

    def find_field(self, body: Any) -> Any:
        """Apply its expression to a decoded response. Returns None if that has no such part."""
        return search(self._expression, body)

    def count_rows(self, body: Any) -> int:
        """Return the length of the list in a response, before its expression filters it."""
        rows = self.find_field(body)
        unfiltered, has_filter, _ = self._expression.partition("[?")
        if has_filter:
            with suppress(JMESPathError):  # the filter is within a function
                rows = jmespath.search(unfiltered or "@", body)
        return len(rows) if isinstance(rows, list) else 0

    def describe(self, values: Mapping[str, str]) -> str:
        """Format it for a report, without the values of variables, and without headers that may be credentials."""
        headers = [f"({name}: {value})" for name, value in self.headers.items() if name.startswith("If-")]
        template = " ".join([self.method, self.path, self.body, *headers])
        return PLACEHOLDER.sub(lambda match: values.get(match["name"], match[0]), template)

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
        create, next_page: The requests of the options with these names; None if the plan has none.
        done, absent, mismatch, refused: The statuses of the options with these names.
    """

    changes: Mapping[str, Request]
    reads: Mapping[str, Request]
    create: Request | None
    next_page: Request | None
    done: frozenset[int]
    absent: frozenset[int]
    mismatch: frozenset[int]
    refused: frozenset[int]

    @cached_property
    def compares_etags(self) -> bool:
        """Whether a compare-and-set sends an ETag."""
        return "cas" in self.changes and self.changes["cas"].uses("etag")

    @cached_property
    def _decorations(self) -> list[tuple[str, str]]:
        pairs = [pair for change in self.changes.values() for pair in DECORATED_VALUE.findall(change.text)]
        return [pair for pair in pairs if any(pair)]

    def decode(self, value: Any) -> Any:
        """Return a value as the workload wrote it. A service may keep 7 as "7" or 7.0, or be sent "sku-7"."""
        if isinstance(value, list):
            return [self.decode(element) for element in value]
        for prefix, suffix in self._decorations if isinstance(value, str) else ():
            if value.startswith(prefix) and value.endswith(suffix):
                value = value.removeprefix(prefix).removesuffix(suffix)
                break
        if isinstance(value, str | float) and NUMBER.fullmatch(str(value)):
            return int(str(value).partition(".")[0])
        if isinstance(value, str) and QUOTED_LARGE_VALUE.fullmatch(value):  # the service did not decode it as JSON
            return value[1:-1]
        return value


def search(expression: str, document: Any) -> Any:
    """Evaluate JMESPath. Returns None if an operand has the wrong type, as in length(null)."""
    try:
        return jmespath.search(expression, document)
    except (JMESPathTypeError, TypeError):
        return None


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
            "Specify how to update a key with --http-write, --http-append, --http-add, --http-increment or"
            " --http-transfer, as in --http-write 'PUT /items/{key} {value}' (docs/how-to/test-a-service.md)."
        )
    return Api(
        changes=changes,
        reads=reads,
        create=_parse_request("http_create", settings) if settings["http_create"] else None,
        next_page=_parse_request("http_next_page", settings) if settings["http_next_page"] else None,
        done=_parse_statuses("http_done", settings),
        absent=_parse_statuses("http_absent", settings),
        mismatch=_parse_statuses("http_mismatch", settings),
        refused=_parse_statuses("http_refused", settings),
    )


def _parse_request(option: str, settings: Mapping[str, Any]) -> Request:
    flag = format_flag(option)
    first_line, _, own_headers = settings[option].strip().partition("\n")
    match = FIRST_LINE.fullmatch(first_line.strip())
    if match is None:
        raise PlanError(f"{flag} must begin with a method and a path, as in 'GET /items/{{key}}', not {first_line!r}.")
    headers = _parse_headers("--http-headers", settings["http_headers"]) | _parse_headers(flag, own_headers)
    parts = BODY_AND_PLACE.fullmatch(match["rest"])
    request = Request(
        option=option,
        method=match["method"],
        path=match["path"],
        body=(parts["body"] if parts else match["rest"]).strip(),
        headers=headers,
        place=parts["place"] if parts else "",
        ok=_parse_conditions(settings).get(option, ""),
    )
    _check_placeholders(request, needs_key=not settings["http_transfer"])
    _check_expression(flag, _to_jmespath(request.place))
    if request.uses("next") and not request.place:
        raise PlanError(f"{flag}: specify the field that has {{next}}, as in `-> links.next`.")
    return request


def _parse_conditions(settings: Mapping[str, Any]) -> dict[str, str]:
    """Return the conditions of `http_ok`, by the option of their request."""
    requests = {"http_create", *READS.values(), *(f"http_{f}" for f in READS)}
    conditions = {}
    unwrapped = re.sub(r"\n(?!\s*\w+:) *", " ", settings["http_ok"])  # a terminal wraps the line that a report proposes
    for line in filter(None, map(str.strip, unwrapped.splitlines())):
        name, _, condition = line.partition(":")
        option = f"http_{name}"
        if option not in requests or not settings[option] or option in conditions:
            raise PlanError(f"--http-ok takes one line per request of the plan, as in 'read: …', not {line!r}.")
        _check_expression("--http-ok", condition)
        conditions[option] = condition
    return conditions


def _check_expression(flag: str, expression: str) -> None:
    try:
        search(expression, {})
    except JMESPathError as error:
        reason = str(error).splitlines()[0].rstrip(":")
        raise PlanError(
            f"{flag}: `{expression}` is not a JMESPath expression ({reason}). Literals need backticks."
        ) from error


def _to_jmespath(place: str) -> str:
    """Translate a plain path with dots. Anything else is JMESPath already.

    >>> _to_jmespath("rows.0.line-items.*.sku")
    '@."rows"[0]."line-items"[*]."sku"'
    """
    if not DOTTED_PATH.fullmatch(place):
        return place
    steps = filter(None, place.removesuffix("?").split("."))
    return "@" + "".join(f"[{step}]" if step == "*" or step.isdecimal() else f'."{step}"' for step in steps)


def _parse_headers(flag: str, text: str) -> dict[str, str]:
    headers = {}
    for line in filter(None, map(str.strip, text.splitlines())):
        match = HEADER.fullmatch(line)
        if match is None:
            start = re.split("[ =]", line)[0]  # the rest may be a credential
            raise PlanError(f"{flag}: {start!r}… is not a header, such as 'Name: value'. A body goes after the path.")
        headers[match["name"].title()] = match["value"]
    return headers


def _check_placeholders(request: Request, *, needs_key: bool) -> None:
    """Reject unknown placeholders. Also reject missing required ones, which would cause false positives."""
    flag = format_flag(request.option)
    required, optional = PLACEHOLDERS.get(request.option, ("key", "") if needs_key else ("", "key"))
    known = re.findall(r"\w+", f"{required} {optional} id idempotency_key")
    used = [match["name"] for match in PLACEHOLDER.finditer(request.text) if match["name"]]
    for name in used:
        if name not in known:
            raise PlanError(f"{flag}: {{{name}}} is not a placeholder of this request.{suggest_name(name, known)}")
    for alternatives in required.split():
        if set(alternatives.split("|")).isdisjoint(used):
            raise PlanError(f"{flag} must contain {{{alternatives.replace('|', '} or {')}}}.")
    for match in PLACEHOLDER.finditer(request.text):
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


def format_values(f: str, value: Any, names: Mapping[str, str]) -> dict[str, str]:
    """Return the text of each placeholder for one operation. `names` has the "key" and any accounts."""
    request_id = str(uuid.uuid4())
    values = {"key": names["key"], "id": request_id, "idempotency_key": request_id}
    if f == "transfer":
        return values | {"from": names[value["from"]], "to": names[value["to"]], "amount": str(value["amount"])}
    if f == "cas":
        old, value = value
        values["old"] = json.dumps(old)
    return values | {"value": json.dumps(value)}
