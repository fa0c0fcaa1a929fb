"""Interprets HTTP responses. A response that we do not understand is an error, and never data.

The *envelope* of a response is what surrounds its value: the status, the content type, and the fields that report the
result. The preflight check learns the envelopes of a healthy service. A gateway's 404 or a GraphQL error has another.

    404 application/json {"error": "no cart k7"}      learned: the key is absent
    404 text/plain no route                           an error
    200 {"items": [3], "errors": ["timeout"]}         an error

Limitations: an error that looks exactly like an absent key is taken for one.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final, NamedTuple

from splitbrain.harness.clients.http import Response

# These match the names of fields in lower case, without punctuation.
ERROR_FIELD: Final = re.compile(r"err|error|\w*errors|err(or)?(code|msg|message|s?description)|exception|fault|failure")
CODE_FIELD: Final = re.compile(r"(status|result|ret)?code|typename")
PARTIAL_FIELD: Final = re.compile(r"timedout|failures|incompleteresults|(is)?partial")
MESSAGE_FIELD: Final = re.compile(r"message|msg|detail|reason")
NEXT_PAGE_FIELD: Final = re.compile(
    r"(has)?more|hasnext(page)?|(is)?truncated|(odata)?next(page)?(cursor|token|url|link|offset)?|continu(e|ationtoken)"
)
TOTAL_FIELD: Final = re.compile(r"count|total(count|items|elements|results|rows)?")
FAILURE: Final = re.compile(r"err|error|fail(ed|ure)?", re.IGNORECASE)
CODE_LENGTH_MAX: Final = 5
DEPTH_MAX: Final = 3
WORDS_MAX: Final = 50


class Envelope(NamedTuple):
    """A response without its value.

    Attributes:
        codes: Its top-level error fields and result codes, as (name, text).
        messages: Its other texts that may describe an error, as (name, text).
        fields: The paths of its fields, outside lists.
        false_fields: The names of those that are false, such as `saved`.
    """

    status: int
    content_type: str
    codes: frozenset[tuple[str, str]]
    messages: frozenset[tuple[str, str]]
    fields: frozenset[str]
    false_fields: frozenset[str]

    @classmethod
    def of(cls, response: Response, data_fields: Collection[str], *, has_other_rows: bool) -> Envelope:
        """Leave the data out of a response.

        Args:
            data_fields: The names that the plan uses for its data, which may be `code` or `title` too.
            has_other_rows: Whether the plan filters a list, in which an error is then that of a record.
        """
        codes: set[tuple[str, str]] = set()
        messages = {("", _generalize(response.body))} if isinstance(response.body, str) else set()
        false_fields = {""} if response.body is False else set()
        for depth, name, value in _list_fields(response.body, enters_lists=not has_other_rows):
            if name not in data_fields and _is_error(_to_plain(name), value):
                (codes if depth == 1 else messages).add((name, _format_code(value)))
        for depth, name, value in _list_fields(response.body, enters_lists=False):
            plain_name = _to_plain(name)
            if name in data_fields:
                continue
            if value is False:
                false_fields.add(name)
            elif value and PARTIAL_FIELD.fullmatch(plain_name):
                codes.add((name, ""))
            elif CODE_FIELD.fullmatch(plain_name) or (plain_name == "status" and isinstance(value, int)):
                is_number = str(value).lstrip("-").isdecimal()  # a text may be data, such as a booking code
                (codes if depth == 1 and is_number else messages).add((name, _format_code(value)))
            elif value and (MESSAGE_FIELD.fullmatch(plain_name) or (depth == 1 and plain_name in ("status", "title"))):
                messages.add((name, _generalize(str(value))))
        return cls(
            status=response.status,
            content_type=response.content_type,
            codes=frozenset(codes),
            messages=frozenset((name, text) for name, text in messages if text),
            fields=frozenset(_list_paths(response.body)),
            false_fields=frozenset(false_fields),
        )

    def is_like_acknowledgement(self, known: Envelope) -> bool:
        """Whether it has all fields of a known response, and nothing new that may deny success."""
        has_denial = self.messages - known.messages or self.false_fields - known.false_fields
        return self.fields >= known.fields and not has_denial


class Envelopes:
    """The envelopes of a healthy service, by the option of their request. A request without any accepts all."""

    def __init__(self) -> None:
        self._known: defaultdict[str, set[Envelope]] = defaultdict(set)

    def learn(self, envelopes: Iterable[tuple[str, Envelope]]) -> None:
        for option, envelope in envelopes:
            self._known[option].add(envelope)

    def allow_value(self, option: str, envelope: Envelope) -> bool:
        """Whether a response that contains a value reports no error. The value may still be wrong."""
        known = self._list_comparable(option, envelope)
        return any(each.content_type == envelope.content_type and envelope.codes <= each.codes for each in known)

    def allow_condition(self, option: str, envelope: Envelope) -> bool:
        """Whether the plan's success condition can be applied to a response. It then decides alone."""
        return any(each.content_type == envelope.content_type for each in self._list_comparable(option, envelope))

    def allow_absence(self, option: str, envelope: Envelope) -> bool:
        """Whether a response without a value means absence. Errors lack a value too, so the envelope must match."""
        known = self._list_comparable(option, envelope)
        return any(each._replace(false_fields=envelope.false_fields) == envelope for each in known)  # `cached` may vary

    def allow_acknowledgement(self, option: str, envelope: Envelope) -> bool:
        """Whether the response to a write without a success condition is like those of writes that took effect."""
        known = self._list_comparable(option, envelope)
        return any(map(envelope.is_like_acknowledgement, known)) and self.allow_value(option, envelope)

    def _list_comparable(self, option: str, envelope: Envelope) -> Collection[Envelope]:
        known = self._known[option] or {envelope}
        return [each for each in known if each.status == envelope.status] or known


def find_page_markers(body: Any, length: int) -> set[str]:
    """Return the fields which suggest that a response with `length` elements is not the whole list.

    >>> sorted(find_page_markers({"meta": {"totalCount": 7, "has_more": True, "next": None}}, 5))
    ['has_more', 'totalCount']
    >>> find_page_markers({"totalCount": 5, "has_more": False}, 5)
    set()
    """
    markers = set()
    for _, name, value in _list_fields(body, enters_lists=False):
        plain_name = _to_plain(name)
        counts_more = TOTAL_FIELD.fullmatch(plain_name) and isinstance(value, int) and value > length
        if counts_more or (NEXT_PAGE_FIELD.fullmatch(plain_name) and value):
            markers.add(name)
    return markers


def _is_error(plain_name: str, value: Any) -> bool:
    if plain_name in ("ok", "success"):
        return not value
    if plain_name in ("status", "state", "result"):
        return isinstance(value, str) and bool(FAILURE.fullmatch(value))
    return bool(value and ERROR_FIELD.fullmatch(plain_name))


def _format_code(value: Any) -> str:
    """Keep a code such as "E503" as it is. A longer text may contain a key or an ID."""
    text = str(value)
    return text if isinstance(value, int) or len(text) <= CODE_LENGTH_MAX else _generalize(text)


def _list_fields(part: Any, depth: int = 1, *, enters_lists: bool = True) -> Iterator[tuple[int, str, Any]]:
    """Yield the depth, the name and the value of each field."""
    if depth > DEPTH_MAX:
        return
    if isinstance(part, dict):
        for name, value in part.items():
            yield depth, name, value
            yield from _list_fields(value, depth + 1, enters_lists=enters_lists)
    elif isinstance(part, list) and enters_lists:
        for element in part:
            if isinstance(element, dict):
                yield from _list_fields(element, depth + 1)


def _list_paths(part: Any, depth: int = 1) -> Iterator[str]:
    for name, value in part.items() if isinstance(part, dict) and depth <= DEPTH_MAX else ():
        step = _generalize(name)
        yield step
        yield from (f"{step}.{path}" for path in _list_paths(value, depth + 1))


def _to_plain(name: str) -> str:
    return re.sub(r"[\W_]", "", name).lower()


def _generalize(text: str) -> str:
    """Drop the words with a digit: keys, values, times and request IDs differ between equal responses.

    >>> _generalize("no cart 'run-k7' at 12:30")
    'no cart at'
    """
    words = text.split(maxsplit=WORDS_MAX)[:WORDS_MAX]
    return " ".join(word for word in words if not re.search(r"\d", word))
