"""Measures how fast short commands start, and what each import inside a function saves them.

    python benchmarks/runs/start_up.py

An import belongs at the top of its file, unless this program shows that a command starts faster without it.
Each command runs in a new process. Afterwards, that process performs each import that the command has avoided, in a
fork of its own, and measures the CPU time.
"""

from __future__ import annotations

import argparse
import ast
import contextlib
import importlib
import io
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
DIRECTORIES = ("splitbrain", "harness", "checkers", "reports", "workloads", "system_under_test")
PYTEST = "pytest"
"""Stands for the start of pytest, which loads our plugin into every session."""
COMMANDS = (
    "--help",
    "run --help",
    "list systems",
    "check examples/histories/stale-read.jsonl --model register",
    "check examples/histories/stale-read.jsonl --model register --json",
    "check examples/histories/phantom.jsonl",
    "check examples/histories/jepsen.edn",
    "run --dry-run",
    "run etcd --dry-run",
    "run --nodes 3 --time-limit 0.1 --nemesis none --store {store}",
    "show latest --format text --store {store}",
    "cleanup --help",
    "doctor sim",
    PYTEST,
)
WORTHWHILE_MS = 5.0


class InnerImport(NamedTuple):
    """An import statement inside a function."""

    file: str
    line: int
    statement: str

    @property
    def module(self) -> str:
        """The module that contains the statement."""
        return "splitbrain." + self.file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def find_inner_imports() -> Iterator[InnerImport]:
    """Yield the imports inside functions, in all source directories."""
    for path in sorted(path for directory in DIRECTORIES for path in (ROOT / directory).rglob("*.py")):
        statements = set()
        for function in ast.walk(ast.parse(path.read_text())):
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                statements.update(node for node in ast.walk(function) if isinstance(node, ast.Import | ast.ImportFrom))
        for node in sorted(statements, key=lambda node: node.lineno):
            yield InnerImport(str(path.relative_to(ROOT)), node.lineno, ast.unparse(node))


def time_in_fork(statement: str) -> float:
    """Return the CPU milliseconds that a statement takes, without changing this process."""
    reading_end, writing_end = os.pipe()
    child = os.fork()
    if child == 0:
        code = compile(statement, "<import>", "exec")
        began_s = time.process_time()
        with contextlib.suppress(ImportError):  # an extra may be missing
            exec(code, {})
        os.write(writing_end, str(1000 * (time.process_time() - began_s)).encode())
        os._exit(0)
    os.waitpid(child, 0)
    os.close(writing_end)
    with os.fdopen(reading_end) as answer:
        return float(answer.read())


def measure_here(command: str, imports: list[InnerImport]) -> dict[str, object]:
    """Run a command in this process. Return its milliseconds, and those of each import that it has avoided."""
    if command == PYTEST:
        importlib.import_module("pytest")
    began_s = time.process_time()
    with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()):
        if command == PYTEST:
            importlib.import_module("splitbrain.harness.testing.pytest_plugin")
        else:
            importlib.import_module("splitbrain.harness.cli").main(command.split())
    total_ms = 1000 * (time.process_time() - began_s)
    saved_ms = [time_in_fork(inner.statement) if inner.module in sys.modules else None for inner in imports]
    return {"total_ms": total_ms, "saved_ms": saved_ms}


def measure(command: str, imports: list[InnerImport]) -> dict:
    """Call `measure_here` in a new process."""
    words = [sys.executable, __file__, f"--command={command}"]
    done = subprocess.run(words, input=json.dumps(imports), stdout=subprocess.PIPE, text=True, check=True, cwd=ROOT)
    return json.loads(done.stdout)


def main() -> None:
    """Print the time of each command, and the largest saving of each import."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--command", help="measure one command; the imports are read from standard input")
    options = parser.parse_args()
    if options.command:
        imports = [InnerImport(*fields) for fields in json.load(sys.stdin)]
        print(json.dumps(measure_here(options.command, imports)))
        return

    imports = list(find_inner_imports())
    savings = dict.fromkeys(imports, (0.0, ""))
    with tempfile.TemporaryDirectory() as store:
        for command in COMMANDS:
            figures = measure(command.format(store=store), imports)
            print(f"{figures['total_ms']:6.0f} ms  {command}")
            for inner, saved_ms in zip(imports, figures["saved_ms"], strict=True):
                if saved_ms is not None:
                    savings[inner] = max(savings[inner], (saved_ms, command.split()[0]))

    print("\n saved     for      where")
    for inner, (saved_ms, command) in savings.items():
        print(f"{saved_ms:6.0f} ms  {command:8} {inner.file}:{inner.line}  {inner.statement}")
    needless = sum(saved_ms < WORTHWHILE_MS for saved_ms, _ in savings.values())
    print(f"\n{needless} of {len(imports)} imports inside functions save less than {WORTHWHILE_MS:g} ms.")


if __name__ == "__main__":
    main()
