"""`splitbrain open`, shell completion, and times with units."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.cli import COMMANDS, main
from splitbrain.harness.cli.browse import has_browser
from splitbrain.harness.interfaces import arguments

ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture
def latest_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Path:
    """A stored run, the latest one, seen from its folder."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SPLITBRAIN_STORE", raising=False)
    assert main(["run", "--time-limit", "500ms", "--quiet-period", "0", "--seed", "1", "--json"]) in (0, 2)
    capsys.readouterr()
    return (tmp_path / "store" / "latest").resolve()


def test_open_prints_the_path_and_starts_a_browser_except_in_ci(
    latest_run: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    opened: list[str] = []
    monkeypatch.setattr("webbrowser.open", opened.append)
    for name in ("CI", "BROWSER", "DISPLAY", "WAYLAND_DISPLAY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("BROWSER", "any")
    (latest_run / "report.html").unlink()
    assert main(["open"]) == 0
    assert capsys.readouterr().out == f"{latest_run / 'report.html'}\n"
    assert opened == [(latest_run / "report.html").as_uri()] and (latest_run / "report.html").is_file()
    monkeypatch.setenv("CI", "true")
    assert main(["open", str(latest_run)]) == 0
    assert len(opened) == 1


@pytest.mark.parametrize(
    ("environment", "platform", "expected"),
    [
        ({}, "linux", False),
        ({"DISPLAY": ":0"}, "linux", True),
        ({"WAYLAND_DISPLAY": "wayland-0"}, "linux", True),
        ({}, "darwin", True),
        ({"DISPLAY": ":0", "CI": "true"}, "linux", False),
        ({"BROWSER": "firefox", "CI": "1"}, "darwin", False),
        ({"BROWSER": "firefox", "CI": "false"}, "linux", True),
    ],
)
def test_no_browser_is_started_in_ci_or_where_there_is_no_desktop(
    environment: dict[str, str], platform: str, expected: bool
) -> None:
    assert has_browser(environment, platform) is expected


def test_open_without_a_run_says_what_to_do(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SPLITBRAIN_STORE", raising=False)
    with pytest.raises(UsageError, match="There is no run in store yet"):
        from splitbrain.harness.cli import browse

        browse.main([])


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_a_completion_script_lists_every_command_and_has_valid_syntax(
    shell: str, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    assert main(["completion", shell]) == 0
    script = capsys.readouterr().out
    assert all(command in script for command in COMMANDS)
    assert "replication" in script and "quorum" in script
    if shutil.which(shell):
        (tmp_path / "script").write_text(script)
        subprocess.run([shell, "-n", str(tmp_path / "script")], check=True, timeout=300)


def test_bash_completes_the_values_of_an_option(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    main(["completion", "bash"])
    (tmp_path / "script").write_text(capsys.readouterr().out)
    program = (
        'source "$1"; COMP_WORDS=(splitbrain run --replication ""); COMP_CWORD=3;'
        ' $(complete -p splitbrain | sed "s/.*-F \\([^ ]*\\).*/\\1/"); echo "${COMPREPLY[@]}"'
    )
    process = subprocess.run(
        ["bash", "-c", program, "bash", str(tmp_path / "script")], capture_output=True, text=True, timeout=300
    )
    assert process.stdout.split() == ["sync", "async", "quorum"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [("30", 30.0), ("0.5", 0.5), ("500ms", 0.5), ("30s", 30.0), ("5m", 300.0), ("2min", 120.0), ("1h30m", 5400.0)],
)
def test_a_time_may_have_a_unit(text: str, expected: float) -> None:
    assert arguments.seconds(text) == pytest.approx(expected)


def test_a_part_of_a_time_may_be_zero() -> None:
    assert arguments.seconds("1h0m30s") == 3630


@pytest.mark.parametrize("text", ["", "0m0s", "5x", "m", "5 m", "-3s", "0", "0s", "1m30", "1e999", "nan", "5m!"])
def test_an_invalid_duration_is_refused_with_an_example(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", f"--time-limit={text}"]) == 254
    complaint = capsys.readouterr().err
    assert "--time-limit" in complaint and "5m" in complaint and complaint.count("\n") == 1


def test_options_in_milliseconds_take_units_too(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "--heartbeat-ms", "1s", "--wait-ms", "40", "--dry"]) == 0
    plan = capsys.readouterr().out
    assert '"heartbeat_ms": 1000' in plan and '"wait_ms": 40' in plan


def test_check_prints_no_progress_to_a_pipe() -> None:
    """On a terminal there is a line that is wiped in the end; a log of a quick command has none."""
    history = ROOT / "examples" / "histories" / "doubtful-write.jsonl"
    program = "import sys; from splitbrain.harness.cli import main; sys.exit(main(['check', sys.argv[1]]))"
    argv = [sys.executable, "-c", program, str(history)]
    assert subprocess.run(argv, capture_output=True, timeout=300, check=True).stderr == b""
