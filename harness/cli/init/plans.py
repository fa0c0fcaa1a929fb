"""The plans that `splitbrain init` writes, and the instructions that it prints for each."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from splitbrain.base import registry
from splitbrain.harness.cli.init.compose_file import (
    ComposeService,
    interpolate,
    name_variables,
    read_services,
    read_variables,
)
from splitbrain.harness.cli.init.databases import DATABASES, Database, Login, find_database
from splitbrain.plan.plan import find_compose_file

PLAN_FILE: Final = "plan.toml"
WHOLE_PASSWORD: Final = "$SPLITBRAIN_DB_PASSWORD"  # noqa: S105 - the name of a variable
"""Stands for a password that the Compose file puts together from variables and text."""
INTERPRETERS: Final = {".py": "python3", ".mjs": "node"}
"""How a client program is started, by the suffix of its file. One in Go is compiled first."""
RUN: Final = f"splitbrain run {PLAN_FILE}"
HTTP_PORTS: Final = (80, 3000, 4000, 5000, 7379, 8000, 8080, 8081, 8888, 9000)
TOOLS: Final = re.compile(r"admin|grafana|prometheus|jaeger|mailhog|minio|-(exporter|express|ui|commander)$")
"""Images that serve HTTP, but are not the user's application."""
CACHES: Final = re.compile(r"cache|varnish|hazelcast|dragonfly")
"""Names and images of services that an application uses, even if its `depends_on` leaves them out."""
GUARANTEES: Final = {
    **dict.fromkeys(("register", "append", "set", "counter"), ("linearizability", "durability")),
    "queue": ("at-least-once", "durability"),
}
"""A Compose plan's guarantees, by workload. Only with durability are all copies of the data killed at once."""

SERVER: Final = 'server = "./my-server --listen {host}:{port} --peers {peers} --data {data}"'
PRACTICE: Final = f"""\
# Unmodified, this plan tests the simulated leader-follower store.
nodes = 3
time_limit_s = 20

[options]
# To test your server, specify how to start a node and how clients connect:
# {SERVER}
# client = "redis://{{host}}:{{port}}"
"""
REQUESTS: Final = (
    'client = "http://{host}:{port}"',
    "# Change these to requests of your service. The name after -> is the response field that holds the value.",
    "# Instead of http_append, you can declare http_write, http_cas, http_increment or http_add.",
    """http_append = 'POST /lists/{key} {"item": {value}}'""",
    'http_read = "GET /lists/{key} -> items"',
    "# recovery_limit = 30  # the seconds within which your service must work again after a fault",
)


@dataclass(frozen=True)
class Starter:
    """A client program for the user to fill in."""

    file: Path = Path("client.py")
    workload: str = "register"

    def format_option(self) -> str:
        """Return the line of a plan that names it."""
        if self.file.suffix in INTERPRETERS:
            words = [INTERPRETERS[self.file.suffix], str(self.file)]
        else:
            words = [f"./{self.file.stem}"]
        return f"client = {_quote(shlex.join(words))}"

    def list_build_commands(self) -> list[str]:
        """Return the commands that must run before the plan."""
        return [] if self.file.suffix in INTERPRETERS else [shlex.join(["go", "build", str(self.file)])]

    def format_workload(self) -> str:
        """Return the line of a plan that chooses its workload. Most queues may deliver a message twice."""
        if self.workload == "queue":
            return 'check = ["at-least-once"]'
        return f"workload = {_quote(self.workload)}"


@dataclass(frozen=True)
class Draft:
    """A plan for the user.

    Attributes:
        plan: The text of its file.
        advice: What it tests, and what the user must still change.
        commands: Those that run it.
        starter: The client program that it needs, if any.
    """

    plan: str
    advice: str
    commands: tuple[str, ...] = (RUN,)
    starter: Starter | None = None


def draft_without_compose(starter: Starter | None) -> Draft:
    """Return a plan for a server program."""
    if starter is None:
        advice = (
            "There is no Compose file here, so it tests the leader-follower store\n"
            "until you fill in its last two lines. If no URL fits your protocol,\n"
            "`splitbrain init --client client.py` writes a client program. Try it:"
        )
        return Draft(PRACTICE, advice)
    lines = [
        starter.format_workload(),
        "nodes = 3",
        "time_limit_s = 20",
        "",
        "[options]",
        SERVER,
        starter.format_option(),
    ]
    advice = f"Add your server's command to the plan, and fill in\nthe functions of {starter.file}. Then:"
    return Draft("\n".join(lines) + "\n", advice, starter=starter)


def draft_for_compose(file: Path, starter: Starter | None) -> Draft:
    """Return a plan for the web service of a Compose file, or else for its database, or else for all services.

    Args:
        starter: The client program that the user has asked for. A protocol without a URL gets one anyway.

    Raises:
        UsageError: The file cannot be read.
    """
    services = read_services(file)
    stores = [service for service in services if find_database(service)]
    called = _find_web_services([service for service in services if service not in stores])
    if called:
        target = _target_web_service(called, services)
    elif stores:
        target = _target_database(stores, file)
    else:
        target = _target_all(services)

    fields = ['on = "compose"', "time_limit_s = 60", *target.fields]
    client, advice = target.client, target.advice
    starter = starter or target.starter
    guarantees = GUARANTEES.get(starter.workload if starter else target.workload)
    if guarantees:
        fields.append(f"check = {json.dumps(guarantees)}  # without durability, data may be lost in a kill")
    if starter:
        fields.append(f"workload = {_quote(starter.workload)}")
        client, advice = [starter.format_option()], f"Fill in the functions of {starter.file}. "
    lines = [*fields, "", "[options]", f"compose_file = {_quote(str(file))}", *target.options, *client]
    return Draft(
        plan="\n".join(lines) + "\n",
        advice=f"It tests {target.description}.\n{advice}A run kills containers, so use data that you can lose:",
        commands=(_format_up(file), RUN),
        starter=starter,
    )


@dataclass(frozen=True)
class _Target:
    """A plan's target. `fields`, `options` and `client` are its lines; `advice` and `workload` are the client's."""

    description: str
    options: Sequence[str]
    client: Sequence[str] = ()
    advice: str = ""
    starter: Starter | None = None
    workload: str = "register"
    fields: Sequence[str] = ()


def _target_web_service(called: Sequence[ComposeService], services: Sequence[ComposeService]) -> _Target:
    others = [service for service in services if service not in called]
    hit = [service for service in others if _is_behind(service, called)]
    spared = [service for service in others if service not in hit]
    description = f"the web service {_join_names(called)}"
    addresses = ",".join(f"{service.name}:{_find_http_port(service)}" for service in called)
    options = [f"call = {_quote(addresses)}  # where clients send their requests"]
    if hit:
        description += f", while faults target {_join_names(hit)}"
        options.append(f"hit = {_quote(_join_names(hit))}  # the services that faults target")
    if hit and spared:
        description += f".\nFaults spare {_join_names(spared)}: add to `hit` what your service uses"
    advice = "Its two requests are only examples: change them to yours.\n"
    return _Target(description, options, REQUESTS, advice, workload="append", fields=["rate = 100"])


def _is_behind(service: ComposeService, called: Sequence[ComposeService]) -> bool:
    """Whether the application seems to use a service: a database, a cache, or another that it depends on."""
    if TOOLS.search(service.image) and not find_database(service):
        return False
    is_dependency = any(service.name in application.dependencies for application in called)
    return bool(is_dependency or find_database(service) or CACHES.search(f"{service.name} {service.image}"))


def _target_database(stores: Sequence[ComposeService], file: Path) -> _Target:
    kinds = [find_database(service) for service in stores]
    database = next(database for database in DATABASES if database in kinds)
    nodes = [service for service in stores if find_database(service) == database]
    addresses = ",".join(f"{node.name}:{_find_port(database, node)}" for node in nodes)
    options = [f"service = {_quote(addresses)}"]
    if database.scheme not in registry.names("clients"):
        return _Target(_join_names(nodes), options, starter=Starter(workload=database.workload))
    login = _find_login(database, nodes, file)
    advice = f"Export {login.password[1:]}, which must have the password.\n" if login.has_variable else ""
    client = [f"client = {_quote(database.format_url(login))}"]
    return _Target(_join_names(nodes), options, client, advice, workload=database.workload)


def _target_all(services: Sequence[ComposeService]) -> _Target:
    addresses = [f"{service.name}:{service.ports[0]}" if service.ports else service.name for service in services]
    return _Target(_join_names(services), [f"service = {_quote(','.join(addresses))}"], starter=Starter())


def _find_web_services(services: Sequence[ComposeService]) -> list[ComposeService]:
    """Return the service that most looks like the user's application, and its replicas, such as app1 and app2."""
    candidates = [service for service in services if _find_http_port(service) and not TOOLS.search(service.image)]
    if not candidates:
        return []
    best = max(candidates, key=lambda service: (bool(service.build), bool(service.dependencies)))
    return [service for service in candidates if _identify_program(service) == _identify_program(best)]


def _identify_program(service: ComposeService) -> tuple[str, str, str]:
    """Return what replicas of a service have in common. Their commands may differ in flags and in numbers."""
    before_flags = f" {service.command}".partition(" --")[0]
    return service.image, service.build, re.sub(r"\d+", "", before_flags)


def _find_http_port(service: ComposeService) -> int | None:
    """Return the port at which a service seems to speak HTTP."""
    if url := re.search(r"http://[\w.]+(?::(\d+))?", service.health_check):
        return int(url[1] or 80)
    for port in service.ports:
        if port in HTTP_PORTS:
            return port
    if service.build and service.dependencies and service.ports:
        return service.ports[0]
    return None


def _find_port(database: Database, service: ComposeService) -> int:
    """Return the port that the service's command sets, or else the database's usual one."""
    flag = re.search(r"(?:--port[= ]|-c port=)(\d+)", service.command)
    return int(flag[1]) if flag else database.port


def _find_login(database: Database, nodes: Sequence[ComposeService], file: Path) -> Login:
    """Return the login of the first node that has a password: a standby copies its accounts.

    A password that the Compose file takes from a variable stays a variable, so that the plan can be committed.
    """
    variables = read_variables(file.parent)

    def read_login(node: ComposeService, fill_in: Callable[[str], str]) -> Login:
        settings = {name: fill_in(value) for name, value in node.environment.items()}
        return database.find_login(settings, fill_in(node.command))

    logins = []
    for node in nodes:
        login = read_login(node, partial(interpolate, variables=variables))
        symbolic = read_login(node, partial(name_variables, variables=variables))
        if symbolic.password != login.password:
            is_one_variable = re.fullmatch(r"\$\w+", symbolic.password) is not None
            login = replace(login, password=symbolic.password if is_one_variable else WHOLE_PASSWORD, has_variable=True)
        logins.append(login)
    return next((login for login in logins if login.password), logins[0])


def _format_up(file: Path) -> str:
    if file == find_compose_file():
        return "docker compose up -d --build"
    return shlex.join(["docker", "compose", "-f", str(file), "up", "-d", "--build"])


def _join_names(services: Sequence[ComposeService]) -> str:
    return ",".join(service.name for service in services)


def _quote(text: str) -> str:
    """Format a TOML string."""
    return json.dumps(text, ensure_ascii=False)
