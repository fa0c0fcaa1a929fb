"""Keeps retired terms out of the source and the documents."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from tests.support import PACKAGES, ROOT

INSTEAD = {
    r"vacuous|vacuity": "untested",
    r"in doubt": "indeterminate",
    r"tangles?|knots?": "cycle, or strongly connected component",
    r"strands?": "process timeline",
    r"dealers?": "balancer",
    r"scenes?": "cluster view",
    r"workbench": "worker context",
    r"how-manieth": "nth",
    r"cannot be had": "is not available",
    r"admits? (?:an|no) order": "linearizable, or not linearizable",
    r"\w*_told|told_\w+|_said": "format_…, describe_… or parse_…",
    r"plug-ins?": "plugin",
    r"fail-overs?": "failover",
    r"folders?": "directory",
    r"episodes?": "fault scenario",
    r"story|stories": "counterexample",
    r"judge[sd]?|judging|judge?ments?": "check (a history), or analyze (a run)",
    r"practice stores?": "leader-follower",
    r"processor time": "CPU time",
    r"kinds? of faults?": "fault type",
    r"planted bugs?": "seeded bug",
    r"accuse[sd]?|false alarms?": "false positive",
    r"false greens?": "false negative",
    r"mend(?:s|ed)?": "repair, or fix",
    r"unasked": "unexpectedly",
    r"whole again": "healed",
    r"culprits?": "decisive operation",
    r"blind[ _]spots?": "limitation",
    r"strangers?": "untrusted",
}
"""Old words, and what to write for them."""
OLD = re.compile(r"(?<![\w-])(?=\w)(?:" + "|".join(INSTEAD) + r")(?![\w-])")
"""For text in lower case. With groups or IGNORECASE, the search is several times slower."""


def read_texts() -> Iterator[tuple[str, str]]:
    """Source and documents with their paths; the changelog quotes what earlier versions printed."""
    paths = list(ROOT.glob("*.md"))
    for directory in (*PACKAGES, "docs", "examples", "benchmarks"):
        paths += [path for path in (ROOT / directory).rglob("*") if path.suffix in (".py", ".md", ".html")]
    for path in sorted(paths):
        is_installed = "deps" in path.relative_to(ROOT).parts  # by a benchmark
        if path.name != "CHANGELOG.md" and not path.is_symlink() and not is_installed:
            yield path.relative_to(ROOT).as_posix(), path.read_text(encoding="utf-8")


def find_old_words(path: str, text: str) -> Iterator[str]:
    for number, line in enumerate(text.splitlines(), 1):
        for match in OLD.finditer(line.lower()):
            replacement = next(new for old, new in INSTEAD.items() if re.fullmatch(old, match[0]))
            yield f"{path}:{number}: {match[0]!r}; write {replacement}"


def test_source_and_documents_use_no_retired_term() -> None:
    problems: list[str] = []
    for path, text in read_texts():
        problems += find_old_words(path, text)
    assert not problems, "\n" + "\n".join(problems)


@pytest.mark.parametrize(
    "line", ["A write in doubt.", "def _told(op):", "faults_told = 1", "VACUOUS", "They admit no order.", "A plug-in."]
)
def test_an_old_word_is_caught(line: str) -> None:
    assert len(list(find_old_words("x.py", line))) == 1


def test_similar_words_are_allowed() -> None:
    assert not OLD.search("a knotted, stranded doubt-told-as-rejection; in doubtful cases, a history of amended runs")
