"""Remembers which plans the user has run, and where, so that an untrusted run cannot start other commands.

`$XDG_STATE_HOME/splitbrain.trusted/` has an empty file for each, named by a digest of the working directory and of the
stored plan without its seed. The directory decides what `./server` or `compose.yaml` means, and the whole plan decides
what is done to the target. `base/system_files.py` does the same for Python files.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.base.system_files import find_state_directory
from splitbrain.plan import Plan


def remember(stored: Plan) -> None:
    """Record that the user runs this plan, as read from its run directory, in the working directory."""
    if _is_harmless(stored):
        return
    with suppress(OSError):  # the run works without it; `shrink` explains what to do
        path = _find_path(stored)
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.touch()


def is_trusted(stored: Plan) -> bool:
    """Whether the plan of a run directory is simulated, or this user has run it in the working directory."""
    with suppress(OSError):
        return _is_harmless(stored) or _find_path(stored).exists()
    return False


def _is_harmless(plan: Plan) -> bool:
    """A simulation starts no programs. `resolve` rejects commands there."""
    return plan.on == "sim"


def _find_path(stored: Plan) -> Path:
    parts = [bytes(Path.cwd()), msgspec.structs.replace(stored, seed=0)]
    content = msgspec.json.encode(parts, order="deterministic")
    return find_state_directory() / "splitbrain.trusted" / hashlib.sha256(content).hexdigest()
