"""Writes a starter template for a client program: the loop, error handling, and one function for each operation.

    format_starter("queue", ".py")

The comment of each function comes from `Workload.examples`, so every workload has one.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from string import Template
from typing import Final

from splitbrain.base import registry
from splitbrain.base.errors import UsageError
from splitbrain.workloads.client_examples import Exchange
from splitbrain.workloads.protocol import Workload

INTRODUCTION: Final = """A client program for the workload $workload (docs/reference/client-protocol.md).

Write `connect` and the function of each operation. Errors are classified for you: one in `connect` is "fail", since
nothing was sent, and any later one is "info", since the operation may have happened. Return "fail" yourself only if
your system reports that it had no effect. Never retry. Before each run, splitbrain checks the responses shown below."""
TEMPLATES: Final = Path(__file__).with_name("templates")
WIDTH: Final = 116


@dataclass(frozen=True)
class Language:
    """The parts that are inserted into the program of one language, which is in `templates/`.

    Attributes:
        function, entry: One operation's function, and its line in the table. They have `$f` and `$name`.
        comment: The comment prefix.
    """

    function: str
    entry: str
    comment: str


PYTHON: Final = Language(
    comment="#",
    entry='    "$f": $name,',
    function="""def $name(connection, op):
    return {"type": "fail", "error": "unsupported: $name is not written yet"}

""",
)
JAVASCRIPT: Final = Language(
    comment="//",
    entry="  '$f': $name,",
    function="""async function $name(connection, op) {
  return { type: 'fail', error: 'unsupported: $name is not written yet' }
}
""",
)
GO: Final = Language(
    comment="//",
    entry='\t"$f": $name,',
    function="""func $name(connection net.Conn, op Op) (Response, error) {
\treturn Response{"type": "fail", "error": "unsupported: $name is not written yet"}, nil
}
""",
)
LANGUAGES: Final = {".py": PYTHON, ".mjs": JAVASCRIPT, ".go": GO}
"""By the suffix of the file."""


def format_starter(workload_name: str, suffix: str = ".py") -> str:
    """Return the text of a client program for a workload, in the language of this file suffix.

    Raises:
        UsageError: There is no such workload or language.
    """
    if suffix not in LANGUAGES:
        raise UsageError(f"There is no starter for {suffix} files, only for {', '.join(LANGUAGES)}.")
    language = LANGUAGES[suffix]
    workload: Workload = registry.load("workloads", workload_name)
    shown = [exchange.f for example in workload.examples for exchange in example.exchanges]
    operations = [f for f in dict.fromkeys([*shown, *sorted(workload.operations)]) if f in workload.operations]

    functions = []
    entries = []
    for f in operations:
        names = {"f": f, "name": "do" + ("_" + f.replace("-", "_") if language is PYTHON else _capitalize(f))}
        comment = _format_comment(language, list(_describe_operation(workload, f)))
        functions.append(f"{comment}\n{Template(language.function).substitute(names)}")
        entries.append(Template(language.entry).substitute(names))
    introduction = Template(INTRODUCTION).substitute(workload=workload_name)
    program = (TEMPLATES / f"client{suffix}.in").read_text(encoding="utf-8")
    return Template(program).substitute(
        introduction=_format_comment(language, introduction.splitlines()),
        functions="\n".join(functions),
        table="\n".join(entries),
    )


def _describe_operation(workload: Workload, f: str) -> Iterator[str]:
    """Yield the lines of a function's comment: the examples that are about the operation, or else one exchange."""
    examples = [example for example in workload.examples if example.operations <= workload.operations]
    lines = []
    known: set[str] = set()
    for example in examples:
        # An example is about the last operation that it introduces, or else about its last one.
        in_order = [exchange.f for exchange in example.exchanges]
        subject = ([each for each in in_order if each not in known] or in_order)[-1]
        known.update(in_order)
        if subject == f:
            lines += textwrap.wrap(example.rule, WIDTH)
            lines += map(_format_exchange, example.exchanges)
    own = [_format_exchange(exchange) for example in examples for exchange in example.exchanges if exchange.f == f]
    yield from lines or own[:1] or [f"The operation {f} of the workload {workload.name}."]
    if f in workload.optional_operations:
        yield "If your system does not support this operation, remove it from the table below."


def _format_exchange(exchange: Exchange) -> str:
    return f"{exchange.format_request()} -> {exchange.format_response()}"


def _format_comment(language: Language, lines: list[str]) -> str:
    return "\n".join(f"{language.comment} {line}".rstrip() for line in lines)


def _capitalize(f: str) -> str:
    return f.title().replace("-", "")
