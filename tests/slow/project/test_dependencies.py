"""Every dependency is used, and every import is declared."""

from __future__ import annotations

import ast
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

from packaging.requirements import Requirement

from tests.support import PACKAGES, ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
TO_RUN = {Requirement(text).name for text in PROJECT["project"]["dependencies"]}
DRIVERS = {Requirement(text).name for text in PROJECT["project"]["optional-dependencies"]["products"]}
OPTIONAL_IMPORTS = {"distributed"}
"""Extras that the code imports only if they are installed."""
PACKAGE_OF = {"tomli_w": "tomli-w", "yaml": "pyyaml"}
"""The modules whose package has another name."""


def walk_statements(parent: ast.AST) -> Iterator[ast.AST]:
    """Like `ast.walk`, without the expressions, which are most of the nodes."""
    for node in ast.iter_child_nodes(parent):
        if not isinstance(node, ast.expr):
            yield node
            yield from walk_statements(node)


def find_imported_modules() -> set[str]:
    """Return the top-level modules that our packages import anywhere."""
    paths: list[Path] = []
    for package in PACKAGES:
        paths += (ROOT / package).rglob("*.py")

    modules: set[str] = set()
    for path in paths:
        for node in walk_statements(ast.parse(path.read_text(encoding="utf-8"))):
            if isinstance(node, ast.Import):
                modules |= {alias.name.partition(".")[0] for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                modules.add(node.module.partition(".")[0])
    return modules


def test_every_runtime_dependency_is_used_and_every_import_is_declared() -> None:
    used = find_imported_modules() - sys.stdlib_module_names - {"splitbrain"}
    used = {PACKAGE_OF.get(module, module) for module in used}
    assert used >= TO_RUN, f"declared, and imported nowhere: {sorted(TO_RUN - used)}"

    drivers = {name.removesuffix("-py").replace("-", "_") for name in DRIVERS}
    undeclared = used - TO_RUN - drivers - OPTIONAL_IMPORTS
    assert not undeclared, f"imported, and declared nowhere: {sorted(undeclared)}"
