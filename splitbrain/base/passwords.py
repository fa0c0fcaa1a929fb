"""Recognises credentials in commands, URLs and requests by their position. `redaction.py` uses their values.

The password that we generate for a cluster (`make_password`) has a fixed format, by which it is always found.
"""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Final
from urllib.parse import unquote, unquote_plus, urlsplit

Span = tuple[int, int]
"""The start and the end of a part of a text."""
MASK: Final = "***"
NAME: Final = re.compile(
    r"(?:password|passwd|passphrase|[_.-]pass|[_;-]pwd|requirepass|masterauth|primaryauth"
    r"|secret|secret[_-]?(?:access[_-]?)?key"
    r"|api[_-]?key|(?<![a-z])(?<!cluster[_-])(?<!fencing[_-])token|(?<!client)[_-]auth)",
    re.IGNORECASE,
)
"""Suffixes of option and variable names that hold a password. etcd's --initial-cluster-token is a name."""
_CREDENTIAL_WORDS: Final = (
    r"passw|passphrase|passcode|secret|token|credential|requirepass|masterauth|primaryauth"
    r"|\b(?:\w*(?<!by)(?<!com)pass|(?!oldpwd)\w*pwd|pw)\b"
    r"|(?:api|access|private|master|auth|app|session|license|signing|encryption) ?key"
    # These also begin the names of ordinary settings, such as SESSION_STORE.
    r"|(?:cookie|authorization|authentication|bearer|jwt|csrf|xsrf|signature|sess(?:ion)?id| key"
    r"|\b(?:o?auth|creds?|session|sid|sig|salt|hmac|otp|pin))"
    r"(?: (?:id|code|value|data|string|header|assertion))?$"
)
"""Matches credential-like names, split into lower-case words. A bare "key" is a database key."""
_OTHER_WORDS: Final = (
    r"\b(?:file|path|dir|sock|socket|url|uri|host|port|address|endpoint|server|name|type|class|desktop|method"
    r"|mode|mechanisms?|source|database|plugin|provider|algorithm|encryption|enabled?|required|timeout|ttl|ms|seconds"
    r"|length|size|prefix|alg|attrs|location|policy|serializer|deserializer|converter)$"
    r"|(?:issuer|audience|backend|store|level)$|^(?:xdg|desktop)\b|idempot"
    r"|(?:^primary|\b(?:partition|routing|shard|sort|row|cache|public|ssl|tls|gpg)) key$|\b(?:cluster|fencing) token$"
)
"""Matches names that only resemble a credential's, such as PASSWORD_FILE or Idempotency-Key."""
# A value in a shell command. The last group that matches is the password.
_VALUE: Final = (
    r"""(?:'(?P<single>(?:'\\''|[^'\n])+)'"""  # 'X'
    r"""|"(?P<double>(?:\\.|[^"\\\n])+)\""""  # "X"
    r"""|\\"(?P<nested>[^"\n]+)\\\""""  # \"X\", inside sh -c "…"
    r"""|(?P<bare>(?:\\[^\n"]|[^\s'"&;|\\])+))"""  # X
)
_GAP: Final = r"(?:[ \t]|\\\n)+"  # between two words, also across a continued line
_NO_SWITCH: Final = r"(?![\w-]*-no-|--(?:ask|enable|disable|skip|use)-)"  # --no-password and the like take no value
_MORE_HOSTS: Final = r"(?:\d+|\$?\{\w+\}|\$\w+),[^\s:/@,]+:[\d{$]"  # a port, then another host:port
_RANDOM: Final = r"(?=[\w+=/-]*\d)(?=[\w+=/-]*[A-Za-z])\w[\w+=/-]{7,}"
"""A value that is unlikely to be a mode, a number or a file."""
_PLACES: Final = (
    rf"""://[^\s:/@'"]*:(?!{_MORE_HOSTS})(?P<bare>[^\s/'"]+)@""",  # db://app:X@host, but no list of hosts
    # The same with a slash in X, unless that is a port and a path.
    rf"""://[^\s:/@'"]*:(?!{_MORE_HOSTS})(?!(?:\d+|\$?\{{\w+\}}|\$\w+)/)(?P<bare>[^\s@'"]+)@""",
    r"""(?:https?|nats|rediss?|valkeys?)://(?P<bare>[^\s:/@'",]+)@""",  # https://X@host
    r"""(?:https?://|(?<!\S)(?:-u|--user) ['"]?)(?P<bare>[^\s:/@'"]{8,}):(?![^\s@'"])""",  # https://X:@host, -u X:
    rf"https?://(?=[\w-]{{16}})(?P<bare>{_RANDOM}):[^\s/@]+@",  # https://X:x-oauth-basic@host
    r"""oracle:\w+:\w+/(?P<bare>[^\s@'"]+)@""",  # jdbc:oracle:thin:app/X@host
    r"""(?<![\w:/])\w+:(?P<bare>[^\s'"]+)@(?:tcp|unix)\(""",  # app:X@tcp(host), as Go writes it
    rf"(?i:{NAME.pattern}|\bpass)=" + _VALUE,  # PGPASSWORD=X, --password=X, ?password=X
    rf"(?i:password) += +{_VALUE}",  # password = X
    r"(?i:\bpassword|identified by) +'(?P<single>[^'\n]+)'",  # in SQL
    rf"""["'][\w-]*?(?i:{NAME.pattern}): *(?P<bare>[^\s'"\\]+)""",  # -H 'X-Api-Key: X'
    rf"(?<![\w-])(?=-){_NO_SWITCH}[\w.-]*?(?i:{NAME.pattern}){_GAP}(?!-)" + _VALUE,  # --password X
    # -u app:X, but neither uid:gid nor a URL
    r"""(?<![\w-])(?:-[fksSLv]*u[ =]?|--user[ =])['"]?(?![\w.-]+:\d{1,5}(?!\S))[\w.@-]+:(?!//)(?P<bare>[^\s'";|&]+)""",
    r"\b(?:mysql|mariadb)[\w-]*(?: [^\n;|&]*?)? -p(?!ort\b)" + _VALUE,  # mysql -pX
    r"\b(?:redis|valkey)-cli(?: [^\n;|&]*?)? -a +" + _VALUE,  # redis-cli -a X
    r"sentinel auth-pass +\S+ +" + _VALUE,  # sentinel auth-pass mymaster X
    r"\b(?:mongosh|mongo|cqlsh|sshpass)(?: [^\n;|&]*?)? -p +" + _VALUE,  # mongosh -p X
    r"""(?i:authorization[:=] *(?>(?:[a-z]+ +)?))(?P<bare>[^\s'"\\]+)""",  # Authorization: Bearer X, or another scheme
    # In these places, `is_credential_name` decides.
    r"(?m:^[ \t]*(?P<name>[\w-]+): *(?!//)(?>(?:[A-Z][a-z]+ +(?=\S))?)(?P<bare>(?:(?!\$?\{\w+\}).)+)$)",  # a header
    r"""["'](?P<name>[\w-]+): +(?>(?:[A-Z][a-z]+ +)?)(?P<bare>[^\n'"\\$]+)\\?["']""",  # -H 'Name: X'
    r"""[?&](?P<name>[\w.%\[\]-]+)=(?P<bare>[^\s&'"{]+)(?![^\s&'"])""",  # ?name=X
    r"""[ '"](?P<name>\w[\w.-]*)=(?P<bare>[^\s&'"{]+)&\w""",  # name=X&, the first field of a form
    r""";(?P<name>\w+)=(?P<bare>[^\s;'"{]+)(?![^\s;'"])""",  # ;Name=X, in a connection string
    r""""(?P<name>[\w.-]+)"\s*:\s*(?:(?P<bare>\d{6,})|\["(?P<double>[^"{]+)")""",  # {"name": 123456}, {"name": ["X"]}
    rf"""(?<![\w-]){_NO_SWITCH}(?P<name>-[\w.-]+)(?:=|{_GAP})['"]?(?P<bare>{_RANDOM})(?![^\s'";])""",  # --name X
    rf"""[=,](?P<name>\w+):(?P<bare>(?={_RANDOM})[^\s,&'"]+)""",  # properties=NAME:X
    r"\$\{(?P<name>\w+):?[-=](?P<bare>[^{}]+)\}",  # ${NAME:-X}
    r"<(?P<name>[\w:.-]+)>(?P<bare>[^<{]+)</",  # <name>X</name>
    r"""["'](?P<name>[\w.-]+)\\?["']\s*:\s*(?=\\?["'](?![^"']*\{\w+\}))""" + _VALUE,  # {"name": "X"}
    r"(?<![\w-])(?P<name>[A-Z][A-Z\d_]+)=(?![/{]|\d{1,7}\b)" + _VALUE,  # NAME=X
    r"""[?&](?:key|sig|signature)=(?P<bare>[\w%+=-]{8,})(?![^\s&'"])""",  # ?key=X, but no file
    # A text that is one URL. No shell reads it, so X may have spaces and quotes.
    rf"\A[\w+.-]+://(?:[^\s:/@]*|[^\s:/]*(?=:[^?]*@)):(?!{_MORE_HOSTS})(?!(?:\d+|\$?\{{\w+\}}|\$\w+)/)(?P<bare>.+)@[^\s@]*\Z",
)
"""Where a password X can appear. The patterns stay text: most commands never need them, and compiling is slow."""
_NO_PASSWORD: Final = re.compile(
    r"\$\w+|\$[{(].*|`.*|\{\w+\}"
    r"|true|false|yes|no|on|off|none|trust|simple|strict|weak|required|optional|enabled|disabled",
    re.IGNORECASE,
)
"""Values that are not passwords: a variable, a command substitution, one of our placeholders, a switch, or a mode."""
_FILE_STARTS: Final = ("./", "../")
_LOWER_CASE_VARIABLE: Final = re.compile(r"\$[a-z]\w*")
"""In single quotes this is a password. '$NAME' is treated as a variable, which an outer shell may fill in."""
_MIXED_CASE_VARIABLE: Final = re.compile(r"\$(?=.*[a-z])(?=.*[A-Z])(?=.*\d)[A-Za-z\d]+")
"""This is more likely a password that begins with $."""
_CHOICE: Final = re.compile(r"(?<!\$)\{choose:([^{}]*)\}")
_CHOICE_VALUE: Final = re.compile(r"(?:^|,|->)((?:(?!->)[^,])*)")
_VARIABLE: Final = re.compile(r"\$\{?(\w+)\}?")
SHORTEST: Final = 4
"""In a command, a password of up to this length is masked only in its place. Elsewhere it would match ordinary text."""

OUR_PREFIX: Final = "sbpw"
OUR_PASSWORD: Final = re.compile(OUR_PREFIX + "[0-9a-f]{26}")


def make_password() -> str:
    """Generate a password of 104 random bits. Its 30 letters and digits need no quoting, and fit Galera's limit."""
    return OUR_PREFIX + secrets.token_hex(13)


@lru_cache(maxsize=4096)
def is_credential_name(name: str) -> bool:
    """Whether a header, a parameter or a variable is named like a credential, in any spelling.

    >>> [is_credential_name(name) for name in ("X-Session-Id", "accessToken", "PGPASSWORD", "PASSWORD_FILE", "PWD")]
    [True, True, True, False, False]
    """
    return mentions_credential(name) and not re.search(_OTHER_WORDS, _split_words(name))


def mentions_credential(name: str) -> bool:
    """Whether a name has a word such as "password", even if it does not seem to name a credential."""
    return name != "PWD" and re.search(_CREDENTIAL_WORDS, _split_words(name)) is not None


def _split_words(name: str) -> str:
    return " ".join(re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", unquote(name))).lower()


def is_distinctive(password: str) -> bool:
    """Whether a password cannot also be the name of a user or a program, or a port.

    >>> [is_distinctive(password) for password in ("hunter2", "postgres", "my-store", "123456")]
    [True, False, False, False]
    """
    has_letter = re.search(r"[A-Za-z]", password) is not None
    is_plain_word = re.fullmatch(r"[a-z_-]+", password) is not None
    return len(password) > SHORTEST and has_letter and not is_plain_word


def _find_spans(text: str) -> list[Span]:
    """Return (start, end) of each password in a text without choices, from left to right and without overlaps."""
    spans = [
        *_find_url_passwords(text),
        *_find_query_passwords(text),
        *_find_cookies(text),
        *_find_beside_placeholders(text),
    ]
    for place in _PLACES:
        for match in re.finditer(place, text):
            if _is_password(match):
                spans.append(match.span(match.lastgroup or 0))
    return merge_spans(spans)


def _find_url_passwords(text: str) -> Iterator[Span]:
    """Find the passwords in URLs. `_PLACES` finds those with unescaped characters, such as a slash."""
    for match in re.finditer(r"""(?<=:)//[^\s'"]+""", text):
        with suppress(ValueError):
            url = urlsplit(match[0])
            if url.password and not _NO_PASSWORD.fullmatch(url.password) and not re.match(_MORE_HOSTS, url.password):
                start = match.start() + len(f"//{url.username}:")
                yield start, start + len(url.password)


def _find_query_passwords(text: str) -> Iterator[Span]:
    """Find the passwords in the query of a URL or request. No shell reads it, so only & ends a value."""
    if target := re.match(r"[\w+.-]+://.+|[A-Z]+ +/\S*", text):
        for match in re.finditer(r"[?&](?P<name>[^=&?]+)=(?P<bare>[^&]+)", target[0]):
            if _is_password(match) and not re.search(r"\{(?:key|value|old|id)\}|\$\{", match["bare"]):
                yield match.span("bare")
            elif (decoded := unquote_plus(match["bare"])) != match["bare"] and _find_spans(decoded):
                yield match.span("bare")  # such as percent-encoded JSON


def _find_beside_placeholders(text: str) -> Iterator[Span]:
    """Find the literal parts of a credential such as `${ID}:X`, in a header or a parameter."""
    for place in (r"(?m)^[ \t]*([\w-]+): *(.*\{\w+\}.*)", r"[?&]([^\s=&?]+)=([^\s&]*\{\w+\}[^\s&]*)"):
        for match in re.finditer(place, text):
            if is_credential_name(match[1]) and match[1].lower() != "cookie":
                for part in re.finditer(r"\$?\{\w+\}|(\w[^\s${]{7,})", match[2]):
                    if part[1] and re.search(r"\d|\w{12}", part[1]):
                        yield match.start(2) + part.start(), match.start(2) + part.end()


def _find_cookies(text: str) -> Iterator[Span]:
    for header in re.finditer(r"""(?i:\bcookie: *|(?:--cookie| -b)[ =]['"]?)([^\n']+)""", text):
        for cookie in re.finditer(r"""(?:^|; *)[^\s;="]+="?([^\s;"]+)""", header[1]):
            if not _NO_PASSWORD.fullmatch(cookie[1]):
                yield header.start(1) + cookie.start(1), header.start(1) + cookie.end(1)


def _is_password(match: re.Match[str]) -> bool:
    """Whether the value in one of `_PLACES` is a password itself, and not a file, a variable or a switch."""
    group = match.lastgroup or 0
    value = match[group]
    name = match.string[match.start() : match.start(group)]
    if "name" in match.re.groupindex and (not is_credential_name(match["name"]) or match["name"].lower() == "cookie"):
        return False
    if value.startswith(_FILE_STARTS) and "password" not in name.lower():
        return False
    if _MIXED_CASE_VARIABLE.fullmatch(value) or (group == "single" and _LOWER_CASE_VARIABLE.fullmatch(value)):
        return True
    return _NO_PASSWORD.fullmatch(value) is None


def merge_spans(spans: Iterable[Span]) -> list[Span]:
    """Sort spans, and merge those that overlap or touch."""
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged:
            previous_start, previous_end = merged[-1]
            if start <= previous_end:
                merged[-1] = (previous_start, max(end, previous_end))
                continue
        merged.append((start, end))
    return merged


def _expand_choices(text: str) -> Iterator[tuple[str, list[int]]]:
    """Yield the text with the first value of each `{choose:…}`, then with the second, and so on.

    With each expansion comes the position in `text` of each of its characters.

    >>> list(_expand_choices("a{choose:b,c}"))
    [('ab', [0, 9]), ('ac', [0, 11])]
    """
    choices = []  # each choice, with the positions in `text` of each of its values
    for choice in _CHOICE.finditer(text):
        offset = choice.start(1)
        values = []
        for value in _CHOICE_VALUE.finditer(choice[1]):
            values.append(range(offset + value.start(1), offset + value.end(1)))
        choices.append((choice, values))

    expansion_count = max((len(values) for _, values in choices), default=1)
    for number in range(expansion_count):
        positions: list[int] = []
        copied_until = 0
        for choice, values in choices:
            positions += range(copied_until, choice.start())
            positions += values[number % len(values)]
            copied_until = choice.end()
        positions += range(copied_until, len(text))
        yield "".join(text[position] for position in positions), positions


def find_passwords(text: str) -> list[str]:
    """Return the passwords in a command or a URL, for all its choices. A variable such as $DB_PASSWORD is not one."""
    passwords = []
    for expansion, _ in _expand_choices(text):
        passwords += [expansion[start:end] for start, end in _find_spans(expansion)]
    return list(dict.fromkeys(passwords))


def find_variable_passwords(text: str) -> list[str]:
    """Return the values of the variables in a text that appear in a password's position, or are named like one."""
    values = {name: os.environ[name] for name in _VARIABLE.findall(text) if os.environ.get(name)}
    if not values:
        return []
    placed = find_passwords(_VARIABLE.sub(lambda match: f"variable{match[1]}0", text))
    return [
        value
        for name, value in values.items()
        if is_credential_name(name) or any(f"variable{name}0" in password for password in placed)
    ]


def mask(text: str) -> str:
    """Replace the passwords in a command or a URL. A distinctive one is replaced wherever it occurs there.

    >>> mask("client db://app:hunter2@{host} --password $OTHER")
    'client db://app:***@{host} --password $OTHER'
    >>> mask("client --password {choose:one,two->two}")
    'client --password {choose:***,***->***}'
    """
    secret_positions: set[int] = set()
    for expansion, positions in _expand_choices(text):
        for start, end in _find_spans(expansion):
            secret_positions.update(positions[start:end])
            password = expansion[start:end]
            if is_distinctive(password):
                for match in re.finditer(re.escape(password), expansion):
                    secret_positions.update(positions[match.start() : match.end()])

    # Each run of secret characters becomes one mask.
    pieces = []
    for position, character in enumerate(text):
        if position not in secret_positions:
            pieces.append(character)
        elif position - 1 not in secret_positions:
            pieces.append(MASK)
    return "".join(pieces)
