"""The command `splitbrain`. Each subcommand is a module of this package, imported only when it is used.

Exit codes: 0 valid, 1 violation, 2 inconclusive or untested, 130 interrupted, 254 bad arguments, 255
infrastructure or harness. Standard output is for results, standard error for progress.

This module imports almost nothing when it is loaded, so that `splitbrain --help` is fast.
"""

from __future__ import annotations

import atexit
import errno
import gc
import os
import sys
from importlib import import_module

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Final

GROUPS: Final = {
    "test": {
        "run": "test a system once, with many seeds, or against its guarantee table",
        "hunt": "search for bugs, varying faults and settings from run to run",
        "nightly": "run many configurations and report new failures",
        "check": "check a history file or a stored run, or convert it",
    },
    "understand": {
        "show": "show a run in the terminal viewer, as an HTML report, or as text",
        "replay": "reproduce a simulated run, or a finding on a real cluster",
        "shrink": "reduce a failing run to a short regression test",
        "runs": "list and summarize stored runs, and mark known findings",
    },
    "set up": {
        "demo": "demonstrate a valid run and a violation, or published anomalies",
        "init": "create a starter plan, from a Compose file if there is one",
        "list": "list systems, workloads, faults, checkers, models or environments",
        "doctor": "show which environments and faults work on this machine",
        "cleanup": "remove resources left behind by a killed run",
    },
}
COMMANDS: Final = {name: summary for group in GROUPS.values() for name, summary in group.items()}
MODULES: Final = {"list": "listing"}
"""Commands whose module has another name."""
SIMULATING: Final = frozenset({"run", "hunt", "nightly", "replay", "shrink", "demo"})
"""Commands that may run a simulation, and so need the same order of sets in every process."""
HELP: Final = ("-h", "--help", "help")
OBJECTS_PER_COLLECTION: Final = 1_000_000
"""How many new objects start the garbage collector during `check`. Python's default is 700."""

USAGE: Final = """usage: splitbrain COMMAND [OPTIONS]

Test a distributed system for consistency and durability under injected faults.

  splitbrain demo                 two simulated runs; no Docker required
  splitbrain run etcd             test etcd in containers
  splitbrain init                 create a plan for your system
  splitbrain check history.jsonl  check any history
{groups}

`splitbrain COMMAND --help` lists the options of a command.
`splitbrain --completion bash` (or zsh, fish) prints a tab completion script.
exit codes: 0 valid, 1 violation, 2 inconclusive or untested, 130 interrupted,
  254 bad arguments, 255 infrastructure or harness
"""


def main(argv: Sequence[str] | None = None) -> int:
    """Run a command, and return its exit code. An error becomes one sentence on standard error.

    Args:
        argv: None uses the arguments of this process, and takes control of the process: it may re-execute itself
            (`set_order`), and it exits soon after SIGTERM (`shutdown`).
    """
    owns_process = argv is None
    arguments = list(sys.argv[1:] if argv is None else argv)
    if len(arguments) > 1 and arguments[0] == "help":  # `help run` means `run --help`
        arguments = [*arguments[1:], "--help"]
    if arguments and arguments[0] in HELP:
        # Print the help before anything else is imported.
        try:
            sys.stdout.write(_format_usage())
            sys.stdout.flush()
            return 0
        except (AttributeError, OSError):  # standard output is closed or full, which is handled below
            pass
    from splitbrain.base import output, shutdown

    shutdown.leftovers.clear()
    shutdown.manual_undos.clear()
    code = _run_command(arguments, owns_process=owns_process)
    if messages := shutdown.describe_leftovers():
        with output.guarding_streams():
            sys.stderr.write(messages)
    return 255 if shutdown.leftovers and code == 0 else code


def _run_command(arguments: list[str], *, owns_process: bool) -> int:
    from splitbrain.base import output, plugin_files, redaction, registry, shutdown
    from splitbrain.base.errors import HelpShown

    debug = "--debug" in arguments
    arguments = [argument for argument in arguments if argument != "--debug"]
    output.printed_warnings.clear()
    shutdown.exit_code = 130  # the code after an interruption; a command sets it to 1 once it has found a violation
    try:
        arguments, plugins = _split_off_plugins(arguments)
        if owns_process:
            _prepare_process(arguments)
        with output.guarding_streams(), shutdown.sigterm_as_ctrl_c(), plugin_files.using(plugins):
            registry.check_files()
            return _dispatch(arguments)
    except HelpShown:
        return 0
    except KeyboardInterrupt:
        _print_error("Interrupted.")
        return shutdown.exit_code
    except BaseException as error:  # also `sys.exit` in a plugin: only a verdict may give 0 or 1
        for text in [" ".join(arguments), *arguments]:  # the error may quote an argument that never reached a plan
            redaction.add_text(text)
        return _report_error(error, debug=debug)


def module_of(command: str) -> str:
    """The name of the module that implements one of `COMMANDS`."""
    return f"{__name__}.{MODULES.get(command, command)}"


def _split_off_plugins(arguments: list[str]) -> tuple[list[str], list[str]]:
    """Return the arguments without `--plugin FILE`, which every command takes, and those files."""
    from splitbrain.base.errors import UsageError

    others = []
    files = []
    words = iter(arguments)
    for word in words:
        option, _, file = word.partition("=")
        if option != "--plugin":
            others.append(word)
            continue
        if word == option:
            file = next(words, "")
        if not file or file.startswith("--"):
            raise UsageError("--plugin needs a Python file, as in `--plugin ./my_faults.py`.")
        files.append(file)
    return others, files


def _report_error(error: BaseException, *, debug: bool) -> int:
    """Print an error that ended a command, as one sentence or with its traceback. Return the exit code."""
    from splitbrain.base import output, shutdown, system_files
    from splitbrain.base.errors import SplitbrainError, UsageError

    if debug:
        import traceback

        with output.guarding_streams():
            traceback.print_exception(error)
    elif isinstance(error, SplitbrainError):
        _print_error(str(error))
    elif failure := system_files.describe_failure(error):  # an error in the user's Python file
        _print_error(failure)
        return UsageError.exit_code
    elif isinstance(error, MemoryError):
        _print_error("Out of memory. `splitbrain check --memory MIB` checks a history within a limit.")
    elif isinstance(error, OSError) and error.errno in (errno.ENAMETOOLONG, errno.ELOOP):
        _print_error(f"The path {str(error.filename)[:100]!r} cannot be used: {error.strerror}.")
        return UsageError.exit_code
    else:
        _print_error(f"The harness itself failed ({type(error).__name__}: {error}); --debug shows the traceback.")

    if shutdown.exit_code == 1:
        return 1  # a violation was found, and a full disk or any other later failure must not hide it
    if isinstance(error, SplitbrainError):
        return error.exit_code
    return 255


def _format_usage() -> str:
    lines = []
    for title, commands in GROUPS.items():
        lines += ["", f"{title}:"]
        lines += [f"  {name:<8} {summary}" for name, summary in commands.items()]
    return USAGE.format(groups="\n".join(lines))


def _prepare_process(arguments: list[str]) -> None:
    """Set up streams and signals. Errors must be caught: an uncaught one exits with 1, which means a violation."""
    from splitbrain.base import output, shutdown
    from splitbrain.randomness import set_order

    output.open_missing_streams()
    set_order.unblock_interrupts()
    if {"-h", "--help", "--help-all"} & set(arguments):
        gc.disable()  # the process only imports and prints, so searching for garbage wastes its time
        atexit.register(gc.freeze)
    elif arguments[:1] == ["check"]:
        # A history becomes millions of objects that live until the end, and the collector would scan them often.
        gc.set_threshold(OBJECTS_PER_COLLECTION)
        atexit.register(gc.freeze)
    elif arguments and arguments[0] in SIMULATING:
        set_order.fix_hash_seed()
    shutdown.start_watchdog()


def _dispatch(arguments: list[str]) -> int:
    from splitbrain.base.errors import UsageError

    if not arguments or arguments[0] in HELP:
        sys.stdout.write(_format_usage())
        return 0 if arguments else UsageError.exit_code
    if arguments[0] == "--version":
        from importlib.metadata import version

        sys.stdout.write(f"splitbrain {version('splitbrain')}\n")
        return 0
    name, *rest = arguments
    option, *values = name.split("=")
    if option == "--completion":
        from splitbrain.harness.cli import completion

        return completion.main([*values, *rest])
    if name not in COMMANDS:
        raise UsageError(_describe_unknown(name))
    if name == "check":
        # Checking uses no linear algebra, and starting NumPy's BLAS threads costs a tenth of a small check.
        os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")

    code: int = import_module(module_of(name)).main(rest)
    return code


def _describe_unknown(word: str) -> str:
    """Report an unknown command, and suggest the closest one."""
    from difflib import get_close_matches

    from splitbrain.base import registry

    unknown = f"Unknown command {word!r}."
    if word.partition("@")[0] in registry.names("systems") or word.endswith((".py", ".toml")):
        return f"{unknown} Did you mean `splitbrain run {word}`?"
    matches = get_close_matches(word, COMMANDS, n=1)
    if matches:
        return f"{unknown} Did you mean {matches[0]!r}?"
    return f"{unknown} `splitbrain --help` lists the commands."


def _print_error(sentence: str) -> None:
    from splitbrain.base import output, redaction

    line = output.escape_line(redaction.redact(sentence))
    if not line.startswith("splitbrain "):  # a parser's error already begins with its command
        line = f"splitbrain: {line}"
    with output.guarding_streams():
        sys.stderr.write(f"{line}\n")
