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
    r"(?:password|passwd|passphrase|[_.-]pass|[_;-]pwd|requirepass|masterauth|secret|secret[_-]?(?:access[_-]?)?key"
    r"|api[_-]?key|(?<![a-z])(?<!cluster[_-])(?<!fencing[_-])token|(?<!client)[_-]auth)",
    re.IGNORECASE,
)
"""How the name of an option or a variable ends if it holds a password. etcd's --initial-cluster-token is a name."""
_VALUE: Final = (
    r"""(?:'(?P<single>(?:'\\''|[^'\n])+)'"""
    r"""|"(?P<double>(?:\\.|[^"\\\n])+)\""""
    r"""|\\"(?P<nested>[^"\n]+)\\\""""  # inside sh -c "…"
    r"""|(?P<bare>(?:\\[^\n"]|[^\s'"&;|\\])+))"""
)
_GAP: Final = r"(?:[ \t]|\\\n)+"
_NO_SWITCH: Final = r"(?![\w-]*-no-|--(?:ask|enable|disable|skip|use)-)"
_MORE_HOSTS: Final = r"(?:\d+|\$?\{\w+\}|\$\w+),[^\s:/@,]+:[\d{$]"  # a port, then another host:port
_PLACES: Final = (
    rf"""://[^\s:/@'"]*:(?!{_MORE_HOSTS})(?P<bare>[^\s/'"]+)@""",  # db://app:X@host, but no list of hosts
    # The same with a slash in X, unless that is a port and a path.
    rf"""://[^\s:/@'"]*:(?!{_MORE_HOSTS})(?!(?:\d+|\$?\{{\w+\}}|\$\w+)/)(?P<bare>[^\s@'"]+)@""",
    r"""https?://(?P<bare>[^\s:/@'",]+)@""",  # https://X@host
    r"""(?<![\w:/])\w+:(?P<bare>[^\s'"]+)@(?:tcp|unix)\(""",  # app:X@tcp(host), as Go writes it
    rf"(?i:{NAME.pattern}|\bpass)=" + _VALUE,  # PGPASSWORD=X, --password=X, ?password=X
    rf"(?i:password) += +{_VALUE}",
    rf"""(?i:{NAME.pattern})\\?["']\s*:\s*(?=\\?["'])""" + _VALUE,  # {"password": "X"}
    rf"""["'][\w-]*?(?i:{NAME.pattern}): *(?P<bare>[^\s'"\\]+)""",  # -H 'X-Api-Key: X'
    rf"(?<![\w-])(?=-){_NO_SWITCH}[\w.-]*?(?i:{NAME.pattern}){_GAP}(?!-)" + _VALUE,  # --password X
    # -u app:X, but neither uid:gid nor a URL
    r"""(?<![\w-])(?:-u|--user)[ =]['"]?(?![\w.-]+:\d{1,5}(?!\S))[\w.@-]+:(?!//)(?P<bare>[^\s'";|&]+)""",
    r"\b(?:mysql|mariadb)[\w-]*(?: [^\n;|&]*?)? -p(?!ort\b)" + _VALUE,  # mysql -pX
    r"\b(?:redis|valkey)-cli(?: [^\n;|&]*?)? -a +" + _VALUE,
    r"\b(?:mongosh|mongo|cqlsh|sshpass)(?: [^\n;|&]*?)? -p +" + _VALUE,
    r"""(?i:authorization: *(?:bearer|basic)) +(?P<bare>[^\s'"\\]+)""",
)
"""Patterns as text: most commands never need them, and compiling them takes 10 ms."""
_NO_PASSWORD: Final = re.compile(
    r"\$\w+|\$[{(].*|`.*|\{\w+\}"
    r"|true|false|yes|no|on|off|none|trust|simple|strict|weak|required|optional|enabled|disabled",
    re.IGNORECASE,
)
"""A variable, a command, one of our placeholders, a switch, or a mode."""
_FILE_STARTS: Final = ("./", "../")
_LOWER_CASE_VARIABLE: Final = re.compile(r"\$[a-z]\w*")
"""In single quotes this is a password. '$NAME' is taken for a variable, which an outer shell may fill in."""
_CHOICE: Final = re.compile(r"(?<!\$)\{choose:([^{}]*)\}")
_CHOICE_VALUE: Final = re.compile(r"(?:^|,|->)((?:(?!->)[^,])*)")
SHORTEST: Final = 4
"""A shorter password is masked only in its place. Elsewhere it would match ordinary text."""

OUR_PREFIX: Final = "sbpw"
OUR_PASSWORD: Final = re.compile(OUR_PREFIX + "[0-9a-f]{26}")

_hidden: list[str] = []


def make_password() -> str:
    """A password of 104 random bits. Its 30 letters and digits need no quoting, and fit Galera's limit."""
    return OUR_PREFIX + secrets.token_hex(13)


def is_distinctive(password: str) -> bool:
    """Whether a password cannot also be the name of a user or a program, or a port.

    >>> [is_distinctive(password) for password in ("hunter2", "postgres", "my-store", "123456")]
    [True, False, False, False]
    """
    has_letter = re.search(r"[A-Za-z]", password) is not None
    return len(password) > SHORTEST and has_letter and re.fullmatch(r"[a-z_-]+", password) is None


def _find_spans(text: str) -> list[tuple[int, int]]:
    """Where the passwords are in a text without choices, from left to right and without overlaps."""
    spans = []
    for place in _PLACES:
        for match in re.finditer(place, text):
            group = match.lastgroup or 0
            name = text[match.start() : match.start(group)]
            if match[group].startswith(_FILE_STARTS) and "password" not in name.lower():
                continue
            is_literal = group == "single" and _LOWER_CASE_VARIABLE.fullmatch(match[group])
            if is_literal or not _NO_PASSWORD.fullmatch(match[group]):
                spans.append(match.span(group))
    joined: list[tuple[int, int]] = []
    for start, end in sorted(spans):
        if joined and start <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(end, joined[-1][1]))
        else:
            joined.append((start, end))
    return joined


def _list_readings(text: str) -> Iterator[tuple[str, list[int]]]:
    """The text with the first value of each `{choose:…}`, then with the second, and so on.

    With each reading comes the position in `text` of each of its characters.
    """
    choices = []
    for choice in _CHOICE.finditer(text):
        offset = choice.start(1)
        values = [range(offset + value.start(1), offset + value.end(1)) for value in _CHOICE_VALUE.finditer(choice[1])]
        choices.append((choice, values))
    for turn in range(max((len(values) for _, values in choices), default=1)):
        positions: list[int] = []
        done = 0
        for choice, values in choices:
            positions += range(done, choice.start())
            positions += values[turn % len(values)]
            done = choice.end()
        positions += range(done, len(text))
        yield "".join(text[position] for position in positions), positions


def find_passwords(text: str) -> list[str]:
    """The passwords in a command or a URL, with any of its choices. A variable such as $DB_PASSWORD is none."""
    found = []
    for reading, _ in _list_readings(text):
        found += [reading[start:end] for start, end in _find_spans(reading)]
    return list(dict.fromkeys(found))


def mask(text: str) -> str:
    """Replace the passwords in a command or a URL. A distinctive one is replaced wherever it occurs there.

    >>> mask("client db://app:hunter2@{host} --password $OTHER")
    'client db://app:***@{host} --password $OTHER'
    >>> mask("client --password {choose:one,two->two}")
    'client --password {choose:***,***->***}'
    """
    secret: set[int] = set()
    for reading, positions in _list_readings(text):
        for start, end in _find_spans(reading):
            secret.update(positions[start:end])
            if is_distinctive(reading[start:end]):
                for match in re.finditer(re.escape(reading[start:end]), reading):
                    secret.update(positions[match.start() : match.end()])
    pieces = []
    for position, character in enumerate(text):
        if position not in secret:
            pieces.append(character)
        elif position - 1 not in secret:
            pieces.append(MASK)
    return "".join(pieces)


@contextmanager
def hiding(passwords: Iterable[str]) -> Iterator[None]:
    """Let `hide` remove these passwords, in all threads, for the duration of the block."""
    before = list(_hidden)
    spellings = set()
    for password in passwords:
        without_shell_escapes = re.sub(r"\\(.)", r"\1", password.replace(r"'\''", "'"))
        spellings |= {password, unquote(password), without_shell_escapes}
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
