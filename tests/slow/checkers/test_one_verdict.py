"""A history has one verdict, whether it is JSON lines, an array or EDN, short or long, read whole or divided."""

from __future__ import annotations

import dataclasses
from collections import Counter
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.base.errors import SplitbrainError
from splitbrain.checkers.transactions import column_reader
from splitbrain.formats import blocks, columnar, reader
from splitbrain.harness.analysis import by_key, long_history
from splitbrain.harness.analysis.loading import load_history
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.analysis.whole_history import check_by_options
from splitbrain.harness.cli import check as command
from splitbrain.history import History
from splitbrain.verdicts.result import Result
from tests.support.oracle.corrupt_files import File, corrupted
from tests.support.torture import some_and_many

Outcome = tuple[str, Any]
"""An outcome and every result, or "refused" and the error message."""
PARSER = command.build_parser()


def parse_options(words: list[str]) -> CheckOptions:
    args = PARSER.parse_args(words)
    return CheckOptions.of(args, args.paths[0])


def read(path: Path, text: str, options: Any) -> History | Outcome:
    """The history that `splitbrain check` reads from a text, or the error message."""
    path.write_text(text, encoding="utf-8")
    try:
        return load_history(path, options)
    except SplitbrainError as error:
        return "refused", str(error).removeprefix(str(path))


def check(history: History | Outcome, options: Any) -> Outcome:
    """Return the outcome of `splitbrain check`."""
    if not isinstance(history, History):
        return history
    try:
        _, result = check_by_options(history, options, options.new_budget(str))
        return list_answers(result)
    except SplitbrainError as error:
        return "refused", str(error).removeprefix(str(options.path))


def check_in_parts(path: Path, options: Any) -> Outcome | None:
    """Return the outcome for a file that does not fit into --memory; None if that needs the whole history."""
    try:
        _, result = long_history.check_long_file(options, options.new_budget(str))
    except SplitbrainError as error:
        return "refused", str(error).removeprefix(str(path))
    return None if "needs the whole history" in result.reason else list_answers(result)


def list_answers(result: Result) -> Outcome:
    reasons = [verdict.reason for verdict in result.verdicts]
    assert not any("the checker failed" in reason for reason in reasons), reasons
    return result.outcome, [(verdict.checker, verdict.answer) for verdict in result.verdicts]


def serialize(history: History | Outcome) -> bytes:
    """Serialize everything that a verdict depends on."""
    fields: Any = history
    if isinstance(history, History):
        fields = (history.header, list(history.events), history.unknown)
    return msgspec.json.encode(fields, order="deterministic")


def reverse_fields(fields: dict[str, Any]) -> dict[str, Any]:
    """Reverse the fields of an event, and add one that readers must ignore. A header stays as it is."""
    if "f" not in fields:
        return fields
    return {"remark": {"value": None}, **dict(reversed(fields.items()))}


def compare_formats(file: File, path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[str, str]:
    """Return the outcome of a file, and a description of the first format that disagrees, or "".

    The outcome ends with ", in parts" if a check within a small --memory reached it as well.
    """
    arguments = [str(path), *file.options]
    options = parse_options(arguments)
    plain = read(path, file.lines(), options)
    verdict = check(plain, options)
    outcome, _ = verdict

    # Other formats give the same history.
    texts = {"array": file.array(), "other order of fields": file.lines(reverse_fields)}
    if not file.header:
        texts["edn"] = file.edn()
    for name, text in texts.items():
        other = read(path, text, options)
        if serialize(other) != serialize(plain):
            return outcome, f"{name}: {other}, lines: {plain}"

    # The reader of long files gives the same verdict, unless it leaves the file to the plain reader anyway.
    with monkeypatch.context() as patch:
        patch.setattr(reader, "LONG", 0)
        long = read(path, file.lines(), options)
    was_read_plainly = (
        isinstance(long, History) and isinstance(long.events, list) and serialize(long) == serialize(plain)
    )
    if not was_read_plainly and check(long, options) != verdict:
        return outcome, f"long: {check(long, options)}, short: {verdict}"

    divided = check(plain, dataclasses.replace(options, pool=by_key.SEQUENTIAL_POOL))
    if divided != verdict:
        return outcome, f"two jobs: {divided}, one: {verdict}"

    # A file that does not fit into memory may be inconclusive, if it says how much memory it needs.
    with monkeypatch.context() as patch:
        patch.setattr(by_key, "call_isolated", lambda function, budget, _: function(budget))
        patch.setattr(long_history, "PART_BYTES", 300)
        in_parts = check_in_parts(path, dataclasses.replace(options, memory=1))
    if in_parts is None:
        return outcome, ""
    if in_parts != verdict:
        return outcome, f"in parts: {in_parts}, whole: {verdict}"
    return f"{outcome}, in parts", ""


@some_and_many(150)
def test_a_history_has_one_verdict_whatever_its_form(tmp_path, monkeypatch, seeds):
    monkeypatch.setattr(blocks, "BLOCK_BYTES", 300)
    monkeypatch.setattr(columnar, "BLOCK", 300)
    monkeypatch.setattr(column_reader, "BLOCK_BYTES", 300)
    outcomes = Counter()
    for seed in seeds:
        outcome, wrong = compare_formats(corrupted(seed), tmp_path / "history", monkeypatch)
        assert not wrong, (seed, wrong)
        outcomes.update(outcome.split(", "))
    seeds.note(outcomes["violation"])
    assert min(outcomes[name] for name in ("valid", "violation", "refused", "in parts")) > len(seeds) / 50, outcomes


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


def test_an_initial_state_that_the_guessed_model_cannot_have_is_rejected(tmp_path, monkeypatch):
    file = File({"splitbrain": 1, "initial": 2}, [*call(0, "enqueue", 1, 1), *call(1, "dequeue", None, 1)])
    assert compare_formats(file, tmp_path / "history", monkeypatch) == ("refused, in parts", "")


@pytest.mark.parametrize(("file", "outcome"), ODD_COUNTERS.values(), ids=ODD_COUNTERS.keys())
def test_a_counter_without_numbers_has_one_verdict(tmp_path, monkeypatch, file, outcome):
    assert compare_formats(file, tmp_path / "history", monkeypatch) == (f"{outcome}, in parts", "")
