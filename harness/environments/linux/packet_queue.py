"""Checks whether the kernel can queue packets, which `node_image/link_queue.py` needs."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from functools import cache
from typing import Final

from splitbrain.harness.environments.linux import node_image
from splitbrain.harness.environments.linux.host import MINIMAL_ENVIRONMENT

NEED_QUEUE: Final = ("shapes", "clogs")
"""The capabilities that need the packet queue."""
QUEUE_TRIAL: Final = "import sys; sys.path.insert(0, sys.argv[1]); import link_queue; link_queue.bind(7)"
"""Tries to bind a packet queue. Runs in a temporary network namespace."""
NO_QUEUE: Final = "does not queue packets; load its module nfnetlink_queue"


@cache
def why_no_queue() -> str | None:
    """Why this machine's kernel cannot queue packets; None if it can, or if testing it would need root."""
    if os.geteuid() != 0 or shutil.which("unshare") is None:
        return None
    command = ["unshare", "--net", sys.executable, "-I", "-S", "-c", QUEUE_TRIAL, str(node_image.DIRECTORY)]
    result = subprocess.run(command, capture_output=True, timeout=20, env=MINIMAL_ENVIRONMENT, check=False)  # noqa: S603 (no shell)
    return None if result.returncode == 0 else f"this kernel {NO_QUEUE}"
