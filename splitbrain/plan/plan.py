"""The plan describes a whole test as plain data, so that it can be stored, hashed and reproduced.

>>> Plan(nodes=3).nodes
3
"""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, ClassVar, Final, Literal, Self

import msgspec

from splitbrain.base import passwords
from splitbrain.base.errors import PlanError, find_closest_name, suggest_name
from splitbrain.base.memory import read_bounded
from splitbrain.base.system_files import short_name
from splitbrain.base.words import name_services
from splitbrain.plan.groups import APPLICATION, COORDINATOR, Group, map_nodes
from splitbrain.plan.paths import resolve_paths
from splitbrain.plan.script import PlannedFault, PlannedOp

Setting = str | int | float | bool
Fields = Mapping[str, Any]
"""The fields of a plan that a user has set, by name."""
TIMING_FIELDS: Final = ("target", "partition", "interval_s", "duration_s", "combine", "faults")
"""The fields with which a user targets and times the faults, instead of the failover schedule."""
FAULT_FIELDS: Final = ("nemesis", *TIMING_FIELDS)
"""The fields with which a user chooses faults, instead of the default scenarios."""
AUTO_TARGET: Final = "auto"
"""The default target. `faults/schedule/sampling.py` replaces it, so no single fault has it."""
TABLES: Final = ("options", "thresholds", "world")
"""The fields that hold several settings."""
CHECK_TIMEOUT_S: Final = 120.0
CHECKED_OPERATIONS_PER_S: Final = 1000
"""By default, a long run gets one second of checking for this many planned operations."""
NAME_MAX: Final = 120
COMMAND_TIMEOUT_S: Final = 30.0
MOVE_FIELD: Final = "It is a field of the plan: move its line above [options]."
COMPOSE_FILES: Final = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
"""The names that Compose looks for, in its order. The first is our default."""
FAULT_ALIASES: Final = {"clock": "clock-skew"}
"""Jepsen's names of fault types, which plans and the command line also accept."""
HTTP_REFUSED: Final = "307,308"
"""The default of the option `http_refused`, which a plan omits."""
START_OPTIONS: Final = ("server", "server_args", "server_env")
"""The options that say how a node of a custom system starts."""
UPGRADE_OPTIONS: Final = ("upgrade_to", "upgrade_server", "upgrade_image")
"""The options that request a rolling upgrade."""


class Thresholds(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The availability that a run must reach from the main phase on. None means no requirement.

    Attributes:
        unavailable_s_max: The longest time without a successful read, or write, while clients were sending them.
        success_share_min: The minimum fraction of operations that must succeed.
    """

    unavailable_s_max: float | None = None
    success_share_min: float | None = None


class Service(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """The service that a node belongs to, and its role.

    Attributes:
        is_called: Whether clients send their operations to it.
        is_hit: Whether faults target it. The other side of a partition may be any node.
        group: The name of its group in the plan; "" if it is in none.
    """

    name: str
    is_called: bool
    is_hit: bool
    group: str = ""

    @property
    def is_targeted_dependency(self) -> bool:
        """Whether faults target it, and clients do not call it."""
        return self.is_hit and not self.is_called


class FaultCommands(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """A table of the plan with the shell commands of a fault. They may have placeholders such as {node}.

    Attributes:
        on: Where they run: in a node's container, or on this machine.
        timeout_s: How long one may take, including verification.
    """

    command_fields: ClassVar[tuple[str, ...]] = ()
    on: Literal["node", "host"] = "node"
    timeout_s: float = COMMAND_TIMEOUT_S

    def list_commands(self) -> dict[str, str]:
        """Return its commands by the name of their field."""
        return {field: getattr(self, field) for field in self.command_fields}

    def masked(self) -> Self:
        """Return it with the passwords in its commands masked."""
        masked_commands = {field: passwords.mask(command) for field, command in self.list_commands().items()}
        return msgspec.structs.replace(self, **masked_commands)


class CustomFault(FaultCommands, frozen=True, kw_only=True):
    """A fault type that shell commands inject and heal (`runs/custom_faults.py`).

    Attributes:
        inject, heal: The commands. Inside a node, `heal` is optional.
        verify: A command that succeeds while the fault is in force, and only then; "" if there is none.
        target: The nodes that it always targets, regardless of the plan's target; "" for none.
        effect, summary: As in `FaultFacts`.
    """

    command_fields = ("inject", "heal", "verify")
    inject: str
    heal: str = ""
    verify: str = ""
    target: str = ""
    effect: str = "other"
    summary: str = ""
    on: Literal["node", "host"] = "host"


class SwitchoverCommands(FaultCommands, frozen=True, kw_only=True):
    """The commands of the fault `switchover` (`products/switchover.py`).

    Attributes:
        command: Asks the leader to hand over.
        verify: Fails before the switchover, and succeeds after it; "" if the system reports its leader.
    """

    command_fields = ("command", "verify")
    command: str
    verify: str = ""


class MembershipCommands(FaultCommands, frozen=True, kw_only=True):
    """The commands of the fault `membership` (`products/membership_commands.py`).

    Attributes:
        remove, add: Remove {node} from the cluster, and add it again.
        members: Prints the name or address of each member; "" if a removed server exits, which is evidence too.
        wipe: Whether the node returns with empty data.
    """

    command_fields = ("remove", "add", "members")
    remove: str
    add: str
    members: str = ""
    wipe: bool = False


COMMAND_TABLES: Final[Mapping[str, type[FaultCommands]]] = {
    "switchover": SwitchoverCommands,
    "membership": MembershipCommands,
}
"""The built-in fault types whose commands a plan may give, in a field of the same name."""


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The complete configuration of a run. Times are in seconds.

    Attributes:
        name: What reports call it. It does not affect the run or the digest.
        system, workload, on: Registered names; `on` is the environment.
        nodes: The number of nodes, without those of `groups`. They are called n1, n2, ...
        concurrency: The number of client workers.
        rate: Operations per second, over all workers together.
        time_limit_s: The length of the main phase.
        op_timeout_s: The timeout of one operation. Impatient clients use a shorter one (`workloads/roles.py`).
        seed: Decides every random choice. On `sim`, it decides the whole run.
        nemesis: The fault types to inject; each happens at least once. Empty for a run without faults.
        target: The nodes that faults target: one, minority, majority, leader, followers, all, none, random, or n1,n2.
            auto is random, except that a run on real nodes begins by partitioning the leader until it is replaced.
            With a suffix, as in leader:sentinel, process faults affect only that program of these nodes.
        partition: The shape of partitions: halves, random-halves, isolate, blocks, majorities-ring, bridge, one-way,
            mute, deaf, from-coordinators, from-replicas or no-quorum.
            auto isolates the target, or picks random halves if the target is random.
        interval_s: The mean pause between faults.
        duration_s: The mean length of one fault. A run that is too short for one fault of each type shortens both.
        combine: Whether faults of different types may overlap.
        scenarios: The fault scenarios to sample from (`faults/schedule/scenarios.py`), if `nemesis` has their fault
            types. They replace the five fields above. A plan that specifies no faults gets the default scenarios.
        failovers: Whether the faults follow the failover schedule (`faults/schedule/failovers.py`). `resolve` sets it
            if `suits_failover_schedule` holds, unless the user sets one of the six fields above.
        failover_wait_s: How long each attempt at the first failover may take, even beyond the time limit.
            `resolve` sets it with `failovers`, unless the user sets the time limit.
        quiet_s: The pause between the final heal and the final reads. `runs/probes.py` adapts it to the cluster.
        options: The options of the system, the workload and the environment, by name.
        check_timeout_s: The deadline for all checkers together. Unless it is set, it grows with a long run.
        check: The guarantees or the isolation level to check. Empty for those of the workload. A system guarantees
            what is checked, unless it has a guarantee table.
        level: The isolation level at which transactions are checked. `resolve` derives it from `check`, or else from
            the system's guarantee table. Empty for strict serializability.
        faults: An explicit list of faults, instead of random ones. It overwrites `nemesis` with their types.
        repeat_faults: Whether `faults` repeat until the time limit, with varied timing. `resolve` lists the
            repetitions, and unsets this field.
        custom_faults: Fault types that the user's commands inject, by name. If unset, it does not affect the digest.
        switchover, membership: The commands of the faults with these names, instead of the system's own API.
        operations: An explicit list of client operations, including final reads, instead of the workload's.
        stop_on_violation: Whether the main phase ends when a checker finds a violation in the history so far.
        watch_files: Whether to count the servers' file system calls by phase, even without crash points.
        thresholds: The required availability.
        world: On `sim`, the simulation settings that differ from the defaults (docs/reference/environments.md).
        groups: The coordinators and the application, by name. The other nodes are then the replicas.
        services: The service of each node, if they have roles. `resolve` fills them in.
    """

    name: Annotated[str, msgspec.Meta(max_length=NAME_MAX)] | msgspec.UnsetType = msgspec.UNSET
    system: str = "leader-follower"
    workload: str = "register"
    on: str = "sim"
    nodes: int = 5
    concurrency: int = 10
    rate: float = 200.0
    time_limit_s: float = 30.0
    op_timeout_s: float = 2.0
    seed: int = 0
    nemesis: tuple[str, ...] = ("partition", "kill")
    target: str = AUTO_TARGET
    partition: str = "auto"
    interval_s: float = 3.0
    duration_s: float = 3.0
    combine: bool = False
    scenarios: tuple[str, ...] = ()
    failovers: bool | msgspec.UnsetType = msgspec.UNSET
    failover_wait_s: float | msgspec.UnsetType = msgspec.UNSET
    quiet_s: float = 3.0
    options: dict[str, Setting] = msgspec.field(default_factory=dict)
    check_timeout_s: float = CHECK_TIMEOUT_S
    check: tuple[str, ...] = ()
    level: str = ""
    faults: tuple[PlannedFault, ...] | None = None
    repeat_faults: bool | msgspec.UnsetType = msgspec.UNSET
    custom_faults: dict[str, CustomFault] | msgspec.UnsetType = msgspec.UNSET
    switchover: SwitchoverCommands | msgspec.UnsetType = msgspec.UNSET
    membership: MembershipCommands | msgspec.UnsetType = msgspec.UNSET
    operations: tuple[PlannedOp, ...] | None = None
    stop_on_violation: bool = False
    watch_files: bool = False
    thresholds: Thresholds = msgspec.field(default_factory=Thresholds)
    world: dict[str, Setting] = msgspec.field(default_factory=dict)
    groups: dict[str, Group] | msgspec.UnsetType = msgspec.UNSET
    services: tuple[Service, ...] | msgspec.UnsetType = msgspec.UNSET

    def __post_init__(self) -> None:
        """Derive `nemesis` from an explicit list of faults."""
        if self.faults is not None:
            kinds = sorted({fault.kind for fault in self.faults})
            msgspec.structs.force_setattr(self, "nemesis", tuple(kinds))
            msgspec.structs.force_setattr(self, "scenarios", ())
            msgspec.structs.force_setattr(self, "failovers", msgspec.UNSET)

    @property
    def extended_limit_s(self) -> float:
        """An upper bound of the time limit, once a slow first failover has extended it."""
        if not self.failover_wait_s:
            return self.time_limit_s
        attempts = 1 + self.nodes  # the first, and then at most one for each node
        return attempts * (self.failover_wait_s + self.time_limit_s)

    @property
    def default_check_timeout_s(self) -> float:
        """The time for checking a run of this size."""
        return max(CHECK_TIMEOUT_S, float(self.rate * self.time_limit_s // CHECKED_OPERATIONS_PER_S))

    @property
    def traces_files(self) -> bool:
        """Whether the servers' file system calls are traced: to count them, or for a crash point."""
        triggers = [fault.after for fault in self.faults or () if fault.after is not None]
        return self.watch_files or any(trigger.is_file_syscall for trigger in triggers)

    @property
    def upgrade_options(self) -> tuple[str, ...]:
        """The options that request a rolling upgrade; () if there is none."""
        return tuple(name for name in UPGRADE_OPTIONS if self.options.get(name))

    def list_custom_faults(self) -> dict[str, CustomFault]:
        """Return `custom_faults`; {} if it is unset."""
        return {} if self.custom_faults is msgspec.UNSET else self.custom_faults

    def list_command_tables(self) -> dict[str, FaultCommands]:
        """Return the custom faults and the `COMMAND_TABLES` that are set, by the name of their fault type."""
        built_in = {name: table for name in COMMAND_TABLES if (table := getattr(self, name))}
        return {**self.list_custom_faults(), **built_in}

    def list_fault_commands(self, on: str = "") -> list[str]:
        """Return the commands of all these tables, or only those that run `on` the "host" or a "node"."""
        tables = [table for table in self.list_command_tables().values() if on in ("", table.on)]
        return [command for table in tables for command in table.list_commands().values()]

    def find_fault_passwords(self) -> list[str]:
        """Return the passwords in these commands."""
        return [password for command in self.list_fault_commands() for password in passwords.find_passwords(command)]

    def node_names(self) -> tuple[str, ...]:
        """Return n1, n2, ..., without the nodes of groups."""
        return tuple(f"n{number}" for number in range(1, self.nodes + 1))

    def list_groups(self) -> dict[str, Group]:
        """Return `groups`; {} if it is unset."""
        return {} if self.groups is msgspec.UNSET else self.groups

    def find_node_groups(self) -> dict[str, Group]:
        """Return the group of each node that is in one."""
        return map_nodes(self.list_groups(), self.nodes)

    def all_node_names(self) -> tuple[str, ...]:
        """Return `node_names`, followed by the nodes of the groups."""
        return (*self.node_names(), *self.find_node_groups())

    def list_nodes(self, role: str) -> tuple[str, ...]:
        """Return the coordinators, or the nodes of the application's group."""
        return tuple(node for node, group in self.find_node_groups().items() if group.role == role)

    def has_role(self, role: str) -> bool:
        """Whether one of the groups has this role."""
        return any(group.role == role for group in self.list_groups().values())

    def list_restarted_nodes(self) -> tuple[str, ...]:
        """Return the nodes that may exit during faults, and are restarted after any exit."""
        if self.is_application:
            return self.node_names()
        return tuple(node for node, group in self.find_node_groups().items() if group.is_restarted)

    def find_services(self) -> dict[str, Service]:
        """Return the service of each node, by the node's name; {} if the nodes have no roles."""
        return dict(zip(self.all_node_names(), self.services or (), strict=False))

    def name_services(self, text: str) -> str:
        """Replace the nodes in a text by the names of their services, if they have any."""
        names = {node: service.name for node, service in self.find_services().items()}
        return name_services(text, names, is_application=self.is_application)

    @property
    def is_application(self) -> bool:
        """Whether the nodes are an application and its dependencies, none of which are known to be replicas."""
        return not self.groups and len(self.client_facing_nodes()) < self.nodes

    @property
    def calls_replicas(self) -> bool:
        """Whether clients connect to the replicas themselves, and not to an application."""
        return not self.is_application and not self.has_role(APPLICATION)

    @property
    def can_elect(self) -> bool:
        """Whether a quorum remains without the leader: of the replicas, or of their coordinators."""
        return self.nodes >= (2 if self.has_role(COORDINATOR) else 3)

    def client_facing_nodes(self) -> tuple[str, ...]:
        """Return the nodes to which clients send operations."""
        return tuple(node for node, service in self.find_services().items() if service.is_called) or self.node_names()

    def find_home_node(self, process: int) -> str:
        """Return the node that the client of a process or a worker connects to first."""
        nodes = self.client_facing_nodes()
        worker = process % self.concurrency
        return nodes[worker % len(nodes)]

    def fault_targets(self, role: str = "") -> tuple[str, ...]:
        """Return the nodes that faults apply to, unless a target names others.

        Args:
            role: That of a group. Without one, these are replicas, unless faults may target none of them.
        """
        allowed = tuple(node for node, service in self.find_services().items() if service.is_hit)
        if role:
            return tuple(node for node in self.list_nodes(role) if node in allowed)
        return tuple(node for node in self.node_names() if node in allowed) or allowed or self.node_names()

    def find_passwords(self) -> dict[str, list[str]]:
        """Return the passwords in the options, by the option's name. Options without any are left out."""
        found = _find_option_passwords(self.options)
        for group_name, group in self.list_groups().items():
            for name, values in _find_option_passwords(group.list_options()).items():
                found[f"groups.{group_name}.{name}"] = values
        return found

    def masked(self) -> Plan:
        """Return the plan with its passwords masked. Only this form may be written or shown."""
        plan = self
        if masked_options := _mask_options(self.options):
            plan = msgspec.structs.replace(plan, options=self.options | masked_options)
        for name, group in self.list_groups().items():
            masked_group = msgspec.structs.replace(group, **_mask_options(group.list_options()))
            plan = msgspec.structs.replace(plan, groups=plan.list_groups() | {name: masked_group})
        if self.find_fault_passwords():
            custom_faults = {name: own.masked() for name, own in self.list_custom_faults().items()}
            built_in = {name: table.masked() for name in COMMAND_TABLES if (table := getattr(self, name))}
            plan = msgspec.structs.replace(plan, custom_faults=custom_faults or self.custom_faults, **built_in)
        return plan

    def to_json(self) -> bytes:
        """Encode the plan without its passwords. Equal plans give equal bytes."""
        compact = msgspec.json.encode(self.masked(), order="deterministic")
        return msgspec.json.format(compact, indent=2)

    def digest(self) -> str:
        """Return twelve hex digits that identify this plan."""
        unnamed = msgspec.structs.replace(self, name=msgspec.UNSET)
        return hashlib.sha256(unnamed.to_json()).hexdigest()[:12]


def _find_option_passwords(options: Mapping[str, Setting]) -> dict[str, list[str]]:
    passwords_by_option = {}
    for name, value in options.items():
        if not isinstance(value, str) or not value:
            continue
        option_passwords = [value] if _is_password_option(name) else passwords.find_passwords(value)
        option_passwords += _find_unquoted_passwords(name, value)
        if option_passwords:
            passwords_by_option[name] = option_passwords
    return passwords_by_option


def _mask_options(options: Mapping[str, Setting]) -> dict[str, Setting]:
    """Return the options that contain passwords, with these masked."""
    masked: dict[str, Setting] = {}
    for name in _find_option_passwords(options):
        if _is_password_option(name):
            masked[name] = passwords.MASK
        else:
            text = str(options[name])
            for password in _find_unquoted_passwords(name, text):
                text = text.replace(password, passwords.MASK)
            masked[name] = passwords.mask(text)
    return masked


def _is_password_option(option: str) -> bool:
    return option.endswith(("password", "passphrase", "secret"))


def _find_unquoted_passwords(option: str, text: str) -> list[str]:
    """Find the passwords in options that no shell reads, where & and ; do not end a password."""
    if option not in ("server_args", "server_env"):
        return []
    try:
        parts = [word.split("=", 1) for word in shlex.split(text)]
    except ValueError:
        return []
    quoted = " ".join("=".join(map(shlex.quote, part)) for part in parts)
    return [password for password in passwords.find_passwords(quoted) if re.search(r"[\s&;|]", password)]


def name_system(system: str, options: Fields) -> str:
    """Return what reports call a system. A custom one goes by its image, unless that only hosts a `server` command.

    >>> name_system("custom", {"image": "registry:5000/team/patroni:4"})
    'patroni'
    """
    if system != "custom" or not options.get("image") or options.get("server"):
        return short_name(system)
    return re.split("[:@]", str(options["image"]).rpartition("/")[2])[0]


def build_plan(fields: Fields) -> Plan:
    """Return the plan with these fields, and the usual defaults for the others.

    Raises:
        PlanError: A field is unknown or has the wrong type.
    """
    try:
        return msgspec.convert(msgspec.to_builtins(dict(fields)), Plan)
    except (msgspec.ValidationError, TypeError) as error:
        sentence = _describe_error(str(error))
        raise PlanError(sentence[0].upper() + sentence[1:]) from error


def replace_fault_aliases(plan: Plan) -> Plan:
    """Return the plan with our name for each fault type."""
    nemesis = tuple(FAULT_ALIASES.get(kind, kind) for kind in plan.nemesis)
    faults = plan.faults
    if faults:
        faults = tuple(msgspec.structs.replace(each, kind=FAULT_ALIASES.get(each.kind, each.kind)) for each in faults)
    return msgspec.structs.replace(plan, nemesis=nemesis, faults=faults)


def merge_fields(base: Fields, changes: Fields) -> dict[str, Any]:
    """Return the fields of `base` with `changes`. The settings in `TABLES` are changed one by one.

    >>> merge_fields({"nodes": 3, "options": {"read": "leader"}}, {"options": {"fsync": "never"}})
    {'nodes': 3, 'options': {'read': 'leader', 'fsync': 'never'}}
    """
    merged = {**base, **changes}
    if "scenarios" not in changes and any(name in changes for name in FAULT_FIELDS):
        merged.pop("scenarios", None)
    if "failovers" not in changes and any(name in changes for name in ("scenarios", *TIMING_FIELDS)):
        merged.pop("failovers", None)
    if "failover_wait_s" not in changes and "time_limit_s" in changes:
        merged.pop("failover_wait_s", None)
    if changes.get("check") and "level" not in changes:
        merged.pop("level", None)  # it was derived from the guarantees that `check` replaces
    for name in TABLES:
        if isinstance(base.get(name), Mapping) and isinstance(changes.get(name), Mapping):
            merged[name] = {**base[name], **changes[name]}
    return merged


def read_fields(path: Path) -> dict[str, Any]:
    """Read the fields that a TOML or JSON file sets.

    Raises:
        PlanError: The file cannot be read, or a field is unknown or has the wrong type.
    """
    try:
        raw = read_bounded(path)
    except OSError as error:
        raise PlanError(f"{path}: the plan cannot be read: {error.strerror}.") from error
    try:
        decode = msgspec.toml.decode if path.suffix == ".toml" else msgspec.json.decode
        fields = decode(raw, type=dict[str, Any])
        if "configurations" in fields or "hunts" in fields:
            raise PlanError(f"{path} is a nightly file, not a plan. Run it with `splitbrain nightly`.")
        _reject_lists_in_options(fields, path)
        msgspec.convert(fields, Plan)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise PlanError(f"{path}: {_describe_error(str(error))}") from error
    if path.suffix != ".toml":  # a stored plan must not start files from its run directory
        return fields
    name = str(fields.get("options", {}).get("compose_file", COMPOSE_FILES[0]))
    resolve_paths(fields, path.parent)
    if fields.get("on") == "compose":  # its file may have another of the usual names
        fields.setdefault("options", {})["compose_file"] = str(find_compose_file(path.parent / name) or name)
    return fields


def _reject_lists_in_options(fields: Fields, path: Path) -> None:
    """Reject an option that is not a scalar. Usually it is a field that was added at the end of the file."""
    options = fields.get("options")
    if not isinstance(options, dict):
        return
    for name, value in options.items():
        if isinstance(value, list) and name in Plan.__struct_fields__:
            raise PlanError(f"{path}: {name!r} is not an option. {MOVE_FIELD}")
        if isinstance(value, list):
            raise PlanError(f"{path}: the option {name!r} cannot be a list. Use one comma-separated string.")


def find_compose_file(named: Path = Path(COMPOSE_FILES[0])) -> Path | None:
    """Return the file if it exists. Else, for a usual name, return the one that Compose would read in its directory."""
    others = [named.with_name(name) for name in COMPOSE_FILES] if named.name in COMPOSE_FILES else []
    return next((file for file in (named, *others) if file.is_file()), None)


def read_plan(path: Path) -> Plan:
    """Read a plan that splitbrain has written. A user's file omits fields, so it goes through `read_fields`."""
    return build_plan(read_fields(path))


def _describe_error(error: str) -> str:
    """Turn an error of msgspec into a sentence about a field of the plan. The sentence begins in lower case."""
    wrong_type = re.fullmatch(r"Expected `(.+)`, got `(.+)` - at `\$\.(.+)`", error)
    if wrong_type is not None:
        expected, actual, field = wrong_type.groups()
        if actual == "str" and re.fullmatch(r"faults(\[\d+\])?", field):  # as in `--nemesis kill`
            return "the field 'faults' lists individual faults with their times. List fault types in 'nemesis'."
        if field in COMMAND_TABLES:
            return f'{field!r} is a table, as in {field} = {{ {COMMAND_TABLES[field].command_fields[0]} = "…" }}.'
        return f"the field {field!r} must be {expected}, not {actual}."
    tables: dict[str, type[FaultCommands]] = {"custom_faults": CustomFault, **COMMAND_TABLES}
    own_field = re.fullmatch(r"Object (contains unknown|missing required) field `(.+?)` - at `\$\.(\w+).*`", error)
    if own_field is not None and own_field[3] in tables:
        problem, field, table = own_field.groups()
        subject = f"the table {table!r}" if table in COMMAND_TABLES else f"a fault in {table!r}"
        if problem == "missing required":
            return f"{subject} needs the command {field!r}."
        return f"{subject} has no field {field!r}.{suggest_name(field, tables[table].__struct_fields__)}"
    if error.startswith("Object missing required field `role`"):
        return f'each group needs role = "{COORDINATOR}" or role = "{APPLICATION}".'
    if group_field := re.fullmatch(r"Object contains unknown field `(.+?)` - at `\$\.groups.*`", error):
        return f"a group has no field {group_field[1]!r}. Its fields are: {', '.join(Group.__struct_fields__)}."
    unknown_field = re.fullmatch(r"Object contains unknown field `(.+?)`(?: - at `\$\.(thresholds)`)?", error)
    if unknown_field is not None:
        field, is_in_thresholds = unknown_field.groups()
        struct = Thresholds if is_in_thresholds else Plan
        if struct is Plan and not find_closest_name(field, Plan.__struct_fields__):
            return f"there is no field {field!r}. If it is an option, put it below [options]."
        return f"there is no field {field!r}.{suggest_name(field, struct.__struct_fields__)}"
    return f"this is not a plan: {error}."
