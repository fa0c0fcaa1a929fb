"""Clients without code: `--client postgresql://app:$PASSWORD@{host}:{port}/shop`.

The scheme names an entry point of the group `splitbrain.clients`, which is a subclass of `UrlClients`. Its clients take
the place of the system's own, as client programs do.

The servers may hold the user's data. So each run creates one table, topic or range of keys under a new name, works only
in there, and removes it at the end. The undo log has its name, so that `cleanup` or the next run can remove it instead.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import logging
import os
import re
import secrets
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final
from urllib.parse import parse_qsl, unquote

import msgspec

from splitbrain.base import output, passwords, redaction, registry, shutdown
from splitbrain.base.blocking_calls import call
from splitbrain.base.errors import InfrastructureError, PlanError, SetupError, UndoError, suggest_name
from splitbrain.base.undo_log import MANUAL, Change, UndoEntry, fingerprint_variables, undo_leftovers
from splitbrain.base.words import shorten_message
from splitbrain.harness.clients.choices import insert_values
from splitbrain.harness.clients.programs import CLIENT, format_address
from splitbrain.harness.clients.url_tls import (
    ENCRYPTED,
    TlsMode,
    TlsParameter,
    check_tls_mode,
    normalize_tls_parameters,
)
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.interfaces.clients import ClientFactory, ReplicaMethod
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.product_protocol import LOOPBACK, Members, members_at
from splitbrain.interfaces.protocols import CLIENTS, Cluster, Option
from splitbrain.interfaces.system import EMPTY, Deployment, combine_roles, query_statuses
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan, Setting

SCHEME: Final = re.compile(r"([A-Za-z][\w+.-]*)://")
QUERY_START: Final = re.compile(r"\?[\w.-]+=")
STRAY_PARAMETER: Final = re.compile(r"[?&;#][\w.-]+=|[/, ](?i:ssl|tls|cacert|cert|security)[\w.-]*=")
"""A parameter after the wrong separator. It would become part of the path, or of another value."""
HOST_AND_PORT: Final = re.compile(
    r"(?:\[(?P<ipv6>[^\]]+)\]|(?P<host>\{host\}|(?:[\w.-]|\{node\})+))(?::(?P<port>\{port\}|\d{1,5}))?"
)
VARIABLE: Final = re.compile(r"\$(\w+)|\$\{(\w+)\}")
PERMANENT_ERRORS: Final = re.compile(
    r"authenticat|authoriz|denied|privilege|password|NoAuth|no permission|unknown database|does not exist|certificate",
    re.IGNORECASE,
)
"""Errors that are rarely transient."""
DEFINITE_ERRORS: Final = re.compile(rf"{PERMANENT_ERRORS.pattern}|refused|read.?only|not support", re.IGNORECASE)
"""The errors of `prepare` that are definite. After any other, such as a timeout, the data may exist."""
PERMANENT_ERROR_GRACE_S: Final = 8.0
"""How long such an error may last. A server that is new may still be creating its accounts."""
WARN_AFTER_S: Final = 15.0
RETRY_S: Final = 0.2
REMOVE_S: Final = 15.0
"""How long a removal that fails is retried."""
SLOW_REMOVE_S: Final = 120.0
"""How long a removal may take while the servers respond to each of its requests."""
TEST_DATA: Final = "test data"
CALL_S: Final = 5.0
"""The timeout of one request while a run's data is created or removed."""
URL_READ_OPTION: Final = Option(
    name="read",
    default="default",
    help="which node serves reads; auto: the primary, but for sessions any; default: auto if --check names a session"
    " guarantee, else the primary",
    choices=("default", "auto", "primary", "leader", "replica", "follower"),
)
"""Its default has its own name, because `--read primary` also declares that replicas need not be tested."""


@dataclass(frozen=True)
class ClientUrl:
    """The parts of a URL, with escapes and environment variables resolved.

    Attributes:
        hosts: Each host with its port, as typed. They may be placeholders, and the port may be "".
        path: The URL's path, without the leading slash. For most protocols it is the database.
    """

    scheme: str
    hosts: tuple[tuple[str, str], ...]
    user: str = ""
    password: str = field(default="", repr=False)
    path: str = ""
    parameters: Mapping[str, str] = field(default_factory=dict, repr=False)

    @property
    def is_fixed(self) -> bool:
        """Whether it names its servers itself, as the URL of a managed service does."""
        return not any("{" in host + port for host, port in self.hosts)


def is_url(client: object) -> bool:
    """Whether a value of `--client` is a URL."""
    return SCHEME.match(str(client)) is not None


def is_program(options: Mapping[str, Setting]) -> bool:
    """Whether a plan's options name a client program."""
    client = options.get(CLIENT.name)
    return bool(client) and not is_url(client)


def parse_url(text: str) -> ClientUrl:
    """Parse a value of `--client`. The user, the password and a parameter may each be a variable, such as $SECRET.

    Raises:
        PlanError: A host or a parameter is malformed, or a variable is not set.

    >>> parse_url("postgresql://app:p%40ss@{host}:{port}/shop")
    ClientUrl(scheme='postgresql', hosts=(('{host}', '{port}'),), user='app', path='shop')
    """
    scheme, _, rest = text.partition("://")
    query = ""
    if beginning := QUERY_START.search(rest):
        query = rest[beginning.start() + 1 :]
        rest = rest[: beginning.start()]
    login, _, rest = rest.rpartition("@")
    user, _, password = login.partition(":")
    host_list, _, path = rest.partition("/")

    hosts = []
    for part in host_list.split(","):
        match = HOST_AND_PORT.fullmatch(part)
        if match is None:
            raise PlanError(
                f"--client: {passwords.mask(text)} needs HOST or HOST:PORT after the scheme and the login,"
                f" as in {scheme}://{{host}}:{{port}}."
            )
        hosts.append((match["ipv6"] or match["host"], match["port"] or ""))
    if "?" in path or any(STRAY_PARAMETER.search(part) for part in [f"/{path}", *query.split("&")]):
        raise PlanError("--client: write parameters as ?NAME=VALUE&NAME=VALUE. Percent-encode any other ? & ; #.")
    return ClientUrl(
        scheme=scheme.lower(),
        hosts=tuple(hosts),
        user=_read_variable(user) or unquote(user),
        password=_read_variable(password) or unquote(password),
        path=unquote(path),
        parameters=_parse_query(query),
    )


def _parse_query(query: str) -> dict[str, str]:
    parameters: dict[str, str] = {}
    for name, value in parse_qsl(query, keep_blank_values=True):
        if (name == "password" and not value) or name.lower() == "readpreferencetags":
            continue  # the first means no password. The second may repeat, and `--read` replaces it
        if not value:
            raise PlanError(f"--client: the parameter {name!r} has no value.")
        if name.lower() in map(str.lower, parameters):
            raise PlanError(f"--client: the parameter {name!r} is given twice.")
        parameters[name] = _read_variable(value) or value
    return parameters


def _read_variable(text: str) -> str:
    """Return the value of the environment variable that the text stands for; "" if it is not a variable."""
    match = VARIABLE.fullmatch(text)
    if match is None:
        return ""
    name = match[1] or match[2]
    if not os.environ.get(name):
        raise PlanError(f"--client uses the variable ${name}, which is not set. For a literal $, write %24.")
    return os.environ[name]


class UrlClients(ClientFactory):
    """The clients of one protocol.

    A subclass usually also inherits the client code of the product that speaks the protocol.

    Attributes:
        prepare: Creates the run's data under `Members.name`. It is called until it succeeds, so it doubles as a
            readiness check.
        status: Queries a node's role. It is needed for `queries_roles`, and must work with the URL's login.
        ports: Has the protocol's usual port.
        options: With their defaults, a correct server is linearizable, unless `session_read` applies.
        defaults: The fields that a plan gets unless it sets them.
        session_read: The value of `--read` that replaces "default" if the plan names a session guarantee.
        tls_parameters: The TLS parameters that the URL may have, by name.
        known_parameters: Its other parameters; None if `check_login` leaves that to the driver.
        target_variables: The environment variables from which the driver takes the database or the schema.
        tls_mode: The mode that the URL selects.
        url: The user's URL.
        data_name: The name of the run's table, topic or range of keys.
        servers: The cluster, once it is ready. Clients may get another one, whose addresses are those of proxies.
    """

    prepare: Callable[..., Any]
    status: Callable[..., Any]
    ports: Any  # products declare it as a dict or as a Mapping
    options: tuple[Option, ...] = ()
    defaults: Mapping[str, Any] = EMPTY
    session_read = "auto"
    isolates_runs = True
    tls_parameters: Mapping[str, TlsParameter] = {}
    known_parameters: Collection[str] | None = ()
    target_variables: Collection[str] = ()

    def __init__(self, url: ClientUrl, options: Mapping[str, Setting]) -> None:
        """Take the URL, and the options that the plan has set.

        Raises:
            PlanError: The URL has a parameter that these clients do not know, or invalid TLS parameters.
        """
        super().__init__()
        if self.known_parameters is not None:
            known = {*self.known_parameters, *self.tls_parameters}
            for name in url.parameters:
                if name not in known:
                    raise PlanError(f"--client: {url.scheme}:// has no parameter {name!r}.{suggest_name(name, known)}")
        self.url = replace(url, parameters=normalize_tls_parameters(url.parameters, self.tls_parameters))
        self.tls_mode = self.find_tls_mode()
        check_tls_mode(self.tls_mode, self.url.parameters, self.tls_parameters)
        if self.tls_mode in ENCRYPTED:
            self.why_no_proxy = "with TLS, clients may check the server's name, which a proxy does not have"
        self.data_name = ""
        self.servers: Cluster | None = None
        self._half_prepared: Cluster | None = None  # where `prepare` has failed, perhaps after it created something
        self._url_text = insert_values(str(options.get(CLIENT.name, "")))
        self._change: Change | None = None
        self._may_have_created = False
        self._has_reported_role = False
        self._has_replica_addresses = False
        self._data_outlives_run = True

    # ── what a protocol implements ───────────────────────────────────────────────────────────────────────────────────

    def find_tls_mode(self) -> TlsMode:
        """Return the mode that `url` selects according to the driver's documentation."""
        return TlsMode.OFF

    def keeps_name_behind_proxy(self) -> bool:
        """Whether TLS still verifies the URL's host name when clients connect to the proxy of client faults."""
        return all(host == LOOPBACK for host, _ in self.url.hosts)

    def check_plan(self, plan: Plan) -> None:
        """Raise `PlanError` if these clients cannot run the plan."""

    def check_login(self) -> None:
        """Raise any exception if the driver rejects the URL's parameters. It must not connect."""
        self.build_login()

    def build_login(self) -> Mapping[str, Any]:
        """Translate the URL into arguments of the driver. The product's code finds them in `Members.login`."""
        return {}

    def remove(self, cluster: Members) -> Any:
        """Remove all data under `Members.name`, if there is any. It may be a coroutine or a plain function.

        After a killed run, it is called in another process, without `prepare`.
        """

    async def wait_until_served(self, cluster: Cluster, deadline_s: float) -> None:
        """After the faults, wait until requests are served, not just accepted. Raise `SetupError` on timeout."""

    # ── what a protocol inherits ─────────────────────────────────────────────────────────────────────────────────────

    def register_secrets(self) -> None:
        """Register the URL's password for redaction, in every form in which the clients send it."""
        redaction.add(self.url.password)

    def configure(self, plan: Plan, servers: Deployment) -> None:
        """Adapt to a resolved plan.

        Raises:
            PlanError: The plan is for the simulation, or the clients cannot run it.
        """
        environment = environment_traits(plan.on)
        if environment.is_simulated:
            raise PlanError("A URL needs real servers, so it cannot be used in the simulation: add --on local.")
        self.check_plan(plan)
        if self.tls_mode is TlsMode.VERIFY_NAME and not self.keeps_name_behind_proxy():
            for name in plan.nemesis:
                if CLIENTS in find_fault(name).needs:
                    raise PlanError(
                        f"The fault {name} sends clients through a proxy, so TLS would verify the certificate for"
                        f" {LOOPBACK} instead of the server's name. Choose other faults."
                    )
        names_hosts = any(host != "{host}" for host, _ in self.url.hosts)
        self._data_outlives_run = environment.attaches or servers.may_hold_old_data or names_hosts
        if not plan.calls_replicas:
            self.queries_roles = False  # a service that clients call knows nothing of the others' roles

    def preflight(self) -> None:
        """Raise `PlanError` if the driver rejects the URL's parameters. They may name files on this machine."""
        try:
            self.check_login()
        except Exception as error:  # a driver may raise anything
            raise PlanError(f"--client: the driver rejects the URL's parameters: {_describe(error)}.") from error

    async def set_up_clients(self, cluster: Cluster, options: Mapping[str, Any], deadline_s: float) -> None:
        if self.servers is None:
            self.preflight()  # nightly runs and remote workers have not done so yet
            await self.begin_run(cluster, options, deadline_s - CALL_S)
            self._has_replica_addresses = await self._are_individual_replicas(cluster)
        else:
            await self.wait_until_served(cluster, deadline_s)

    def list_fixed_addresses(self) -> str:
        """Format the hosts of a fixed URL as `--addresses`."""
        return ",".join(format_address(host, int(port or self.ports["client"])) for host, port in self.url.hosts)

    def members_of(self, cluster: Cluster) -> Members:
        """Return the nodes, each with the address that the URL gives its clients."""
        servers = self.servers or cluster
        nodes_by_address = {servers.address(node): node for node in servers.client_facing_nodes}
        addresses = {}
        for node, address in self._fill_in_url(servers).items():
            if address in nodes_by_address:
                address = cluster.address(nodes_by_address[address])  # a proxy may stand in between
            addresses[node] = address
        return self._members_at(addresses)

    def _members_at(self, addresses: Mapping[str, tuple[str, int]]) -> Members:
        members = members_at(addresses, self.ports)
        members.formed = True
        members.name = self.data_name
        members.login = self.build_login()
        return members

    def has_replica_method(self, name: ReplicaMethod) -> bool:
        """Whether audits may use this method. They read only known replicas, and only the run's own keys."""
        return name == "read_replica" and self._has_replica_addresses and super().has_replica_method(name)

    async def _are_individual_replicas(self, cluster: Cluster) -> bool:
        """Whether each address is a node whose process we see, and exactly one of them reports being the primary.

        Behind proxies, all nodes would report that. And an address without a known process may be a load balancer.
        """
        if not self.queries_roles or cluster.processes is None:
            return False
        status = await self.query_leaders(cluster)
        return len(status.claims) == 1 and len(status.answers) > 1

    def are_nodes_assumed(self) -> bool:
        """Whether the URL bypasses the nodes' addresses, for example through a load balancer."""
        servers = self.servers
        if servers is None:
            return False
        return any(address != servers.address(node) for node, address in self._fill_in_url(servers).items())

    async def query_leaders(self, cluster: Cluster) -> ClusterStatus:
        """Query each node's role. The leader is unknown if none has ever reported one, as behind a proxy."""
        unknown = ClusterStatus(None, is_known=False)
        if self.servers is None or self.are_nodes_assumed():
            return unknown
        status = combine_roles(await query_statuses(self.status, self.members_of(cluster)))
        self._has_reported_role |= bool(status.answers)
        return status if self._has_reported_role else unknown

    async def begin_run(self, cluster: Cluster, options: Mapping[str, Any], deadline_s: float) -> None:
        """Create the run's data, as soon as the cluster allows it. `deadline_s` is a time on the event loop's clock.

        Raises:
            SetupError: The time is over, or the servers keep rejecting the login.
        """
        loop = asyncio.get_running_loop()
        self.servers = cluster
        self.data_name = f"splitbrain_{secrets.token_hex(6)}"
        if cluster.undo_log is not None and self._data_outlives_run:
            self._change = cluster.undo_log.add(self._build_entry(cluster))
        give_up_s = deadline_s
        warn_s = loop.time() + WARN_AFTER_S
        while True:
            preparing = asyncio.create_task(call(self.prepare, self.members_of(cluster), options))
            try:
                await asyncio.shield(preparing)
                break
            except asyncio.CancelledError:
                await asyncio.wait([preparing], timeout=CALL_S)  # or it might create the data after its removal
                preparing.cancel()
                raise
            except Exception as error:  # a driver may raise anything
                reason = _describe(error)
                self._may_have_created |= DEFINITE_ERRORS.search(reason) is None
                is_rejected = PERMANENT_ERRORS.search(reason) is not None
                give_up_s = min(give_up_s, loop.time() + PERMANENT_ERROR_GRACE_S) if is_rejected else deadline_s
                if loop.time() >= give_up_s:
                    self.servers = None
                    self._half_prepared = cluster
                    raise SetupError(f"The {self.url.scheme}:// client cannot create its data: {reason}.") from error
                if loop.time() >= warn_s:
                    warn_s = deadline_s
                    logging.getLogger("set up").warning("Still waiting for the servers: %s.", reason)
            await Deployment.check_servers(cluster)
            await asyncio.sleep(RETRY_S)

        if self._change is not None:
            await asyncio.to_thread(_remove_data_of_earlier_runs, self._change.entry)

    def _build_entry(self, cluster: Cluster) -> UndoEntry:
        addresses = self._fill_in_url(cluster)
        hosts = ",".join(dict.fromkeys(format_address(*address) for address in addresses.values()))
        locations = {
            node: cluster.describe_location(node)
            for node in addresses
            if addresses[node][0] == cluster.address(node)[0]
        }
        return UndoEntry(
            kind=TEST_DATA if cluster.outlives_run else MANUAL,  # the URL may need servers that end with the run
            name=f"{self.data_name} in {self.url.scheme}://{hosts}/{self.url.path}".removesuffix("/"),
            remedy=f"drop the table, database, topic, bucket or key prefix {self.data_name}",
            details={"name": self.data_name, "addresses": json.dumps(addresses), "locations": json.dumps(locations)},
            commands={"url": self._url_text},
            variables=fingerprint_variables(self._url_text, self.target_variables),
        )

    async def close_clients(self) -> None:
        """Remove the run's data if it would outlive the run, and close what the clients share."""
        servers = self.servers or self._half_prepared
        # If the servers rejected every attempt, removal is best effort, since `cleanup` would be rejected too.
        must_remove = (
            servers is not None and servers.outlives_run and (self.servers is not None or self._may_have_created)
        )
        try:
            if self._data_outlives_run and servers is not None:
                await self.remove_data(self._fill_in_url(servers), retries=must_remove)
        except InfrastructureError as error:
            if self._change is not None and must_remove:
                self._change.mark_failed(str(error))
                return
            output.warn(f"If this run has created {self.data_name}, it is still on the servers: {error}")
        finally:
            self.servers = self._half_prepared = None
            await super().close_clients()
        if self._change is not None:
            self._change.mark_undone()

    async def remove_data(self, addresses: Mapping[str, tuple[str, int]], *, retries: bool) -> None:
        """Call `remove` with each node first in turn, until it succeeds.

        Args:
            retries: Whether to keep trying for `REMOVE_S`, since the servers may be restarting.

        Raises:
            InfrastructureError: The last error.
        """
        members = self._members_at(addresses)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + min(REMOVE_S, shutdown.get_time_left_s() / 2)
        end_s = loop.time() + min(SLOW_REMOVE_S, shutdown.get_time_left_s() / 2)
        for attempt in itertools.count(1):
            try:
                await asyncio.wait_for(call(self.remove, members), max(end_s - loop.time(), RETRY_S))
                return
            except Exception as error:  # a driver may raise anything
                if loop.time() >= deadline_s or (attempt >= len(members.nodes) and not retries):
                    raise InfrastructureError(f"{_describe(error)}.") from error
            members.nodes = (*members.nodes[1:], members.nodes[0])
            await asyncio.sleep(RETRY_S)

    def _fill_in_url(self, servers: Cluster) -> dict[str, tuple[str, int]]:
        """Return the address that the URL names for each node that clients call. Several hosts are used round-robin."""
        addresses = {}
        for index, node in enumerate(servers.client_facing_nodes):
            own_host, own_port = servers.address(node)
            host, port = self.url.hosts[index % len(self.url.hosts)]
            if port.isdecimal():
                number = int(port)
            elif port or host == "{host}":
                number = own_port
            else:
                number = self.ports["client"]
            addresses[node] = (host.replace("{host}", own_host).replace("{node}", node), number)
        return addresses


def _remove_data_of_earlier_runs(own: UndoEntry) -> None:
    """Remove what killed runs left under the same URL. Unlike `cleanup`, this run has credentials and addresses."""
    stored_url = redaction.redact_command(own.commands["url"])

    def is_wanted(change: Change) -> bool:
        is_same_url = change.entry.commands.get("url") == stored_url and change.entry.variables == own.variables
        return is_same_url and change.affects(own.targets)

    def amend(entry: UndoEntry) -> UndoEntry:
        details = {**own.details, "name": entry.details["name"], "locations": "{}"}
        return msgspec.structs.replace(entry, details=details, commands=own.commands, lacks_credentials=False)

    own_leftovers = dict(shutdown.leftovers)
    try:
        for change in undo_leftovers(is_wanted, amend=amend):
            output.warn(f"Cleaned up {change}.")
    except UndoError as error:  # old data does not disturb this run, so it must not fail it
        output.warn(str(error))
        shutdown.leftovers = own_leftovers


def _describe(error: Exception) -> str:
    text = " ".join(redaction.redact(str(error)).split()).rstrip(".")
    return shorten_message(f"{type(error).__name__}: {text}", 400) if text else type(error).__name__


def find_url_clients(options: Mapping[str, Setting]) -> UrlClients | None:
    """Return the clients for the URL in a plan's options; None if `--client` is not a URL.

    Raises:
        PlanError: The URL is malformed, or its scheme is unknown.
        PluginImportError: Its driver is not installed.
    """
    text = str(options.get(CLIENT.name, ""))
    if not is_url(text):
        return None
    url = parse_url(insert_values(text))
    schemes = registry.names("clients")
    if url.scheme not in schemes:
        known = ", ".join(f"{scheme}://" for scheme in schemes)
        raise PlanError(f"--client: there is no client for {url.scheme}://. Give a program, or one of {known}.")
    clients: UrlClients = registry.load("clients", url.scheme)(url, options)
    return clients
