"""Checks, without changing anything, whether machines meet the requirements of `machine.sh prepare`."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments.ssh.fleet import Fleet
from splitbrain.harness.environments.ssh.login import SshSettings
from splitbrain.harness.environments.ssh.machines import SshMachine, key_by_name

LOOK_S: Final = 15.0
PROGRAMS: Final = ("python3", "iptables", "iptables-restore", "tar", "setsid", "bash", "pkill", "ping")
"""The programs that `machine.sh` requires, in the same order."""
QUESTIONS: Final = b"""
PATH="$PATH:/usr/sbin:/sbin"
id -u
for program in "$@"; do command -v "$program" >/dev/null || printf '%s ' "$program"; done
echo
cat /opt/splitbrain/run 2>/dev/null || { [ ! -e /opt/splitbrain ] || echo somebody; }
"""


@dataclass(frozen=True)
class MachineStatus:
    """The result of checking one machine.

    Attributes:
        name: As in --machines.
        description: Its state, or the error.
        lacks: What to do before a run can use it; "" if nothing.
    """

    name: str
    description: str
    lacks: str


def inspect_machines(machines: Sequence[SshMachine], access: SshSettings) -> list[MachineStatus]:
    """Check all machines in parallel."""

    async def look() -> list[MachineStatus]:
        with ThreadPoolExecutor(len(machines), thread_name_prefix="ssh-look") as threads:
            fleet = Fleet(key_by_name(machines), access, threads)
            try:
                return list(await asyncio.gather(*(_inspect(fleet, name) for name in fleet.nodes)))
            finally:
                for remote in fleet.remotes.values():
                    remote.close()

    return asyncio.run(look())


async def _inspect(fleet: Fleet, name: str) -> MachineStatus:
    try:
        command = ["sh", "-s", "--", *PROGRAMS]
        answer = await fleet.remotes[name].check(command, timeout_s=LOOK_S, stdin=QUESTIONS)
    except InfrastructureError as error:
        return MachineStatus(name, str(error), "check that `ssh` can log in with the same user and key")
    user, missing, used = [line.strip() for line in [*answer.splitlines(), "", "", ""][:3]]
    if user != "0":
        return MachineStatus(name, "it answers, but not as root", "give --sudo, or log in as root")
    if missing:
        return MachineStatus(name, f"it answers; missing there: {missing}", f"install {missing} there")
    if used:
        return MachineStatus(name, f"it is in use by the run {used}", "splitbrain cleanup --on ssh, if that is over")
    return MachineStatus(name, "it answers as root, and has all programs", "")
