"""Custom faults: shell commands that a plan declares:

    [custom_faults.pod-kill]
    inject = "kubectl delete pod db-{number} --wait=false"
    heal = "kubectl wait pod db-{number} --for condition=Ready"

`declare_custom_faults` makes each a `FaultKind` that is found by its name, like any other. The commands are always
those of the run's own plan.

The healing command is written to the undo log before the fault is injected, and removed once it has succeeded and
`verify` fails. So it runs however the run ends, or else in `splitbrain cleanup` or the next run.

With `on = "node"`, the commands run in the target's container. They may end its main process, so healing first starts
the server again. Our own containers end with the run, and need no undo log.
"""

from __future__ import annotations

import asyncio
import re
import secrets
import shlex
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, get_args

import msgspec

from splitbrain.base import clock, output, redaction, registry, shutdown
from splitbrain.base.errors import InfrastructureError, PlanError, suggest_name
from splitbrain.base.shell import CANNOT_RUN_STATUSES
from splitbrain.base.undo_log import Change, UndoEntry, fingerprint_variables
from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, NotNow
from splitbrain.harness.faults.schedule.scenarios import SCENARIOS
from splitbrain.harness.faults.targets import ClusterView, describe_missing, validate
from splitbrain.harness.planning.test import Test
from splitbrain.harness.products.custom_server import NO_LEADER, CustomServer
from splitbrain.harness.products.fault_commands import (
    STEADY_S,
    FaultCommand,
    await_verification,
    build_command,
    is_running,
    shuffle_followers,
    start_if_exited,
)
from splitbrain.harness.products.placeholders import list_port_names, list_roles, reject_role_typos, without_roles
from splitbrain.observations.circumstances import FOLLOWER, LEADER
from splitbrain.observations.faults import WITHOUT_PROOF
from splitbrain.plan import Plan
from splitbrain.plan.plan import COMMAND_TABLES, CustomFault, FaultCommands
from splitbrain.verdicts.fault_facts import Effect, Verbs

NAME: Final = re.compile(r"[a-z][a-z0-9]*(-[a-z0-9]+)*")
TIMEOUT_S_MAX: Final = 3600.0
EXIT_S: Final = 0.5
"""How long a container may take to exit after a command has killed its main process."""
CANCELLED_INJECT_S: Final = 1.5
"""How long `inject` may continue after the run was cancelled."""
LATE_EFFECT_S: Final = 10.0
"""How long after its deadline a killed `inject` may take effect. Its work may continue elsewhere, as with `ssh`."""
LATE_WAIT_S_MAX: Final = 30.0
THIS_PROCESS: Final = secrets.token_hex(8)
"""Unlike a process id, this differs between two containers."""
TARGET_VARIABLES: Final = ("KUBECONFIG", "DOCKER_HOST", "DOCKER_CONTEXT", "COMPOSE_PROJECT_NAME", "AWS_PROFILE")
"""Variables that choose the system on which common tools act, although no command names them."""
SPARES_SERVERS: Final = ("partitions", "degrades", "pauses", "shifts clocks", "fails over", "disturbs clients")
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


def check_fault_commands(test: Test) -> None:
    """Raise `PlanError` if one of the faults for which a plan has commands cannot work."""
    plan = test.plan
    for name, table in plan.list_command_tables().items():
        if test.environment.is_simulated:
            raise PlanError(f"The fault {name} runs commands, so it cannot run in the simulation: choose another --on.")
        _check_table(name if name in COMMAND_TABLES else f"custom_faults.{name}", table, test)
    for name, custom in plan.list_custom_faults().items():
        is_lasting = custom.effect in SPARES_SERVERS and custom.effect != "fails over"  # no restart would heal it
        if (custom.on == "host" or is_lasting) and not custom.heal.strip():
            raise PlanError(
                f"""custom_faults.{name} needs the command 'heal'. If there is nothing to undo: heal = "true"."""
            )
        if custom.target:
            validate(custom.target, plan.all_node_names())
    if plan.switchover and not plan.switchover.verify and not _reports_leader(test):
        raise PlanError("A switchover needs evidence: set the option leader_command, or switchover.verify.")
    if plan.membership and plan.membership.wipe and test.environment.attaches:
        raise PlanError(f"membership.wipe: splitbrain does not delete the data of your servers (--on {plan.on}).")
    if plan.membership and plan.membership.wipe and test.system.may_hold_old_data:
        raise PlanError("membership.wipe empties the directory {data}: pass it to the server.")


def _check_table(path: str, table: FaultCommands, test: Test) -> None:
    if not 0 < table.timeout_s <= TIMEOUT_S_MAX:
        raise PlanError(f"{path}.timeout_s must be above 0 and at most {TIMEOUT_S_MAX:g}.")
    if table.on == "node" and not test.environment.has_containers:
        raise PlanError(f'{path}: --on {test.plan.on} has no containers to run commands in. Set {path}.on = "host".')
    required = {field.name for field in msgspec.structs.fields(table) if field.required}
    for field, command in table.list_commands().items():
        if field in required and not command.strip():
            raise PlanError(f"{path}.{field} is empty.")
        reject_role_typos(f"{path}.{field}", command)
        for port in list_port_names(without_roles(command)):
            if port not in test.system.ports:
                raise PlanError(f"{path}.{field}: {test.plan.system} has no port {port!r}.")


def _reports_leader(test: Test) -> bool:
    if leader_command := test.plan.options.get("leader_command"):
        return leader_command != NO_LEADER
    return test.clients.queries_roles or not isinstance(test.system, CustomServer)


# ── injecting and healing ────────────────────────────────────────────────────────────────────────────────────────────


class CommandFault:
    """Runs the commands of one fault for each of its nodes. It implements `ChoosesTargets`."""

    def __init__(self, context: FaultContext) -> None:
        self.view = ClusterView()
        self._context = context
        self._cluster = context.cluster
        self._custom = context.plan.list_custom_faults()[context.kind]
        self._changes: list[Change] = []
        self._roles: dict[str, str | None] = {}  # as of the injection, so that `heal` acts on the same nodes

    def choose_targets(self) -> Nodes:
        """Return the target nodes; none if the command is the same for all, and the plan specifies no target."""
        context = self._context
        nodes = context.cluster.nodes
        self._choose_roles()
        names_no_node = len(nodes) > 1 and len(self._fill(self._custom.inject, nodes)) == 1
        if names_no_node and not self._custom.target:
            return ()
        target = "one" if context.target == "random" else context.target  # the cluster may not survive more
        targets = replace(context, target=target).choose_nodes(self.view)
        if not targets:
            raise NotNow(describe_missing(target, self.view))
        free = tuple(node for node in targets if node not in self.view.taken | self.view.held)
        if not free:
            raise NotNow(f"another fault holds {' '.join(targets)}")
        return free

    async def inject(self, nodes: Nodes) -> Evidence:
        custom = self._custom
        for node in self._list_entered(nodes):
            if not await is_running(self._cluster, node):
                raise NotNow(f"{node} is not running")
        began_s = asyncio.get_running_loop().time()
        deadline_s = began_s + custom.timeout_s
        failure = await self._record_and_inject(nodes, deadline_s)
        exited = Evidence(f"`inject` ended the server of {' '.join(nodes)}", proven=True)
        if await self._have_exited(nodes, began_s):  # `inject` may have died with them, and `verify` cannot run
            return exited
        if failure:
            return Evidence(f"`inject` {failure}", proven=False)
        if not custom.verify:
            text = "`inject` succeeded; the plan has no `verify`"
            return Evidence(text, proven=True, figures={WITHOUT_PROOF: True})
        if failure := await await_verification(
            self._fill(custom.verify, nodes), deadline_s, lambda status: status == 0
        ):
            if await self._have_exited(nodes, began_s):  # a graceful shutdown takes a while
                return exited
            return Evidence(f"`inject` succeeded, but after {custom.timeout_s:g} s `verify` {failure}", proven=False)
        return Evidence("`inject` and `verify` succeeded", proven=True)

    async def heal(self, nodes: Nodes) -> Evidence:
        """Start the servers that have exited, and run `heal`.

        The undo log's commands run on threads, so cancelling the run does not interrupt them.

        Raises:
            InfrastructureError: That failed, so the fault stays active and is healed again.
        """
        custom = self._custom
        entered = self._list_entered(nodes)
        if held := self.view.held.intersection(entered):
            raise NotNow(f"another fault holds {' '.join(sorted(held))}")
        restarted = [node for node in entered if await start_if_exited(self._cluster, node)]
        if restarted:
            await asyncio.sleep(STEADY_S)
        if exited := [node for node in restarted if not await is_running(self._cluster, node)]:
            return Evidence(f"the server of {' '.join(exited)} exited again after its restart", proven=False)
        steps = [f"{node} was started again" for node in restarted]
        if self._changes:
            await asyncio.gather(*(asyncio.to_thread(change.undo) for change in self._changes))
        else:
            await _heal(self._fill(custom.heal, nodes), self._fill(custom.verify, nodes), custom.timeout_s)
        if custom.heal:
            steps.append("`heal` succeeded")
        if custom.verify:
            steps.append("`verify` no longer succeeds")
        return Evidence(", and ".join(steps) or "nothing to undo", proven=True)

    def _choose_roles(self) -> None:
        """Choose the leader and a follower if a command names one. Raises `NotNow` if there is none."""
        if not list_roles(" ".join(self._custom.list_commands().values())):
            return
        if self.view.leader is None:
            raise NotNow("no leader is known")
        followers = shuffle_followers(self._context, self.view)
        self._roles = {LEADER: self.view.leader, FOLLOWER: next(iter(followers), None)}
        for command in self._custom.list_commands().values():
            self._fill(command, ())  # raises now, before anything is changed

    def _list_entered(self, nodes: Nodes) -> Nodes:
        """Return the nodes inside which the commands run."""
        return nodes if self._custom.on == "node" else ()

    async def _have_exited(self, nodes: Nodes, since_s: float) -> bool:
        """Whether the commands run inside these nodes, and all their servers have exited."""
        if not self._list_entered(nodes):
            return False
        await asyncio.sleep(EXIT_S)
        await asyncio.gather(*map(self._cluster.notice_exits, nodes))
        return {each.node for each in self._cluster.list_exits() or () if each.noticed_s >= since_s}.issuperset(nodes)

    def _fill(self, text: str, nodes: Nodes) -> list[FaultCommand]:
        """Return the command for each of these nodes, without repetitions. Without nodes, return that of the first."""
        if not text:
            return []
        filled = []
        for node in nodes or self._cluster.nodes[:1]:
            inside = node if self._custom.on == "node" else None
            filled.append(build_command(self._cluster, text, node, self._roles, inside=inside))
        return list(dict.fromkeys(filled))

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
            if heal.node is not None:
                continue
            healed = [node for node in nodes if self._fill(custom.heal, [node]) == [heal]]
            verify_commands = enumerate(self._fill(custom.verify, healed))
            texts = {"heal": heal.text} | {f"verify {number}": command.text for number, command in verify_commands}
            location = {"container": heal.container} if heal.container else {}
            remedy = _format_remedy(heal, directory)
            yield UndoEntry("fault", self._context.kind, remedy, details | location, texts, variables)


def _format_remedy(heal: FaultCommand, directory: str) -> str:
    """Return the command with which the user can heal a fault by hand."""
    if heal.container:  # once the command is quoted, its passwords are harder to find
        return replace(heal, text=redaction.redact_command(heal.text)).host_text
    is_list = any(separator in heal.text for separator in (";", "\n", "||"))  # `&&` would guard only its first part
    return f"cd {shlex.quote(directory)} && " + (f"({heal.text}\n)" if is_list else heal.text)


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
    in_effect = (0,) if is_same_process else (0, *CANNOT_RUN_STATUSES)
    build = partial(
        FaultCommand,
        container=entry.details.get("container", ""),
        directory=entry.details["directory"],
        keeps_output=is_same_process,  # only the run itself knows the secrets that the commands may print
    )
    heal, *verify_commands = map(build, entry.commands.values())
    asyncio.run(_heal([heal], verify_commands, float(entry.details["timeout_s"]), in_effect))
    return not is_second_heal


async def _heal(
    heal_commands: Sequence[FaultCommand],
    verify_commands: Sequence[FaultCommand],
    timeout_s: float,
    in_effect: Collection[int] = (0,),
) -> None:
    """Run `heal`, and wait until the status of `verify` is not one of `in_effect`. Raises `InfrastructureError`."""
    deadline_s = asyncio.get_running_loop().time() + timeout_s
    if failure := await _run_all(heal_commands, deadline_s, dies_with_us=False):
        raise InfrastructureError(f"`heal` {failure}.")
    if failure := await await_verification(verify_commands, deadline_s, lambda status: status not in in_effect):
        healing = "`heal` succeeded, but" if heal_commands else "There is no `heal`, and"
        raise InfrastructureError(f"{healing} after {timeout_s:g} s `verify` {failure}.")


def _wait_for_late_effect(until_unix_s: float) -> None:
    seconds = min(until_unix_s - clock.utc_now().timestamp(), LATE_WAIT_S_MAX)
    reason = f"`inject` was killed, and may still take effect in the next {seconds:.0f} s."
    if seconds > shutdown.get_time_left_s() / 2:
        raise InfrastructureError(reason)
    if seconds > 0:
        output.warn(f"{reason} `heal` runs again then.")
        clock.sleep_s(seconds)


async def _run_all(commands: Sequence[FaultCommand], deadline_s: float, *, dies_with_us: bool = True) -> str:
    """Run commands concurrently, and report how the first one failed; "" if all succeeded."""
    endings = await asyncio.gather(*(command.run(deadline_s, dies_with_us=dies_with_us) for command in commands))
    return next((ending.describe() for ending in endings if ending.status != 0), "")
