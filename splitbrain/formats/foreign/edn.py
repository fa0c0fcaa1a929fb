"""Reads EDN, the notation of Jepsen's `history.edn`, into plain JSON-like values and from there into operations.

This parser is our own because a history has hundreds of thousands of small maps. One regular expression finds the
tokens and a stack of open brackets builds the values, in linear time and without recursion. The depth is still limited
to DEPTH_MAX, because code that uses the values does recurse.

Keywords, symbols and characters become strings, sets become sorted lists, and tags are dropped. Decimals (`1.5M`) and
ratios become floats if that loses nothing. Otherwise they stay strings, so that different values never become equal.
`##Inf`, `##-Inf` and `##NaN`, which JSON does not have, stay strings too.

    >>> read_edn('{:type :ok, :value [1 nil]}').values
    [{'type': 'ok', 'value': [1, None]}]

A value that is tagged as the `[key value]` tuple of an independent history becomes the `key` and the `value` of its
operation. Mostly Clojure prints such a tuple like any vector; `splitbrain.formats.normalize` recognises those.

Limitations: no metadata and no reader conditionals: no history has them.
Source: the EDN specification, https://github.com/edn-format/edn.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Decimal
from fractions import Fraction
from itertools import chain
from sys import intern
from typing import Any, Final

import msgspec

from splitbrain.base.deadline import read_batches
from splitbrain.base.progress import report_progress
from splitbrain.history.op import encode_canonical

# The most frequent tokens come first. For speed, `numbers` and `open` each take what would be several tokens.
_TOKEN: Final = re.compile(
    r"[\s,]*(?:"  # commas are white space
    r"(?P<keyword>:[^\s,;\"\\\[\](){}]+)"
    r"|(?P<whole>-?\d+)(?=[\s,\])}]|\Z)"
    r"|;[^\n]*"  # a comment
    r"|\Z"
    r"|(?P<numbers>\[[0-9]{1,18}+(?>(?:[ ][0-9]{1,18}+)*)\])"  # most of a long history is reads of sets and lists
    r'|(?P<string>"(?:[^"\\]|\\.)*")'
    r"|(?P<open>\{(?>(?::[a-z]++[ ](?::[a-z-]++|[0-9]{1,18}+),[ ])*)|\#\{|[\[(])"  # with a map's first plain entries
    r"|(?P<close>[\])}])"
    r"|(?P<discard>\#_)"
    r"|(?P<character>\\(?:newline|return|space|tab|formfeed|backspace|u[0-9A-Fa-f]{4}|.))"
    r'|(?P<atom>[^\s,;"\\\[\](){}]+)'
    r"|(?P<broken>.)"
    r")",
    re.DOTALL,
)
_CLOSING_BRACKETS: Final = {"{": "}", "#{": "}", "[": "]", "(": ")"}
_WORDS: Final[dict[str, Any]] = {
    "nil": None,
    "true": True,
    "false": False,
    "##Inf": "##Inf",
    "##-Inf": "##-Inf",
    "##NaN": "##NaN",
}
_TUPLE_TAGS: Final = frozenset({"tuple", "mapentry"})
_CHARACTERS: Final = {"newline": "\n", "return": "\r", "space": " ", "tab": "\t", "formfeed": "\f", "backspace": "\b"}
_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f"}
_NUMBER: Final = re.compile(
    r"[+-]?(?:0[xX](?P<hex>[0-9a-fA-F]+)|\d+)(?:(?P<float>(?:\.\d*)?(?:[eE][+-]?\d+)?M?)|N|/(?P<divisor>\d+))$"
)
_LONG_TEXT: Final = 1 << 20

DEPTH_MAX: Final = 400
"""Brackets that may be nested."""


class EdnError(Exception):
    """A syntax error at the character `offset`."""

    def __init__(self, offset: int, problem: str) -> None:
        super().__init__(problem)
        self.offset = offset
        self.problem = problem


class _KeyValueTuple(list[Any]):
    """A `[key value]` that the file tags as a tuple of an independent history."""


@dataclass(frozen=True)
class Edn:
    """The top-level values of a text.

    Attributes:
        truncated_at: The length of the text if it ends inside a value; otherwise None.
        starts: The offset of each map in the two outermost levels, by its `id()`, for error messages.
    """

    values: list[Any]
    truncated_at: int | None
    starts: dict[int, int]

    def operations(self) -> list[Any]:
        """Return the operations of a history, which is either one vector or one map after another."""
        operations = self.values
        if len(operations) == 1 and isinstance(operations[0], list):
            operations = operations[0]
        for fields in operations:
            if isinstance(fields, dict) and isinstance(fields.get("value"), _KeyValueTuple):
                fields["key"], fields["value"] = fields["value"]
        return operations

    def start(self, operation: Any) -> int:
        """Return the offset of an operation in the text; 0 if it isn't a map."""
        return self.starts.get(id(operation), 0)


@dataclass(slots=True)
class _OpenForm:
    """An open bracket, or a tag or `#_` that waits for its value.

    Attributes:
        kind: The token that opened it, such as "{", "#inst" or "#_"; "" for the top level.
        offset: Where that token is in the text.
        items: The values in the bracket so far. In a map, keys and values alternate.
    """

    kind: str
    offset: int
    items: list[Any]


def read_edn(text: str, depth_max: int = DEPTH_MAX) -> Edn:
    """Parse all values of a text. A text that ends inside a top-level vector keeps the elements that are whole.

    Raises:
        EdnError: The text has any other syntax error.
    """
    root = _OpenForm("", 0, [])
    stack = [root]
    starts: dict[int, int] = {}
    for match in chain.from_iterable(_tokenize(text)):
        kind = match.lastgroup
        if kind is None:  # a comment, or the end of the text
            continue
        token = match[kind]
        if kind == "keyword":
            # A history repeats few keywords often: each is one string in memory.
            _add(stack, intern(token[1:]))
            continue
        offset = match.start(kind)
        if kind == "whole":
            _add(stack, _parse_integer(token, offset))
        elif kind == "numbers":
            _add(stack, list(map(int, token[1:-1].split())))
        elif kind == "atom" and token[0] == "#" and token not in _WORDS:
            stack.append(_OpenForm(token, offset, []))
        elif kind == "atom":
            _add(stack, _parse_atom(token, offset))
        elif kind in {"open", "discard"}:
            if len(stack) > depth_max:
                raise EdnError(offset, f"found more than {depth_max} brackets open at once")
            stack.append(_open(token, offset))
        elif kind == "close":
            _close(stack, token, offset, starts)
        elif kind == "string":
            _add(stack, _join_surrogates(_unescape(token[1:-1]), offset))
        elif kind == "character":
            _add(stack, _join_surrogates(_parse_character(token[1:]), offset))
        elif '"' not in text[offset + 1 :]:
            return _keep_complete(stack, text, starts)  # a string that never ends: the file is truncated inside it
        else:
            raise EdnError(offset, f"found {token!r}")
    if len(stack) > 1:
        return _keep_complete(stack, text, starts)
    return Edn(values=root.items, truncated_at=None, starts=starts)


def _tokenize(text: str) -> Iterator[list[re.Match[str]]]:
    for batch in read_batches(_TOKEN.finditer(text)):
        if len(text) > _LONG_TEXT:
            report_progress("parsing EDN", batch[0].start(), len(text))
        yield batch


def _open(token: str, offset: int) -> _OpenForm:
    """Begin a bracket or a `#_`. A token such as `{:index 7, :type :ok, ` has its first keywords and numbers too."""
    if token[0] != "{":
        return _OpenForm(token, offset, [])
    words = token[1:].replace(",", "").split()
    items = [intern(word[1:]) if word[0] == ":" else int(word) for word in words]
    return _OpenForm("{", offset, items)


def _keep_complete(stack: list[_OpenForm], text: str, starts: dict[int, int]) -> Edn:
    """Return the complete values of a truncated text.

    Raises:
        EdnError: Later operations follow the unclosed bracket, so the text is malformed and not just truncated.
    """
    root = stack[0]
    is_one_vector = len(stack) > 1 and stack[1].kind in {"[", "("} and not root.items
    values = [stack[1].items] if is_one_vector else root.items
    operation_depth = 2 if is_one_vector else 1
    if len(stack) > operation_depth:
        # Look at the unclosed operation. A later "{" in the same column is the start of another operation.
        form = stack[operation_depth]
        line_start = text.rfind("\n", 0, form.offset) + 1
        indentation = " " * (form.offset - line_start)
        if "\n" + indentation + "{" in text[form.offset :]:
            raise EdnError(form.offset, f"found {form.kind!r} that is not closed before the next operation begins")
    return Edn(values=values, truncated_at=len(text), starts=starts)


def _close(stack: list[_OpenForm], token: str, offset: int, starts: dict[int, int]) -> None:
    """Close the innermost bracket, and add its value to the one around it."""
    form = stack[-1]
    if _CLOSING_BRACKETS.get(form.kind) != token:
        if not form.kind:
            raise EdnError(offset, f"found {token!r}, expected a value")
        wanted = _CLOSING_BRACKETS.get(form.kind, "value")
        raise EdnError(offset, f"found {token!r}, expected the {wanted!r} of {form.kind!r}")
    stack.pop()
    if form.kind == "#{":
        _add(stack, _sort_set(form.items))
        return
    if form.kind != "{":
        _add(stack, form.items)
        return

    if len(form.items) % 2:
        raise EdnError(form.offset, "found a map with a key and no value")
    # JSON has only strings as keys, so any other key becomes its JSON text.
    pairs = zip(form.items[::2], form.items[1::2], strict=True)
    mapping = {key if type(key) is str else msgspec.json.encode(key).decode(): value for key, value in pairs}
    if 2 * len(mapping) < len(form.items):
        raise EdnError(form.offset, "found a map that has a key twice")
    # An operation is at the top level or in one vector. Tags add no level.
    may_be_operation = len(stack) <= 2 or sum(not outer.kind.startswith("#") for outer in stack) <= 2
    if may_be_operation:
        starts[id(mapping)] = form.offset
    _add(stack, mapping)


def _sort_set(elements: list[Any]) -> list[Any]:
    """Sort the elements of a set, so that equal sets become equal lists."""
    if all(type(element) is int for element in elements):
        return sorted(elements)
    return sorted(elements, key=encode_canonical)


def _add(stack: list[_OpenForm], value: Any) -> None:
    """Apply any pending tags to a value, and append it to the innermost bracket."""
    while (tag := stack[-1].kind) not in _CLOSING_BRACKETS and tag:
        stack.pop()
        if tag == "#_":
            return
        short_name = tag.rsplit("/")[-1].rsplit(".")[-1].lower()  # "tuple" for #jepsen.independent/tuple
        is_tuple = short_name in _TUPLE_TAGS and isinstance(value, list) and len(value) == 2
        if is_tuple and stack[-1].items[-1:] == ["value"]:  # it follows the key :value
            value = _KeyValueTuple(value)
    stack[-1].items.append(value)


def _parse_atom(token: str, offset: int) -> Any:
    if token in _WORDS:
        return _WORDS[token]
    first = token[0]
    if first.isdigit() or (first in "+-" and len(token) > 1 and token[1].isdigit()):
        return _parse_number(token, offset)
    return token


def _parse_number(token: str, offset: int) -> int | float | str:
    match = _NUMBER.match(token)
    if match is None:
        raise EdnError(offset, f"found {token[:40]!r}, expected a number")
    if match["divisor"]:
        dividend, _, divisor = token.partition("/")
        denominator = _parse_integer(divisor, offset)
        if denominator == 0:
            raise EdnError(offset, f"found {token[:40]!r}, expected a number")
        return _convert_ratio(Fraction(_parse_integer(dividend, offset), denominator))
    if match["hex"]:
        return int(token, 16)
    if token.endswith("M"):
        return _parse_decimal(token[:-1])
    if match["float"]:
        return float(token)
    return _parse_integer(token.rstrip("N"), offset)


def _parse_integer(token: str, offset: int) -> int:
    try:
        return int(token)
    except ValueError as error:
        raise EdnError(offset, f"found a number of {len(token):,} digits, expected a shorter one") from error


def _convert_ratio(exact: Fraction) -> int | float | str:
    if exact.denominator == 1:
        return exact.numerator
    try:
        approximation = exact.numerator / exact.denominator
    except OverflowError:
        return str(exact)
    return approximation if Fraction(approximation) == exact else str(exact)


def _parse_decimal(token: str) -> float | str:
    """Parse a decimal as a float if that keeps all its digits, else as a string."""
    approximation = float(token)
    return approximation if Decimal(repr(approximation)) == Decimal(token) else f"{token}M"


def _join_surrogates(text: str, offset: int) -> str:
    """Join UTF-16 surrogate pairs, as JSON does, and reject a lone surrogate."""
    if text.isascii():
        return text
    try:
        return text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError as error:
        raise EdnError(offset, "found half of a surrogate pair, expected a whole character") from error


def _unescape(inside: str) -> str:
    if "\\" not in inside:
        return inside

    def replace_escape(match: re.Match[str]) -> str:
        code = match[1]
        if len(code) > 1:  # such as u00e9
            return chr(int(code[1:], 16))
        return _ESCAPES.get(code, code)

    return re.sub(r"\\(u[0-9A-Fa-f]{4}|.)", replace_escape, inside, flags=re.DOTALL)


def _parse_character(name: str) -> str:
    if len(name) == 5 and name[0] == "u":  # such as u00e9
        return chr(int(name[1:], 16))
    return _CHARACTERS.get(name, name)
