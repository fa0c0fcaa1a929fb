"""`check` and `report` on an untrusted run directory: links are not followed, and it need not be writable."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from splitbrain.archive.store import Run, create_run
from splitbrain.base.errors import StoreError
from splitbrain.harness.cli import cleanup, main
from splitbrain.harness.cli.history_report import check_file
from splitbrain.plan import Plan

pytestmark = pytest.mark.usefixtures("bare_host")

LOST = """{"splitbrain":1,"model":"cas-register","workload":"register"}
{"process":0,"type":"invoke","f":"write","key":"k","value":1}
{"process":0,"type":"ok","f":"write","key":"k","value":1}
{"process":1,"type":"invoke","f":"read","key":"k"}
{"process":1,"type":"ok","f":"read","key":"k","value":null}
"""


@pytest.fixture
def run(tmp_path: Path) -> Run:
    stored = create_run(tmp_path / "store", Plan(seed=1))
    (stored.path / "history.jsonl").write_text(LOST)
    assert main(["check", str(stored.path)]) == 1
    return stored


def test_links_in_it_are_replaced_and_never_followed(run: Run, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    names = ("verdict.json", "report.html", "junit.xml", ".verdict.json.part", ".report.html.part", "log.jsonl")
    for name in names:
        (outside / name).write_text("precious")
        (run.path / name).unlink(missing_ok=True)
        (run.path / name).symlink_to(outside / name)
    assert main(["check", str(tmp_path / "store" / "latest")]) == 1
    assert main(["show", str(run.path), "--format", "files"]) == 0
    assert [(outside / name).read_text() for name in names] == ["precious"] * len(names)
    assert json.loads((run.path / "verdict.json").read_text())["outcome"] == "violation"


@pytest.mark.parametrize("name", ["history.jsonl", "plan.json", "nodes", "nodes/n1/server.log"])
def test_inputs_are_not_read_through_a_link(
    name: str, run: Run, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (run.path / "nodes" / "n1").mkdir(parents=True)
    (run.path / "nodes" / "n1" / "server.log").write_text("up\n")
    real = tmp_path / "elsewhere"
    (run.path / name).rename(real)
    (run.path / name).symlink_to(real)
    capsys.readouterr()
    assert main(["check", str(run.path)]) == 254
    assert capsys.readouterr().err == (
        f"splitbrain: {run.path / name} is a symbolic link, and no link in a run directory is followed.\n"
    )


def test_a_run_that_cannot_be_written_to_is_still_checked(run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    (run.path / "verdict.json").unlink()
    (run.path / "verdict.json").mkdir()  # a read-only file would not stop root
    capsys.readouterr()
    assert main(["check", str(run.path)]) == 1
    output = capsys.readouterr()
    assert output.out.startswith("VIOLATION")
    assert (
        output.err == f"Not all of the result was stored. {run.path}/verdict.json: cannot be written: Is a directory.\n"
    )


def test_a_run_of_a_system_that_is_not_installed_is_still_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    stored = create_run(tmp_path, Plan(seed=1, system="not-installed-here"))
    (stored.path / "history.jsonl").write_text(LOST)
    assert main(["check", str(stored.path)]) == 1
    assert capsys.readouterr().out.startswith("VIOLATION")


@pytest.mark.parametrize("name", ["log.jsonl", "tried.json"])
def test_the_html_report_shows_nothing_from_behind_a_link(name: str, run: Run, tmp_path: Path) -> None:
    content = json.dumps({"versions": {"password": "precious"}, "sentences": ["precious"]})
    (run.path / name).unlink(missing_ok=True)
    assert main(["show", str(run.path), "--format", "files"]) == 0
    original = run.report_path.read_bytes()
    (tmp_path / "private.json").write_text(content)
    (run.path / name).symlink_to(tmp_path / "private.json")
    assert main(["show", str(run.path), "--format", "files"]) == 0
    assert run.report_path.read_bytes() == original


def test_a_report_does_not_read_logs_through_a_linked_directory(run: Run, tmp_path: Path) -> None:
    run.log("history", clock_ns=0)
    assert main(["show", str(run.path), "--format", "files"]) == 0
    original = run.report_path.read_bytes()
    (tmp_path / "private" / "n1").mkdir(parents=True)
    (tmp_path / "private" / "n1" / "server.log").write_text("1.5 precious\n")
    (run.path / "nodes").symlink_to(tmp_path / "private")
    assert main(["show", str(run.path), "--format", "files"]) == 0
    assert run.report_path.read_bytes() == original


SHORT_RUN = ["run", "--nodes", "3", "--nemesis", "none", "--time-limit", "0.5", "--quiet-period", "0.2", "--seed", "1"]


@pytest.mark.parametrize("name", ["verdict.json", "junit.xml", "report.html"])
def test_a_valid_run_does_not_pass_without_its_reports(name, tmp_path, monkeypatch, capsys):
    write = Run.write

    def write_all_but_one(run, file, content):
        if file == name:
            raise StoreError("No space left on device.")
        return write(run, file, content)

    monkeypatch.setattr(Run, "write", write_all_but_one)
    assert main([*SHORT_RUN, "--store", str(tmp_path)]) == 255
    assert "its reports are missing" in capsys.readouterr().err
    monkeypatch.setattr(Run, "write", write)
    assert main(["check", str(tmp_path / "latest")]) == 0
    assert (tmp_path / "latest" / name).is_file()


def test_a_run_keeps_a_foreign_index_page(tmp_path, capsys):
    (tmp_path / "index.html").write_text("mine")
    assert main([*SHORT_RUN, "--store", str(tmp_path)]) == 0
    assert (tmp_path / "index.html").read_text() == "mine"
    assert "was not written by splitbrain" in capsys.readouterr().err


def test_cleanup_takes_the_id_of_a_run_from_its_directory(tmp_path):
    (tmp_path / "latest").symlink_to("some-id")
    for text in ("some-id", f"{tmp_path}/some-id/", f"{tmp_path}/latest"):
        assert cleanup.build_parser().parse_args(["--run", text]).run == "some-id"


@pytest.mark.parametrize("command", ["show", "check", "replay", "shrink"])
def test_another_format_is_rejected_with_a_command_that_checks_the_history(run: Run, command: str, capsys) -> None:
    run.pack_history()
    run.file("format").unlink()
    assert main([command, str(run.path)]) == 254
    message = capsys.readouterr().err
    assert "of format 1" in message
    assert main(message.partition("as a file: splitbrain")[2].split()) == 1


def test_a_run_of_another_format_does_not_hide_the_rest_of_its_store(run: Run, capsys) -> None:
    store = run.path.parents[1]
    other = Run(store / "family" / "20200101T000000-000000")
    for name in ("plan.json", "verdict.json", "counterexample.json"):
        other.write(name, b'{"unknown": 1}')
    capsys.readouterr()
    assert main(["show", str(store)]) == 0
    first, second = capsys.readouterr().out.splitlines()
    assert "unsupported format 1" in first
    assert "violation" in second
    assert main(["runs", "index", "--store", str(store)]) == 0


def test_a_history_that_no_checker_fits_is_shown_as_inconclusive(tmp_path: Path) -> None:
    file = tmp_path / "history.jsonl"
    file.write_text('{"process":0,"type":"invoke","f":"spin"}\n{"process":0,"type":"ok","f":"spin"}\n')
    result = check_file(file).result
    assert (result.outcome, result.counts.ok) == ("inconclusive", 1)
    assert "--model" in result.reason
