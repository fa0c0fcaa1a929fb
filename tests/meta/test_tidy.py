"""Style rules that can be checked automatically: sizes, docstrings, file names and imports.

Each rule is a function from a parsed file to the problems in it, one line each: file, line, what, and the limit.
The rules are themselves tested below, on files that break them.

Limits: an import is seen if it is an import statement, or a call of `import_module` or `__import__` on a literal.
"""

from __future__ import annotations

import ast
import functools
import re
import sys
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from packaging.requirements import Requirement

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("harness", "system_under_test", "checkers", "workloads", "reports")
FILE_LINES_MAX = 600
FUNCTION_LINES_MAX = 70

# What each part may import of the others (ARCHITECTURE.md, "Who may import whom"); its own modules go without saying. A
# name stands for the module and all that it holds. Type-only imports count: they are a dependency of the reader.
MAY_IMPORT: dict[str, tuple[str, ...]] = {
    "harness": (),
    "harness.cli": PACKAGES,
    "harness.testing": PACKAGES,
    "harness.campaigns": PACKAGES,
    "harness.shrink": PACKAGES,
    "harness.runs": PACKAGES,
    "system_under_test": ("harness",),
    "checkers": (
        "harness.base.clock",
        "harness.base.deadline",
        "harness.base.errors",
        "harness.history",
        "harness.plan",
        "harness.base.memory",
        "harness.base.workers",
    ),
    "workloads": ("harness", "checkers"),
    "reports": (
        "checkers.linearizability.objects",
        "checkers.linearizability.steps",
        "checkers.datatypes.models",
        "checkers.protocol",
        "harness.archive",
        "harness.base.clock",
        "harness.interfaces.environment_kind",
        "harness.base.errors",
        "harness.history",
        "harness.interfaces.matrix",
        "harness.base.output",
        "harness.plan",
        "harness.archive.store",
        "harness.environments.doctor",  # this and the following for their types only
        "harness.environments.simulation.recording",
    ),
}
# Inside harness/, each line may import those below it.
HARNESS_ORDER = (
    ("cli",),
    ("testing",),
    ("campaigns",),
    ("shrink",),
    ("runs",),
    ("environments",),
    ("products",),
    ("faults", "interpreter", "scenario", "matrix"),
    ("generator",),
    ("protocols",),
    ("randomness", "history"),
    ("plan",),
    ("errors", "clock"),
)
# A verifier shares no code with the checkers: of them it may only use the declaration of a model, and it reads events.
VERIFIERS = ("checkers.certificates",)
VERIFIERS_MAY_IMPORT = (*VERIFIERS, "checkers.datatypes.models")
# The entry point imports almost nothing, so that `splitbrain --help` answers at once; a subcommand loads the
# harness' own light modules, and everything else inside the function that needs it.
TOP_LAYERS = ("harness.cli", "harness.testing", "harness.campaigns", "harness.shrink", "harness.runs")
COMMAND_AT_LOAD = (
    "harness.cli",
    "harness.base.clock",
    "harness.base.shutdown",
    "harness.base.errors",
    "harness.base.output",
    "harness.randomness.set_order",
)
SUBCOMMAND_AT_LOAD = ("harness", "msgspec")
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
DEPENDENCIES = frozenset(Requirement(text).name for text in PROJECT["dependencies"])
DRIVERS = frozenset(
    Requirement(text).name.removesuffix("-py").replace("-", "_")
    for text in PROJECT["optional-dependencies"]["products"]
)
"""The modules of the extra `products`, which only the systems under test may import."""


@dataclass(frozen=True)
class Import:
    """One module that a file imports: where, and whether that happens when the file is loaded."""

    module: str
    line: int
    at_load: bool


@dataclass(frozen=True)
class SourceFile:
    """A parsed Python file. `path` counts from the top of the project."""

    path: Path
    text: str

    @functools.cached_property
    def tree(self) -> ast.Module:
        return ast.parse(self.text, filename=str(self.path))

    @property
    def module(self) -> str:
        parts = self.path.with_suffix("").parts
        return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def is_within(module: str, packages: tuple[str, ...]) -> bool:
    return any(module == part or module.startswith(part + ".") for part in packages)


def length_problems(source: SourceFile) -> Iterator[str]:
    lines = len(source.text.splitlines())
    if lines > FILE_LINES_MAX:
        yield f"{source.path}:1: {lines} lines; a file has at most {FILE_LINES_MAX}"
    for node in ast.walk(source.tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            length = (node.end_lineno or node.lineno) - node.lineno + 1
            if length > FUNCTION_LINES_MAX:
                yield f"{source.path}:{node.lineno}: {node.name} has {length} lines; at most {FUNCTION_LINES_MAX}"


def naming_problems(source: SourceFile) -> Iterator[str]:
    if source.path.name == "utils.py":
        yield f"{source.path}:1: is called utils.py; a file is named after what it holds"
    if not (ast.get_docstring(source.tree) or "").strip():
        yield f"{source.path}:1: has no module docstring; say what the file is for"


def imports(source: SourceFile) -> list[Import]:
    """Every import of a file, in the order of its lines; `splitbrain.harness.plan` is called `harness.plan` here."""
    result: list[Import] = []
    package = source.module if source.path.name == "__init__.py" else source.module.rpartition(".")[0]

    def visit(node: ast.AST, at_load: bool) -> None:
        result.extend(
            Import(module.removeprefix("splitbrain."), node.lineno, at_load)
            for module in imported_modules(node, package)
        )
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            at_load = False
        if isinstance(node, ast.If) and ast.unparse(node.test) in ("TYPE_CHECKING", "typing.TYPE_CHECKING"):
            for child in node.body:
                visit(child, False)
            for child in node.orelse:
                visit(child, at_load)
            return
        for child in ast.iter_child_nodes(node):
            visit(child, at_load)

    visit(source.tree, True)
    return sorted(result, key=lambda item: (item.line, item.module))


def imported_modules(node: ast.AST, package: str) -> list[str]:
    """The modules that one node imports. `from a import b` counts as `a.b`, for b may be a module."""
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    if isinstance(node, ast.ImportFrom):
        base = node.module or ""
        if node.level:
            above = package.split(".")[: len(package.split(".")) - node.level + 1]
            base = ".".join([*above, *([base] if base else [])])
        return [f"{base}.{alias.name}" for alias in node.names]
    if isinstance(node, ast.Call) and node.args and isinstance(node.args[0], ast.Constant):
        name = ast.unparse(node.func).rpartition(".")[2]
        if name in ("import_module", "__import__") and isinstance(node.args[0].value, str):
            return [node.args[0].value]
    return []


def import_problems(source: SourceFile) -> Iterator[str]:
    top_layer = next((top_layer for top_layer in TOP_LAYERS if is_within(source.module, (top_layer,))), None)
    part = top_layer or source.module.partition(".")[0]
    for item in imports(source):
        where = f"{source.path}:{item.line}: imports {item.module}"
        top = item.module.partition(".")[0]
        if top == "numpy" and is_within(source.module, VERIFIERS):
            yield f"{where}; a verifier reads events, not columns"
        elif top not in PACKAGES:
            plugin = top == "pytest" and source.module == "harness.testing.pytest_plugin"  # pytest is what loads it
            declared = top in DEPENDENCIES or (top in DRIVERS and part == "system_under_test")
            if top not in sys.stdlib_module_names and not declared and top != "__future__" and not plugin:
                yield f"{where}; neither the standard library nor a dependency that the project declares"
        elif is_within(item.module, TOP_LAYERS) and part not in TOP_LAYERS:
            yield f"{where}; nothing imports the command"
        elif top == "harness" and part.startswith("harness") and not is_below(item.module, source.module):
            yield f"{where}; inside harness/ imports go down the list in HARNESS_ORDER"
        elif top != part.partition(".")[0] and not is_within(item.module, MAY_IMPORT[part]):
            yield f"{where}; {part} may import {', '.join(MAY_IMPORT[part]) or 'no other package'}"
        elif (
            top == "checkers"
            and is_within(source.module, VERIFIERS)
            and not is_within(item.module, VERIFIERS_MAY_IMPORT)
        ):
            yield f"{where}; a verifier shares nothing with what it re-checks"
        light = COMMAND_AT_LOAD if source.path.name == "__init__.py" else SUBCOMMAND_AT_LOAD
        heavy = top not in sys.stdlib_module_names and not is_within(item.module, light)
        if part == "harness.cli" and item.at_load and heavy:
            yield f"{where} when it is loaded; import it inside the function that needs it, so that --help is quick"


def is_below(imported: str, importer: str) -> bool:
    """Whether a part of harness/ may import another: by HARNESS_ORDER, if both are in it."""
    ranks = {part: rank for rank, parts in enumerate(HARNESS_ORDER) for part in parts}
    mine, other = (module.split(".")[1] if "." in module else "" for module in (importer, imported))
    return mine == other or ranks.get(mine, -1) < ranks.get(other, len(ranks))


def old_name_problems(source: SourceFile) -> Iterator[str]:
    """A module that is imported under two names exists twice, with two sets of classes."""
    for node in ast.walk(source.tree):
        for module in imported_modules(node, "splitbrain"):
            if module.partition(".")[0] in PACKAGES:
                yield f"{source.path}:{node.lineno}: imports {module}; its name is splitbrain.{module}"


RULES = (length_problems, naming_problems, import_problems, old_name_problems)


def package_files() -> list[Path]:
    return sorted(path.relative_to(ROOT) for package in PACKAGES for path in (ROOT / package).rglob("*.py"))


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.__name__)
def test_every_file_keeps_the_rule(rule) -> None:
    problems = []
    for path in package_files():
        problems += rule(SourceFile(path, (ROOT / path).read_text(encoding="utf-8")))
    assert not problems, "\n" + "\n".join(problems)


def test_tests_benchmarks_and_examples_keep_the_sizes_and_the_names_too() -> None:
    problems = []
    for folder in ("tests", "benchmarks", "examples"):
        for path in sorted((ROOT / folder).rglob("*.py")):
            source = SourceFile(path.relative_to(ROOT), path.read_text(encoding="utf-8"))
            problems += [*length_problems(source), *old_name_problems(source)]
    assert not problems, "\n" + "\n".join(problems)


def test_no_program_hides_a_package_of_its_name() -> None:
    """Python looks beside a program first: `examples/checkers` would be `checkers` to all its neighbours."""
    programs = [path for folder in ("benchmarks", "examples") for path in (ROOT / folder).rglob("*.py")]
    beside = {neighbour for folder in {path.parent for path in programs} for neighbour in folder.iterdir()}
    assert len(programs) > 10 and not {path.stem for path in beside} & {*PACKAGES, *DEPENDENCIES}


def test_the_file_size_limit_applies_to_other_languages_too() -> None:
    suffixes = {".js", ".css", ".html", ".sh", ".yml", ".conf", ""}
    sizes = {path: len(text.splitlines()) for path, text in project_texts() if path.suffix in suffixes}
    assert Path("reports/html/assets/page.js") in sizes and Path(".ci/run") in sizes
    assert {path: lines for path, lines in sizes.items() if lines > FILE_LINES_MAX} == {}


def test_no_two_test_files_share_a_name() -> None:
    # pytest imports them by it: the second of two is not collected, and only a run of everything would tell.
    files = sorted(path.name for path in (ROOT / "tests").rglob("test_*.py"))
    assert len(set(files)) == len(files), [name for name in set(files) if files.count(name) > 1]


def test_every_package_is_checked() -> None:
    assert {path.parts[0] for path in package_files()} == set(PACKAGES)


def machine_paths() -> re.Pattern[str]:
    """Paths that exist on one machine only: this checkout and what lies beside it, and anybody's home."""
    here = [ROOT, ROOT.parent] if len(ROOT.parts) > 2 and ROOT.parts[1] not in ("tmp", "home", "root") else [ROOT]
    return re.compile("|".join([*(re.escape(f"{path}/") for path in here), r"/(?:home|Users)/[a-z][a-z0-9_-]*/"]))


def project_texts() -> Iterator[tuple[Path, str]]:
    suffixes = {".py", ".md", ".toml", ".yml", ".lock", ".html", ".js", ".css", ".sh", ".json", ".jsonl", ""}
    skipped = {"__pycache__", "store", "build", "dist"}
    tops = [top for top in ROOT.iterdir() if not top.name.startswith(".") or top.name in (".ci", ".github", ".gitlab")]
    for path in sorted([*tops, *(path for top in tops if top.name not in skipped for path in top.rglob("*"))]):
        inside = path.relative_to(ROOT)
        if skipped & set(inside.parts) or ".egg-info" in str(inside) or path.suffix not in suffixes:
            continue
        if path.is_file() and not path.is_symlink():
            yield inside, path.read_text(encoding="utf-8", errors="replace")


def search_texts(pattern: re.Pattern[str], message: str) -> list[str]:
    return [
        f"{path}:{number}: {message} {match.group()!r}"
        for path, text in project_texts()
        for number, line in enumerate(text.splitlines(), 1)
        if (match := pattern.search(line))
    ]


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


LONG_FUNCTION = '"""Long."""\n\n\ndef drawn_out():\n' + "    pass\n" * FUNCTION_LINES_MAX

BROKEN = {
    "a file too long": (length_problems, "checkers/long.py", '"""Long."""\n' * 601, ":1: 601 lines"),
    "a function too long": (length_problems, "checkers/long.py", LONG_FUNCTION, ":4: drawn_out has 71 lines"),
    "a utils module": (naming_problems, "harness/utils.py", '"""Things."""', "is called utils.py"),
    "no docstring": (naming_problems, "harness/history/op.py", "x = 1", "no module docstring"),
    "an empty docstring": (naming_problems, "harness/history/op.py", '"""  """', "no module docstring"),
    "harness on checkers": (
        import_problems,
        "harness/history/op.py",
        "import checkers.model",
        ":1: imports checkers.model",
    ),
    "from the top": (
        import_problems,
        "harness/history/op.py",
        "from splitbrain.reports import html",
        "imports reports.html",
    ),
    "hidden in a function": (
        import_problems,
        "harness/history/op.py",
        "def f():\n  import workloads",
        ":2: imports workloads",
    ),
    "for types only": (
        import_problems,
        "harness/history/op.py",
        "if TYPE_CHECKING:\n  import reports",
        ":2: imports reports",
    ),
    "by name": (import_problems, "harness/history/op.py", "importlib.import_module('checkers')", "imports checkers"),
    "checkers on the interpreter": (
        import_problems,
        "checkers/x.py",
        "from splitbrain.harness.faults import run",
        "checkers may import harness.base.clock",
    ),
    "checkers on all of harness": (import_problems, "checkers/x.py", "import harness", "imports harness;"),
    "a verifier on what it re-checks": (
        import_problems,
        "checkers/certificates/sessions.py",
        "from splitbrain.checkers.sessions.arrange import arrange",
        "shares nothing",
    ),
    "a verifier on columns": (
        import_problems,
        "checkers/certificates/x.py",
        "import numpy",
        "reads events, not columns",
    ),
    "reports on a workload": (
        import_problems,
        "reports/x.py",
        "from splitbrain.workloads import register",
        "imports workloads",
    ),
    "a system on a checker": (import_problems, "system_under_test/x/y.py", "import checkers", "imports checkers"),
    "on the command": (
        import_problems,
        "harness/history/op.py",
        "from ..cli import main",
        "nothing imports the command",
    ),
    "up the list": (
        import_problems,
        "harness/generator/x.py",
        "from splitbrain.harness.faults import run",
        "down the list",
    ),
    "undeclared package": (import_problems, "harness/history/op.py", "import yaml", "imports yaml; neither"),
    "eager command": (import_problems, "harness/cli/run.py", "import reports.html", "when it is loaded"),
    "eager dependency": (
        import_problems,
        "harness/cli/run.py",
        "from rich.console import Console",
        "when it is loaded",
    ),
    "eager harness": (
        import_problems,
        "harness/cli/__init__.py",
        "from splitbrain.harness.history.op import Op",
        "when it is loaded",
    ),
}


@pytest.mark.parametrize(("rule", "path", "text", "message"), BROKEN.values(), ids=BROKEN.keys())
def test_a_broken_rule_is_caught(rule, path: str, text: str, message: str) -> None:
    problems = list(rule(SourceFile(Path(path), text)))
    assert len(problems) == 1
    assert problems[0].startswith(path)
    assert message in problems[0]


ALLOWED = {
    "the longest file": (length_problems, "checkers/long.py", '"""Long."""\n' * FILE_LINES_MAX),
    "the longest function": (length_problems, "checkers/long.py", LONG_FUNCTION.removesuffix("    pass\n")),
    "own package, relative": (
        import_problems,
        "harness/history/reader.py",
        "from ..plan import Plan\nfrom .header import H",
    ),
    "own package, from its top": (import_problems, "harness/history/__init__.py", "from .history import History"),
    "checkers on histories": (
        import_problems,
        "checkers/x.py",
        "from splitbrain.harness.history import History\nimport numpy",
    ),
    "a verifier on declarations": (
        import_problems,
        "checkers/certificates/x.py",
        "from splitbrain.checkers.datatypes.models import Model",
    ),
    "a name from a module": (import_problems, "checkers/x.py", "from splitbrain.harness import history, plan"),
    "the command, lazily": (import_problems, "harness/cli/run.py", "def run():\n    import reports.html, rich"),
    "a subcommand on the harness": (
        import_problems,
        "harness/cli/run.py",
        "import msgspec\nfrom harness.history.op import Op",
    ),
    "the command, for types": (import_problems, "harness/cli/run.py", "if TYPE_CHECKING:\n    import rich"),
    "the command's own parts": (import_problems, "harness/cli/run.py", "from . import words\nfrom ..errors import E"),
}


@pytest.mark.parametrize(("rule", "path", "text"), ALLOWED.values(), ids=ALLOWED.keys())
def test_allowed_code_passes(rule, path: str, text: str) -> None:
    assert list(rule(SourceFile(Path(path), text))) == []


def test_a_path_of_one_machine_is_caught() -> None:
    assert machine_paths().search(f"see {ROOT}/notes.txt")
    assert machine_paths().search("/" + "home/ada/notes.txt")
    assert not machine_paths().search("/root/.ssh/authorized_keys, /var/lib/node, ../shared/corpus")
