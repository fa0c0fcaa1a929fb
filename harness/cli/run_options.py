"""The options of `splitbrain run`, and its two help texts."""

from __future__ import annotations

import argparse
import sys
import textwrap
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec

from splitbrain.base import registry, system_files
from splitbrain.base.errors import PlanError
from splitbrain.harness.campaigns.options import add_campaign_options
from splitbrain.harness.clients.programs import CHECK_CLIENT, CLIENT
from splitbrain.harness.faults import targets
from splitbrain.harness.faults.shapes import ALL_SHAPES
from splitbrain.harness.planning.default_faults import names_faults
from splitbrain.harness.planning.repeat_command import format_value
from splitbrain.harness.planning.selection import Selection, find_environments_with
from splitbrain.harness.products.custom_server import CustomServer
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.interfaces.failover import find_failover
from splitbrain.interfaces.protocols import Option
from splitbrain.interfaces.upgrades import UPGRADE_TO
from splitbrain.plan import Plan
from splitbrain.plan.flags import THRESHOLDS, format_flag

if TYPE_CHECKING:
    from splitbrain.archive.pruning import Retention

USAGE: Final = "splitbrain run [SYSTEM | FILE.py | PLAN.toml] [OPTIONS]"
EXAMPLES: Final = """examples:
  splitbrain run --on docker --nemesis partition,clock-skew \\
      --check linearizability,read-your-writes,monotonic-reads
  splitbrain run etcd@3.5 --nemesis kill  a product from `splitbrain list`
  splitbrain run ./my_store.py           your system; see `splitbrain init NAME`
  splitbrain run plan.toml --runs 20     options from a file, with 20 seeds
  splitbrain run --server './db {host}:{port}' --client ./client.py"""
COMMON: Final = {
    "what to test": ("--server", "--client", "--on", "--nodes", "--workload", "--check"),
    "load": ("--time-limit", "--concurrency", "--rate", "--seed"),
    "faults": ("--nemesis", "--target", "--interval", "--fault-duration", "--recovery-limit"),
    "runs and results": ("--runs", "--matrix", "--dry-run", "--json"),
}
"""The options that --help shows, besides the system's."""
WIDTH: Final = 80
LABEL_WIDTH: Final = 23
HELP_LINES: Final = 52


def build_parser(selection: Selection, defaults: Plan) -> Parser:
    """Build the parser of `splitbrain run`. Each option is None unless it is typed, or False for a switch.

    Args:
        selection: The system, workload and environment, whose options are added.
        defaults: The plan that runs if no option is typed. The help states its values.

    Raises:
        PlanError: One of those three has an option with the name of one of ours.
    """
    parser = Parser(prog="splitbrain run", usage=USAGE, description=EXAMPLES, epilog=_format_epilog(), add_help=False)
    parser.advise = lambda option: _advise_on_option(option, selection)
    parser.add_argument("-h", "--help", action="store_true", help="show the common options")
    parser.add_argument("--help-all", action="store_true", help="show all options")
    _add_subject(parser, defaults)
    _add_load(parser, defaults)
    _add_faults(parser, defaults, has_scenarios=not names_faults(selection.system.defaults))
    _add_guarantees(parser, defaults)
    title = "server lifecycle (docs/reference/custom-server.md)"
    arguments.add_options(parser, title, _apply_defaults(selection.lifecycle_options, defaults))
    _add_runs(parser)
    for owner, options in (
        (system_files.short_name(selection.plan.system), selection.system_options),
        (f"the workload {selection.plan.workload}", selection.workload.options),
        (f"the environment {selection.plan.on}", selection.environment_options),
    ):
        try:
            arguments.add_options(parser, f"options of {owner}", _apply_defaults(options, defaults))
        except argparse.ArgumentError as error:
            raise PlanError(f"The option {error.argument_name} of {owner} is taken: give it another name.") from error
    _add_custom_server(parser)
    return parser


def _add_subject(parser: Parser, defaults: Plan) -> None:
    add = parser.add_argument_group("what to test").add_argument
    add(
        "--on",
        metavar="WHERE",
        help=f"where nodes run (default: {defaults.on}): {', '.join(registry.names('environments'))}",
    )
    add("--nodes", type=arguments.count, metavar="N", help=f"number of nodes (default: {defaults.nodes})")
    add("--workload", "-w", metavar="NAME", help=f"client workload (default: {defaults.workload})")
    add("--base-image", metavar="IMAGE", help="docker: image that the node images are built from")
    add(
        "--world",
        type=arguments.settings,
        metavar="SETTINGS",
        help="sim: simulation settings, such as scheduler=random,delay=lognormal",
    )


def _add_load(parser: Parser, defaults: Plan) -> None:
    group = parser.add_argument_group("load")
    add = group.add_argument
    _add_time(group, "--time-limit", "time_limit_s", "test duration, such as 90 or 5m", defaults)
    add(
        "--concurrency",
        "-c",
        type=arguments.count,
        metavar="N",
        help=f"number of clients (default: {defaults.concurrency})",
    )
    add("--rate", type=arguments.positive, metavar="N", help=f"operations per second (default: {defaults.rate:g})")
    add("--seed", type=int, metavar="N", help=f"random seed (default: {defaults.seed or 'random'})")
    _add_time(group, "--op-timeout", "op_timeout_s", "timeout of one operation", defaults)
    add(
        "--quiet-period",
        type=arguments.seconds_or_none,
        dest="quiet_s",
        metavar="TIME",
        help=f"pause after the last fault, before the final reads (default: {defaults.quiet_s:g} s)",
    )
    add("--stop-on-violation", action="store_true", default=None, help="end the main phase at the first violation")


def _add_faults(parser: Parser, defaults: Plan, *, has_scenarios: bool) -> None:
    default_kinds = "fault scenarios" if has_scenarios else format_value(defaults.nemesis)
    failover = find_failover(defaults.system)
    others = f"{failover} to change the leader, or none" if failover else "or none"
    group = parser.add_argument_group("faults")
    add = group.add_argument
    add(
        "--nemesis",
        type=arguments.names,
        metavar="KINDS",
        help=f"fault types (default: {default_kinds}), {others}; see `splitbrain list faults`",
    )
    add(
        "--target",
        metavar="NODES",
        help=f"e.g. leader, n1,n2 or leader:PROGRAM (default: {defaults.target})",
        separator=",",
    )
    _add_time(group, "--interval", "interval_s", "mean time between faults", defaults)
    _add_time(group, "--fault-duration", "duration_s", "mean duration of a fault", defaults)
    add("--partition", choices=ALL_SHAPES, metavar="SHAPE", help=f"%(choices)s (default: {defaults.partition})")
    add("--combine", action="store_true", default=None, help="let faults of different types overlap")


def _add_guarantees(parser: Parser, defaults: Plan) -> None:
    group = parser.add_argument_group("what the system must guarantee")
    group.add_argument(
        "--check",
        type=arguments.nonempty_names,
        metavar="NAMES",
        help="guarantees or an isolation level to check, such as linearizability,durability (default: the workload's)",
    )
    for name, (option, meaning) in THRESHOLDS.items():
        parse = arguments.seconds
        metavar = "TIME"
        if name == "success_share_min":
            parse = arguments.share
            metavar = "FRACTION"
        group.add_argument(
            option,
            type=parse,
            metavar=metavar,
            dest=f"threshold:{name}",
            help=f"{meaning} (default: {getattr(defaults.thresholds, name) or 'any'})",
        )
    _add_time(
        group, "--check-timeout", "check_timeout_s", "time limit for all checkers; grows with long runs", defaults
    )


def _add_runs(parser: Parser) -> None:
    many = parser.add_argument_group("many runs")
    many.add_argument("--runs", type=arguments.count, metavar="N", help="run N times, with consecutive seeds")
    many.add_argument("--matrix", action="store_true", help="test the guarantees of each configuration")
    add_campaign_options(many)

    results = parser.add_argument_group("results")
    add = results.add_argument
    arguments.add_store(results)
    add("--keep", type=_parse_limit, metavar="LIMIT", help="afterwards, remove the oldest runs beyond 30d, 500 or 20GB")
    arguments.add_json(results)
    add("--dry-run", action="store_true", help="validate and print the plan (imports a .py system)")
    add("--plugin", metavar="FILE", help="load faults, models or checkers from a Python file")
    add("--debug", action="store_true", help="show the traceback of an error")


def _parse_limit(text: str) -> Retention:
    from splitbrain.archive.pruning import parse_limit  # only --keep pays for importing the archive

    return parse_limit(text)


def _add_time(group: argparse._ArgumentGroup, option: str, field: str, meaning: str, defaults: Plan) -> None:
    default = f"{getattr(defaults, field):g} s"
    group.add_argument(
        option, type=arguments.seconds, dest=field, metavar="TIME", help=f"{meaning} (default: {default})"
    )


def _apply_defaults(options: Sequence[Option], defaults: Plan) -> list[Option]:
    """The options, each with the default that a system or a plan file gives it."""
    updated = []
    for option in options:
        value = defaults.options.get(option.name)
        if type(value) is type(option.default):  # not if it is missing, or has a type that `resolve` will reject
            updated.append(msgspec.structs.replace(option, default=value))
        else:
            updated.append(option)
    return updated


def _add_custom_server(parser: Parser) -> None:
    """Add the options of the system `custom` for another system: the help lists them, but they are rejected."""
    group = parser.add_argument_group("custom system, in any language (docs/how-to/test-your-system.md)")
    for option in (CLIENT, CHECK_CLIENT, *CustomServer.options):
        if parser.find_option(format_flag(option.name)) is None:
            metavar = type(option.default).__name__.upper()
            group.add_argument(format_flag(option.name), action=_NeedsCustomSystem, metavar=metavar, help=option.help)


class _NeedsCustomSystem(argparse.Action):
    def __call__(self, parser: argparse.ArgumentParser, *_: Any, **__: Any) -> None:
        parser.error(
            f"{self.option_strings[0]} is for a custom system: use it with --client CMD, and without a system name"
        )


def _advise_on_option(option: str, selection: Selection) -> str:
    """For an unknown option, say which other environment, workload or system has it; "" if none does."""
    name = option.removeprefix("--").replace("-", "_")
    if option != format_flag(name):
        return ""
    if names := find_environments_with(name):
        return f"{option} needs --on {' or --on '.join(names)}."
    if name == UPGRADE_TO.name:
        return f"{option} needs a product with versions, as in `splitbrain run etcd@3.6 {option} 3.7`."
    owners = []
    if systems := _find_plugins_with("systems", name):
        owners.append(f"of {', '.join(systems)}")
    if workloads := _find_plugins_with("workloads", name):
        owners.append(f"of --workload {', '.join(workloads)}")
    if not owners:
        return ""
    system = system_files.short_name(selection.plan.system)
    return f"{option} is not an option of {system} with -w {selection.plan.workload}, but {' and '.join(owners)}."


def _find_plugins_with(group: str, option: str) -> list[str]:
    """The names of the systems or workloads that have an option of this name."""
    names = []
    for name in registry.names(group):
        try:
            plugin = registry.load(group, name)
        except PlanError:  # for example, its driver is not installed
            continue
        if any(declared.name == option for declared in getattr(plugin, "options", ())):
            names.append(name)
    return names


def _format_epilog() -> str:
    """The end of --help-all: the names of faults and targets."""
    paragraphs = (
        f"fault types: {', '.join(registry.names('faults'))}",
        f"targets: {', '.join(targets.NAMED)}, or names: n1,n2",
        "Other systems, workloads and environments have other options: add --help-all to a command that names them,"
        " such as `splitbrain run etcd --on ssh --help-all`. --matrix has a --help of its own.",
    )
    return "\n\n".join(textwrap.fill(text, WIDTH - 2, break_on_hyphens=False) for text in paragraphs)


# ── the short help ───────────────────────────────────────────────────────────────────────────────────────────────────


def print_short_help(parser: Parser, selection: Selection) -> None:
    """Print the examples, the common options, and as many options of the system as fit into `HELP_LINES`.

    A custom system is defined by its options, so all of them are shown.
    """
    is_custom = isinstance(selection.system, CustomServer)
    lines = [f"usage: {USAGE}", "", *EXAMPLES.splitlines()]
    for title, options in COMMON.items():
        lines += ["", f"{title}:"]
        for option in options:
            lines += _format_option(parser, option, is_custom=is_custom)

    footer = [""]
    if selection.environment_options:
        names = ", ".join(format_flag(option.name) for option in selection.environment_options)
        text = f"options of {selection.plan.on}: {names}"
        footer += textwrap.wrap(text, WIDTH, break_on_hyphens=False, max_lines=None if is_custom else 2)
    footer.append("--help-all shows all options, such as --store.")

    system_flags = [format_flag(option.name) for option in selection.system_options]
    system_flags = [option for option in system_flags if option not in COMMON["what to test"]]
    if system_flags:
        lines += ["", f"options of {system_files.short_name(selection.plan.system)}:"]
    for position, option in enumerate(system_flags):
        rows = _format_option(parser, option)
        remaining = system_flags[position:]
        is_full = not is_custom and len(lines) + len(rows) + len(footer) >= HELP_LINES
        # A few lines more are better than hiding the last two options.
        if is_full and len(remaining) > 2:
            rest = f"and {len(remaining)} more: {', '.join(remaining)}"
            lines += textwrap.wrap(rest, WIDTH, initial_indent="  ", break_on_hyphens=False, max_lines=1)
            break
        lines += rows
    sys.stdout.write("\n".join([*lines, *footer]) + "\n")


def _format_option(parser: Parser, option: str, *, is_custom: bool = False) -> list[str]:
    """The lines of one option. `is_custom` is true for `run custom --help`, which explains --server in full."""
    action = parser.find_option(option)
    assert action is not None, option
    label = ", ".join(action.option_strings)
    text = (action.help or "").replace("%%", "%")
    if option in _CUSTOM_SERVER_HELP:
        label += " URL|CMD" if option == "--client" else " CMD"
        if not is_custom:
            text = _CUSTOM_SERVER_HELP[option]
    elif action.choices and len(f"  {label} {'|'.join(action.choices)}") > WIDTH:
        label += " VALUE"
        text = f"{', '.join(action.choices)}: {text}"
    elif action.choices:
        label += f" {'|'.join(action.choices)}"
    elif action.metavar:
        label += f" {action.metavar}"
    # Keep "(default: …)" on one line: its spaces are NUL characters while the text is wrapped.
    meaning, opening, default = text.partition("(default: ")
    value, closing, rest = default.partition(")")
    text = meaning + f"{opening}{value}{closing}".replace(" ", "\0") + rest
    lead = f"  {label}  ".ljust(LABEL_WIDTH)
    rows = textwrap.wrap(text, WIDTH, initial_indent=lead, subsequent_indent=" " * LABEL_WIDTH, break_on_hyphens=False)
    return [row.replace("\0", " ") for row in rows]


_CUSTOM_SERVER_HELP: Final = {
    "--server": "starts a node (or use --image); see `run custom --help`. Fills in {node} {host} {port} {peers} {data}",
    "--client": "a URL such as redis://{host}:{port}, or your program",
}
"""The short help texts of the options for a custom system."""
