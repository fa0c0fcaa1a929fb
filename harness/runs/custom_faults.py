"""Custom faults: shell commands that a plan declares:

    [custom_faults.pod-kill]
    inject = "kubectl delete pod db-{number} --wait=false"
    heal = "kubectl wait pod db-{number} --for condition=Ready"

`declare_custom_faults` makes each a `FaultKind` that is found by its name, like any other. The commands are always
those of the run's own plan.

The healing command is written to the undo log before the fault is injected, and removed once it has succeeded and
`verify` fails. So it runs however the run ends, or else in `splitbrain cleanup` or the next run.
"""

from __future__ import annotations

import asyncio
import re
import secrets
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, get_args

import msgspec

from splitbrain.base import clock, commands, output, registry, shutdown
from splitbrain.base.errors import InfrastructureError, PlanError, suggest_name
from splitbrain.base.shell import KILL_SESSION, ShellCommand
from splitbrain.base.undo_log import Change, UndoEntry, fingerprint_variables
from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, NotNow
from splitbrain.harness.faults.schedule.scenarios import SCENARIOS
from splitbrain.harness.faults.targets import ClusterView, validate
from splitbrain.harness.products.placeholders import fill_placeholders, list_port_names, reject_typos
from splitbrain.history.faults import WITHOUT_PROOF
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.system import Deployment
from splitbrain.plan import Plan
from splitbrain.plan.plan import CustomFault
from splitbrain.verdicts.fault_facts import Effect, Verbs

NAME: Final = re.compile(r"[a-z][a-z0-9]*(-[a-z0-9]+)*")
POLL_S: Final = 0.02
VERIFY_POLL_S: Final = 0.2
TIMEOUT_S_MAX: Final = 3600.0
CANNOT_RUN: Final = (126, 127)
"""The exit statuses of a shell that cannot find or start a program."""
CANCELLED_INJECT_S: Final = 1.5
"""How long `inject` may continue after the run was cancelled."""
LATE_EFFECT_S: Final = 10.0
"""How long after its deadline a killed `inject` may take effect. Its work may continue elsewhere, as with `ssh`."""
LATE_WAIT_S_MAX: Final = 30.0
THIS_PROCESS: Final = secrets.token_hex(8)
"""Unlike a process id, this differs between two containers."""
TARGET_VARIABLES: Final = ("KUBECONFIG", "DOCKER_HOST", "DOCKER_CONTEXT", "COMPOSE_PROJECT_NAME", "AWS_PROFILE")
"""Variables that choose the system on which common tools act, although no command names them."""
SPARES_SERVERS: Final = ("partitions", "degrades", "pauses", "shifts clocks", "disturbs clients")
"""The effects under which no server may exit. Any other command may kill one, which is then not the server's fault."""
VERBS: Final = {
    "partitions": Verbs(start=("is isolated", "are isolated"), end=("is connected again", "are connected again")),
    "restarts": Verbs(start=("is restarted", "are restarted"), end=("is back", "are back")),
}


# ── declaring ────────────────────────────────────────────────────────────────────────────────────────────────────────


def declare_custom_faults(plan: Plan) -> None:
    """Let this process find the fault types that a plan declares. Nothing is run.

    Raises:
        PlanError: A name is malformed or taken, or an effect is unknown.
    """
    for name, custom in plan.list_custom_faults().items():
        if not NAME.fullmatch(name) or name == "none":
            raise PlanError(f"custom_faults: {name!r} cannot be the name of a fault. Write it like pod-kill.")
        if name in registry.names("faults") or name in SCENARIOS:
            raise PlanError(f"custom_faults: there is a fault {name!r} already. Choose another name.")
        registry.declare("faults", name, _build_kind(name, custom))


def _build_kind(name: str, custom: CustomFault) -> FaultKind:
    effects: tuple[Effect, ...] = get_args(Effect)
    effect = next((effect for effect in effects if effect == custom.effect), None)
    if effect is None:
        raise PlanError(
            f"custom_faults.{name}: there is no effect {custom.effect!r}.{suggest_name(custom.effect, effects)}"
        )
    return FaultKind(
        summary=custom.summary or "a custom command from the plan",
        needs=frozenset(),
        make=CommandFault,
        holds=effect in ("kills", "pauses"),
        slot=f"own {name}",
        target=custom.target,
        is_custom=True,
        records_changes=True,
        timeout_s=custom.timeout_s,
        effect=effect,
        damage="none" if effect in SPARES_SERVERS else "while recovering",
        verbs=VERBS.get(effect),
    )


def check_custom_faults(plan: Plan, system: Deployment) -> None:
    """Raise `PlanError` if one of the faults that a plan declares cannot work."""
    for name, custom in plan.list_custom_faults().items():
        if environment_traits(plan.on).is_simulated:
            raise PlanError(f"The fault {name} runs commands, so it cannot run in the simulation: choose another --on.")
        if not 0 < custom.timeout_s <= TIMEOUT_S_MAX:
            raise PlanError(f"custom_faults.{name}.timeout_s must be above 0 and at most {TIMEOUT_S_MAX:g}.")
        if not custom.inject.strip() or not custom.heal.strip():
            raise PlanError(
                f'custom_faults.{name} needs `inject` and `heal`. If there is nothing to undo: heal = "true".'
            )
        if custom.target:
            validate(custom.target, plan.node_names())
        for field, command in custom.list_commands().items():
            reject_typos(f"custom_faults.{name}.{field}", command)
            for port in list_port_names(command):
                if port not in system.ports:
                    raise PlanError(f"custom_faults.{name}.{field}: {plan.system} has no port {port!r}.")


# ── injecting and healing ────────────────────────────────────────────────────────────────────────────────────────────


class CommandFault:
    """Runs the commands of one fault on this machine, for each of its nodes. It implements `ChoosesTargets`."""

    def __init__(self, context: FaultContext) -> None:
        assert context.cluster.members is not None
        self.view = ClusterView()
        self._context = context
        self._members = context.cluster.members
        self._custom = context.plan.list_custom_faults()[context.kind]
        self._changes: list[Change] = []

    def choose_targets(self) -> Nodes:
        """Return the target nodes; none if the command is the same for all, and the plan specifies no target."""
        context = self._context
        nodes = context.cluster.nodes
        names_no_node = len(nodes) > 1 and len(self._fill(self._custom.inject, nodes)) == 1
        if names_no_node and not self._custom.target:
            return ()
        target = "one" if context.target == "random" else context.target  # the cluster may not survive more
        targets = replace(context, target=target).choose_nodes(self.view)
        if not targets:
            raise NotNow(f"the cluster has no {target}")
        free = tuple(node for node in targets if node not in self.view.taken | self.view.held)
        if not free:
            raise NotNow(f"another fault holds {' '.join(targets)}")
        return free

    async def inject(self, nodes: Nodes) -> Evidence:
        custom = self._custom
        deadline_s = asyncio.get_running_loop().time() + custom.timeout_s
        if failure := await self._record_and_inject(nodes, deadline_s):
            return Evidence(f"`inject` {failure}", proven=False)
        if not custom.verify:
            text = "`inject` succeeded; the plan has no `verify`"
            return Evidence(text, proven=True, figures={WITHOUT_PROOF: True})
        if failure := await _await_verification(
            self._fill(custom.verify, nodes), deadline_s, lambda status: status == 0
        ):
            return Evidence(f"`inject` succeeded, but after {custom.timeout_s:g} s `verify` {failure}", proven=False)
        return Evidence("`inject` and `verify` succeeded", proven=True)

    async def heal(self, nodes: Nodes) -> Evidence:
        """Raises `UndoError` if that fails, so that the fault stays active and is healed again.

        The commands run on threads, so cancelling the run does not interrupt them.
        """
        await asyncio.gather(*(asyncio.to_thread(change.undo) for change in self._changes))
        if not self._custom.verify:
            return Evidence("`heal` succeeded", proven=True)
        return Evidence("`heal` succeeded, and `verify` no longer does", proven=True)

    def _fill(self, command: str, nodes: Nodes) -> list[str]:
        """Return the command for each of these nodes, without repetitions. Without nodes, return that of the first."""
        members = self._members
        chosen = [members[node] for node in nodes] or members.nodes[:1]
        return list(dict.fromkeys(fill_placeholders(command, node, members.nodes) for node in chosen))

    async def _record_and_inject(self, nodes: Nodes, deadline_s: float) -> str:
        """Run `inject`, and return as `_run_all` does. Until it ends, the undo log has a second, delayed `heal`."""
        undo_log = self._context.cluster.undo_log
        assert undo_log is not None
        entries = list(self._build_entries(nodes))
        delay = {"not_before": str(clock.utc_now().timestamp() + self._custom.timeout_s + LATE_EFFECT_S)}
        name = f"{self._context.kind} (its interrupted `inject`)"
        delayed = [
            undo_log.add(msgspec.structs.replace(each, name=name, details=each.details | delay)) for each in entries
        ]
        self._changes = [undo_log.add(entry) for entry in entries]
        injecting = asyncio.create_task(_run_all(self._fill(self._custom.inject, nodes), deadline_s))
        try:
            return await asyncio.shield(injecting)
        finally:
            await asyncio.wait([injecting], timeout=CANCELLED_INJECT_S)
            if injecting.done() and asyncio.get_running_loop().time() < deadline_s:
                for change in delayed:
                    change.mark_undone()
            else:
                injecting.cancel()
                await asyncio.wait([injecting])

    def _build_entries(self, nodes: Nodes) -> Iterator[UndoEntry]:
        """Yield one entry for each distinct healing command, with the `verify` commands of the nodes that it heals."""
        custom = self._custom
        directory = str(Path.cwd())
        variables = fingerprint_variables(f"{custom.heal}\n{custom.verify}", TARGET_VARIABLES)
        details = {"directory": directory, "timeout_s": str(custom.timeout_s), "process": THIS_PROCESS}
        for heal in self._fill(custom.heal, nodes):
            healed = [node for node in nodes if self._fill(custom.heal, [node]) == [heal]]
            verify_commands = self._fill(custom.verify, healed) if custom.verify else []
            texts = {"heal": heal} | {f"verify {number}": command for number, command in enumerate(verify_commands)}
            is_list = any(separator in heal for separator in (";", "\n", "||"))  # `&&` would guard only its first part
            remedy = f"cd {shlex.quote(directory)} && " + (f"({heal}\n)" if is_list else heal)
            yield UndoEntry("fault", self._context.kind, remedy, details, texts, variables)


def heal_fault(entry: UndoEntry) -> bool:
    """The undo log's undo function for a fault: run its `heal`, and wait until its `verify` fails.

    Raises:
        InfrastructureError: The fault may still be in effect.
    """
    is_second_heal = "not_before" in entry.details
    if is_second_heal:
        _wait_for_late_effect(float(entry.details["not_before"]))
    is_same_process = entry.details["process"] == THIS_PROCESS
    # In the run itself, a `verify` that cannot start is an error in the plan, which its report names. Elsewhere, it
    # shows that a tool is missing, which `heal` may need too.
    in_effect = (0,) if is_same_process else (0, *CANNOT_RUN)
    heal, *verify_commands = entry.commands.values()
    # Only the run itself knows the secrets that the commands may print.
    shell = partial(ShellCommand, directory=entry.details["directory"], quotes_output=is_same_process)
    timeout_s = float(entry.details["timeout_s"])

    async def run_commands() -> None:
        deadline_s = asyncio.get_running_loop().time() + timeout_s
        status, description = await _run(shell(heal), deadline_s, dies_with_us=False)
        if status != 0:
            raise InfrastructureError(f"`heal` {description}.")
        if failure := await _await_verification(
            verify_commands, deadline_s, lambda status: status not in in_effect, shell
        ):
            raise InfrastructureError(f"`heal` succeeded, but after {timeout_s:g} s `verify` {failure}.")

    asyncio.run(run_commands())
    return not is_second_heal


def _wait_for_late_effect(until_unix_s: float) -> None:
    seconds = min(until_unix_s - clock.utc_now().timestamp(), LATE_WAIT_S_MAX)
    reason = f"`inject` was killed, and may still take effect in the next {seconds:.0f} s."
    if seconds > shutdown.get_time_left_s() / 2:
        raise InfrastructureError(reason)
    if seconds > 0:
        output.warn(f"{reason} `heal` runs again then.")
        clock.sleep_s(seconds)


async def _run_all(texts: list[str], deadline_s: float) -> str:
    """Run commands concurrently, and report how the first one failed; "" if all succeeded."""
    results = await asyncio.gather(*(_run(ShellCommand(text), deadline_s, dies_with_us=True) for text in texts))
    return next((description for status, description in results if status != 0), "")


async def _await_verification(
    texts: list[str],
    deadline_s: float,
    is_expected: Callable[[int], bool],
    shell: Callable[[str], ShellCommand] = ShellCommand,
) -> str:
    """Repeat each command until its exit status is the expected one. Return how one ended instead; "" if none did."""
    loop = asyncio.get_running_loop()

    async def repeat(text: str) -> str:
        last_description = ""
        while True:
            status, description = await _run(shell(text), deadline_s, dies_with_us=True)
            if status is None:
                return last_description or description
            if is_expected(status):
                return ""
            if status in CANNOT_RUN or loop.time() + VERIFY_POLL_S >= deadline_s:
                return description
            last_description = description
            await asyncio.sleep(VERIFY_POLL_S)

    failures = await asyncio.gather(*map(repeat, texts))
    return next(filter(None, failures), "")


async def _run(command: ShellCommand, deadline_s: float, *, dies_with_us: bool) -> tuple[int | None, str]:
    """Return a command's exit status, or None if it was killed at the deadline, and a clause about its end.

    Args:
        dies_with_us: Whether it is killed if this process is. An injection must not finish after `cleanup` has run.
    """
    loop = asyncio.get_running_loop()
    with command, ExitStack() as stack:
        if dies_with_us:
            watchdog = commands.start_watchdog(KILL_SESSION, str(command.process.pid))
            stack.callback(commands.cancel_watchdog, watchdog)
        while command.process.poll() is None and loop.time() < deadline_s:  # noqa: ASYNC110 - a process cannot be awaited
            await asyncio.sleep(POLL_S)
        return command.process.returncode, command.describe()
