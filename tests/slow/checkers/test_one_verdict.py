"""One history, one verdict: as lines, an array or EDN, short or long, whole or streamed."""

from __future__ import annotations

from collections import Counter
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.checkers import by_key
from splitbrain.checkers.transactions import reading
from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.cli import check as command
from splitbrain.harness.history import History, columnar, reader
from splitbrain.harness.history.operations import OK
from splitbrain.harness.history.result import Result
from splitbrain.harness.runs import checking
from splitbrain.harness.runs.checking import CheckOptions
from tests.support.oracle.spoiled_files import File, spoiled
from tests.support.torture import some_and_many

Outcome = tuple[str, Any]
"""An outcome and every answer, or "refused" and the sentence that says why."""
PARSER = command.build_parser()


def options_of(words: list[str]) -> CheckOptions:
    return CheckOptions.of(PARSER.parse_args(words))


def read(path: Path, text: str, options: Any) -> History | Outcome:
    """The history that `splitbrain check` reads from a text, or the sentence that refuses it."""
    path.write_text(text, encoding="utf-8")
    try:
        return checking.load_history(path, options)
    except SplitbrainError as error:
        return "refused", str(error).removeprefix(str(path))


def judge(history: History | Outcome, options: Any) -> Outcome:
    """Return the outcome of `splitbrain check`."""
    if not isinstance(history, History):
        return history
    try:
        return answers_of(checking._judge(history, options, options.new_budget(str)))
    except SplitbrainError as error:
        return "refused", str(error).removeprefix(str(options.path))


def streamed(path: Path, text: str, options: Any) -> Outcome:
    """Return the outcome of `splitbrain check --stream`."""
    path.write_text(text, encoding="utf-8")
    try:
        result = checking._check_stream(options, str)
        assert result is not None
        return answers_of(result)
    except SplitbrainError as error:
        return "refused", str(error).removeprefix(str(path))


def answers_of(result: Result) -> Outcome:
    reasons = [verdict.reason for verdict in result.verdicts]
    assert not any("the checker failed" in reason for reason in reasons), reasons
    return result.outcome, [(verdict.checker, verdict.answer) for verdict in result.verdicts]


def content(history: History | Outcome) -> bytes:
    """Serialize everything that a verdict depends on."""
    fields = history if isinstance(history, tuple) else (history.header, list(history.events), history.unknown)
    return msgspec.json.encode(fields, order="deterministic")


class InlineExecutor(Executor):
    """Runs each task at once, in the calling thread."""

    def submit(self, task: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_result(task(*args, **kwargs))
        return future


def backwards(fields: dict[str, Any]) -> dict[str, Any]:
    return {"remark": {"value": None}, **dict(reversed(fields.items()))} if "f" in fields else fields


def compare_formats(file: File, path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[str, str]:
    """Return the outcome of a file, and a description of the first format that disagrees, or ""."""
    options = options_of([str(path), *file.options])
    plain = read(path, file.lines(), options)
    verdict = judge(plain, options)
    texts = {"array": file.array(), "other order of fields": file.lines(backwards)}
    texts |= {} if file.header else {"edn": file.edn()}
    for name, text in texts.items():
        other = read(path, text, options)
        if content(other) != content(plain):
            return verdict[0], f"{name}: {other}, lines: {plain}"
    with monkeypatch.context() as patch:
        patch.setattr(reader, "LONG", 0)
        long = read(path, file.lines(), options)
    if isinstance(long, History) and isinstance(long.events, list):
        long = plain if content(long) == content(plain) else long  # it was left to the plain reader
    if long is not plain and judge(long, options) != verdict:
        return verdict[0], f"long: {judge(long, options)}, short: {verdict}"
    if (divided := judge(plain, options_of([str(path), *file.options, "--jobs", "2"]))) != verdict:
        return verdict[0], f"two jobs: {divided}, one: {verdict}"
    stream_outcome = streamed(path, file.lines(), options_of([str(path), *file.options, "--stream"]))
    tested = isinstance(plain, History) and bool((plain.operations.status == OK).any())
    if stream_outcome[0] not in ("inconclusive", verdict[0]) and (tested or verdict[0] != "inconclusive"):
        return verdict[0], f"streamed: {stream_outcome}, whole: {verdict}"
    return f"{verdict[0]}, streamed" if stream_outcome[0] == verdict[0] else verdict[0], ""


@some_and_many(150)
def test_a_history_has_one_verdict_whatever_its_form(tmp_path, monkeypatch, seeds):
    monkeypatch.setattr(by_key, "workers", lambda _: InlineExecutor())
    monkeypatch.setattr(columnar, "BLOCK", 300)
    monkeypatch.setattr(reading, "BLOCK_BYTES", 300)
    outcomes = Counter()
    for seed in seeds:
        outcome, wrong = compare_formats(spoiled(seed), tmp_path / "history", monkeypatch)
        assert not wrong, (seed, wrong)
        outcomes.update(outcome.split(", "))
    seeds.note(outcomes["violation"])
    assert min(outcomes[name] for name in ("valid", "violation", "refused", "streamed")) > len(seeds) / 50, outcomes


def call(number: int, f: str, argument: Any, result: Any) -> list[dict[str, Any]]:
    """Both events of the nth operation; each is done before the next begins."""
    shared = {"process": 0, "f": f}
    begun = {"index": 2 * number, "type": "invoke", **shared, "value": argument}
    return [begun, {"index": 2 * number + 1, "type": "ok", **shared, "value": result}]


ODD_COUNTERS = {
    "wrong before an answer that is no number": (
        File({"splitbrain": 1, "model": "counter"}, [*call(0, "increment", 1, 2), *call(1, "increment", 1, {})]),
        "violation",
    ),
    "right before an answer that is no number": (
        File({"splitbrain": 1, "model": "counter"}, [*call(0, "increment", 1, 1), *call(1, "increment", 1, {})]),
        "inconclusive",
    ),
    "incremented by 1.0": (File({"splitbrain": 1, "model": "counter"}, call(0, "increment", 1.0, 0)), "inconclusive"),
    "wrong before a fraction is added": (
        File({"splitbrain": 1, "model": "counter"}, [*call(0, "read", None, 2), *call(1, "add", 1.5, 1.5)]),
        "violation",
    ),
    "starts with a fraction": (
        File({"splitbrain": 1, "model": "counter", "initial": 1.5}, [*call(0, "read", None, 2)]),
        "inconclusive",
    ),
}


def test_an_initial_state_that_the_guessed_model_cannot_have_is_refused(tmp_path, monkeypatch):
    file = File({"splitbrain": 1, "initial": 2}, [*call(0, "enqueue", 1, 1), *call(1, "dequeue", None, 1)])
    assert compare_formats(file, tmp_path / "history", monkeypatch) == ("refused", "")


@pytest.mark.parametrize(("file", "outcome"), ODD_COUNTERS.values(), ids=ODD_COUNTERS.keys())
def test_a_counter_without_numbers_has_one_verdict(tmp_path, monkeypatch, file, outcome):
    assert compare_formats(file, tmp_path / "history", monkeypatch) == (f"{outcome}, streamed", "")
