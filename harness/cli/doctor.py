"""`splitbrain doctor`: show which environments and faults work on this machine.

splitbrain doctor --on docker
splitbrain doctor --on ssh --machines root@10.0.0.1,root@10.0.0.2
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.interfaces.environment_kind import all_environments


def build_parser() -> Parser:
    """The parser of `splitbrain doctor`."""
    from splitbrain.harness.environments.ssh.environment import OPTIONS

    parser = Parser(prog="splitbrain doctor", description="Show what works on this machine, and how to fix the rest.")
    names = [name for name, kind in all_environments().items() if kind.examine]
    parser.add_argument("--on", choices=names, help="check only this environment")
    parser.add_argument("--json", action="store_true", help="print one JSON array")
    arguments.add_options(parser, "machines, for --on ssh", OPTIONS)
    return parser


def main(argv: Sequence[str]) -> int:
    """Print findings with remedies; returns 0, since lacking something is no failure."""
    given = build_parser().parse_args(argv)
    from splitbrain.harness.environments.doctor import examine

    findings = examine(given.on, arguments.given_options(given))
    if given.json:
        arguments.print_json(findings)
        return 0
    from splitbrain.reports.terminal.report import print_findings

    print_findings(findings)
    return 0
