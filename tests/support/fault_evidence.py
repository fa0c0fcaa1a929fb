"""What a test may expect of the faults of a run on real nodes, however slow the machine is."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from splitbrain.formats.reader import read_history
from splitbrain.observations.faults import FaultWindow, fault_windows


def assert_faults_are_proven(result: dict[str, Any]) -> None:
    """Every fault was injected and healed with evidence, and each fault type affected the servers.

    One particular fault may have no effect: a partition may separate two followers that exchange no
    messages, and the time limit may end a fault as soon as it is active.

    Args:
        result: What `run --json` printed.
    """
    windows = fault_windows(read_history(Path(result["run"])).fault_events)
    assert any(fault["proven"] for fault in result["faults"]), result["faults"]
    felt_kinds = {fault["kind"] for fault in result["faults"] if fault["proven"]}
    for window, fault in zip(windows, result["faults"], strict=True):
        assert window.injected_proven and window.healed_proven, fault
        assert fault["proven"] or window.is_unmet, fault
        assert window.kind in felt_kinds or _is_cut_short(window, result), fault


def _is_cut_short(window: FaultWindow, result: dict[str, Any]) -> bool:
    return bool(window.healing_ns / 1e9 >= result["plan"]["time_limit_s"])
