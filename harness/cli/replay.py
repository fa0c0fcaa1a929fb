"""`splitbrain replay`: repeat a simulated run and check that it is identical."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from splitbrain.harness.archive.store import default_store, open_run
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.cli.stored_runs import find_latest, find_run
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
    args = build_parser().parse_args(argv)
    if args.trace and args.trace[0] not in ("text", "chrome"):
        raise UsageError(f"The form of --trace must be text or chrome, not {args.trace[0]!r}.")
    path = args.run or find_latest(args.store or default_store())
    run = open_run(find_run(path))
    facts, trace = replay(run, args.trace[0] if args.trace else None)
    if args.trace:
        file = args.trace[1]
        try:
            Path(file).write_bytes(trace)
        except OSError as error:
            raise UsageError(f"{file}: the trace cannot be written: {error.strerror}.") from error
        facts["trace"] = file
    if args.json:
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
    if args.trace:
        lines.append(f"  trace    {facts['trace']}")
    sys.stdout.write("\n".join(lines) + "\n")
    return 0 if facts["same"] else 255


_EXAMPLES: Final = """examples:
  splitbrain replay
  splitbrain replay store/latest --trace text trace.txt
  splitbrain replay --trace chrome trace.json    # open it in ui.perfetto.dev
"""
