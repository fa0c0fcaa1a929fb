"""`splitbrain show`, driven by keys on a headless terminal."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest
from textual.events import Key

from splitbrain.harness.cli import main
from splitbrain.harness.cli.history_report import check_file
from splitbrain.harness.cli.show import load_run, make_history_viewer, make_viewer
from splitbrain.reports.viewer.app import Viewer
from tests.support import ROOT
from tests.support.synthetic_runs import result_of, stale_anomaly, stale_history, write_run


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A valid run, then one in which a replaced leader deletes acknowledged writes."""
    store = tmp_path_factory.mktemp("store")
    argv = ["run", "--time-limit", "5", "--nemesis", "partition", "--target", "leader", "--seed", "11"]
    assert main([*argv, "--rate", "20", "--store", str(store)]) == 0
    assert main([*argv, "--replication", "async", "--store", str(store)]) == 1
    return store


def press(viewer: Viewer, *steps: str, size: tuple[int, int] = (80, 24)) -> list[str]:
    """Return the screen after each step. A step names keys, separated by spaces."""

    async def drive() -> list[str]:
        screens = []
        async with viewer.run_test(size=size) as pilot:
            for step in steps:
                await pilot.press(*step.split())
                await pilot.pause()
                await pilot.pause()
                screens.append("\n".join(strip.text for strip in viewer.screen._compositor.render_strips()))
        return screens

    return asyncio.run(drive())


def selected(screen: str) -> str:
    [line] = [line for line in screen.splitlines() if line.startswith("›")]
    return line.partition("│")[0]


@pytest.mark.parametrize("size", [(80, 24), (160, 50)])
def test_two_keys_lead_from_the_runs_to_the_log_line_that_explains_a_failure(
    store: Path, size: tuple[int, int]
) -> None:
    runs, counterexample, logs, back = press(make_viewer(None, store), "", "enter", "enter", "escape escape", size=size)
    assert "Lost writes" in selected(runs)
    assert "VIOLATION" in counterexample
    assert back == runs
    [dropped] = re.findall(r"dropped \d+ entries after \d+", selected(logs))
    [(file, line)] = re.findall(r"(nodes/\S+), line (\d+)", logs)
    assert dropped in (store / "latest" / file).read_text().splitlines()[int(line) - 1]


def test_runs_are_filtered(store: Path) -> None:
    [valid] = press(make_viewer(None, store), "/ i s : v enter")
    assert "1 of 1" in valid
    assert "lost" not in valid


def test_keys_step_through_anomalies_and_filter_operations(store: Path) -> None:
    run = load_run(store / "latest")
    example = run.examples[0]
    at_anomaly, marked_only, bad_filter, same_key, at_failure = press(
        make_viewer(store / "latest", store), "n", "m", "m / q :", "escape k", "k home e"
    )
    assert f"{run.start_ns[example.decisive_op] / 1e9:.3f}" in selected(at_anomaly)
    assert f"of {len(example.rows)} " in marked_only
    assert selected(marked_only) == selected(at_anomaly)
    assert "There is no q:" in bad_filter
    assert f"of {sum(run.operations.key == run.operations.key[example.decisive_op]):,} " in same_key
    assert "succeeded" not in selected(at_failure)


def test_keys_that_arrive_in_one_burst_are_taken_in_order(store: Path) -> None:
    async def drive() -> str:
        viewer = make_viewer(None, store)
        async with viewer.run_test() as pilot:
            for key in ("enter", "3", "slash", "q", "x", "backspace", "enter", "4"):
                viewer.post_message(Key(key, None))
            handled = asyncio.Event()
            viewer.call_later(handled.set)
            await handled.wait()
            await pilot.pause()
            return viewer.screen.tab.filter

    assert asyncio.run(drive()) == "q"


def test_a_half_typed_filter_does_not_lose_the_selection(store: Path) -> None:
    before, between, after = press(make_viewer(store / "latest", store), "n", "/ s : o", "k enter")
    assert "Nothing matches" in between
    assert selected(after) == selected(before)


def test_the_timeline_zooms_to_an_operation_and_back(store: Path) -> None:
    whole, fitted, again = press(make_viewer(store / "latest", store), "4", "f", "0")
    assert "leader" in whole
    assert "▒" in whole
    assert again == whole
    assert "█" * 8 in fitted
    assert "█" * 8 not in whole


def test_hostile_values_are_shown_as_text(tmp_path: Path) -> None:
    history = stale_history(lambda value: f"\x1b[2J[/b]{value}", key="\x1b]0;x\x07")
    write_run(tmp_path, history, result_of(history, [stale_anomaly(history, sentence="\x1b[31m[/red]")]))
    screens = "".join(press(make_viewer(tmp_path, tmp_path), *"123k4", "space"))
    assert "\x1b" not in screens
    assert "\\u001b[2J[/b]" in screens


def test_a_run_without_a_history_says_so_and_survives_every_key(tmp_path: Path) -> None:
    history = stale_history()
    write_run(tmp_path, history, result_of(history, [stale_anomaly(history)])).history_path.unlink()
    empty, keys = press(make_viewer(tmp_path, tmp_path), "4 n e E b k m w a f end l 6 7 t 3", "?")
    assert "no history" in empty
    assert "zoom in" in keys


def test_without_a_terminal_the_runs_are_listed(store: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["show", str(store)]) == 0
    assert len(capsys.readouterr().out.splitlines()) == len(list(store.glob("*/2*/plan.json"))) > 0


@pytest.mark.parametrize("name", ["stale-read.jsonl", "jepsen.edn"])
def test_a_history_file_opens_in_the_viewer(name: str) -> None:
    file = ROOT / "examples" / "histories" / name
    operations, _ = press(make_history_viewer(file, check_file(file)), "3", "1 2 4 n l 5 6 7 1 enter")
    assert "write" in operations


def test_no_color_keeps_the_colours_of_the_terminal(store: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_COLOR", "1")

    async def drive() -> None:
        viewer = make_viewer(None, store)
        async with viewer.run_test() as pilot:
            for key in ("enter", "4", "t", "question_mark"):
                await pilot.press(key)
                await pilot.pause()
                strips = viewer.screen._compositor.render_strips()
                styles = {segment.style for strip in strips for segment in strip if segment.style}
                colours = {style.color for style in styles} | {style.bgcolor for style in styles}
                assert all(colour is None or colour.is_default for colour in colours), key

    asyncio.run(drive())
