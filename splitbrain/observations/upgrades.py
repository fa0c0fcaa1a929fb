"""The events of a rolling upgrade, which say when each node ran which version.

The process `NEMESIS` records each step as an `info` with the `f` "upgrade":

    {"node": "n2", "step": "before", "version": "3.6.17"}       for every node, when the history begins
    {"node": "n2", "step": "stopping"}
    {"node": "n2", "step": "started", "version": "3.7.4"}       the intended version
    {"node": "n2", "step": "confirmed", "version": "3.7.4"}     the node reports the new version
    {"node": "n2", "step": "refuted", "version": "3.6.17"}      it reports another version

Servers that report no version are called "old" and "new", or by their images. Malformed events are ignored.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Literal

from splitbrain.history.op import NEMESIS, Op

UPGRADE: Final = "upgrade"
UPGRADE_OVER: Final = "upgrade-over"
"""The `f` of the announcement that the main phase need not wait for the upgrade any longer. It is not recorded."""
OLD: Final = "old"
NEW: Final = "new"
Step = Literal["before", "stopping", "started", "confirmed", "refuted"]


@dataclass(kw_only=True)
class NodeUpgrade:
    """How far the upgrade of one node got. Times count from the beginning of the history.

    Attributes:
        old, new: The versions; `new` is "" until it is started.
        stopping_ns, started_ns: When the old version was told to stop, and when the new one was started; else None.
        answered_ns: When the new version first responded; else None.
        step: The last step.
    """

    node: str
    old: str = ""
    new: str = ""
    stopping_ns: int | None = None
    started_ns: int | None = None
    answered_ns: int | None = None
    step: str = "before"


def make_upgrade_event(node: str, step: Step, version: str = "") -> Op:
    """Build the event for one step of one node."""
    value = {"node": node, "step": step}
    if version:
        value["version"] = version
    return Op(process=NEMESIS, type="info", f=UPGRADE, value=value)


def find_upgrades(events: Iterable[Op]) -> dict[str, NodeUpgrade]:
    """Find out how far the upgrade of each node got. The result is empty for a run without an upgrade."""
    upgrades: dict[str, NodeUpgrade] = {}
    for op in events:
        if op.process != NEMESIS or op.f != UPGRADE or not isinstance(op.value, dict):
            continue
        node = op.value.get("node")
        if not isinstance(node, str):
            continue
        upgrade = upgrades.setdefault(node, NodeUpgrade(node=node))
        upgrade.step = str(op.value.get("step"))
        version = str(op.value.get("version", ""))
        if upgrade.step == "before":
            upgrade.old = version
        elif upgrade.step == "stopping":
            upgrade.stopping_ns = op.time
        else:
            upgrade.new = version
        if upgrade.step == "started":
            upgrade.started_ns = op.time
        elif upgrade.step in ("confirmed", "refuted"):
            upgrade.answered_ns = op.time
    return upgrades
