"""Checks, without changing anything, whether machines meet the requirements of `machine.sh prepare`."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.ssh.fleet import Fleet
from splitbrain.harness.environments.ssh.login import SshSettings
from splitbrain.harness.environments.ssh.machines import SshMachine, key_by_name
from splitbrain.interfaces.diagnosis import Diagnosis

INSPECT_S: Final = 15.0
PROGRAMS: Final = ("python3", "iptables", "iptables-restore", "tar", "setsid", "bash", "pkill", "ping")
"""The programs that `machine.sh` requires, in the same order."""
INSPECT_SCRIPT: Final = b"""
PATH="$PATH:/usr/sbin:/sbin"
id -u
for program in "$@"; do command -v "$program" >/dev/null || printf '%s ' "$program"; done
echo
cat /opt/splitbrain/run 2>/dev/null || { [ ! -e /opt/splitbrain ] || echo somebody; }
"""
"""Prints up to three lines: the user's id, the missing programs, and the run that uses the machine."""


def inspect_machines(machines: Sequence[SshMachine], settings: SshSettings) -> list[Diagnosis]:
    """Check all machines in parallel."""

    async def inspect_all() -> list[Diagnosis]:
        with ThreadPoolExecutor(len(machines), thread_name_prefix="ssh-look") as threads:
            fleet = Fleet(key_by_name(machines), settings, threads)
            try:
                return list(await asyncio.gather(*(_inspect(fleet, name) for name in fleet.nodes)))
            finally:
                fleet.disconnect()

    return asyncio.run(inspect_all())


async def _inspect(fleet: Fleet, name: str) -> Diagnosis:
    try:
        command = ["sh", "-s", "--", *PROGRAMS]
        output = await fleet.remotes[name].check(command, timeout_s=INSPECT_S, stdin=INSPECT_SCRIPT)
    except InfrastructureError as error:
        remedy = "check that `ssh` can log in with the same user and key"
        return Diagnosis("ssh", name, available=False, detail=str(error), remedy=remedy)

    lines = [line.strip() for line in output.splitlines()]
    uid, missing, run_id, *_ = [*lines, "", "", ""]  # lines at the end may be absent
    if uid != "0":
        remedy = "pass --sudo, or log in as root"
        return Diagnosis("ssh", name, available=False, detail="reachable, but not as root", remedy=remedy)
    if missing:
        detail = f"reachable; missing programs: {missing}"
        return Diagnosis("ssh", name, available=False, detail=detail, remedy=f"install {missing} there")
    if run_id:
        detail = f"it is in use by the run {run_id}"
        remedy = "splitbrain cleanup --on ssh, if that run has ended"
        return Diagnosis("ssh", name, available=False, detail=detail, remedy=remedy)
    return Diagnosis("ssh", name, available=True, detail="reachable as root, with all required programs")
