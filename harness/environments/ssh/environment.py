"""Prepares the user's machines, starts the system's programs there, and cleans up after the run.

    options = {"machines": "admin@10.0.0.1,admin@10.0.0.2,admin@10.0.0.3", "sudo": True}
    async with SshEnvironment().cluster(system, ("n1", "n2", "n3"), options, run_id) as cluster:
        await cluster.net.cut([("n1", "n2")])

If a machine cannot be prepared, the others are cleaned, and the run fails with its name and the reason. An idempotent
command is retried after a lost connection. Other commands are not, and their fault remains unverified.

Limitations: one run at a time on a machine; nodes find each other under the addresses by which this machine reaches
them.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final

from splitbrain.base.errors import PlanError, UsageError
from splitbrain.base.undo_log import MANUAL, UndoEntry, UndoLog
from splitbrain.harness.environments.linux.network import IptablesNet
from splitbrain.harness.environments.ssh.fleet import Fleet
from splitbrain.harness.environments.ssh.login import SshSettings
from splitbrain.harness.environments.ssh.machines import SshMachine, parse_machine, read_machines
from splitbrain.harness.environments.supervised import NodeProcesses
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import CLIENTS, Cluster, Option, list_capabilities
from splitbrain.interfaces.system import Deployment

THREADS_PER_MACHINE: Final = 8

OPTIONS: Final = (
    Option("machines", default="", help="ssh: comma-separated [USER@]HOST[:PORT], one for each node", separator=","),
    Option("machines_file", default="", help="ssh: a file with one machine per line"),
    Option("ssh_key", default="", help="ssh: comma-separated private key files to try first", separator=","),
    Option("ssh_config", default="", help="ssh: the client's configuration; empty: ~/.ssh/config"),
    Option(
        "known_hosts",
        default="",
        help="ssh: comma-separated files of host keys; empty: ~/.ssh/known_hosts",
        separator=",",
    ),
    Option("strict_host_keys", default=True, help="ssh: reject a machine whose host key is not known"),
    Option("jump", default="", help="ssh: jump host, as [USER@]HOST[:PORT]"),
    Option("sudo", default=False, help="ssh: run all commands with `sudo -n`"),
)


class SshEnvironment(Environment):
    """Runs servers on the user's machines, over SSH."""

    name = "ssh"
    faults = frozenset({"net", "processes", CLIENTS}) | list_capabilities(IptablesNet, NodeProcesses)
    options = OPTIONS

    def explain_unusable(self, options: Mapping[str, Any]) -> str | None:
        """The problem with the list of machines or the SSH configuration; None if there is none."""
        try:
            machines = list_machines(options)
            settings = build_ssh_settings(options)
            for machine in machines:
                # These properties load the known hosts and the client configuration, and raise if that fails.
                _ = settings.host_keys
                _ = settings.login(machine).address
        except UsageError as error:
            return str(error).removesuffix(".")
        if not machines:
            return "no machines; specify them with --machines or --machines-file"
        return None

    def count_machines(self, options: Mapping[str, Any]) -> int:
        return len(list_machines(options))

    @asynccontextmanager
    async def cluster(
        self, system: Deployment, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AsyncIterator[Cluster]:
        """Prepare, install and start on entry; clean every reachable machine on exit.

        Raises:
            PlanError: There are fewer machines than nodes.
            UsageError: The list of machines or the SSH configuration is invalid.
            InfrastructureError: A machine could not be set up.
        """
        listed = list_machines(options)
        if len(listed) < len(nodes):
            raise PlanError(f"There are {len(listed)} machines for {len(nodes)} nodes; add machines, or lower --nodes.")
        machines = dict(zip(nodes, listed, strict=False))
        settings = build_ssh_settings(options)

        threads = ThreadPoolExecutor(THREADS_PER_MACHINE * len(machines), thread_name_prefix="ssh-environment")
        with threads, UndoLog(run_id, map(str, machines.values())) as undo_log:
            # This has no automatic undo: cleaning a machine would also end a run that has started there since.
            name = f"the servers, files and firewall rules on {', '.join(each.host for each in machines.values())}"
            remedy = "run `splitbrain cleanup --on ssh` with the run's --machines and login options"
            change = undo_log.add(UndoEntry(MANUAL, name, remedy))
            fleet = Fleet(machines, settings, threads)
            try:
                yield await fleet.up(system, options, run_id)
            finally:
                if errors := await asyncio.shield(fleet.down()):
                    change.mark_failed(" ".join(errors))
                else:
                    change.mark_undone()


def list_machines(options: Mapping[str, Any]) -> tuple[SshMachine, ...]:
    """Parse --machines and --machines-file; raises UsageError if either is invalid."""
    machines = tuple(parse_machine(text.strip()) for text in _split_list(options, "machines"))
    if options.get("machines_file"):
        machines += read_machines(Path(options["machines_file"]))
    return machines


def build_ssh_settings(options: Mapping[str, Any]) -> SshSettings:
    """Collect the login options; raises UsageError if the jump host is invalid."""
    jump = parse_machine(options["jump"]) if options.get("jump") else None
    config = Path(options["ssh_config"]).expanduser() if options.get("ssh_config") else None
    return SshSettings(
        keys=tuple(Path(name).expanduser() for name in _split_list(options, "ssh_key")),
        known_hosts=tuple(Path(name).expanduser() for name in _split_list(options, "known_hosts")),
        strict=bool(options.get("strict_host_keys", True)),
        jump=jump,
        sudo=bool(options.get("sudo", False)),
        config=config,
    )


def _split_list(options: Mapping[str, Any], name: str) -> list[str]:
    return [word for word in str(options.get(name, "")).split(",") if word]
