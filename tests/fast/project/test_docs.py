"""The documents are correct: commands exit as documented, options and targets exist, and code samples run."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from splitbrain.verdicts.verdict import EXIT_CODES
from tests.support import ROOT, documents
from tests.support.documented_commands import (
    options_named,
)

MAKEFILE = (ROOT / "Makefile").read_text(encoding="utf-8")
TARGETS = set(re.findall(r"^([a-z-]+):", MAKEFILE, re.MULTILINE))


# ── commands ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_every_target_of_make_that_is_named_exists() -> None:
    for page in documents.pages():
        named = {command.words[1] for command in documents.commands(page, "make")}
        for code in documents.spans(documents.text(page)):
            if match := re.match(r"make ([a-z-]+)", code):
                named.add(match[1])
        assert named <= TARGETS, f"{page}: the Makefile lacks {sorted(named - TARGETS)}"


# ── options ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_an_option_that_does_not_exist_is_caught() -> None:
    source = (
        "See `--nonesuch`, `splitbrain run --neither` and `pip --fine`.\n\n```console\n$ splitbrain run --nor\n```\n"
    )
    assert options_named(source) == {"--nonesuch", "--neither", "--nor"}


# ── links, code and tables ───────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("page", documents.pages(), ids=str)
def test_no_link_within_the_project_is_broken(page: Path) -> None:
    for target in documents.links(documents.text(page)):
        if "://" not in target and not target.startswith(("#", "mailto:")):
            place = (ROOT / page).parent / target.partition("#")[0]
            assert place.exists(), f"{page}: {target} is not there"
            assert place.resolve().is_relative_to(ROOT), f"{page}: {target} leads out of the project"


def example_sources() -> list[str]:
    suffixes = {".py", ".toml"}
    files = [*(ROOT / "examples").rglob("*"), *(ROOT / "system_under_test").glob("*.py")]
    files.append(ROOT / "tests/fast/project/test_extension_points.py")  # for ARCHITECTURE.md
    return [path.read_text(encoding="utf-8") for path in files if path.suffix in suffixes]


@pytest.mark.parametrize("page", documents.pages(), ids=str)
def test_code_in_the_documents_is_taken_from_the_examples(page: Path) -> None:
    """The examples are linted and run, so this covers the samples, too."""
    for line, language, body in documents.blocks(documents.text(page)):
        if language in ("python", "toml"):
            assert any(body.strip() in source for source in example_sources()), f"{page}:{line}: is in no example"


def read_table(source: str, heading: str) -> list[list[str]]:
    """Return the cells in the body of the first table whose first column has this heading."""
    rows = []
    for line in source.splitlines():
        if "|" in line:
            cells = line.strip().strip("|").split("|")
            rows.append([cell.strip() for cell in cells])

    header = next(number for number, row in enumerate(rows) if row[0] == heading)
    body = []
    for row in rows[header + 2 :]:  # after the header and its rule
        is_another_table = len(row) != len(rows[header]) or row[0].startswith("---")
        if is_another_table:
            break
        body.append(row)
    return body


def test_the_exit_codes_are_those_of_the_code() -> None:
    rows = read_table(documents.text(Path("docs/reference/exit-codes.md")), "code")
    documented = {row[1].strip("`"): int(row[0]) for row in rows if row[1]}
    assert documented == EXIT_CODES
