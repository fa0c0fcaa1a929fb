"""Turns the command line of `splitbrain run` into a plan.

Options override the plan file, which overrides the defaults. SPLITBRAIN_SEED applies only if neither sets a seed.
"""

from __future__ import annotations

import argparse
import os
import secrets
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

from splitbrain.harness.archive.pruning import parse_limit
from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError, UsageError
from splitbrain.harness.faults import targets
from splitbrain.harness.faults.shapes import SHAPES
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.protocols import Option
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.plan import Fields, merge_fields, read_fields
from splitbrain.harness.products.own_server import OwnServer
from splitbrain.harness.runs.command import FLAGS, THRESHOLDS, format_value
from splitbrain.harness.runs.resolve import Test, find_environments_with, resolve, select

PLAN_SUFFIXES: Final = (".toml", ".json")


def build_parser(
    system: Any, workload: Any, environment: Sequence[Option] = (), options: Sequence[Option] | None = None
) -> arguments.Parser:
    """The parser of `splitbrain run`.

    Args:
        system, workload: What was chosen; their options are added.
        environment: Options of the environment.
        options: The system's options, if some were renamed to avoid a clash with the workload's.
    """
    parser = arguments.Parser(
        prog="splitbrain run",
        description="Run a test. Without arguments: the built-in store in the simulation, with partitions and kills.",
        epilog=_EXAMPLES,
    )
    parser.advise = _advise_on_option
    defaults = Plan(**system.defaults)
    parser.add_argument("plan", nargs="?", type=Path, help="plan file (TOML or JSON); options override it")

    what = parser.add_argument_group("what to test").add_argument
    what("--system", help=f"system under test (default: {defaults.system})")
    what("--workload", "-w", help=f"operations that clients send (default: {defaults.workload})")
    what("--on", help=f"where nodes run: {', '.join(registry.names('environments'))} (default: {defaults.on})")
    what("--nodes", type=arguments.count, help=f"number of nodes (default: {defaults.nodes}, or all --machines)")
    what("--base-image", help="docker: image that the node images are built from")

    load = parser.add_argument_group("load").add_argument
    load(
        "--concurrency",
        "-c",
        type=arguments.count,
        help=f"number of clients that send operations at the same time (default: {defaults.concurrency})",
    )
    load("--rate", type=arguments.positive, help=f"operations per second, all clients (default: {defaults.rate:g})")
    load("--time-limit", type=arguments.seconds, dest="time_limit_s", help="length of the main phase (default: 30 s)")
    load(
        "--op-timeout",
        type=arguments.seconds,
        dest="op_timeout_s",
        help=f"timeout of one operation (default: {defaults.op_timeout_s:g} s)",
    )
    load(
        "--quiet-period",
        type=arguments.seconds_or_none,
        dest="quiet_s",
        help="pause after the last fault, before the final reads (default: 3 s)",
    )
    load("--seed", type=int, help="number that decides every random choice (default: random, and printed)")
    load("--world", type=arguments.settings, help="sim: simulation settings, such as scheduler=random,delay=lognormal")
    load("--stop-on-violation", action="store_true", default=None, help="end the main phase at the first violation")

    _add_faults(parser, defaults)

    out = parser.add_argument_group("output").add_argument
    arguments.add_store(parser)
    out("--keep", type=parse_limit, metavar="LIMIT", help="afterwards, remove the oldest runs beyond 30d, 500 or 20GB")
    out("--check-budget", type=arguments.seconds, dest="check_budget_s", help="time for all checkers (default: 120 s)")
    arguments.add_json(parser)
    out("--twice", action="store_true", help="sim: repeat the run, and check that it is identical")
    out("--dry", action="store_true", help="print the complete plan and stop")
    out("--debug", action="store_true", help="show the traceback of an error")
    arguments.add_options(parser, f"options of {system.name}", system.options if options is None else options)
    arguments.add_options(parser, f"options of the workload {workload.name}", workload.options)
    if environment:
        arguments.add_options(parser, "options of the environment", environment)
    return parser


def _advise_on_option(flag: str) -> str:
    """Say what to add for an option of another environment, or of the user's own server; "" for any other."""
    name = flag.removeprefix("--").replace("-", "_")
    if flag == arguments.flag(name) and (names := find_environments_with(name)):
        return f"{flag} needs --on {' or --on '.join(names)}."
    if any(flag == arguments.flag(option.name) for option in OwnServer.options):
        return f"{flag} is for your own server: use it with --client CMD and without --system."
    return ""


def _add_faults(parser: arguments.Parser, defaults: Plan) -> None:
    kinds = ", ".join(registry.names("faults"))
    faults = parser.add_argument_group("faults").add_argument
    faults(
        "--nemesis",
        type=arguments.names,
        help=f"comma-separated kinds of faults, or none (default: {format_value(defaults.nemesis)}): {kinds}",
    )
    faults("--target", help=f"{', '.join(targets.NAMED)}, or names: n1,n2")
    faults("--partition", choices=SHAPES, help="shape of partitions (default: auto)")
    faults(
        "--interval",
        type=arguments.seconds,
        dest="interval_s",
        help=f"average pause between faults (default: {defaults.interval_s:g} s)",
    )
    faults(
        "--duration",
        type=arguments.seconds,
        dest="duration_s",
        help=f"average length of a fault (default: {defaults.duration_s:g} s)",
    )
    faults("--combine", action="store_true", default=None, help="let faults of different kinds overlap")

    bounds = parser.add_argument_group("what the system must guarantee").add_argument
    bounds(
        "--checkers",
        type=arguments.names,
        help="comma-separated checkers to use instead of the workload's; `splitbrain check --list` names them",
    )
    for name, (flag, meaning) in THRESHOLDS.items():
        kind, metavar = (arguments.share, "SHARE") if name == "success_share_min" else (arguments.seconds, "TIME")
        bounds(flag, type=kind, metavar=metavar, dest=f"threshold:{name}", help=f"{meaning} (default: any)")


def parse(argv: Sequence[str], base: Fields | None = None) -> tuple[argparse.Namespace, Test]:
    """Like `parse_fields`, and resolve the plan."""
    given, fields = parse_fields(argv, base)
    return given, resolve(fields, base_image=given.base_image)


def parse_fields(argv: Sequence[str], base: Fields | None = None) -> tuple[argparse.Namespace, dict[str, Any]]:
    """Parse in two steps: first which system, workload and environment, then everything with their options.

    Args:
        argv: The arguments after the command's name.
        base: The fields that the plan file and the options change.

    Returns:
        The arguments, and the fields of the plan that are set, for `resolve`. The seed is always set.

    Raises:
        UsageError, PlanError: An argument or the plan file is wrong.
    """
    first = arguments.Parser(add_help=False)
    first.add_argument("plan", nargs="?", type=Path)
    first.add_argument("--system")
    first.add_argument("--workload", "-w")
    for flag in ("--on", "--client", "--server"):
        first.add_argument(flag)
    first.add_argument("--service", action="append")
    early, _ = first.parse_known_args([word for word in argv if word not in ("-h", "--help")])
    fields = dict(base or {})
    # The first word without a dash may also be the value of an option that this parser doesn't know.
    if early.plan is not None and early.plan.suffix in PLAN_SUFFIXES:
        fields = merge_fields(fields, read_fields(early.plan))
    names = _find_typed(early, ("system", "workload", "on"))
    commands = _find_typed(early, ("client", "server"))
    selection = select(merge_fields(fields, {**names, "options": commands}))
    parser = build_parser(selection.system, selection.workload, selection.environment_options, selection.system_options)
    given = parser.parse_args(argv)
    if given.plan is not None and given.plan != early.plan:  # now it is known which word is the plan: begin with it
        position = next(position for position, word in enumerate(argv) if Path(word) == given.plan)
        return parse_fields([argv[position], *argv[:position], *argv[position + 1 :]], base)
    if given.plan is not None and given.plan.suffix not in PLAN_SUFFIXES:
        raise PlanError(f"{given.plan}: the name of a plan file ends in {' or '.join(PLAN_SUFFIXES)}.")

    typed = _find_typed(given, FLAGS)
    typed["options"] = arguments.given_options(given)
    if early.service and "service" in typed["options"]:
        # `--service a --service b` means both, not only the last.
        typed["options"]["service"] = ",".join(early.service)
    bounds = _find_typed(given, [f"threshold:{name}" for name in THRESHOLDS])
    typed["thresholds"] = {name.removeprefix("threshold:"): bound for name, bound in bounds.items()}
    fields = merge_fields(fields, typed)
    if "seed" not in fields:
        fields["seed"] = _seed_from_environment()
    return given, fields


def _find_typed(given: argparse.Namespace, names: Iterable[str]) -> dict[str, Any]:
    """The values of those arguments that the user typed."""
    return {name: getattr(given, name) for name in names if getattr(given, name) is not None}


def _seed_from_environment() -> int:
    text = os.environ.get("SPLITBRAIN_SEED", "")
    if not text:
        return secrets.randbelow(1_000_000) + 1
    try:
        return int(text)
    except ValueError as error:
        raise UsageError(f"SPLITBRAIN_SEED must be a whole number, not {text!r}.") from error


_EXAMPLES: Final = """examples:
  splitbrain run --nemesis partition,kill --time-limit 60
  splitbrain run --on docker --nodes 5 --nemesis partition --target leader
  splitbrain run --on ssh --machines root@10.0.0.1,root@10.0.0.2,root@10.0.0.3 --nemesis kill
  splitbrain run --on local --nodes 3 --nemesis kill,pause
  splitbrain run --replication async --read follower --workload session
  splitbrain run plan.toml --seed 7

To test your own system with --server CMD and --client CMD, see `splitbrain run --system own --help`.
"""
