"""The command `splitbrain`. Each subcommand is a module of this package, imported only when it is used.

Exit codes: 0 valid, 1 violation, 2 inconclusive or untested, 130 interrupted, 254 bad arguments, 255
infrastructure or harness. Standard output is for results, standard error for progress.

This module imports next to nothing when it is loaded, so that `splitbrain --help` answers at once.
"""

from __future__ import annotations

import atexit
import gc
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Final

COMMANDS: Final = {
    "run": "run a test",
    "check": "judge a history file or a stored run",
    "convert": "convert a history to JSON lines or to Jepsen's EDN",
    "matrix": "run a system's table of promises, and compare it with what happens",
    "bugs": "check that every planted bug is found and that the correct store is not flagged",
    "known-anomalies": "reproduce published anomalies of real products, each with a control",
    "explore": "run one plan many times in the simulation, with different faults each time",
    "scenario": "play scripted scenarios and check their expectations",
    "replay": "repeat a simulated run and check that it is identical",
    "shrink": "reduce a failing run to the few steps that matter, and write a test for it",
    "report": "write a stored run's reports again, or print one",
    "nightly": "run many configurations, and say in one summary what is new",
    "summary": "write one summary over the runs of several CI jobs",
    "compare": "compare two stored runs: findings, service, settings and versions",
    "index": "write a page about all runs, with what is new since last night",
    "serve": "show all runs in the browser, compare them, and mark findings as known",
    "known": "list the findings of all runs, or mark one as known",
    "view": "browse runs in the terminal: story, operations, timeline and logs",
    "open": "open a run's page in the browser",
    "list": "list systems, workloads, faults, checkers, models, environments or stored runs",
    "doctor": "show which environments and faults work on this machine",
    "cleanup": "remove what a killed run left behind",
    "completion": "print a script that completes commands and options in your shell",
    "init": "create a starter plug-in for your own system",
}
MODULES: Final = {"list": "listing", "open": "browse", "known-anomalies": "known_anomalies"}
"""Commands whose module has another name, since their own is that of a built-in function or has a hyphen."""
SIMULATING: Final = frozenset({"run", "matrix", "bugs", "explore", "scenario", "replay", "shrink", "nightly"})
HELP: Final = ("-h", "--help", "help")
USAGE: Final = """usage: splitbrain COMMAND [OPTIONS]

Find out whether your database loses data when the network splits or a node dies.

  splitbrain run                                    test the built-in store in the simulation
  splitbrain run --on docker --nemesis partition    the same on containers
  splitbrain check history.jsonl --model register   judge any history

commands:
{commands}

`splitbrain COMMAND --help` lists the options of a command.
exit codes: 0 valid, 1 violation, 2 inconclusive or untested, 130 interrupted, 254 bad arguments,
  255 infrastructure or harness
"""


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command; returns the exit code. An error is one sentence on standard error, with --debug its traceback.

    Args:
        argv: None uses the arguments of this process, and takes control of the process: it may re-execute itself
            (`set_order`), and it exits soon after SIGTERM (`ending`).
    """
    arguments = list(sys.argv[1:] if argv is None else argv)
    if arguments[:1] and arguments[0] in HELP:
        try:
            sys.stdout.write(_usage())
            sys.stdout.flush()
            return 0
        except (AttributeError, OSError):  # standard output is closed or full, which is handled below
            pass
    from splitbrain.harness.base import output, shutdown
    from splitbrain.harness.base.errors import SplitbrainError

    debug = "--debug" in arguments
    arguments = [argument for argument in arguments if argument != "--debug"]
    shutdown.exit_code = 130
    try:
        if argv is None:
            _prepare_process(arguments)
        with output.guarded(), shutdown.sigterm_as_ctrl_c():
            return _dispatch(arguments)
    except SystemExit as shown:  # argparse exits after --help
        return int(shown.code or 0)
    except KeyboardInterrupt:
        _print_error("Interrupted.")
        return shutdown.exit_code
    except Exception as error:
        if debug:
            import traceback

            with output.guarded():
                traceback.print_exception(error)
        elif isinstance(error, SplitbrainError):
            _print_error(str(error))
        else:
            _print_error(f"The harness itself failed ({type(error).__name__}: {error}); --debug shows where.")
        return error.exit_code if isinstance(error, SplitbrainError) else 255


def _usage() -> str:
    return USAGE.format(commands="\n".join(f"  {name:<15} {summary}" for name, summary in COMMANDS.items()))


def _prepare_process(arguments: list[str]) -> None:
    """Set up streams and signals. Errors must be caught: an uncaught one exits with 1, which means a violation."""
    from splitbrain.harness.base import output, shutdown
    from splitbrain.harness.randomness import set_order

    output.reopen()
    set_order.hear_interrupts()
    if "--help" in arguments or "-h" in arguments:
        gc.disable()  # the process only imports and prints, so searching for garbage wastes its time
        atexit.register(gc.freeze)
    elif arguments[:1] and arguments[0] in SIMULATING:
        set_order.fix()
    shutdown.watch()


def _dispatch(arguments: list[str]) -> int:
    from splitbrain.harness.base.errors import UsageError, nearest

    if not arguments or arguments[0] in HELP:
        sys.stdout.write(_usage())
        return 0 if arguments else UsageError.exit_code
    if arguments[0] == "--version":
        from importlib.metadata import version

        sys.stdout.write(f"splitbrain {version('splitbrain')}\n")
        return 0
    name, rest = arguments[0], arguments[1:]
    if name not in COMMANDS:
        raise UsageError(f"Unknown command {name!r}.{nearest(name, COMMANDS)}")
    if name == "check":
        # Judging uses no linear algebra, and starting NumPy's BLAS threads costs a tenth of a small check.
        import os

        os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    from importlib import import_module

    module = import_module(f"splitbrain.harness.cli.{MODULES.get(name, name)}")
    code: int = module.main(rest)
    return code


def _print_error(sentence: str) -> None:
    from splitbrain.harness.base import output

    line = output.one_line(sentence)
    with output.guarded():
        sys.stderr.write(f"{line}\n" if line.startswith("splitbrain ") else f"splitbrain: {line}\n")
