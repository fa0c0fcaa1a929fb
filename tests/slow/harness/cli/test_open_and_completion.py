"""`splitbrain show --web`, shell completion, and times with units.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.cli import COMMANDS, main
from tests.support import ROOT


@pytest.fixture
def latest_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Path:
    """A stored run, the latest one, seen from its directory."""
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
    assert main(["show", "--web"]) == 0
    assert capsys.readouterr().out == f"{latest_run / 'report.html'}\n"
    assert opened == [(latest_run / "report.html").as_uri()]
    assert (latest_run / "report.html").is_file()
    monkeypatch.setenv("CI", "true")
    assert main(["show", "--web", str(latest_run)]) == 0
    assert len(opened) == 1


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_a_completion_script_lists_every_command_and_has_valid_syntax(
    shell: str, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    assert main(["--completion", shell]) == 0
    script = capsys.readouterr().out
    assert all(command in script for command in COMMANDS)
    assert "replication" in script
    assert "quorum" in script
    if shutil.which(shell):
        (tmp_path / "script").write_text(script)
        subprocess.run([shell, "-n", str(tmp_path / "script")], check=True, timeout=300)


def test_bash_completes_the_values_of_an_option(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    main(["--completion", "bash"])
    (tmp_path / "script").write_text(capsys.readouterr().out)
    program = (
        'source "$1"; COMP_WORDS=(splitbrain run --replication ""); COMP_CWORD=3;'
        ' $(complete -p splitbrain | sed "s/.*-F \\([^ ]*\\).*/\\1/"); echo "${COMPREPLY[@]}"'
    )
    process = subprocess.run(
        ["bash", "-c", program, "bash", str(tmp_path / "script")], capture_output=True, text=True, timeout=300
    )
    assert process.stdout.split() == ["sync", "async", "quorum"]


def test_check_prints_no_progress_to_a_pipe() -> None:
    """On a terminal there is a line that is wiped in the end; a log of a quick command has none."""
    history = ROOT / "examples" / "histories" / "doubtful-write.jsonl"
    program = "import sys; from splitbrain.harness.cli import main; sys.exit(main(['check', sys.argv[1]]))"
    argv = [sys.executable, "-c", program, str(history)]
    assert subprocess.run(argv, capture_output=True, timeout=300, check=True).stderr == b""
