"""`splitbrain show` without a terminal, and the commands that default to the latest run."""

from __future__ import annotations

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest

from splitbrain.archive.store import Run
from splitbrain.harness.cli import main
from tests.support import ROOT

pytestmark = pytest.mark.usefixtures("bare_host")

Output = pytest.CaptureFixture[str]
SHORT = ["--nodes", "3", "--time-limit", "0.3", "--quiet-period", "0", "--nemesis", "none", "--json"]


@pytest.fixture(autouse=True)
def empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SPLITBRAIN_STORE", raising=False)
    monkeypatch.setenv("CI", "true")  # no browser


def make_run(capsys: Output, seed: int, *words: str) -> Path:
    assert main(["run", *SHORT, "--seed", str(seed), *words]) == 0
    return Path(json.loads(capsys.readouterr().out)["run"])


def output_of(capsys: Output, *words: str) -> str:
    assert main(words) == 0
    return capsys.readouterr().out


@pytest.mark.parametrize("command", ["show", "show --web", "replay", "shrink"])
def test_without_any_run_a_command_says_what_to_do(command: str, capsys: Output) -> None:
    assert main(command.split()) == 254
    assert "There is no run in store yet. Start one with `splitbrain run`" in capsys.readouterr().err


def test_a_replay_is_the_same_in_whatever_order_the_world_was_typed(capsys: Output) -> None:
    make_run(capsys, 1, "--world", "scheduler=random,delay=lognormal")
    assert main(["replay"]) == 0


def test_show_and_replay_take_the_latest_run(capsys: Output) -> None:
    first = make_run(capsys, 1)
    second = make_run(capsys, 2)
    assert "seed 2," in output_of(capsys, "show")
    assert "seed 1," in output_of(capsys, "show", str(first))
    assert output_of(capsys, "replay") == output_of(capsys, "replay", str(second))
    assert output_of(capsys, "replay") != output_of(capsys, "replay", str(first))


def test_the_latest_run_is_found_without_its_link(capsys: Output) -> None:
    run = make_run(capsys, 1, "--store", "other")
    Path("other/latest").unlink()
    assert output_of(capsys, "show", "--web", "--store", "other") == f"{run.resolve() / 'report.html'}\n"


def test_each_format_prints_its_own_kind_of_text(capsys: Output) -> None:
    run = make_run(capsys, 1)
    assert output_of(capsys, "show") == output_of(capsys, "show", "--format", "terminal")
    assert len(output_of(capsys, "show", "--format", "details")) > len(output_of(capsys, "show"))
    assert output_of(capsys, "show", "--format", "markdown").startswith("#")
    assert ElementTree.fromstring(output_of(capsys, "show", "--format", "junit")).tag.startswith("testsuite")
    assert json.loads(output_of(capsys, "show", "--format", "json"))["outcome"] == "valid"
    (run / "junit.xml").unlink()
    output_of(capsys, "show", "--format", "files")
    assert (run / "junit.xml").is_file()


def test_a_store_is_shown_as_the_list_of_its_runs_or_as_its_html_report(capsys: Output) -> None:
    run = make_run(capsys, 1)
    listed = output_of(capsys, "show", "store")
    assert listed.split()[:2] == [str(run), "valid"]
    assert listed == output_of(capsys, "runs", "list") == output_of(capsys, "runs")
    assert output_of(capsys, "show", "store", "--web") == "store/index.html\n"
    assert run.name in Path("store/index.html").read_text()
    assert main(["show", "store", "--format", "junit"]) == 254


def test_a_history_file_is_shown_like_a_run_and_leaves_no_file(capsys: Output, tmp_path: Path) -> None:
    file = str(ROOT / "examples" / "histories" / "stale-read.jsonl")
    assert "VIOLATION" in output_of(capsys, "show", file)
    assert json.loads(output_of(capsys, "show", file, "--format", "json"))["outcome"] == "violation"
    assert "Stale read" in output_of(capsys, "show", file, "--format", "markdown")
    assert "<failure" in output_of(capsys, "show", file, "--format", "junit")
    assert not list(tmp_path.iterdir())


def test_the_list_of_runs_counts_failed_operations_too(capsys: Output) -> None:
    counts = Run(make_run(capsys, 1)).result().counts
    assert counts.ok < counts.operations
    assert f" {counts.operations} ops  seed 1" in output_of(capsys, "runs", "list")


def test_the_page_of_an_unfinished_run_is_refused_with_the_reason(capsys: Output) -> None:
    (make_run(capsys, 1) / "verdict.json").unlink()
    assert main(["show", "--web"]) == 254
    assert "still in progress" in capsys.readouterr().err
