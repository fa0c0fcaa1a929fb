"""Tests are skipped only through the marks of tests/conftest.py, and every ignored lint rule has a reason.

A silent skip hides untested behaviour. So tests mark what they need (`docker`, `browser`, ...),
and one place decides, says why, and fails where the need is required.
"""

from __future__ import annotations

import ast
import io
import re
import tokenize
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import PACKAGES, ROOT

SKIPS = {
    "pytest.skip",
    "pytest.xfail",
    "pytest.importorskip",
    "pytest.mark.skip",
    "pytest.mark.skipif",
    "pytest.mark.xfail",
    "unittest.skip",
    "unittest.skipIf",
    "unittest.skipUnless",
    "unittest.SkipTest",
    "unittest.expectedFailure",
}
SKIPPING_IMPORTS = {
    "pytest": {"skip", "xfail", "importorskip", "mark"},
    "unittest": {"skip", "SkipTest", "expectedFailure"},
}
IGNORES = re.compile(r"#\s*(?P<what>noqa|type:\s*ignore)\b(?P<codes>:?\s*[A-Z0-9, ]*\d|\[[^\]]*\])?(?P<why>.*)")
REASON_LETTERS_MIN = 6
DIRECTORIES = (*PACKAGES, "tests", "benchmarks", "examples")


def find_skips(text: str) -> Iterator[str]:
    """Yield each place where a file skips a test or expects it to fail."""
    if not re.search(r"skip|xfail|unittest|from\s+pytest", text):  # parsing is slow
        return
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Attribute):
            name = ast.unparse(node)
            if name in SKIPS:
                yield f"{node.lineno}: {name}"
        elif isinstance(node, ast.ImportFrom) and node.module in SKIPPING_IMPORTS:
            for alias in node.names:
                if alias.name in SKIPPING_IMPORTS[node.module]:
                    yield f"{node.lineno}: {node.module}.{alias.name}"


def find_ignores_without_reason(text: str) -> Iterator[str]:
    """Yield each comment that ignores a rule without naming it, or first ignores it in this file without a reason."""
    if not IGNORES.search(text):  # tokenizing is slow
        return
    seen: set[str] = set()
    for token in tokenize.generate_tokens(io.StringIO(text).readline):
        if token.type != tokenize.COMMENT:
            continue
        match = IGNORES.search(token.string)
        if match is None:
            continue
        if not match["codes"]:
            yield f"{token.start[0]}: {token.string}: names no rule"
            continue
        if match["codes"] not in seen and len(re.findall(r"[A-Za-z]", match["why"])) < REASON_LETTERS_MIN:
            yield f"{token.start[0]}: {token.string}: gives no reason"
        seen.add(match["codes"])


def python_files(*directories: str) -> list[Path]:
    paths: list[Path] = []
    for directory in directories:
        paths += (ROOT / directory).rglob("*.py")
    return sorted(path for path in paths if "deps" not in path.relative_to(ROOT).parts)  # installed by a benchmark


def test_only_the_top_conftest_skips_tests() -> None:
    problems = []
    for path in python_files("tests"):
        if path != ROOT / "tests" / "conftest.py":
            for problem in find_skips(path.read_text(encoding="utf-8")):
                problems.append(f"{path.relative_to(ROOT)}:{problem}")
    assert not problems, "mark what the test needs (see tests/README.md) instead of:\n" + "\n".join(problems)


def test_every_ignored_rule_says_which_and_why() -> None:
    problems = []
    for path in python_files(*DIRECTORIES):
        for problem in find_ignores_without_reason(path.read_text(encoding="utf-8")):
            problems.append(f"{path.relative_to(ROOT)}:{problem}")
    assert not problems, "\n".join(problems)


def test_every_rule_that_is_ignored_for_all_says_why() -> None:
    source = (ROOT / "pyproject.toml").read_text(encoding="utf-8")
    ignored = re.search(r"^ignore = \[\n(.*?)^\]", source, re.MULTILINE | re.DOTALL)
    per_file = re.search(r"^\[tool\.ruff\.lint\.per-file-ignores\]\n(.*?)(?=^\[|\Z)", source, re.MULTILINE | re.DOTALL)
    assert ignored
    assert per_file
    for line in [*ignored[1].splitlines(), *per_file[1].splitlines()]:
        assert not line.strip() or re.search(r"# .{6,}", line), f"pyproject.toml: no reason behind: {line.strip()}"


@pytest.mark.parametrize(
    "text",
    [
        "import pytest\n@pytest.mark.skip\ndef test(): pass",
        "import pytest\n@pytest.mark.skipif(True, reason='no')\ndef test(): pass",
        "import pytest\npytestmark = [pytest.mark.xfail(strict=True)]",
        "import pytest\ndef test(): pytest.skip('no mood')",
        "import pytest\nnumpy = pytest.importorskip('numpy')",
        "from pytest import skip",
        "from pytest import mark",
        "import unittest\ndef test(): raise unittest.SkipTest",
    ],
)
def test_a_skip_is_caught(text: str) -> None:
    assert len(list(find_skips(text))) == 1


def test_a_resource_mark_is_not_a_skip() -> None:
    assert list(find_skips("import pytest\npytestmark = pytest.mark.docker\n'pytest.skip'")) == []


@pytest.mark.parametrize(
    ("comment", "problems"),
    [
        ("noqa", 1),
        ("noqa: S101", 1),
        ("type: ignore", 1),
        ("type: ignore[assignment]", 1),
        ("noqa: S101 - no", 1),
        ("noqa: S101 - the log", 0),
        ("noqa: S101, T201 (told by the class)", 0),
        ("type: ignore[assignment]  # hides tuple.index", 0),
        ("says that noqa is for the lazy", 0),
    ],
)
def test_an_ignore_without_a_reason_is_caught(comment: str, problems: int) -> None:
    assert len(list(find_ignores_without_reason(f"x = 1  # {comment}\n"))) == problems


def test_one_reason_is_enough_for_the_same_rule_in_one_file() -> None:
    text = "x = 1  # type: ignore[arg-type]  # the stubs know less\ny = 2  # type: ignore[arg-type]\n"
    assert list(find_ignores_without_reason(text)) == []
    assert len(list(find_ignores_without_reason(text + "z = 3  # type: ignore[misc]\n"))) == 1
