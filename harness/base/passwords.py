"""Keeps the passwords in a user's commands and URLs out of what we write.

`mask` recognises a password by its place in a command. A server or a client may also print it anywhere else. So while
a run is under way, `hide` removes the passwords of its plan from any text.

    with hiding(find_passwords(command)):
        hide("login with hunter2 failed")       # "login with *** failed"

The password that we make up for a cluster (`make_password`) has a shape of its own, by which `hide` always finds it.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final
from urllib.parse import unquote

MASK: Final = "***"
NAME: Final = re.compile(
    r"(?:password|passwd|passphrase|[_.-]pass|[_;]pwd|requirepass|masterauth|secret|secret[_-]?(?:access[_-]?)?key"
    r"|api[_-]?key|(?<!cluster)[_-]token|[_-]auth)",
    re.IGNORECASE,
)
"""How the name of an option or a variable ends if it holds a password. etcd's --initial-cluster-token is a name."""
_VALUE: Final = r"""(?:'(?P<single>[^'\n]+)'|"(?P<double>[^"\n]+)"|(?P<bare>[^\s'"&;|]+))"""
_PLACES: Final = tuple(
    re.compile(pattern)
    for pattern in (
        r"""://[^\s:/@'"]*:(?P<bare>[^\s/'"]+)@""",  # db://app:X@host
        # The same with a slash in X, unless that is a port and a path.
        r"""://[^\s:/@'"]*:(?!(?:\d+|\$?\{\w+\}|\$\w+)/)(?P<bare>[^\s@'"]+)@""",
        r"""(?<![\w:/])\w+:(?P<bare>[^\s'"]+)@(?:tcp|unix)\(""",  # app:X@tcp(host), as Go writes it
        rf"(?i:{NAME.pattern}|[?&]token|\bpass)=" + _VALUE,  # PGPASSWORD=X, --password=X, ?password=X
        rf"""(?i:{NAME.pattern})["']\s*:\s*(?=["'])""" + _VALUE,  # {"password": "X"}
        rf"(?<![\w-])(?=-)(?![\w-]*-no-|--ask-)[\w.-]*?(?i:{NAME.pattern}) +(?!-)" + _VALUE,  # --password X
        # -u app:X, but neither uid:gid nor a URL
        r"""(?<![\w-])(?:-u|--user)[ =]['"]?[\w.@-]+:(?!\d+\b|//)(?P<bare>[^\s'";|&]+)""",
        r"\b(?:mysql|mariadb)[\w-]*(?: [^\n;|&]*?)? -p(?!ort\b)" + _VALUE,  # mysql -pX
        r"\b(?:redis|valkey)-cli(?: [^\n;|&]*?)? -a +" + _VALUE,
        r"\b(?:mongosh|mongo|cqlsh|sshpass)(?: [^\n;|&]*?)? -p +" + _VALUE,
        r"""(?i:authorization: *(?:bearer|basic)) +(?P<bare>[^\s'"]+)""",
    )
)
_NO_PASSWORD: Final = re.compile(
    r"\$\w+|\$[{(].*|`.*|\{\w+\}|true|false|yes|no|on|off|none|trust|simple", re.IGNORECASE
)
"""A variable, a command, one of our placeholders, a switch, or a way to log in."""
SHORTEST: Final = 4
"""A shorter password is masked only in its place. Elsewhere it would match ordinary text."""

OUR_PREFIX: Final = "sbpw"
OUR_PASSWORD: Final = re.compile(OUR_PREFIX + "[0-9a-f]{26}")

_hidden: list[str] = []


def make_password() -> str:
    """A password of 104 random bits. Its 30 letters and digits need no quoting, and fit Galera's limit."""
    return OUR_PREFIX + secrets.token_hex(13)


def _find_spans(text: str) -> list[tuple[int, int]]:
    """Where the passwords are, from left to right and without overlaps."""
    spans = []
    for place in _PLACES:
        for match in place.finditer(text):
            group = match.lastgroup or 0
            if not _NO_PASSWORD.fullmatch(match[group]):
                spans.append(match.span(group))
    joined: list[tuple[int, int]] = []
    for start, end in sorted(spans):
        if joined and start <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(end, joined[-1][1]))
        else:
            joined.append((start, end))
    return joined


def find_passwords(text: str) -> list[str]:
    """The passwords in a command or a URL. A variable such as $DB_PASSWORD is none."""
    return [text[start:end] for start, end in _find_spans(text)]


def mask(text: str) -> str:
    """Replace the passwords in a command or a URL.

    >>> mask("client db://app:hunter2@{host} --password $OTHER")
    'client db://app:***@{host} --password $OTHER'
    """
    for start, end in reversed(_find_spans(text)):
        text = text[:start] + MASK + text[end:]
    return text


@contextmanager
def hiding(passwords: Iterable[str]) -> Iterator[None]:
    """Let `hide` remove these passwords, in all threads, for the duration of the block."""
    before = list(_hidden)
    spellings = {spelling for password in passwords for spelling in (password, unquote(password))}
    _hidden[:] = sorted(spellings, key=len, reverse=True)  # one may contain another
    try:
        yield
    finally:
        _hidden[:] = before


def hide(text: str) -> str:
    """Remove the passwords of the run that is under way. Without any, the text stays as it is."""
    if OUR_PREFIX in text:
        text = OUR_PASSWORD.sub(MASK, text)
    for password in _hidden:
        if password in text:
            text = mask(text)
            if len(password) >= SHORTEST:
                text = text.replace(password, MASK)
    return text
