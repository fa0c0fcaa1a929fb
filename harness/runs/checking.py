"""Implements `splitbrain check`: judges a history file of any origin, or judges a stored run again.

    checked = check(CheckOptions(Path("history.jsonl"), model="register"), progress=print)
    checked.result.outcome

The path decides how it is judged:

- A run directory is judged as `splitbrain run` judged it, and its reports are written anew. With options that change
  the meaning of the history, nothing is written.
- The run folder of Jepsen or Maelstrom is judged by the model and the isolation levels that it asks for.
- A history file is read whole. With `--stream`, or if it is a very large session history, it is judged event by event.

Most imports are inside functions, so that a check loads only the checkers and readers that it needs.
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
from splitbrain.harness.base.output import escape_unencodable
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
"""The time at which to give up writing reports, as a multiple of the budget."""
STREAM_BYTES: Final = 256 << 20
"""Larger session histories are streamed, unless an option needs the whole history."""
LINE_BYTES: Final = 4 << 20
"""How much of a line is read to see what kind of history a file holds."""
_MODELS_THAT_BEGIN_EMPTY: Final = ("comments", "kafka", "long-fork", "set-final", "total-queue", "unique-ids", "watch")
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
    def of(cls, arguments: argparse.Namespace) -> CheckOptions:
        """Take the options from the parsed command line."""
        values = {option.name: getattr(arguments, option.name) for option in dataclasses.fields(cls)}
        return cls(**values)

    def meaning_arguments(self) -> list[str]:
        """Return the options that can change the verdict, as they are typed: `["--model=register"]`."""
        arguments = []
        for name in ("model", "initial", "fail_cas", "nil_reads", "level", "sessions", "checkers"):
            value = getattr(self, name)
            if not value:
                continue
            flag = "--" + name.replace("_", "-")
            text = value if isinstance(value, str) else ",".join(value)
            arguments.append(f"{flag}={text}")
        return arguments

    def header_fields(self) -> dict[str, Any]:
        """Return the fields of the history's header that the options replace."""
        names = ("model", "level", "fail_cas", "nil_reads")
        fields = {name: getattr(self, name) for name in names if getattr(self, name)}
        if self.initial is not None:
            try:
                fields["initial"] = msgspec.json.decode(self.initial)
            except msgspec.DecodeError as error:
                raise UsageError(f"--initial must be JSON, not {self.initial!r}: {error}.") from error
        return fields

    def new_budget(self, progress: Progress) -> Budget:
        """Return a budget that begins now."""
        from splitbrain.checkers.protocol import Budget

        return Budget(self.budget or BUDGET_S, mebibytes=self.memory, listener=progress)


@dataclass(frozen=True)
class CheckResult:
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
            _, html = stories.render_run(self.run, self.result)
            pages.save_page(page, html)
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


def check(options: CheckOptions, progress: Progress) -> CheckResult:
    """Judge the history file or run directory at `options.path`.

    Args:
        progress: Called with a description of each step.

    Raises:
        UsageError, HistoryError: The options or the history are wrong.
        BudgetError: Time ran out while reading the history.
    """
    path = options.path
    _refuse_conflicting_options(options)
    run = open_run(path) if (path / "plan.json").is_file() else None
    if run is not None and options.stream:
        raise UsageError(
            f"{path} is a run, which is judged together with its plan and logs: leave out --stream, or name"
            f" {run.history_path}."
        )
    try:
        streamed = _check_stream(options, progress)
        if streamed is not None:
            return CheckResult(result=streamed, story=stories.build_story_without_history(streamed))
        if run is not None and not options.meaning_arguments():
            return _check_run(run, options, progress)
        return _check_whole_history(run, options, progress)
    except RecursionError as error:
        raise HistoryError(f"{path}: a value in it is nested too deeply; at most 900 levels are allowed.") from error


def check_for_page(path: Path, progress: Progress) -> CheckResult:
    """Judge a history file for its page. If no checker applies, the page still gets a timeline."""
    from splitbrain.checkers.judge import judge_history

    options = CheckOptions(path)
    budget = options.new_budget(progress)
    history = load_history(path, options)
    try:
        history, result = _judge_with_ties(history, options, budget)
    except (HistoryError, UsageError) as error:
        result = judge_history(history, [], budget, path.name)
        result = msgspec.structs.replace(result, outcome="inconclusive", headline="Not judged.", reason=str(error))
    story = stories.build_story_within(budget.limit_s(REPORTS_END), result, history)
    return CheckResult(result=result, story=story, history=history)


def make_inconclusive(path: Path, reason: str) -> CheckResult:
    """Return the inconclusive result for a history that could not be read or streamed."""
    result = Result(
        outcome="inconclusive",
        headline="The history could not be judged.",
        title=escape_unencodable(path.name),
        counts=Counts(0, 0, 0, 0),
        verdicts=(),
        reason=escape_unencodable(reason),
    )
    return CheckResult(result=result, story=stories.build_story_without_history(result))


def _refuse_conflicting_options(options: CheckOptions) -> None:
    """Raise UsageError for mistakes in the options that show before anything is read."""
    if options.sessions:
        _parse_session_definition(options.sessions)
    if options.stream and (options.sessions or options.checkers):
        flag = "--sessions" if options.sessions else "--checkers"
        raise UsageError(f"--stream always uses the same checkers and definitions: leave out {flag}, or --stream.")
    if options.stream and options.verify == "all":
        raise UsageError("--stream does not keep the events that a re-check needs: leave out --verify, or --stream.")


def _check_whole_history(run: Run | None, options: CheckOptions, progress: Progress) -> CheckResult:
    """Read a history into memory and judge it by the options. The files of a stored run stay as they are."""
    from splitbrain.harness.history.reader import find_run_folder

    budget = options.new_budget(progress)
    foreign_folder = find_run_folder(options.path) if run is None else None
    if foreign_folder is not None:
        history, result = _check_foreign_folder(foreign_folder, options, budget)
    else:
        file = options.path if run is None else run.history_path
        history = judge.read_within(budget, file, load_history, file, options)
        history, result = _judge_from_any_start(history, options, budget, run)
    if run is not None and result.outcome != "violation" and _read_violation(run) is not None:
        sys.stderr.write("These options differ from the run's, so its stored violation stands.\n")

    progress("looking for the simplest example")
    story = stories.build_story_within(budget.limit_s(REPORTS_END), result, history)
    return CheckResult(result=result, story=story, history=history)


def _check_run(run: Run, options: CheckOptions, progress: Progress) -> CheckResult:
    """Judge a stored run exactly as `splitbrain run` did, and rewrite its reports. A stored violation is never lost."""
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
    return CheckResult(result=result, story=story, run=run)


def _check_foreign_folder(path: Path, options: CheckOptions, budget: Budget) -> tuple[History, Result]:
    """Judge the run folder of another tool by what its test asked for, unless the options say otherwise."""
    from splitbrain.harness.history.foreign.jepsen_folder import read_folder
    from splitbrain.harness.runs import foreign_runs

    folder = judge.read_within(budget, path, read_folder, path)
    history = judge.read_within(budget, options.path, load_history, options.path, options, folder.models)
    histories = foreign_runs.apply_folder(history, folder, path)  # one for each isolation level
    judged = [_judge_from_any_start(variant, options, budget) for variant in histories]
    history, result = max(judged, key=_rank_by_severity)
    return history, foreign_runs.with_notes(result, histories, folder)


def _rank_by_severity(judged: tuple[History, Result]) -> tuple[bool, bool]:
    """Rank a violation highest, and a valid result lowest."""
    _, result = judged
    return result.outcome == "violation", result.outcome != "valid"


def _judge_with_ties(
    history: History, options: CheckOptions, budget: Budget, run: Run | None = None
) -> tuple[History, Result]:
    """Judge a history. Also returns it, with simultaneous events in the order that the result refers to."""
    from splitbrain.checkers.equal_times import judge_with_ties

    return judge_with_ties(history, lambda ordered: _judge(ordered, options, budget, run), budget)


def _judge_from_any_start(
    history: History, options: CheckOptions, budget: Budget, run: Run | None = None
) -> tuple[History, Result]:
    """Judge a history. If another tool's registers show a violation, consider that they may not have started empty."""

    def judge_variant(variant: History) -> tuple[History, Result]:
        return _judge_with_ties(variant, options, budget, run)

    ordered, result = judge_variant(history)
    header = history.header
    is_start_known = header.splitbrain or header.initial is not None or options.initial is not None
    if result.outcome != "violation" or is_start_known or header.model not in ("register", "cas-register"):
        return ordered, result
    from splitbrain.harness.runs.initial_values import rejudge_if_not_empty

    return rejudge_if_not_empty(ordered, result, options.path, judge_variant)


def _read_violation(run: Run) -> Result | None:
    """Return the stored result of a run, if that is a violation."""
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


def _keep_violation(run: Run, stored: Result) -> CheckResult:
    from splitbrain.harness.runs.records import read_story

    sys.stderr.write("This check was less conclusive than an earlier one, so the stored violation stands.\n")
    story = read_story(run) or stories.build_story_without_history(stored)
    return CheckResult(result=stored, story=story, run=run)


# ── streaming ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _check_stream(options: CheckOptions, progress: Progress) -> Result | None:
    """Judge event by event, if that was asked for, or if the file is very large; None if it has to be read whole."""
    if not options.stream:
        needs_whole_history = options.checkers or options.sessions or options.verify == "all"
        if needs_whole_history or not _is_large_session_history(options.path, options.model):
            return None
    from splitbrain.checkers.streaming.files import check_stream
    from splitbrain.harness.history.streaming import StreamError

    try:
        return check_stream(options.path, options.header_fields(), options.new_budget(progress))
    except StreamError as error:
        if not options.stream:
            return None
        reason = f"The history cannot be judged event by event, as {error}. Leave out --stream."
        return make_inconclusive(options.path, reason).result


def _is_large_session_history(path: Path, model: str | None) -> bool:
    if not path.is_file() or size_of(path) < STREAM_BYTES:
        return False
    from splitbrain.harness.history.reader import read_header
    from splitbrain.harness.history.validate import MalformedError

    try:
        header, _ = read_header(path) or (None, 0)
    except MalformedError:
        return False
    if not model and header is not None:
        model = header.model
    return model == suites.SESSION


# ── a whole history ──────────────────────────────────────────────────────────────────────────────────────────────────


def load_history(path: Path, options: CheckOptions, preferred: Sequence[str] = ()) -> History:
    """Read a history, and apply the options to its header.

    Args:
        preferred: The models to choose from if the history's operations fit several.
    """
    from splitbrain.harness.history.reader import read_history

    history = _load_long_transactions(path, options) or read_history(path, options.header_fields(), preferred)
    history = _with_usual_level_name(history.with_relative_times())
    if DRAIN in history.operations.fs and _wants_dequeues(history.header, options):
        from splitbrain.harness.history.drains import expand_drains

        return History(history.header, expand_drains(history.events), history.truncated)
    return history


def _with_usual_level_name(history: History) -> History:
    """Replace a synonym such as PL-1 in the header of a log: its checker knows the levels by their usual names only."""
    if history.header.model != "kafka":
        return history
    from splitbrain.harness.history.levels import level_of

    level = level_of(history.header.level)
    if level is None:
        return history
    header = msgspec.structs.replace(history.header, level=level.name)
    return dataclasses.replace(history, header=header)


def _wants_dequeues(header: Header, options: CheckOptions) -> bool:
    """Whether a checker needs each drain of a queue as a series of dequeues."""
    from splitbrain.checkers.datatypes import TotalQueue

    chosen = suites.create_checkers(options.checkers or ())
    return header.model == suites.TOTAL_QUEUE or any(isinstance(checker, TotalQueue) for checker in chosen)


def _load_long_transactions(path: Path, options: CheckOptions) -> History | None:
    """Read a long file of transactions into columns. Returns None for other files, or if other checkers are chosen."""
    from splitbrain.harness.history.reader import LONG

    if not path.is_file() or size_of(path) < LONG or not _begins_with_transactions(path):
        return None
    if options.checkers:
        from splitbrain.checkers.transactions import Transactions

        if not all(isinstance(checker, Transactions) for checker in suites.create_checkers(options.checkers)):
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
    from splitbrain.checkers.judge import judge_history
    from splitbrain.checkers.untimed import adapt_to_event_order

    checkers = []
    for checker in _choose_checkers(history, options):
        configured = _configure_checker(checker, options, history.header)
        checkers.append(adapt_to_event_order(configured, history.header))
    if run is None:
        result = judge_history(history, checkers, budget, options.path.name)
    else:
        result, checkers = _judge_with_logs(history, checkers, budget, run)
    if not history.header.splitbrain and _blames_null(history, result):
        result = msgspec.structs.replace(result, reason=NULL_MAY_BE_UNKNOWN)
    return judge.verify_certificates(history, result, checkers, budget, options.verify)


def _judge_with_logs(history: History, checkers: list[Any], budget: Budget, run: Run) -> tuple[Result, list[Any]]:
    """Judge a run's history with checkers that the options chose. Also returns all checkers, with that of the logs.

    The options ask a different question than the run did. So the run's workload need not be installed, and neither its
    guarantees nor the system's promises are considered.
    """
    from splitbrain.checkers.judge import judge_run
    from splitbrain.harness.runs.resolve import find_system
    from splitbrain.harness.runs.scenario.language import FILE

    plan = run.plan()
    log_checkers, unread_logs = judge.find_log_checkers(run, plan, find_system(plan.system), history)
    checkers = [*checkers, *log_checkers]
    has_scenario = run.file(FILE).is_file()
    failure = judge.read_failure(run)
    result = judge_run(
        history,
        plan,
        checkers,
        budget,
        repeat="",
        servers=judge.read_servers(run, failure),
        unread_logs=unread_logs,
        scripted=has_scenario,
    )
    return judge.with_failure(result, failure), checkers


def _choose_checkers(history: History, options: CheckOptions) -> list[Any]:
    model = history.header.model
    rows = history.operations
    functions = {rows.fs[code] for code in rows.function_codes()}
    if options.checkers:
        chosen = suites.create_checkers(options.checkers)
        suites.require_fit(chosen, model, functions)
    elif suites.is_model(model):
        _refuse_ignored_options(options, model)
        chosen = suites.suite_of(history.header, options.level, functions)
    else:
        raise UsageError(f"{options.path}: which model? {_describe_missing_model(history, functions)}.")
    if options.sessions and not any(hasattr(checker, "definition") for checker in chosen):
        raise UsageError(f"--sessions is about session guarantees, and a {model} has none: add --model session.")
    return chosen


def _refuse_ignored_options(options: CheckOptions, model: str) -> None:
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
    if options.initial is not None and model in _MODELS_THAT_BEGIN_EMPTY:
        initial = options.header_fields()["initial"]
        if initial not in (None, []):
            raise UsageError(
                f"The model {model} always begins empty: leave out --initial, and record the first writes."
            )
    has_single_reads = model not in suites.TRANSACTIONS and ("read" in MODELS[model] or "get" in MODELS[model])
    if options.nil_reads == "unknown" and not has_single_reads:
        raise UsageError(f"--nil-reads is about single reads and gets, not about the model {model}: leave it out.")


def _describe_missing_model(history: History, functions: set[str]) -> str:
    """Say why a history has no model, and which ones the user can choose."""
    from splitbrain.harness.history.validate import MODELS

    all_models = ", ".join(suites.list_models())
    if history.header.model:
        return f"its header says {history.header.model!r}; give --model, one of {all_models}"
    named_functions = sorted(function for function in functions if function)
    left_open = f"its operations ({', '.join(named_functions)}) leave it open"
    guess = guess_model(history.events)
    if guess.doubt:
        return f"{left_open}, since {guess.doubt}; give --model {' or '.join(guess.candidates)}, if that is meant"
    some_model_fits = any(functions <= operations.keys() for operations in MODELS.values())
    if some_model_fits:
        return f"{left_open}; give --model, one of {all_models}"
    names = ", ".join(sorted(functions))
    return f"no built-in one has all of its operations ({names}); --list shows what --model can choose"


def _configure_checker(checker: Any, options: CheckOptions, header: Header) -> Any:
    """Apply --sessions, --jobs and --memory to a checker."""
    if options.sessions and hasattr(checker, "definition"):
        checker = dataclasses.replace(checker, definition=_parse_session_definition(options.sessions))
    if options.jobs > 1 and _can_divide_by_key(checker, header):
        from splitbrain.checkers.by_key import Divided

        return Divided(checker, options.jobs)
    if options.memory:
        from splitbrain.checkers.separate_process import Isolated

        return Isolated(checker)
    return checker


def _can_divide_by_key(checker: Any, header: Header) -> bool:
    """Whether several processes can share the checker's work on a history with this header."""
    from splitbrain.checkers.compose import ends_by_itself

    return bool(ends_by_itself(checker, header) and hasattr(checker, "divides") and checker.divides(header))


def _parse_session_definition(words: Sequence[str]) -> Any:
    """Parse the value of --sessions.

    Raises:
        UsageError: A word is unknown, or two contradict each other.
    """
    from splitbrain.checkers.sessions import Definition
    from splitbrain.checkers.sessions.definition import ORDERS

    orders = [word for word in words if word in ORDERS]
    unknown_words = set(words) - {*orders, "per-key"}
    if len(orders) > 1 or unknown_words:
        wanted = f"one of {', '.join(ORDERS)}, and per-key"
        raise UsageError(f"--sessions must be {wanted}, not {','.join(words)!r}.")
    order = orders[0] if orders else "real-time"
    is_per_key = "per-key" in words
    return Definition(order, is_per_key)  # type: ignore[arg-type]  # the order is one of ORDERS


def _blames_null(history: History, result: Result) -> bool:
    """Whether the culprit of a violation is a read of null."""
    culprits = []  # indexes of invocations in the history
    for verdict in result.verdicts:
        culprits += [anomaly.culprit for anomaly in verdict.anomalies if anomaly.culprit is not None]
    rows = history.operations
    for row in rows.invoke.searchsorted(culprits).tolist():
        function = rows.fs[rows.f[row]]
        if function == "read" and not rows.result[row]:  # the code of null is 0
            return True
    return False
