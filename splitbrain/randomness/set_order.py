"""Fixes the iteration order of sets of strings, which otherwise changes with every start of Python.

If a simulated server iterates over a set of peers, the same seed gives different runs in different processes.
PYTHONHASHSEED fixes the order, but Python reads it only at startup. So a program that simulates re-executes itself with
PYTHONHASHSEED=0.
"""

from __future__ import annotations

import os
import signal
import sys
from typing import Final

VARIABLE: Final = "PYTHONHASHSEED"


def fix_hash_seed(*, blocks_interrupts: bool = True) -> None:
    """Re-execute this program with PYTHONHASHSEED=0, unless that is set already.

    Call this first: no cleanup code runs. With `blocks_interrupts`, the program must call `unblock_interrupts`.
    """
    if sys.flags.hash_randomization and not sys.flags.ignore_environment:
        sys.stdout.flush()
        sys.stderr.flush()
        os.environ[VARIABLE] = "0"
        if blocks_interrupts:
            # Block Ctrl-C while the new interpreter starts and cannot handle it. The signal mask survives exec.
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
        os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - this very program


def unblock_interrupts() -> None:
    """Unblock Ctrl-C. One that was pressed since `fix_hash_seed` is delivered now."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
