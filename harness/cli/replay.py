"""`splitbrain replay`: repeat a simulated run and check that it is identical."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from splitbrain.harness.archive.store import default_store, open_run
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.cli.stored import find_latest, find_run
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.shrink.replay import replay


def build_parser() -> Parser:
    """The parser of `splitbrain replay`."""
    parser = Parser(
        prog="splitbrain replay",
        description="Repeat a simulated run and check that it is identical.",
        epilog=_EXAMPLES,
    )
    parser.add_argument("run", type=Path, nargs="?", metavar="RUN", help="a run directory (default: the latest run)")
    parser.add_argument("--trace", nargs=2, metavar=("FORM", "FILE"), help="also write a trace: text or chrome")
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Replay; returns 0 if the run was identical, else 255."""
    given = build_parser().parse_args(argv)
    if given.trace and given.trace[0] not in ("text", "chrome"):
        raise UsageError(f"The form of --trace must be text or chrome, not {given.trace[0]!r}.")
    path = given.run or find_latest(given.store or default_store())
    run = open_run(find_run(path))
    facts, trace = replay(run, given.trace[0] if given.trace else None)
    if given.trace:
        file = given.trace[1]
        try:
            Path(file).write_bytes(trace)
        except OSError as error:
            raise UsageError(f"{file}: the trace cannot be written: {error.strerror}.") from error
        facts["trace"] = file
    if given.json:
        arguments.print_json(facts)
        return 0 if facts["same"] else 255
    lines = [f"{facts['outcome']}: {'the same run again' if facts['same'] else 'NOT the same run'}"]
    for name, digests in facts["digests"].items():
        stored = digests["stored"]
        again = digests["again"]
        sign = "?" if not stored else "=" if stored == again else "≠"
        lines.append(f"  {sign} {name:<8} {again}" + ("" if sign == "=" else f"  stored: {stored or '-'}"))
    if facts["first_difference"]:
        lines.append(f"  {facts['first_difference']}")
    if given.trace:
        lines.append(f"  trace    {facts['trace']}")
    sys.stdout.write("\n".join(lines) + "\n")
    return 0 if facts["same"] else 255


_EXAMPLES: Final = """examples:
  splitbrain replay
  splitbrain replay store/latest --trace text trace.txt
  splitbrain replay --trace chrome trace.json    # open it in ui.perfetto.dev
"""
