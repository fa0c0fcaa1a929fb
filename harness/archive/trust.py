"""Remembers which commands, images and machines the user has run, so that a stranger's run starts none of its own.

`$XDG_STATE_HOME/splitbrain.trusted/` has an empty file for each, named by a digest of the stored plan's system,
environment, text options and own faults. `base/system_files.py` does the same for Python files.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness.base.system_files import find_state_folder
from splitbrain.harness.plan import Plan


def remember(plan: Plan) -> None:
    """Record that the user runs this plan."""
    if _is_harmless(plan):
        return
    with suppress(OSError):  # the run works without it; `shrink` says what to do
        path = _find_path(plan.masked())
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.touch()


def is_trusted(stored: Plan) -> bool:
    """Whether the plan of a run directory starts only what this user has run on this machine."""
    with suppress(OSError):
        return _is_harmless(stored) or _find_path(stored).exists()
    return False


def _is_harmless(plan: Plan) -> bool:
    """A simulation starts no programs. `resolve` refuses commands there."""
    return plan.on == "sim"


def _find_path(stored: Plan) -> Path:
    texts = {name: value for name, value in stored.options.items() if isinstance(value, str)}
    parts: list[object] = [stored.system, stored.on, texts]
    if own_faults := stored.list_own_faults():
        parts.append(own_faults)
    content = msgspec.json.encode(parts, order="deterministic")
    return find_state_folder() / "splitbrain.trusted" / hashlib.sha256(content).hexdigest()
