"""Judges a history file of any origin, or a stored run again.

result = check(CheckOptions(Path("history.jsonl"), model="register"), lambda step: None).result
"""

from __future__ import annotations

import argparse
import dataclasses
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from splitbrain.harness.archive.store import Run, open_run
from splitbrain.harness.base.errors import BudgetError, HistoryError, UsageError
from splitbrain.harness.base.output import encodable
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.files import open_history, size_of
from splitbrain.harness.history.infer_model import DRAIN, guess_model
from splitbrain.harness.history.result import Counts, Result
from splitbrain.harness.runs import judge, keep, stories, suites

if TYPE_CHECKING:
    from splitbrain.checkers.protocol import Budget
    from splitbrain.harness.interfaces.protocols import Progress
    from splitbrain.reports.story import Story

BUDGET_S: Final = 120.0
REPORTS_END: Final = 1.6
"""When to give up the reports of a stored run, in multiples of the budget."""
STREAM_BYTES: Final = 256 << 20
"""Session histories that are larger are streamed, unless an option needs the whole history."""
LINE_BYTES: Final = 4 << 20
"""How much of a line is read to see what kind of history a file holds."""
_EMPTY_AT_FIRST: Final = ("comments", "kafka", "long-fork", "set-final", "total-queue", "unique-ids", "watch")
"""The models whose checkers know no initial state."""
NULL_MAY_BE_UNKNOWN: Final = (
    "A read found null, which means that there was nothing. If null means unknown here, as it does to Knossos, add"
    " --nil-reads unknown."
)


@dataclass(frozen=True)
class CheckOptions:
    """What to check, and how: the options of `splitbrain check`.

    Attributes:
        path: A history file or a run directory.
        model, initial, fail_cas, nil_reads, level: Replace what the header of the history says; `initial` is JSON.
        sessions: The definition of session guarantees, as words.
        checkers: Names of the checkers to use instead of the model's.
        budget: Seconds; None for BUDGET_S, or for the plan's budget if a run is judged as a whole.
        memory: MiB for each checker, which then runs in a process of its own; 0 for no limit.
        jobs: How many processes share the work.
        stream: Whether to judge event by event.
        verify: How many certificates to verify: quick, all or none. See `judge.verify_certificates`.
    """

    path: Path
    model: str | None = None
    initial: str | None = None
    fail_cas: str | None = None
    nil_reads: str | None = None
    level: str = ""
    sessions: Sequence[str] = ()
    checkers: Sequence[str] | None = None
    budget: float | None = None
    memory: int = 0
    jobs: int = 1
    stream: bool = False
    verify: str = "quick"

    @classmethod
    def of(cls, given: argparse.Namespace) -> CheckOptions:
        """Take the options from the parsed command line."""
        return cls(**{option.name: getattr(given, option.name) for option in dataclasses.fields(cls)})

    def meaning_arguments(self) -> list[str]:
        """The options that can change the verdict, as they are typed."""
        names = ("model", "initial", "fail_cas", "nil_reads", "level", "sessions", "checkers")
        return [
            f"--{name.replace('_', '-')}={value if isinstance(value, str) else ','.join(value)}"
            for name in names
            if (value := getattr(self, name))
        ]

    def header_fields(self) -> dict[str, Any]:
        """The fields of the history's header that options replace."""
        names = ("model", "level", "fail_cas", "nil_reads")
        fields = {name: getattr(self, name) for name in names if getattr(self, name)}
        if self.initial is not None:
            try:
                fields["initial"] = msgspec.json.decode(self.initial)
            except msgspec.DecodeError as error:
                raise UsageError(f"--initial must be JSON, not {self.initial!r}: {error}.") from error
        return fields

    def new_budget(self, progress: Progress) -> Budget:
        """A budget that begins now."""
        from splitbrain.checkers.protocol import Budget

        return Budget(self.budget or BUDGET_S, mebibytes=self.memory, listener=progress)


@dataclass(frozen=True)
class Checked:
    """The result of a check.

    Attributes:
        result, story: The verdict, and what happened.
        run: The run directory, if it was judged as a whole.
        history: None if it was streamed, or is in the run directory.
    """

    result: Result
    story: Story
    run: Run | None = None
    history: History | None = None

    def write_page(self, page: Path, options: CheckOptions) -> None:
        """Write the HTML page of the check that had these options."""
        from splitbrain.harness.runs import pages

        if self.run is not None:
            pages.save_page(page, stories.render_run(self.run, self.result)[1])
        else:
            arguments = [str(options.path), *options.meaning_arguments()]
            pages.write_history_page(page, arguments, self.result, self.story, self.history)


def validate_page(page: Path, history: Path) -> None:
    """Validate the path of the page before any time is spent on the history.

    Raises:
        UsageError: The page would replace the history, or its folder does not exist.
    """
    if page.exists() and history.exists() and page.samefile(history):
        raise UsageError(f"{page} is the history itself, which the page would replace: use another name.")
    if not page.parent.is_dir():
        raise UsageError(f"{page}: the page cannot be written, since there is no folder {page.parent}.")


def check(options: CheckOptions, progress: Progress) -> Checked:
    """Judge the history file or run directory at `options.path`.

    Args:
        progress: Called with each step.

    Raises:
        UsageError, HistoryError: The options or the history are wrong.
        BudgetError: Time ran out while reading the history.
    """
    from splitbrain.harness.history.reader import find_run_folder

    path = options.path
    if options.sessions:
        _parse_session_definition(options.sessions)  # an unknown word is an error before anything is read
    if options.stream and (options.sessions or options.checkers):
        which = "--sessions" if options.sessions else "--checkers"
        raise UsageError(f"--stream always uses the same checkers and definitions: leave out {which}, or --stream.")
    if options.stream and options.verify == "all":
        raise UsageError("--stream does not keep the events that a re-check needs: leave out --verify, or --stream.")
    run = open_run(path) if (path / "plan.json").is_file() else None
    if run is not None and options.stream:
        raise UsageError(
            f"{path} is a run, which is judged together with its plan and logs: leave out --stream, or name"
            f" {run.history_path}."
        )
    try:
        if (streamed := _check_stream(options, progress)) is not None:
            return Checked(streamed, stories.story_without_history(streamed))
        if run is not None and not options.meaning_arguments():
            return _check_run(run, options, progress)
        budget = options.new_budget(progress)
        file = run.history_path if run is not None else path
        if run is None and (folder := find_run_folder(file)) is not None:
            history, result = _check_folder(folder, options, budget)
        else:
            history = judge.read_within(budget, file, load, file, options)
            history, result = _judge_from_any_start(history, options, budget, run)
        if run is not None and result.outcome != "violation" and _read_violation(run) is not None:
            sys.stderr.write("These options differ from the run's, so its stored violation stands.\n")
        progress("looking for the simplest example")
        return Checked(result, stories.story_within(budget.limit_s(REPORTS_END), result, history), history=history)
    except RecursionError as error:
        raise HistoryError(f"{path}: a value in it is nested too deeply; at most 900 levels are allowed.") from error


def check_for_page(path: Path, progress: Progress) -> Checked:
    """Judge a history file for its page. If no checker applies, the page still gets a timeline."""
    from splitbrain.checkers.judge import judge_history

    options = CheckOptions(path)
    budget = options.new_budget(progress)
    history = load(path, options)
    try:
        history, result = _judge_with_ties(history, options, budget)
    except (HistoryError, UsageError) as error:
        result = judge_history(history, [], budget, path.name)
        result = msgspec.structs.replace(result, outcome="inconclusive", headline="Not judged.", reason=str(error))
    return Checked(result, stories.story_within(budget.limit_s(REPORTS_END), result, history), history=history)


def undecided(path: Path, reason: str) -> Checked:
    """Return the inconclusive result for a history that could not be read or streamed."""
    counts = Counts(0, 0, 0, 0)
    headline = "The history could not be judged."
    result = Result("inconclusive", headline, encodable(path.name), counts, (), reason=encodable(reason))
    return Checked(result, stories.story_without_history(result))


def _check_run(run: Run, options: CheckOptions, progress: Progress) -> Checked:
    """Judge a stored run exactly as `splitbrain run` did; the same history gives the same bytes."""
    from splitbrain.checkers.protocol import Budget
    from splitbrain.harness.runs import records
    from splitbrain.harness.runs.resolve import resolve_stored

    plan = run.plan()
    test = resolve_stored(run)
    if not run.history_path.is_file():
        raise HistoryError(f"{run.history_path}: the run recorded no history.")
    budget = Budget(options.budget or plan.check_budget_s, listener=progress)
    stored = _read_violation(run)
    try:
        result = judge.judge(test, run.path, budget, failure=judge.read_failure(run), verify=options.verify)
    except BudgetError:
        if stored is None:
            raise
        return _keep_violation(run, stored)
    if stored is not None and not _may_replace(stored, result, budget):
        return _keep_violation(run, stored)
    progress("writing the reports")
    result, story = keep.write_result(run, result, budget.limit_s(REPORTS_END))
    records.update_record(run, plan, result, story)
    return Checked(result, story, run)


def _check_folder(path: Path, options: CheckOptions, budget: Budget) -> tuple[History, Result]:
    """Judge the run folder of another tool by what its owner asked for, unless the options say otherwise."""
    from splitbrain.harness.history.foreign.jepsen_folder import read_folder
    from splitbrain.harness.runs import foreign_runs

    folder = judge.read_within(budget, path, read_folder, path)
    history = judge.read_within(budget, options.path, load, options.path, options, folder.models)
    histories = foreign_runs.apply_folder(history, folder, path)
    judged = [_judge_from_any_start(each, options, budget) for each in histories]
    history, result = max(judged, key=lambda pair: (pair[1].outcome == "violation", pair[1].outcome != "valid"))
    return history, foreign_runs.with_notes(result, histories, folder)


def _judge_with_ties(
    history: History, options: CheckOptions, budget: Budget, run: Run | None = None
) -> tuple[History, Result]:
    """Judge a history. Also returns it, with simultaneous events in the order that the result refers to."""
    from splitbrain.checkers.equal_times import judge_with_ties

    return judge_with_ties(history, lambda ordered: _judge(ordered, options, budget, run), budget)


def _judge_from_any_start(
    history: History, options: CheckOptions, budget: Budget, run: Run | None = None
) -> tuple[History, Result]:
    """Judge a history. A violation in foreign registers is reconsidered if nothing says at which value they start."""
    judged, result = _judge_with_ties(history, options, budget, run)
    header = history.header
    is_start_known = header.splitbrain or header.initial is not None or options.initial is not None
    if result.outcome != "violation" or is_start_known or header.model not in ("register", "cas-register"):
        return judged, result
    from splitbrain.harness.runs.initial_values import reconsider

    return reconsider(judged, result, options.path, lambda other: _judge_with_ties(other, options, budget, run))


def _read_violation(run: Run) -> Result | None:
    """The stored result of a run, if that is a violation."""
    try:
        stored = run.result()
    except UsageError:
        return None
    return stored if stored.outcome == "violation" else None


def _may_replace(stored: Result, result: Result, budget: Budget) -> bool:
    """Whether a result may take the place of a stored violation: it must disprove it, or show at least as much."""
    if result.outcome == "valid" or result.reason == judge.REFUTED:
        return True
    decided = {verdict.checker for verdict in result.verdicts if verdict.answer != "unknown"}
    broken = {verdict.checker for verdict in stored.verdicts if verdict.answer == "invalid"}
    return result.outcome == "violation" and broken <= decided and not budget.spent()


def _keep_violation(run: Run, stored: Result) -> Checked:
    from splitbrain.harness.runs.records import read_story

    sys.stderr.write("This check was less conclusive than an earlier one, so the stored violation stands.\n")
    return Checked(stored, read_story(run) or stories.story_without_history(stored), run)


# ── streaming ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _check_stream(options: CheckOptions, progress: Progress) -> Result | None:
    """Judge event by event, if that was asked for, or if the file is very large; None if it has to be read whole."""
    needs_whole = options.checkers or options.sessions or options.verify == "all"
    if not options.stream and (needs_whole or not _is_large_session_history(options.path, options.model)):
        return None
    from splitbrain.checkers.streaming.files import check_stream
    from splitbrain.harness.history.streaming import StreamError

    try:
        return check_stream(options.path, options.header_fields(), options.new_budget(progress))
    except StreamError as error:
        reason = f"The history cannot be judged event by event, as {error}. Leave out --stream."
        return undecided(options.path, reason).result if options.stream else None


def _is_large_session_history(path: Path, model: str | None) -> bool:
    if not path.is_file() or size_of(path) < STREAM_BYTES:
        return False
    from splitbrain.harness.history.reader import read_header
    from splitbrain.harness.history.validate import MalformedError

    try:
        header, _ = read_header(path) or (None, 0)
    except MalformedError:
        return False
    return (model or (header.model if header else "")) == suites.SESSION


# ── a whole history ──────────────────────────────────────────────────────────────────────────────────────────────────


def load(path: Path, options: CheckOptions, preferred: Sequence[str] = ()) -> History:
    """Read a history, its header changed by the options. `preferred` are models for when the history leaves a doubt."""
    from splitbrain.harness.history.reader import read_history

    history = _load_long_transactions(path, options) or read_history(path, options.header_fields(), preferred)
    history = _with_plain_level(history.with_relative_times())
    if DRAIN in history.operations.fs and _wants_dequeues(history.header, options):
        from splitbrain.harness.history.drains import expand_drains

        return History(history.header, expand_drains(history.events), history.truncated)
    return history


def _with_plain_level(history: History) -> History:
    """Replace a synonym such as PL-1 in the header of a log: its checker knows the levels by their usual names only."""
    if history.header.model != "kafka":
        return history
    from splitbrain.harness.history.levels import level_of

    level = level_of(history.header.level)
    if level is None:
        return history
    return dataclasses.replace(history, header=msgspec.structs.replace(history.header, level=level.name))


def _wants_dequeues(header: Header, options: CheckOptions) -> bool:
    """Whether a checker needs each drain of a queue as a series of dequeues."""
    from splitbrain.checkers.datatypes import TotalQueue

    chosen = suites.named(options.checkers or ())
    return header.model == suites.TOTAL_QUEUE or any(isinstance(checker, TotalQueue) for checker in chosen)


def _load_long_transactions(path: Path, options: CheckOptions) -> History | None:
    """A long file of transactions, read into columns; None for any other file, or if other checkers are to judge it."""
    from splitbrain.harness.history.reader import LONG

    if not path.is_file() or size_of(path) < LONG or not _begins_with_transactions(path):
        return None
    if options.checkers:
        from splitbrain.checkers.transactions import Transactions

        if not all(isinstance(checker, Transactions) for checker in suites.named(options.checkers)):
            return None
    from splitbrain.checkers.transactions.reading import read_transactions

    return read_transactions(path, options.header_fields())


def _begins_with_transactions(path: Path) -> bool:
    """Whether one of the first two lines of a file looks like a transaction."""
    with open_history(path) as file:
        lines = [file.readline(LINE_BYTES) for _ in range(2)]
    return any(line.startswith(b"{") and b'"txn"' in line for line in lines)


def _judge(history: History, options: CheckOptions, budget: Budget, run: Run | None = None) -> Result:
    """Judge a history. If it belongs to a run, also check the logs and whether the run tested anything."""
    from splitbrain.checkers.judge import judge_history, judge_run
    from splitbrain.checkers.untimed import adapt_to_event_order

    chosen = [_configure_checker(checker, options, history.header) for checker in _choose_checkers(history, options)]
    checkers = [adapt_to_event_order(checker, history.header) for checker in chosen]
    if run is None:
        result = judge_history(history, checkers, budget, options.path.name)
    else:
        from splitbrain.harness.runs.resolve import find_system
        from splitbrain.harness.runs.scenario.language import FILE

        # The options ask another question than the run did. So its workload need not be installed, and the
        # guarantees of that workload and the system's promises are left out.
        plan = run.plan()
        logs, unread = judge.find_log_checkers(run, plan, find_system(plan.system), history)
        checkers += logs
        scripted = run.file(FILE).is_file()
        failure = judge.read_failure(run)
        result = judge_run(
            history,
            plan,
            checkers,
            budget,
            repeat="",
            servers=judge.read_servers(run, failure),
            unread_logs=unread,
            scripted=scripted,
        )
        result = judge.with_failure(result, failure)
    if not history.header.splitbrain and _blames_null(history, result):
        result = msgspec.structs.replace(result, reason=NULL_MAY_BE_UNKNOWN)
    return judge.verify_certificates(history, result, checkers, budget, options.verify)


def _choose_checkers(history: History, options: CheckOptions) -> list[Any]:
    model = history.header.model
    rows = history.operations
    functions = {rows.fs[code] for code in rows.function_codes()}
    if options.checkers:
        chosen = suites.named(options.checkers)
        suites.require_fit(chosen, model, functions)
    elif suites.is_model(model):
        _refuse_idle_options(options, model)
        chosen = suites.suite_of(history.header, options.level, functions)
    else:
        raise UsageError(f"{options.path}: which model? {_describe_choice(history, functions)}.")
    if options.sessions and not any(hasattr(checker, "definition") for checker in chosen):
        raise UsageError(f"--sessions is about session guarantees, and a {model} has none: add --model session.")
    return chosen


def _refuse_idle_options(options: CheckOptions, model: str) -> None:
    """Raise `UsageError` for an option that the checkers of a built-in model would ignore."""
    from splitbrain.harness.history.levels import COMMITTED, level_of
    from splitbrain.harness.history.validate import MODELS

    if model not in MODELS:
        return
    level = level_of(options.level)
    if model == "kafka" and level is not None and level.strength > COMMITTED:
        raise UsageError(f"The model kafka has the levels read-committed and read-uncommitted, not {options.level}.")
    if level is not None and model not in (*suites.TRANSACTIONS, "kafka"):
        raise UsageError(f"--level is about transactions, and the model {model} has no levels: leave it out.")
    if (
        options.initial is not None
        and model in _EMPTY_AT_FIRST
        and options.header_fields()["initial"] not in (None, [])
    ):
        raise UsageError(f"The model {model} always begins empty: leave out --initial, and record the first writes.")
    if options.nil_reads == "unknown" and (model in suites.TRANSACTIONS or not {"read", "get"} & {*MODELS[model]}):
        raise UsageError(f"--nil-reads is about single reads and gets, not about the model {model}: leave it out.")


def _describe_choice(history: History, functions: set[str]) -> str:
    """Say why a history has no model, and which ones the user can choose."""
    from splitbrain.harness.history.validate import MODELS

    all_models = ", ".join(suites.models())
    if history.header.model:
        return f"its header says {history.header.model!r}; give --model, one of {all_models}"
    left_open = f"its operations ({', '.join(sorted(filter(None, functions)))}) leave it open"
    guess = guess_model(history.events)
    if not guess.doubt and not any(functions <= known.keys() for known in MODELS.values()):
        names = ", ".join(sorted(functions))
        return f"no built-in one has all of its operations ({names}); --list shows what --model can choose"
    if not guess.doubt:
        return f"{left_open}; give --model, one of {all_models}"
    return f"{left_open}, since {guess.doubt}; give --model {' or '.join(guess.candidates)}, if that is meant"


def _configure_checker(checker: Any, options: CheckOptions, header: Header) -> Any:
    """Apply --sessions, --jobs and --memory to a checker."""
    from splitbrain.checkers.compose import ends_by_itself

    if options.sessions and hasattr(checker, "definition"):
        checker = dataclasses.replace(checker, definition=_parse_session_definition(options.sessions))
    if options.jobs > 1 and ends_by_itself(checker, header) and hasattr(checker, "divides") and checker.divides(header):
        from splitbrain.checkers.by_key import Divided

        return Divided(checker, options.jobs)
    if options.memory:
        from splitbrain.checkers.separate_process import Isolated

        return Isolated(checker)
    return checker


def _parse_session_definition(words: Sequence[str]) -> Any:
    """Parse the value of --sessions.

    Raises:
        UsageError: A word is unknown, or two contradict each other.
    """
    from splitbrain.checkers.sessions import Definition
    from splitbrain.checkers.sessions.definition import ORDERS

    orders = [word for word in words if word in ORDERS]
    if len(orders) > 1 or {*words} - {*orders, "per-key"}:
        wanted = f"one of {', '.join(ORDERS)}, and per-key"
        raise UsageError(f"--sessions must be {wanted}, not {','.join(words)!r}.")
    return Definition(orders[0] if orders else "real-time", "per-key" in words)  # type: ignore[arg-type]  # looked up


def _blames_null(history: History, result: Result) -> bool:
    """Whether the culprit of a violation is a read of null."""
    culprits = [anomaly.culprit for verdict in result.verdicts for anomaly in verdict.anomalies]
    rows = history.operations
    culprit_rows = rows.invoke.searchsorted([index for index in culprits if index is not None]).tolist()
    return any(rows.fs[rows.f[row]] == "read" and not rows.result[row] for row in culprit_rows)
