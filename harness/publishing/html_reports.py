"""Collects what the HTML report of a run or a history shows, and has `reports/html` render it."""

from __future__ import annotations

import platform
import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from importlib.metadata import version
from pathlib import Path
from typing import TYPE_CHECKING, Final

from splitbrain.archive.store import SHRUNK_PLAN_FILE, Run
from splitbrain.base import commands, plugin_files
from splitbrain.base.errors import InfrastructureError, StoreError
from splitbrain.base.output import warn
from splitbrain.checkers import sessions
from splitbrain.checkers.core.compose import check_in_process
from splitbrain.checkers.core.protocol import Budget
from splitbrain.formats.files import digest_of
from splitbrain.harness.analysis import suites
from splitbrain.harness.planning.repeat_command import add_directory
from splitbrain.history import History
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.recording import Recording
from splitbrain.interfaces.system import Deployment
from splitbrain.reports.html import Content, render_html
from splitbrain.reports.html.messages import FILE, decode_messages, encode_messages, pair_messages
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.states import find_level_states, find_undecided
from splitbrain.verdicts.verdict import Verdict

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Checker
    from splitbrain.reports.counterexample import Counterexample
    from splitbrain.reports.counterexample.stored import RunContents
    from splitbrain.reports.html.messages import NetworkMessage

GIT: Final = ("git", "-c", "core.fsmonitor=", "-c", "core.hooksPath=/dev/null")
"""Git without the hooks that a repository configures."""
LEVELS_ROWS_MAX: Final = 20_000
LEVELS_BUDGET_S: Final = 5.0
"""The time for checking all weaker levels together."""


def render_run_report(run: Run, result: Result, counterexample: Counterexample, stored: RunContents) -> bytes:
    """Render the HTML report of a stored run. `stored` has its history and logs, from `counterexamples.load_stored`."""
    # Logs and messages are shown around the decisive step of the counterexample.
    decisive_ns = next((step.time_ns for step in counterexample.moments if step.decisive), None) or 0
    wall_ns = None
    if stored.origin and not _is_simulated(result):
        wall_ns = stored.origin.wall_ns
    content = Content(
        result,
        counterexample,
        stored.sources.history,
        stored.history_error,
        levels=check_levels(result, stored.sources.history),
        logs=stored.read_log_lines(decisive_ns),
        messages=_read_messages(run, stored, decisive_ns),
        commands=tuple(_suggest_commands(run, result)),
        versions=tuple(_describe_versions(run)),
        wall_ns=wall_ns,
    )
    return render_html(content).encode(errors="backslashreplace")


def _is_simulated(result: Result) -> bool:
    return environment_traits(result.plan.get("on")).is_simulated


def store_messages(run: Run, recording: Recording) -> None:
    """Store the messages between the nodes of a simulated run, for its HTML report."""
    run.write(FILE, encode_messages(pair_messages(recording.events)))


def _read_messages(run: Run, stored: RunContents, about_ns: int) -> list[NetworkMessage]:
    """Read the messages around a point in time; [] if the run stored none."""
    content = run.read_optional(FILE)
    if stored.origin is None or not content:
        return []
    try:
        return decode_messages(content, stored.origin.clock_ns, about_ns)
    except ValueError as error:
        warn(f"{run.path / FILE} is ignored: {error}.")
        return []


def write_history_report(
    page: Path, arguments: Sequence[str], result: Result, counterexample: Counterexample, history: History | None
) -> None:
    """Write the HTML report of a history file.

    Args:
        arguments: The arguments of `splitbrain check` that reproduce this result.
        history: None if it does not fit into memory.

    Raises:
        StoreError: The HTML report cannot be written.
    """
    commands = (("Check it again", plugin_files.add_to_command(f"splitbrain check {shlex.join(arguments)}")),)
    history_error = "" if history else "The history does not fit into --memory, so there is nothing to draw."
    content = Content(
        result, counterexample, history, history_error, levels=check_levels(result, history), commands=commands
    )
    save_report(page, render_html(content).encode(errors="backslashreplace"))


def save_report(page: Path, content: bytes) -> None:
    """Write an HTML report to a path that the user chose.

    Raises:
        StoreError: The HTML report cannot be written.
    """
    try:
        page.write_bytes(content)
    except OSError as error:
        raise StoreError(f"{page}: cannot write the HTML report: {error.strerror}.") from error


def check_levels(result: Result, history: History | None) -> list[Verdict]:
    """Check the weaker levels of consistency where a stronger one is violated, to show what still holds.

    These verdicts do not count for the outcome. Histories of more than LEVELS_ROWS_MAX operations are not checked.
    """

    if history is None or result.outcome != "violation" or len(history.operations) > LEVELS_ROWS_MAX:
        return []
    budget = Budget(LEVELS_BUDGET_S)
    checkers = _list_checkers_of_levels()
    verdicts: list[Verdict] = []
    while True:
        # Each verdict may decide other levels too, so look again for one that is still undecided.
        states = find_level_states([*result.verdicts, *verdicts])
        level = next(find_undecided(states), "")
        checker = checkers.pop(level, None)
        if checker is None or not suites.can_check(checker, history.header.model):
            return verdicts
        verdict = check_in_process(history, checker, budget)
        verdicts.append(verdict)
        if verdict.answer == "unknown":
            return verdicts


def _list_checkers_of_levels() -> dict[str, Checker]:
    """Return the checkers of the levels below linearizability, by the guarantee that each checks."""
    checkers: list[Checker] = [
        sessions.Sequential(),
        sessions.CausalConvergent(),
        sessions.Pram(),
        sessions.ReadYourWrites(),
        sessions.MonotonicReads(),
        sessions.MonotonicWrites(),
        sessions.WritesFollowReads(),
    ]
    return {checker.info.checked[0]: checker for checker in checkers}


def _suggest_commands(run: Run, result: Result) -> Iterator[tuple[str, str]]:
    """Yield the suggested next commands as (label, command)."""
    directory = run.destination or run.path
    if directory.is_relative_to(Path.cwd()):
        directory = directory.relative_to(Path.cwd())
    path = shlex.quote(str(directory))
    replay_command = plugin_files.add_to_command(f"splitbrain replay {path}")

    if run.is_shrunk:
        plan_file = shlex.quote(str(directory / SHRUNK_PLAN_FILE))
        yield "Run the shrunk plan", plugin_files.add_to_command(f"splitbrain run {plan_file}")
    if result.outcome == "violation" and not _is_simulated(result):
        yield "Rerun it until the finding shows", replay_command
    if result.repeat:
        yield "The same run", plugin_files.add_to_command(add_directory(result.repeat, directory))
    if result.is_worth_shrinking and not run.is_shrunk:
        yield "Shrink it and write a regression test", plugin_files.add_to_command(f"splitbrain shrink {path}")
    if _is_simulated(result):
        yield "Replay it", replay_command
    yield "Check the recorded history again", plugin_files.add_to_command(f"splitbrain check {path}")


def current_versions(system: Deployment) -> dict[str, str]:
    """Return the versions of splitbrain and Python, and the commits of code that runs from a git checkout."""
    our_version = version("splitbrain")
    our_commit = _describe_commit(Path(__file__))
    if our_commit:
        our_version += f", {our_commit}"
    versions = {"splitbrain": our_version, "Python": platform.python_version()}

    # The system's file may be in another repository.
    system_module = sys.modules.get(type(system).__module__)
    system_file = Path(getattr(system_module, "__file__", None) or __file__)
    system_commit = _describe_commit(system_file)
    if system_commit and system_commit != our_commit:
        versions[system_file.name] = system_commit
    return versions


def _describe_commit(file: Path) -> str:
    """Return "commit abc123" for a file that git tracks, else ""."""
    directory = file.parent
    try:
        commands.check([*GIT, "ls-files", "--error-unmatch", file.name], directory=directory)
        settings = commands.check([*GIT, "config", "--list", "--name-only", "--show-scope"], directory=directory)
        if re.search(r"^(local|worktree)\s+filter\.", settings, re.MULTILINE):  # --dirty would run these commands
            return ""
        description = commands.check(
            [*GIT, "describe", "--always", "--dirty", "--exclude=*", "--abbrev=12"], directory=directory
        )
    except InfrastructureError:
        return ""
    commit, _, dirty = description.strip().partition("-")
    if dirty:
        return f"commit {commit} with changes"
    return f"commit {commit}"


def _describe_versions(run: Run) -> Iterator[tuple[str, str]]:
    """Yield (label, text) for the versions that the run used, and for its date."""
    first_entry = run.first_log_entry()
    if not first_entry:
        return
    for name, number in first_entry.get("versions", {}).items():
        yield str(name), str(number)

    product = run.product()
    if product:
        yield "tested", _join_present(product.get("product"), product.get("version"))
    if "image" in product:
        yield "image", _join_present(product.get("image"), product.get("digest"))
    if "upgrade_image" in product:
        yield "next image", f"{product['upgrade_image']} {product.get('upgrade_digest', '')}"
    for name in ("fall_back", "upgrade_fall_back"):
        if name in product:
            yield "not official", product[name]

    client_failures = run.client_failures()
    if client_failures:
        yield "clients", client_failures
    if run.history_path.is_file():
        yield "history", digest_of(run.history_path)[:16]
    began_at = str(first_entry.get("at", ""))[: len("2025-01-31T23:59")]
    yield "made", began_at.replace("T", " ") + " UTC"


def _join_present(*words: str | None) -> str:
    return " ".join(word for word in words if word)
