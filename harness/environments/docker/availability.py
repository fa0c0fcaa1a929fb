"""Determines which faults the `docker` environment can inject on this machine with the given options.

    find_unsupported_faults({"disk": "image"})[POWER_OFF]   "each node needs its own disk; use --disk loop"

Each reason has the form "problem; remedy". `splitbrain run` uses it to reject a plan, and `splitbrain doctor` prints
it. The checks look at the current user, the available devices, and the engine's architecture and kernel.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final

from splitbrain.harness.environments.clock_methods import CLOCK_METHOD, X86_64, find_unsupported_clocks
from splitbrain.harness.environments.docker.engine import find_machine, why_no_host_access
from splitbrain.harness.environments.docker.trials import command_fails_on_engine
from splitbrain.harness.environments.linux import node_image
from splitbrain.harness.environments.linux.packet_queue import NEED_QUEUE, NO_QUEUE, QUEUE_TRIAL, why_no_queue
from splitbrain.harness.environments.linux.volume import why_no_loop_device
from splitbrain.interfaces.conditions import CLOCK_FAULTS, Condition
from splitbrain.interfaces.protocols import POWER_OFF, Option
from splitbrain.interfaces.system import Deployment

OPTIONS: Final = (
    Option("control", default="ssh", help="docker: how commands reach the nodes", choices=("ssh", "exec")),
    Option(
        "disk",
        default="image",
        help="docker: where nodes keep their data; loop: on a loop device, for disk faults",
        choices=("image", "loop"),
    ),
    Option(
        "clocks",
        default="wall",
        help="docker: which clocks are affected by clock faults",
        choices=("wall", "all"),
        applies=CLOCK_FAULTS,
    ),
    CLOCK_METHOD,
    Option(
        "port",
        default="",
        help="docker: name of the port that the port fault blocks; empty: peer if it exists, else client",
        applies=Condition("--nemesis port", lambda run: "port" in run.plan.nemesis),
    ),
    Option("image", default="", help="docker: an image's name, `official` or `recipe`", metavar="IMAGE"),
    Option(
        "upgrade_image",
        default="",
        help="docker: the image that replaces node after node during the run",
        metavar="IMAGE",
    ),
    Option("capture", default=False, help="docker: write each node's packets to nodes/<node>/packets.pcap"),
)
"""The environment's options."""
NEED_LOOP_DISKS: Final = (POWER_OFF, "disk full", "disk read-only", "disk slow", "disk hung")


def find_unsupported_faults(options: Mapping[str, Any], system: Deployment | None = None) -> dict[str, str]:
    """Implement `Environment.find_unavailable`; with a `system`, also for faults that cannot affect that system."""
    reasons = {"freezes": "the engine stops processes, not a whole machine; use pause"}
    if reason := why_no_loop_disks(options):
        reasons |= dict.fromkeys(NEED_LOOP_DISKS, reason)
    reasons |= find_unsupported_clocks(options, find_architecture(), system)
    if reason := _why_no_queue_on_engine():
        reasons |= dict.fromkeys(NEED_QUEUE, reason)
    if "disk slow" not in reasons and not _can_throttle_disks():
        reasons["disk slow"] = "this kernel has no control group that throttles disks; boot one with blkio or io"
    return reasons


def find_architecture() -> str:
    """The engine's CPU architecture. Without an engine nothing runs, so no fault is rejected because of it."""
    machine = find_machine()
    return X86_64 if machine is None else machine.architecture


def why_no_loop_disks(options: Mapping[str, Any]) -> str | None:
    """Why loop disks are unavailable; None if they work."""
    if reason := why_no_host_access():
        return reason
    if shutil.which("nsenter") is None:
        return "nsenter is not on this machine; install util-linux"
    if reason := why_no_loop_device():
        return reason
    if options.get("disk") != "loop":
        return "each node needs its own disk; use --disk loop"
    return None


def _why_no_queue_on_engine() -> str | None:
    if find_machine() is None or why_no_host_access() is None:
        return why_no_queue()  # much faster than a container
    return _try_queue_in_container()


@cache
def _try_queue_in_container() -> str | None:
    trial = [*node_image.PYTHON, "-c", QUEUE_TRIAL, str(Path(node_image.ENTRYPOINT).parent)]
    return f"the engine's kernel {NO_QUEUE}" if command_fails_on_engine(trial) else None


def _can_throttle_disks() -> bool:
    return any(Path("/sys/fs/cgroup", name).exists() for name in ("blkio", "cgroup.controllers"))
