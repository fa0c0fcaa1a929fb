"""Turns the command line of `splitbrain run` into a plan.

Options override the plan file, which overrides the defaults. SPLITBRAIN_SEED applies only if neither sets a seed.
"""

from __future__ import annotations

import argparse
import os
import secrets
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from splitbrain.base import system_files
from splitbrain.base.errors import PlanError, UsageError
from splitbrain.base.output import warn
from splitbrain.harness.cli import run_options
from splitbrain.harness.cli.subject import Subject, allow_system_file, find_subject
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.spec import Spec, reject_unused
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.plan_secrets import register_secrets
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces import arguments
from splitbrain.plan.flags import FLAGS, THRESHOLDS
from splitbrain.plan.plan import Fields, merge_fields, read_fields


def parse(argv: Sequence[str], base: Fields | None = None) -> tuple[argparse.Namespace, Test]:
    """Like `parse_fields`, and resolve the plan."""
    args, fields = parse_fields(argv, base)
    return args, prepare_test(fields, base_image=args.base_image)


def parse_fields(
    argv: Sequence[str], base: Fields | None = None, *, caller: arguments.Parser | None = None
) -> tuple[argparse.Namespace, dict[str, Any]]:
    """Parse in two steps: first which system, workload and environment, then everything with their options.

    Args:
        argv: The arguments after the command's name.
        base: The fields that the plan file and the options change.
        caller: The parser of another command that passes these arguments on. Errors then name that command.

    Returns:
        The options with the plan file as `plan`, and the fields that are set, for `prepare_test`. The seed is
        always set. `args.spec` holds what the user has set.

    Raises:
        UsageError, PlanError: An argument or the plan file is wrong.
        HelpShown: The user asked for the help, which is printed.
    """
    subject = find_subject(argv)
    fields = _read_subject(subject, base or {})

    # Step 1: the options that decide which other options exist.
    command = "splitbrain run" if caller is None else caller.prog
    early = _parse_early_options(command, subject.options)
    names = _find_typed(early, ("workload", "on", "check"))
    commands = _find_typed(early, ("client", "server", "image"))
    early_fields = merge_fields(fields, {**names, "options": commands})
    register_secrets(early_fields)  # before any error can quote them
    selection = select(early_fields)

    # Step 2: all options.
    defaults = select({**fields, "system": selection.plan.system}).plan
    parser = run_options.build_parser(selection, defaults)
    if "--help-all" in subject.options:
        parser.print_help()
        parser.exit()
    if "--help" in subject.options or "-h" in subject.options:
        run_options.print_short_help(parser, selection)
        parser.exit()
    parser.prog = command
    if caller is not None:
        parser.other_flags = caller.list_flags()
    args = parser.parse_args(subject.options)
    args.plan = subject.plan

    typed = _collect_typed_fields(args)
    args.spec = Spec(fields, typed | _find_typed(args, ["base_image"]))
    fields = merge_fields(fields, typed)
    _require_utf8(fields)
    if "seed" not in fields:
        fields["seed"] = _choose_seed(is_shard=args.shard is not None)
    return args, fields


def read_plan_file(path: Path) -> dict[str, Any]:
    """Return the fields that a plan file sets, as `splitbrain run FILE` reads them.

    Raises:
        PlanError: The file is invalid, or is a stored plan that names a Python file which the user has never run.
    """
    fields = _read_subject(Subject(plan=path), {})
    if rejection := system_files.find_rejection(fields.get("system", "")):
        raise PlanError(rejection)
    return fields


def check_settings(*runs: tuple[Spec, Test]) -> None:
    """Call `reject_unused` for all runs of a command, and print its warnings."""
    for sentence in reject_unused(runs):
        warn(sentence)


def _parse_early_options(command: str, words: Sequence[str]) -> argparse.Namespace:
    """Parse the options that select the system, the workload and the environment. Ignore all others."""
    parser = arguments.Parser(prog=command, add_help=False)
    parser.add_argument("--workload", "-w")
    for flag in ("--on", "--client", "--server", "--image"):
        parser.add_argument(flag)
    parser.add_argument("--check", type=arguments.nonempty_names)
    early: argparse.Namespace
    early, _ = parser.parse_known_args(words)
    return early


def _collect_typed_fields(args: argparse.Namespace) -> dict[str, Any]:
    """The fields of the plan that the user typed."""
    typed = _find_typed(args, FLAGS)
    typed["options"] = arguments.collect_given_options(args)
    bounds = _find_typed(args, [f"threshold:{name}" for name in THRESHOLDS])
    typed["thresholds"] = {name.removeprefix("threshold:"): bound for name, bound in bounds.items()}
    return typed


def _read_subject(subject: Subject, base: Fields) -> dict[str, Any]:
    """The fields that are set before the options: by the caller, the plan file, and the system's name."""
    fields = dict(base)
    directory = Path()
    is_stored = False
    if subject.plan is not None:
        from_file = read_fields(subject.plan)
        fields = merge_fields(fields, from_file)
        if "system" in from_file:
            directory = subject.plan.parent
            is_stored = subject.plan.suffix == ".json" and (directory / "plan.json").exists()
    if subject.system is not None:
        fields["system"] = subject.system
    elif system_files.is_file(fields.get("system", "")) and not is_stored:
        # The user's plan may name a file beside it. A stored run may be someone else's, so it allows nothing.
        fields["system"] = allow_system_file(directory / fields["system"])
    return fields


def _require_utf8(fields: Fields) -> None:
    """Reject arguments that are not UTF-8, because a plan is stored as JSON."""
    for name, value in fields.items():
        if isinstance(value, dict):
            _require_utf8(value)
        elif isinstance(value, str) and value.encode(errors="replace").decode() != value:
            raise UsageError(f"The value of {name} must be text in UTF-8, not {value!r}.")


def _find_typed(args: argparse.Namespace, names: Iterable[str]) -> dict[str, Any]:
    """The values of those arguments that the user typed."""
    return {name: getattr(args, name) for name in names if getattr(args, name) is not None}


def _choose_seed(*, is_shard: bool) -> int:
    if is_shard:  # shards divide one range of seeds, so they must not each choose their own
        return read_seed_variable(default=1)
    return read_seed_variable(default=secrets.randbelow(1_000_000) + 1)


def read_seed_variable(default: int) -> int:
    """Return $SPLITBRAIN_SEED, or the default if it is not set."""
    text = os.environ.get("SPLITBRAIN_SEED", "")
    if not text:
        return default
    try:
        return int(text)
    except ValueError as error:
        raise UsageError(f"SPLITBRAIN_SEED must be an integer, not {text!r}.") from error
