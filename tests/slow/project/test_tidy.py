"""No file names a path of one machine, is marked as unfinished, or hides a package."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

from packaging.requirements import Requirement

from tests.support import PACKAGES, ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
DEPENDENCIES = frozenset(Requirement(text).name for text in PROJECT["dependencies"])


def test_no_program_hides_a_package_of_its_name() -> None:
    """Python looks beside a program first: `examples/checkers` would be `checkers` to all its neighbours."""
    programs = [*(ROOT / "benchmarks").rglob("*.py"), *(ROOT / "examples").rglob("*.py")]
    assert len(programs) > 10
    for directory in {program.parent for program in programs}:
        importable = {path.stem for path in directory.iterdir()}
        assert not importable & {*PACKAGES, *DEPENDENCIES}


def machine_paths() -> re.Pattern[str]:
    """Match paths that exist on one machine only: this checkout, its parent directory, and any home directory."""
    directories = [ROOT]
    is_parent_specific = len(ROOT.parts) > 2 and ROOT.parts[1] not in ("tmp", "home", "root")
    if is_parent_specific:
        directories.append(ROOT.parent)
    patterns = [re.escape(f"{directory}/") for directory in directories]
    patterns.append(r"/(?:home|Users)/[a-z][a-z0-9_-]*/")
    return re.compile("|".join(patterns))


def project_texts() -> Iterator[tuple[Path, str]]:
    suffixes = {".py", ".md", ".toml", ".yml", ".lock", ".html", ".js", ".css", ".sh", ".json", ".jsonl", ""}
    skipped = {"__pycache__", "store", "build", "dist"}
    paths = []
    for top in ROOT.iterdir():
        is_hidden = top.name.startswith(".") and top.name not in (".ci", ".github", ".gitlab")
        if not is_hidden and top.name not in skipped:
            paths += [top, *top.rglob("*")]

    for path in sorted(paths):
        relative = path.relative_to(ROOT)
        if skipped & set(relative.parts) or ".egg-info" in str(relative) or path.suffix not in suffixes:
            continue
        if path.is_file() and not path.is_symlink():
            yield relative, path.read_text(encoding="utf-8", errors="replace")


def search_texts(pattern: re.Pattern[str], message: str) -> list[str]:
    problems = []
    for path, text in project_texts():
        for number, line in enumerate(text.splitlines(), 1):
            if match := pattern.search(line):
                problems.append(f"{path}:{number}: {message} {match.group()!r}")
    return problems


def test_nothing_names_a_path_of_one_machine() -> None:
    problems = search_texts(machine_paths(), "only one machine has")
    assert not problems, "\n" + "\n".join(problems)


# Concatenated, so that the pattern does not match this file.
UNFINISHED = re.compile(r"\b(?:" + "|".join(("TO" + "DO", "FIX" + "ME", "X" * 3, "HA" + "CK")) + r")\b")


def test_nothing_is_marked_as_unfinished() -> None:
    """Unfinished work belongs in an issue, or in a docstring as a known limit."""
    problems = search_texts(UNFINISHED, "is marked as unfinished:")
    assert not problems, "\n" + "\n".join(problems)


def test_an_unfinished_mark_is_caught() -> None:
    assert UNFINISHED.search("# TO" + "DO: later")
    assert not UNFINISHED.search("mktemp " + "X" * 6)


def test_a_path_of_one_machine_is_caught() -> None:
    assert machine_paths().search(f"see {ROOT}/notes.txt")
    assert machine_paths().search("/" + "home/ada/notes.txt")
    assert not machine_paths().search("/root/.ssh/authorized_keys, /var/lib/node, ../shared/corpus")
