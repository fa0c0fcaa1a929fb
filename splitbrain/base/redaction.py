"""Removes secrets, by value, from everything that this process stores or prints.

Secrets are registered where they enter: from a plan (`runs/plan_secrets.py`), the command line, and the environment of
Compose services. `Run.write`, `Run.log`, the recorder, the clients' log and the standard streams then call this module.

    add_text("postgresql://app:hunter22@db/shop")
    redact("login with hunter22 failed")            # "login with *** failed"

How widely a value is replaced depends on what else it could be:

    value                            in external text (`redact`)    in our reports (`redact_report`)
    distinctive: hunter22            everywhere, even truncated     everywhere
    a word, a number or an address   as a whole word                nowhere
    short or common: 1, postgres     where a credential appears     nowhere

External text is what servers, clients and commands wrote. It is redacted before a report quotes it. So a password such
as "violation" is removed, and changes no verdict. Words that checkers look for in logs count as common (`mark_public`).
The values of operations are never redacted.
"""

from __future__ import annotations

import base64
import os
import re
import string
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Final
from urllib.parse import unquote, unquote_plus

from splitbrain.base import passwords
from splitbrain.base.passwords import MASK, Span

SHORTEST: Final = 5
SHORTEST_DISTINCTIVE: Final = 7
SHORTEST_NUMBER: Final = 8
SHORTEST_FRAGMENT: Final = 8
COMMON_WORDS: Final = frozenset(
    # Default passwords, and words that every log has.
    "admin client database default example false guest leader localhost master mariadb mongo mongodb mysql password"  # noqa: SIM905 - shorter
    " postgres postgresql primary rabbitmq redis replica secret server splitbrain token value write"
    # Our own error codes.
    " answer empty malformed mismatch refused stopped timeout unreachable unsupported".split()
)
LONG_WORD: Final = 12
"""A word of this length is not part of another by chance."""
CONTEXT_LENGTH: Final = 80
GUESSED_LENGTH_MAX: Final = 2000
"""A longer variable, such as a file in Base64, would give hundreds of guesses, and each is a pass over every log."""
_WORD: Final = r"[A-Z]?[a-z_. /-]+|[A-Z_ -]+|[\d.:/-]+|(?:\w+:)?//[\w.:-]+/?|localhost:\d+"
"""Words, numbers and addresses, which our own files may contain for other reasons."""
_LONG_PHRASE: Final = r"[A-Za-z -]{20,}"
_LOCATION: Final = r"(?:\w+:/|[.~]*)/[\w./:-]*|[\w./-]+\.[a-z]+(?::\d+)?"
"""A URL, a path, or the name of a file or a host."""
_NEAR_CREDENTIALS: Final = r"(?i)auth|key|token|secret|pass|cookie|session|jwt|header|webhook|_pat\b|://\S*@"
"""A variable with one of these may hold a credential in a syntax that we do not know."""
_COLOUR: Final = re.compile(r"\x1b\[[\d;]*m")
_SEPARATORS: Final = " \t:=>[\\\"'"
"""The separators between a label and its value, as in `password=`, `"X-Token": "` or `--password `."""
_NAME_CHARACTERS: Final = f"{string.ascii_letters}{string.digits}_.-"


class _Secret:
    """One value, and the ways in which a text may spell it.

    Attributes:
        labels: The names, in lower case, of the headers, parameters and variables that held it.
    """

    def __init__(self, value: str) -> None:
        self.value = value
        self.labels: set[str] = set()
        self.is_distinctive = _is_distinctive(value)
        shortest = SHORTEST_NUMBER if value.isdecimal() else SHORTEST
        self.is_common = len(value) < shortest or value.lower() in COMMON_WORDS
        self._pattern = re.compile("".join(map(_match_any_escape, value)))
        self._base64 = [re.compile(re.escape(text)) for text in _list_base64_forms(value)]
        lengths = range(SHORTEST_FRAGMENT, len(value))
        self._head = next(filter(_is_distinctive, (value[:length] for length in lengths)), "")
        self._tail = next(filter(_is_distinctive, (value[-length:] for length in lengths)), "")

    def find_in_report(self, text: str) -> Iterator[Span]:
        if self.is_distinctive:
            yield from (match.span() for match in self._pattern.finditer(text))

    def find_in_external_text(self, text: str) -> Iterator[Span]:
        for match in self._pattern.finditer(text):
            if self.is_distinctive or self._is_secret_occurrence(text, *match.span()):
                yield match.span()
        for pattern in self._base64:
            yield from (match.span() for match in pattern.finditer(text))
        yield from self._find_fragments(text)

    def _is_secret_occurrence(self, text: str, start: int, end: int) -> bool:
        """Whether an occurrence of a word or a number is the secret."""
        if end - start >= LONG_WORD and not self.is_common:
            return True
        before = _COLOUR.sub("", text[max(0, start - CONTEXT_LENGTH) : start])
        after = text[end : end + 1]
        if after.isalnum():
            return False
        if before[-1:].isalnum():  # it is part of a word, unless that is an escape such as %20 or \n
            return not self.is_common and (before[-3:-2] == "%" or before[-2:-1] == "\\")
        if not self.is_common or (before.endswith(":") and after == "@"):
            return True
        labelled = before.rstrip(_SEPARATORS)
        label = labelled[len(labelled.rstrip(_NAME_CHARACTERS)) :]
        return (
            labelled != before and bool(label) and (label.lower() in self.labels or passwords.is_credential_name(label))
        )

    def _find_fragments(self, text: str) -> Iterator[Span]:
        """Find the beginning or the end of the value, as in an error that quotes only a part of a response."""
        if self._head and self._head in text:
            for match in re.finditer(re.escape(self._head), text):
                start = match.start()
                yield start, start + _count_common(self.value, text[start : start + len(self.value)])
        if self._tail and self._tail in text:
            for match in re.finditer(re.escape(self._tail), text):
                end = match.end()
                before = text[max(0, end - len(self.value)) : end]
                yield end - _count_common(self.value[::-1], before[::-1]), end


def _count_common(first: str, second: str) -> int:
    return len(os.path.commonprefix([first, second]))  # noqa: RUF071 - these are not paths


def _is_distinctive(value: str) -> bool:
    is_word = re.fullmatch(_WORD, value) and not re.fullmatch(_LONG_PHRASE, value)
    return len(value) >= SHORTEST_DISTINCTIVE and not is_word


def _match_any_escape(character: str) -> str:
    """Return a regular expression for a character, as it is or as escaped in URLs, JSON, HTML or string literals."""
    if character.isascii() and character.isalnum():
        return character
    encoded = os.fsencode(character)
    forms = [
        "".join(f"%(?:25)?{byte:02x}" for byte in encoded),
        "".join(rf"\\{{1,4}}x{byte:02x}" for byte in encoded),
        "".join(rf"\\{{1,4}}u{unit}" for unit in character.encode("utf-16-be", "surrogatepass").hex(" ", 2).split()),
        r"&#?\w{2,6};",
        r"\\{0,4}" + re.escape(character),
    ]
    if character.isspace():
        forms.append(r"\+|\\{1,4}[nrt]")
    return f"(?i:{'|'.join(forms)})"


def _list_base64_forms(value: str) -> list[str]:
    """Return the part of a Base64 text that only the value determines, for each of its three possible alignments.

    So Basic authentication is found whatever the user's name is.
    """
    forms = []
    for shift, mixed_characters in ((0, 0), (1, 2), (2, 3)):
        data = bytes(shift) + os.fsencode(value)
        for encode in (base64.b64encode, base64.urlsafe_b64encode):
            forms.append(encode(data).decode()[mixed_characters : len(data) * 8 // 6])
    return [form for form in set(forms) if len(form) >= SHORTEST_FRAGMENT]


_secrets: dict[str, _Secret] = {}


# ── registering ──────────────────────────────────────────────────────────────────────────────────────────────────────


def add(value: str, label: str = "") -> None:
    """Register a secret for the rest of this process, and the credentials inside it, such as a token after "Bearer".

    Args:
        label: The name of the header, parameter or variable that holds it.
    """
    value = value.strip().strip('"\\')  # these would match the syntax of JSON
    without_shell_escapes = re.sub(r"\\(.)", r"\1", value.replace(r"'\''", "'"))
    parts = [
        part for part in re.split(r"[\s;=:,\"']+", value) if _is_distinctive(part) and len(part) >= SHORTEST_FRAGMENT
    ]
    parts += [member for member in re.split(", *", value) if member.isalpha() and len(member) >= SHORTEST_FRAGMENT]
    for spelling in {
        value,
        unquote(value),
        unquote_plus(value),
        without_shell_escapes,
        *parts,
        *_decode_basic_login(value),
    }:
        if spelling.strip(" *"):
            if spelling not in _secrets:
                _secrets[spelling] = _Secret(spelling)
            _secrets[spelling].is_distinctive = _is_distinctive(spelling)  # it may only have been a guess so far
            _secrets[spelling].labels.add(label.lower())


def _decode_basic_login(value: str) -> list[str]:
    """Return the password, if the value is `user:password` in Base64."""
    with suppress(ValueError):
        login = base64.b64decode(value.removeprefix("Basic "), validate=True).decode("ascii")
        return login.split(":", 1)[1:] if login.isprintable() else []
    return []


def add_text(text: str) -> None:
    """Register the credentials in a command, a URL or a request, including those that it takes from variables."""
    for password in [*passwords.find_passwords(text), *passwords.find_variable_passwords(text)]:
        add(password)
        for inner in passwords.find_passwords(unquote_plus(password)):
            add(inner)


def add_environment(variables: Mapping[str, str]) -> None:
    """Register the values of credential-like variables, and the passwords in URLs and connection strings of others."""
    for name, value in variables.items():
        if _is_credential_variable(name, value):
            add(value, name)
        elif len(value) <= GUESSED_LENGTH_MAX and re.search(_NEAR_CREDENTIALS, f"{name}={value}"):
            _add_random_words(value)
        # No shell reads these values, so a password may also look like a variable or a port.
        if url := re.fullmatch(r"[\w+.:-]+://[^\s:/]*:(\S+)@[^\s@]*", value):
            add(url[1])
        if re.search("[@=:]|--", value):
            for password in passwords.find_passwords(value):
                add(password)


def _is_credential_variable(name: str, value: str) -> bool:
    if passwords.is_credential_name(name):
        return name.upper().endswith("PASSWORD") or not re.match(r"/(?:run|etc|var|tmp|home|root)/", value)
    # DB_PASSWORD_SOURCE may hold the password's location, or be that of the source. So its value decides.
    return passwords.mentions_credential(name) and _is_distinctive(value) and not re.fullmatch(_LOCATION, value)


def _add_random_words(text: str) -> None:
    """Register what looks generated in a text of unknown syntax. As a guess, it applies to external text only."""
    for word in re.findall(r"[\w+-]{8,}", text):
        has_both_cases = word not in (word.lower(), word.upper())
        if re.search(r"\d", word) and (has_both_cases or re.search(r"[^\W_]{12}", word)) and word not in _secrets:
            _secrets[word] = _Secret(word)
            _secrets[word].is_distinctive = False


def mark_public(text: str) -> None:
    """Treat the secrets that are words of this text as common: the password "shop" is also the database's name."""
    for secret in _secrets.values():
        if not secret.is_distinctive and all(word in text.lower() for word in secret.value.lower().split()):
            secret.is_common = True


def clear() -> None:
    """Forget all secrets."""
    _secrets.clear()


# ── redacting ────────────────────────────────────────────────────────────────────────────────────────────────────────


def redact(text: str) -> str:
    """Remove the secrets from what a server, a client or a command wrote."""
    return _mask_spans(
        text, (span for secret in list(_secrets.values()) for span in secret.find_in_external_text(text))
    )


def redact_report(text: str) -> str:
    """Remove the distinctive secrets from our own output, which may be JSON, XML or HTML."""
    return _mask_spans(text, (span for secret in list(_secrets.values()) for span in secret.find_in_report(text)))


def redact_command(text: str) -> str:
    """Remove the credentials from a command or a URL, whether they are registered or not."""
    return redact_report(passwords.mask(text))


def redact_file(content: bytes, *, is_external: bool = False) -> bytes:
    """Apply `redact` to a file that is external, and `redact_report` to any other. It need not be valid UTF-8."""
    if not _secrets and passwords.OUR_PREFIX.encode() not in content:
        return content
    text = content.decode(errors="surrogateescape")
    return (redact(text) if is_external else redact_report(text)).encode(errors="surrogateescape")


def _mask_spans(text: str, spans: Iterable[Span]) -> str:
    pieces = []
    position = 0
    for start, end in passwords.merge_spans(spans):
        pieces += [text[position:start], MASK]
        position = end
    return passwords.OUR_PASSWORD.sub(MASK, "".join([*pieces, text[position:]]))
