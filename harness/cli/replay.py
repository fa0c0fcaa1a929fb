"""`splitbrain replay`: rerun a simulated run and verify that it is identical."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from splitbrain.archive.store import default_store, open_run, reject_planted_link
from splitbrain.base.errors import UsageError
from splitbrain.harness.cli.stored_runs import find_latest, find_run
from splitbrain.harness.shrink.replay import replay
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain replay",
        description="Rerun a simulated run and verify that it is identical.",
        epilog=_EXAMPLES,
    )
    parser.add_argument("run", type=Path, nargs="?", metavar="RUN", help="a run directory (default: the latest run)")
    parser.add_argument("--trace", nargs=2, metavar=("FORM", "FILE"), help="also write a trace: text or chrome")
    arguments.add_store(parser)
    arguments.add_json(parser)
    parser.warn_if_ignored(
        "--store", reason="RUN is a path, not a name in a store", when=lambda args: args.run is not None
    )
    return parser


def main(argv: Sequence[str]) -> int:
    """Replay; returns 0 if the run was identical, else 255."""
    args = build_parser().parse_args(argv)
    trace_format, trace_file = args.trace or (None, "")
    if trace_format not in (None, "text", "chrome"):
        raise UsageError(f"The format of --trace must be text or chrome, not {trace_format!r}.")
    path = args.run or find_latest(args.store or default_store())
    run = open_run(find_run(path))
    facts, trace = replay(run, trace_format)
    if trace_format is not None:
        reject_planted_link(Path(trace_file))
        try:
            Path(trace_file).write_bytes(trace)
        except OSError as error:
            raise UsageError(f"{trace_file}: the trace cannot be written: {error.strerror}.") from error
        facts["trace"] = trace_file
    if args.json:
        arguments.print_json(facts)
    else:
        _print_comparison(facts)
    return 0 if facts["same"] else 255


def _print_comparison(facts: Mapping[str, Any]) -> None:
    """Print whether the run was the same, and each digest of the replay beside the stored one."""
    conclusion = "the same run again" if facts["same"] else "NOT the same run"
    lines = [f"{facts['outcome']}: {conclusion}"]
    for name, digests in facts["digests"].items():
        stored = digests["stored"]
        again = digests["again"]
        if not stored:
            lines.append(f"  ? {name:<8} {again}  stored: -")
        elif stored == again:
            lines.append(f"  = {name:<8} {again}")
        else:
            lines.append(f"  ≠ {name:<8} {again}  stored: {stored}")
    if facts["first_difference"]:
        lines.append(f"  {facts['first_difference']}")
    if "trace" in facts:
        lines.append(f"  trace    {facts['trace']}")
    sys.stdout.write("\n".join(lines) + "\n")


_EXAMPLES: Final = """examples:
  splitbrain replay
  splitbrain replay store/latest --trace text trace.txt
  splitbrain replay --trace chrome trace.json    # open it in ui.perfetto.dev
"""
