"""`splitbrain doctor`: show which environments and faults work on this machine."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final

from splitbrain.base import registry
from splitbrain.base.errors import InfrastructureError, UsageError
from splitbrain.harness.environments.docker.loopback import enter_namespace_with_loopback
from splitbrain.harness.environments.doctor import examine
from splitbrain.harness.environments.ssh.environment import OPTIONS
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.interfaces.environment_kind import all_environments, find_environment
from splitbrain.plan.flags import format_flag
from splitbrain.reports.terminal.doctor import print_details, print_overview

EPILOG: Final = """examples:
  splitbrain doctor
  splitbrain doctor docker
  splitbrain doctor ssh --machines root@10.0.0.1,root@10.0.0.2

exit codes: 255 if the named environment cannot work here, else 0
"""


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain doctor",
        usage="splitbrain doctor [ENVIRONMENT] [OPTIONS]",
        description="Show what works on this machine, and how to fix the rest.",
        epilog=EPILOG,
    )
    names = list(all_environments())
    parser.add_argument("environment", nargs="?", choices=names, metavar="ENVIRONMENT", help="details of: %(choices)s")
    parser.add_argument("--json", action="store_true", help="print every check, as one JSON array")
    arguments.add_options(parser, "machines, for ssh", OPTIONS)
    parser.warn_if_ignored(
        *(format_flag(option.name) for option in OPTIONS),
        reason="it needs `doctor ssh`",
        when=lambda args: args.environment is not None and not find_environment(args.environment).is_remote,
    )
    return parser


def main(argv: Sequence[str]) -> int:
    """Print what works, with remedies. Returns 255 if an environment is named and cannot work, else 0."""
    if argv and argv[0].partition("@")[0] in registry.names("systems"):
        raise UsageError(f"doctor examines environments; `splitbrain run {argv[0]} --dry-run` checks a system.")
    parser = build_parser()
    args = parser.parse_args(argv)
    name = args.environment

    enter_namespace_with_loopback()  # as a run does
    diagnoses = examine(name, arguments.collect_given_options(args))
    if args.json:
        arguments.print_json(diagnoses)
    elif name is None:
        print_overview(diagnoses)
    elif diagnoses:
        print_details(diagnoses)
    else:
        sys.stdout.write(f"There is nothing to check for the environment {name}.\n")
    if name is not None and any(diagnosis.is_obstacle for diagnosis in diagnoses):
        sys.stdout.flush()
        raise InfrastructureError(f"The environment {name} cannot work here.")
    return 0
