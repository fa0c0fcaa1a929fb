"""The placeholders in a user's shell commands, such as `{port}`, and typos in them.

Braces have other uses: `${VAR}`, JSON, awk, jq, templates. So a word in braces is refused only if it resembles a
placeholder. Those other uses are nearly always quoted, so between quotes only two swapped letters count as a typo.
"""

from __future__ import annotations

import difflib
import re
from typing import Final

from splitbrain.harness.base.errors import PlanError

NAMES: Final = ("node", "host", "port", "peers", "data")
PLACEHOLDER: Final = re.compile(r"(?<!\$)\{(" + "|".join(NAMES) + r")\}")
WORD_IN_BRACES: Final = re.compile(r"(?<![$%{])\{([A-Za-z][\w-]*)\}")
"""Not `${VAR}` of a shell, `%{http_code}` of curl, or `{{name}}` of a template."""
QUOTED: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\"""", re.DOTALL)
SIMILARITY_MIN: Final = 0.75


def refuse_typos(flag: str, command: str) -> None:
    """Raise PlanError if the command of this option has a mistyped placeholder."""
    for word in WORD_IN_BRACES.findall(command):
        for name in NAMES:
            if word in _swap_neighbours(name):
                raise PlanError(f"{flag}: {{{word}}} is no placeholder. Did you mean {{{name}}}?")
    for word in _find_unquoted(command):
        if word in NAMES:
            continue
        meant = _find_similar(word)
        if meant:
            raise PlanError(
                f"{flag}: {{{word}}} is no placeholder. Did you mean {{{meant}}}?"
                f" To pass it on as it is, quote it: '{{{word}}}'."
            )


def refuse_in_client(command: str) -> None:
    """Raise PlanError if a client's command has a placeholder, which nothing would fill in."""
    for word in _find_unquoted(command):
        if word in NAMES:
            raise PlanError(
                f"--client: {{{word}}} is not filled in here."
                " A client gets the addresses in its `open` request (docs/reference/client-protocol.md)."
            )


def _find_unquoted(command: str) -> list[str]:
    """Find the words in braces that are outside the shell's quotes."""
    return WORD_IN_BRACES.findall(QUOTED.sub(" ", command))


def _swap_neighbours(name: str) -> set[str]:
    """Return the misspellings of a name in which two neighbouring letters have changed places."""
    swapped = {name[:at] + name[at + 1] + name[at] + name[at + 2 :] for at in range(len(name) - 1)}
    return swapped - {name}


def _find_similar(word: str) -> str | None:
    """Find the placeholder that a word such as "PORT", "peer" or "data_dir" probably means."""
    word = word.lower()
    for name in NAMES:
        if word.startswith(name):
            return name
    close = difflib.get_close_matches(word, NAMES, n=1, cutoff=SIMILARITY_MIN)
    return close[0] if close else None
