"""`splitbrain run`: run a test once, or delegate to the module for many seeds or a matrix.

Most imports are inside functions, so that `--help` and `--dry-run` do not wait for the controller and the reports.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.archive.known_findings import find_known_file
from splitbrain.archive.store import default_store
from splitbrain.base import shutdown
from splitbrain.base.errors import PlanError, StoreError, UsageError
from splitbrain.harness.cli import plan_arguments, run_options
from splitbrain.harness.cli.result_output import print_result
from splitbrain.harness.cli.subject import Subject, find_subject
from splitbrain.harness.clients.choices import reopen
from splitbrain.harness.planning.plan_guarantees import list_uncheckable
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.finished import RunInterrupted
from splitbrain.harness.runs.preparation import enter_namespace, prepare_test, require_available
from splitbrain.interfaces.arguments import Parser
from splitbrain.plan import Plan
from splitbrain.plan.plan import name_system
from splitbrain.verdicts.hierarchy import format_options_to_test

if TYPE_CHECKING:
    from splitbrain.harness.publishing.saving import SavedRun


def build_parser() -> Parser:
    """Build the parser with the options of the default system, workload and environment."""
    selection = select({})
    parser = run_options.build_parser(selection, selection.plan)
    parser.add_argument("subject", nargs="*", type=Path, help="a system or a plan")
    return parser


def main(argv: Sequence[str]) -> int:
    """Run a test, many, or a guarantee table; returns the exit code of the outcome."""
    subject = find_subject(argv)
    if "--matrix" in subject.options:
        return _run_matrix(subject)

    args, fields = plan_arguments.parse_fields(argv)
    if args.executor is None:  # a namespace has no route to a scheduler; each worker enters its own
        enter_namespace(select(fields).plan.on)
    test = prepare_test(fields, base_image=args.base_image)
    _check_combination(args)
    if test.plan.check and "workload" not in fields:
        _require_one_workload(test)
    plan_arguments.check_settings((args.spec, test))
    if args.dry_run:
        # The plan comes first: it is worth seeing even on a machine that cannot run it.
        sys.stdout.write(test.plan.to_json().decode() + "\n")
        sys.stdout.flush()
        for line in test.build_environment().describe_source(test.system, test.plan.options):
            sys.stderr.write(f"{line}\n")
    if args.executor is None:  # otherwise the runs execute on other machines
        require_available(test)

    store = args.store or default_store()
    _require_writable(store)
    if args.dry_run:
        return 0
    if args.runs is not None:
        return _run_seeds(reopen(test.plan, fields["options"]), store, args)
    return _run_once(test, store, args)


def _run_matrix(subject: Subject) -> int:
    if subject.plan:
        raise UsageError(f"--matrix takes its plans from the system's guarantee table: leave out {subject.plan}.")
    from splitbrain.harness.cli import matrix

    options = [word for word in _replace_help_all(subject.options) if word != "--matrix"]
    return matrix.main([subject.system or Plan().system, *options])


def _replace_help_all(options: Sequence[str]) -> list[str]:
    """Turn --help-all into --help: --matrix has so few options that its --help shows all."""
    return ["--help" if word == "--help-all" else word for word in options]


def _check_combination(args: argparse.Namespace) -> None:
    """Reject the options for many runs if there is only one."""
    for name in ("jobs", "executor", "shard"):
        if getattr(args, name) is not None and args.runs is None:
            raise UsageError(f"--{name} needs --runs N or --matrix.")


def _require_one_workload(test: Test) -> None:
    """Reject guarantees that need different workloads, instead of choosing which of them to leave unchecked."""
    untested = list_uncheckable(test)
    if untested:
        name = untested[0]
        raise PlanError(
            f"--check: a run has one workload, and {test.plan.workload} cannot test {', '.join(untested)}."
            f" Test {name} in another run, with {format_options_to_test(name)}, or use splitbrain hunt."
        )


def _require_writable(store: Path) -> None:
    """Reject a store that cannot be created, without creating it."""
    # Try the store itself, or else the nearest directory above it that exists.
    existing = next(directory for directory in (store, *store.absolute().parents) if os.path.lexists(directory))
    try:
        tempfile.TemporaryFile(dir=existing).close()
    except OSError as error:
        raise StoreError(
            f"Cannot store runs in {store}: {existing} cannot be written ({error.strerror}). Choose another --store."
        ) from error


def _run_seeds(plan: Plan, store: Path, args: argparse.Namespace) -> int:
    """Run the seeds as a nightly run with one configuration, which must pass."""
    from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun, NightlyConfiguration
    from splitbrain.harness.cli.many_runs import ManyRuns
    from splitbrain.harness.publishing import overview

    case = ConfigurationRun(
        name=name_system(plan.system, plan.options), plan=plan, expect="holds", base_image=args.base_image
    )
    runs = ManyRuns([NightlyConfiguration(case, args.runs)], args)
    result, exit_code = runs.run()
    if args.keep:
        overview.prune(store, args.keep, find_known_file(args.plan), runs.made)
        overview.refresh(store, after_batch=True)
    return result.finish(exit_code)


def _run_once(test: Test, store: Path, args: argparse.Namespace) -> int:
    from splitbrain.harness.publishing import overview

    saved = _run_and_save(test, store, quiet=args.json)
    print_result(saved.run, saved.result, saved.counterexample, as_json=args.json)
    if args.keep:
        overview.prune(store, args.keep, find_known_file(args.plan), [saved.run])
    overview.refresh(store)
    if saved.failure:
        raise StoreError(saved.failure)
    return saved.result.exit_code


def _run_and_save(test: Test, store: Path, *, quiet: bool) -> SavedRun:
    """Run a test with the live panel. It is saved even after Ctrl-C."""
    from splitbrain.harness.publishing.saving import begin_run, save_run
    from splitbrain.harness.publishing.terminal import observe_in_terminal
    from splitbrain.harness.runs.execute import execute
    from splitbrain.reports.summary import format_outcome

    directory = begin_run(test, store)
    with observe_in_terminal(test, directory, quiet=quiet) as observers:

        def begin_phase(name: str) -> None:
            for observer in observers:
                observer.on_phase(name)

        try:
            finished = execute(test, directory, observers, record="messages")
        except RunInterrupted as interruption:
            finished = interruption.finished
        if finished.result.outcome == "violation":
            shutdown.exit_code = finished.result.exit_code
        finished = replace(finished, history=None)  # the reports read it again, and it may be huge
        with shutdown.deferring_interrupt():
            begin_phase("report")
            if not quiet:
                sys.stderr.write(f"The verdict is {format_outcome(finished.result)}. Writing the reports.\n")
            return save_run(finished, store)
