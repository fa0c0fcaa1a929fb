"""Translates EDN with one operation per line into JSON lines, many times faster than `edn` can parse it.

    {:type :ok, :value [[:r 1 nil]]}    becomes    {"type":"ok", "value":[["r",1,null]]}

A block of lines is rewritten with array operations, token by token. EDN ignores separators, so they can be guessed: if
the result is valid JSON, it has the same tokens and brackets, and therefore the same value. A token that JSON would
read differently is made invalid on purpose. Each line that is then not valid JSON goes to the parser.

Nothing here reports a syntax error. The caller parses such a file as a whole, which finds the error and its line.

Limitations: a map may have a key twice. Every reader of JSON lines checks that.
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, compress, count, pairwise
from typing import BinaryIO, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.formats.foreign.edn import DEPTH_MAX, EdnError, read_edn
from splitbrain.formats.validate import UNREADABLE

Bytes = NDArray[np.uint8]

_INVALID: Final = 0
"""A byte that JSON allows nowhere, not even in a string."""
_IS_IN_WORD: Final = bytes(byte not in b' \t\r\n,;"\\[](){}' for byte in range(256))
"""A `bytes.translate` table. A word is a keyword, a symbol, a tag or a number."""
_WORD_BYTES_MAX: Final = 100
"""A longer number may be out of range."""
_DEPTH_MAX: Final = DEPTH_MAX // 2
"""Leaves room for the vector and the tag around an operation."""
_PREFIX: Final = re.compile(rb"\n *(?:#jepsen\.history\.Op ?)?(?=\{)")
_SYNTAX: Final = msgspec.json.Decoder(msgspec.Raw)


class IrregularEdnError(Exception):
    """The text is malformed, or does not have one operation per line."""


def write_json_lines(blocks: Iterable[bytes], output: BinaryIO) -> Sequence[int]:
    """Translate blocks of whole lines, and return the line number of each operation.

    Raises:
        IrregularEdnError: The text needs `read_edn`.
    """
    numbers = array("q")
    first = 1
    for block in _unwrap_vector(blocks):
        block = _normalize_lines(block)
        text = np.frombuffer(block, np.uint8)
        line_ends = np.flatnonzero(text == ord("\n"))
        rewritten = _rewrite(block, line_ends)
        # An object cannot continue in a line that begins with "{" after one that ends with "}".
        have_braces = (text[line_ends - 1] == ord("}")).all() and (text[line_ends[:-1] + 1] == ord("{")).all()
        if have_braces and _count_objects(rewritten) == len(line_ends):
            output.write(rewritten)
            numbers.extend(range(first, first + len(line_ends)))
        else:
            pairs = zip(block.split(b"\n"), rewritten.split(b"\n"), strict=True)
            lines = [json if _count_objects(json) == 1 else _parse_line(edn) for edn, json in pairs]
            output.write(b"".join(line + b"\n" for line in lines if line))
            numbers.extend(compress(count(first), lines))
        first += len(line_ends)
    return numbers


def _unwrap_vector(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Remove the brackets of a vector that holds all operations."""
    is_vector = False
    for number, (block, following) in enumerate(pairwise(chain(blocks, [b""]))):
        if number == 0 and block.startswith(b"["):
            is_vector = True
            block = block[1:]
        if is_vector and not following:
            block = block.rstrip()
            may_be_comment = b";" in block.rpartition(b"\n")[2]
            if may_be_comment or not block.endswith(b"]"):
                raise IrregularEdnError
            block = block[:-1]
        yield block


def _normalize_lines(block: bytes) -> bytes:
    """End the last line. If it is indented or has the tag of Jepsen's record, remove that from all lines."""
    if not block.endswith(b"\n"):
        block += b"\n"
    if block.startswith(b"{", block.rfind(b"\n", 0, -1) + 1):
        return block
    return _PREFIX.sub(b"\n", b"\n" + block)[1:]


def _count_objects(json: bytes) -> int:
    try:
        return len(_SYNTAX.decode_lines(json)) if json.startswith(b"{") else 0
    except UNREADABLE:
        return 0


def _parse_line(line: bytes) -> bytes:
    """Translate a line with the parser. The result is empty if the line has no value."""
    try:
        edn = read_edn(line.decode(errors="replace"), _DEPTH_MAX)
        if edn.truncated_at is not None or list(map(type, edn.values)) not in ([], [dict]):
            raise IrregularEdnError
        if not edn.values:
            return b""
        [operation] = edn.operations()
        json = msgspec.json.encode(operation)
        if msgspec.json.decode(json) != operation:  # JSON has no infinity
            raise IrregularEdnError
    except (EdnError, ValueError) as error:
        raise IrregularEdnError from error
    return json


def _rewrite(block: bytes, line_ends: NDArray[np.intp]) -> bytes:
    """Rewrite each line into JSON of the same value, or into something that is not JSON."""
    json = np.frombuffer(block, np.uint8).copy()
    if not block.isascii() or b"\\" in block:
        json[(json > 127) | (json == ord("\\"))] = _INVALID
    if b'"' in block:
        block = _mask_strings(np.frombuffer(block, np.uint8), line_ends).tobytes()
    text = np.frombuffer(block, np.uint8)
    if np.diff(line_ends, prepend=0).max() > 2 * _DEPTH_MAX:
        json[_find_deep_brackets(text, line_ends)] = _INVALID

    # A space becomes a comma, unless it follows one.
    is_separator = (text[1:] == ord(" ")) & (text[:-1] != ord(","))
    json[1:] += is_separator.view(np.uint8) * np.uint8(ord(",") - ord(" "))

    # Word i is text[starts[i] : ends[i]]. Numbers, `true` and `false` stay as they are.
    is_in_word = np.frombuffer(block.translate(_IS_IN_WORD), np.bool_)
    starts, ends = np.flatnonzero(np.diff(is_in_word, prepend=False)).reshape(-1, 2).T
    json[starts[ends - starts > _WORD_BYTES_MAX]] = _INVALID
    json[1:][_mark_exponents(text)] = _INVALID
    initials = text[starts]
    changed = np.flatnonzero((initials == ord(":")) | (initials == ord("n")))
    starts, ends, is_keyword = starts[changed], ends[changed], initials[changed] == ord(":")

    # Keywords and `nil` grow by one byte: `:ok` becomes `"ok"`, and `nil` becomes `null`.
    json[starts[is_keyword & (ends - starts > 1)]] = ord('"')
    json[starts[ends - starts == 1]] = _INVALID
    others = starts[~is_keyword]
    is_nil = text[others + 1] == ord("i")  # anything else that begins like this does not become `null`
    json[others[is_nil] + 1] = ord("u")
    json[others[~is_nil]] = _INVALID

    # Clojure prints commas only between the entries of a map.
    is_key = (text[starts - 1] == ord("{")) | (text[starts - 2] == ord(","))
    json[ends[is_key & (text[ends] == ord(" "))]] = ord(":")
    return np.insert(json, ends, np.where(is_keyword, ord('"'), ord("l"))).tobytes()


def _mask_strings(text: Bytes, line_ends: NDArray[np.intp]) -> Bytes:
    """Fill each string with quotes. One that is not closed ends with its line."""
    quotes = np.flatnonzero(text == ord('"'))
    is_unclosed = np.diff(np.searchsorted(quotes, line_ends), prepend=0) % 2 == 1
    bounds = np.sort(np.concatenate([quotes, line_ends[is_unclosed]]))
    lengths = np.diff(bounds, prepend=0, append=len(text))  # outside and inside of strings, in turn
    masked = text.copy()
    masked[np.repeat(np.arange(len(lengths)) % 2 == 1, lengths)] = ord('"')
    return masked


def _mark_exponents(text: Bytes) -> NDArray[np.bool_]:
    """Mark each "e" after a digit, from the second byte on. JSON rejects a float that is too large, and EDN doesn't."""
    follows_digit = (text[:-1] >= ord("0")) & (text[:-1] <= ord("9"))
    is_exponent: NDArray[np.bool_] = follows_digit & ((text[1:] == ord("e")) | (text[1:] == ord("E")))
    return is_exponent


def _find_deep_brackets(text: Bytes, line_ends: NDArray[np.intp]) -> NDArray[np.intp]:
    """Return the offsets of the opening brackets that are nested too deeply within their line."""
    opening = np.flatnonzero((text == ord("[")) | (text == ord("{")))
    if np.diff(np.searchsorted(opening, line_ends), prepend=0).max() <= _DEPTH_MAX:
        return opening[:0]
    closing = np.flatnonzero((text == ord("]")) | (text == ord("}")))

    def count_open_before(offsets: NDArray[np.intp]) -> NDArray[np.intp]:
        return np.searchsorted(opening, offsets) - np.searchsorted(closing, offsets)

    line_starts = np.append(0, line_ends)[np.searchsorted(line_ends, opening)]
    return opening[count_open_before(opening) - count_open_before(line_starts) > _DEPTH_MAX]
