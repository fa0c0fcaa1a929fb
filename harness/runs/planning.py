"""Turns the command line of `splitbrain run` into a plan.

Options override the plan file, which overrides the defaults. SPLITBRAIN_SEED applies only if neither sets a seed.
"""

from __future__ import annotations

import argparse
import copy
import os
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.pruning import parse_limit
from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError, UsageError, nearest
from splitbrain.harness.faults import targets
from splitbrain.harness.faults.shapes import SHAPES
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.interfaces.options import named_apart
from splitbrain.harness.interfaces.protocols import Counted, Option, Simulated
from splitbrain.harness.plan import Plan, Setting, read_plan
from splitbrain.harness.products.client_programs import CLIENT, with_client_programs
from splitbrain.harness.products.own_server import OwnServer
from splitbrain.harness.products.product import Product
from splitbrain.harness.runs.command import FLAGS, THRESHOLDS, environment_options, format_value

MOST: Final = {"nodes": 100, "concurrency": 1_000, "rate": 100_000, "time_limit_s": 7 * 86_400}
"""The largest numbers that a plan may have. With more, one process cannot keep up, and the run seems to hang."""
PLAN_SUFFIXES: Final = (".toml", ".json")


@dataclass(frozen=True)
class Parts:
    """A plan with the system and the workload that it names."""

    plan: Plan
    system: Any
    workload: Any

    @classmethod
    def of(cls, plan: Plan) -> Parts:
        """Load the plan's system and workload."""
        system, workload = registry.load("systems", plan.system), registry.load("workloads", plan.workload)
        return cls(plan, _apply_commands(system, plan, workload), workload)

    def default_options(self) -> dict[str, Setting]:
        """The default of every option of the system and the workload."""
        return {option.name: option.default for part in (self.system, self.workload) for option in part.options}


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
    defaults = Plan(**getattr(system, "defaults", {}))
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
    if flag == arguments.flag(name) and (names := _environments_with(name)):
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


def parse(argv: Sequence[str], default: Plan | None = None) -> tuple[argparse.Namespace, Parts]:
    """Parse in two steps: first which system, workload and environment, then everything with their options.

    Args:
        argv: The arguments after the command's name.
        default: The plan that options change if there is no plan file.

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
    # The first word without a dash may also be the value of an option that this parser doesn't know.
    is_plan = early.plan is not None and early.plan.suffix in PLAN_SUFFIXES
    base = read_plan(early.plan) if is_plan else default or Plan()
    if not is_plan and (early.client or early.server or environment_traits(early.on).attaches):
        base = msgspec.structs.replace(base, system=OwnServer.name)
    system = registry.load("systems", early.system or base.system)
    if isinstance(system, Product):
        on = system.on if environment_traits(base.on).is_simulated and not isinstance(system, Simulated) else base.on
        base = msgspec.structs.replace(base, on=on, nodes=base.nodes if is_plan else system.nodes)
        unset = {name: value for name, value in system.defaults.items() if getattr(base, name) == getattr(Plan(), name)}
        base = base if is_plan else msgspec.structs.replace(base, **unset)
    workload = registry.load("workloads", early.workload or base.workload)
    if isinstance(system, OwnServer) or (isinstance(system, Product) and (early.client or CLIENT.name in base.options)):
        system = copy.copy(system)
        system.options = (*system.options, CLIENT)
        if any(option.name == "cas" for option in workload.options):  # few client programs support compare-and-set
            base = msgspec.structs.replace(base, options={"cas": False, **base.options})
    on = early.on or base.on
    options = named_apart(system.options, system.name, workload.options)
    environment = named_apart(environment_options(on), on, [*workload.options, *system.options])
    given = build_parser(system, workload, environment, options).parse_args(argv)
    if given.plan is not None and given.plan != early.plan:  # now it is known which word is the plan: begin with it
        position = next(position for position, word in enumerate(argv) if Path(word) == given.plan)
        return parse([argv[position], *argv[:position], *argv[position + 1 :]], default)
    if given.plan is not None and given.plan.suffix not in PLAN_SUFFIXES:
        raise PlanError(f"{given.plan}: the name of a plan file ends in {' or '.join(PLAN_SUFFIXES)}.")
    if early.service and any(option.name == "service" for option in environment):
        # `--service a --service b` means both, not only the last.
        setattr(given, "option:service", ",".join(early.service))
    plan = _resolve(given, base, [*options, *workload.options, *environment])
    return given, Parts(plan, _apply_commands(system, plan, workload), workload)


def _apply_commands(system: Any, plan: Plan, workload: Any) -> Any:
    """Return the system with the plan's `--server` and `--client` commands, if the plan has any."""
    if isinstance(system, OwnServer):
        system = system.with_plan(plan)
    return with_client_programs(system, plan, workload) if plan.options.get(CLIENT.name) else system


def _resolve(given: argparse.Namespace, base: Plan, options: Sequence[Option]) -> Plan:
    """The base plan with everything that was typed, all options filled in."""
    chosen = {name: value for name in FLAGS if (value := getattr(given, name, None)) is not None}
    if "seed" not in chosen and base.seed == 0:
        chosen["seed"] = _seed_from_environment()
    bounds = {name: bound for name in THRESHOLDS if (bound := getattr(given, f"threshold:{name}", None)) is not None}
    chosen["thresholds"] = msgspec.structs.replace(base.thresholds, **bounds)
    known = {option.name: option for option in options}
    settings: dict[str, Setting] = {option.name: option.default for option in options}
    for name, value in base.options.items():
        if name in known or not _environments_with(name):  # one plan file may have options for several environments
            settings[name] = _validate_option(name, value, known)
    settings |= arguments.given_options(given)
    for name, option in known.items():
        if isinstance(value := settings[name], int | float) and value > option.most:
            raise PlanError(f"{arguments.flag(name)} can be at most {option.most:,}, not {value:,.12g}.")
        if isinstance(value, int | float) and value < option.least:
            raise PlanError(f"{arguments.flag(name)} must be at least {option.least:,}, not {value:,.12g}.")
    plan = msgspec.structs.replace(base, **chosen, options=settings)
    environment = registry.load("environments", plan.on)(plan.seed, None)
    if given.nodes is None and isinstance(environment, Counted):  # every machine that was named is a node
        plan = msgspec.structs.replace(plan, nodes=environment.count(plan.options) or plan.nodes)
    if environment_traits(plan.on).attaches and (count := environment.count(plan.options)) not in (0, plan.nodes):
        raise PlanError(f"--nodes is {plan.nodes}, but the cluster has {count}: leave out --nodes.")
    _check_numbers(plan)
    return plan


def _environments_with(option: str) -> list[str]:
    names = registry.names("environments")
    return [name for name in names if any(option == each.name for each in environment_options(name))]


def _validate_option(name: str, value: Setting, known: dict[str, Option]) -> Setting:
    """Check the name, type and value of an option from a plan file, and return the value."""
    option = known.get(name)
    if option is None:
        raise PlanError(f"The plan's option {name!r} is unknown.{nearest(name, known)}")
    if type(option.default) is float and type(value) is int:
        value = float(value)
    if type(value) is not type(option.default):
        raise PlanError(f"The plan's option {name!r} must be of type {type(option.default).__name__}, not {value!r}.")
    if option.choices and value not in option.choices:
        raise PlanError(f"The plan's option {name!r} cannot be {value!r}.{nearest(str(value), option.choices)}")
    return value


def _check_numbers(plan: Plan) -> None:
    for name in ("nodes", "concurrency", "rate", "time_limit_s", "op_timeout_s", "interval_s", "duration_s"):
        if not getattr(plan, name) > 0:
            raise PlanError(f"The plan's {name} must be above zero, not {getattr(plan, name)!r}.")
    for name, most in MOST.items():
        if (value := getattr(plan, name)) > most:
            raise PlanError(f"{FLAGS[name]} can be at most {most:,}, not {value:,.12g}.")
    for name in THRESHOLDS:
        bound = getattr(plan.thresholds, name)
        if bound is not None and not 0 < bound <= (1 if name == "success_share_min" else 1e9):
            raise PlanError(f"The plan's threshold {name} cannot be {bound!r}.")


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
