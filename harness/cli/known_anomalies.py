"""`splitbrain demo anomalies`: reproduce published anomalies of real products, each with a control."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from splitbrain.harness.archive.store import default_store
from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.base.output import one_line
from splitbrain.harness.campaigns.known_anomalies.document import render_document
from splitbrain.harness.campaigns.known_anomalies.entries import select_entries
from splitbrain.harness.campaigns.known_anomalies.results import (
    CONTROLS,
    Results,
    locked,
    read_trials,
    summarize,
    write_trials,
)
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser

EPILOG: Final = """examples:
  splitbrain demo anomalies --list
  splitbrain demo anomalies etcd postgres-write-skew

exit codes: 0 all found and all controls valid, 1 a control showed a violation,
  2 an anomaly was not found or a control proved nothing, 255 a run failed
"""


def build_parser() -> Parser:
    """The parser of `splitbrain demo anomalies`."""
    parser = Parser(
        prog="splitbrain demo anomalies",
        description="Reproduce published anomalies, each with a control. Resumes where it stopped.",
        epilog=EPILOG,
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="anomalies or products (default: all)")
    add("--controls", type=arguments.count, default=CONTROLS, help="valid runs that a control needs (default: 2)")
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--fresh", action="store_true", help="first discard the stored results of these anomalies")
    mode("--list", action="store_true", dest="listed", help="show the anomalies and stored results, and run nothing")
    mode("--markdown", action="store_true", help="the same as a document, with sources and commands")
    arguments.add_store(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Make the runs that are missing, and print all results. `EPILOG` lists the exit codes."""
    given = build_parser().parse_args(argv)
    store, entries = given.store or default_store(), select_entries(given.names)
    if given.fresh:  # all at once, so that a later call resumes without old results
        for entry in entries:
            with locked(store, entry):
                write_trials(store, Results(entry))
    all_results = [Results(entry, given.controls, read_trials(store, entry)) for entry in entries]
    if given.markdown:
        sys.stdout.write(render_document(all_results))
        return 0
    for results in all_results:
        entry = results.entry
        _print(f"{entry.name}: {entry.title} ({entry.product} {entry.version})")
        try:
            if not given.listed:
                _complete(results, store)
        except InfrastructureError as error:  # the next product may well run
            _print(f"  failed   {error}")
        _print_results(results, store)
    _print(summarize(all_results))
    return 0 if given.listed else _exit_code(all_results)


def _complete(results: Results, store: Path) -> None:
    """Make the missing runs of one anomaly, and store each at once."""
    from splitbrain.harness.campaigns.known_anomalies.running import run_trial

    with locked(store, results.entry):
        results.trials = read_trials(store, results.entry)  # another process may have added some
        while next_run := results.next_run():
            run_arguments, seed = next_run
            sys.stderr.write(f"  running  splitbrain run {run_arguments} --seed {seed}\n")
            results.trials.append(run_trial(run_arguments, seed, store))
            write_trials(store, results)


def _print_results(results: Results, store: Path) -> None:
    """Print what the attempts and the control showed, each with the directory of its last run."""
    for label, description, trials in (
        ("anomaly", results.describe_attempts(), results.attempts),
        ("control", results.describe_controls(), results.controls),
    ):
        _print(f"  {label}  {description}")
        if trials:
            _print(f"           {store / trials[-1].run}")


def _print(line: str) -> None:
    sys.stdout.write(one_line(line) + "\n")
    sys.stdout.flush()


def _exit_code(all_results: list[Results]) -> int:
    if any(results.is_control_broken for results in all_results):
        return 1
    if any(results.next_run() for results in all_results):  # only a failure leaves runs undone
        return InfrastructureError.exit_code
    return 0 if all(results.is_found and results.is_control_valid for results in all_results) else 2
