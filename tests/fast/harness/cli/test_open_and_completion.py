"""`splitbrain show --web`, shell completion, and times with units."""

from __future__ import annotations

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.cli.show import has_browser
from splitbrain.interfaces import arguments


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


@pytest.mark.parametrize(
    ("text", "expected"),
    [("30", 30.0), ("0.5", 0.5), ("500ms", 0.5), ("30s", 30.0), ("5m", 300.0), ("2min", 120.0), ("1h30m", 5400.0)],
)
def test_a_time_may_have_a_unit(text: str, expected: float) -> None:
    assert arguments.seconds(text) == pytest.approx(expected)


def test_a_part_of_a_time_may_be_zero() -> None:
    assert arguments.seconds("1h0m30s") == 3630


@pytest.mark.parametrize("text", ["", "0m0s", "5x", "m", "5 m", "-3s", "0", "0s", "1m30", "1e999", "nan", "5m!"])
def test_an_invalid_duration_is_rejected_with_an_example(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", f"--time-limit={text}"]) == 254
    complaint = capsys.readouterr().err
    assert "--time-limit" in complaint
    assert "5m" in complaint
    assert complaint.count("\n") == 1


def test_options_in_milliseconds_take_units_too(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "--heartbeat-ms", "1s", "--wait-ms", "40", "--dry-run"]) == 0
    plan = capsys.readouterr().out
    assert '"heartbeat_ms": 1000' in plan
    assert '"wait_ms": 40' in plan
