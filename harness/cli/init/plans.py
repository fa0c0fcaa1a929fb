"""The plans that `splitbrain init` writes, and what it says about each."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from splitbrain.harness.base import registry
from splitbrain.harness.cli.init.compose_file import (
    ComposeService,
    find_compose_file,
    interpolate,
    read_services,
    read_variables,
)
from splitbrain.harness.cli.init.databases import DATABASES, Database, find_database

PLAN_FILE: Final = "plan.toml"
CLIENT_FILE: Final = "client.py"
RUN: Final = f"splitbrain run {PLAN_FILE}"
HTTP_PORTS: Final = (80, 3000, 4000, 5000, 8000, 8080, 8081, 8888, 9000)
TOOLS: Final = re.compile(
    r"admin|grafana|prometheus|jaeger|mailhog|minio|-(exporter|express|ui|commander)$"
)
"""Images that serve HTTP, but are not the user's application."""

WITHOUT_SERVER: Final = """\
# As it stands, this tests the practice store in a simulation.
nodes = 3
time_limit_s = 20

[options]
# To test your own server, say how a node starts, and how clients talk to it:
# server = "./my-server --listen {host}:{port} --peers {peers} --data {data}"
# client = "redis://{host}:{port}"
"""
WITH_PROGRAM: Final = """\
workload = {workload}
nodes = 3
time_limit_s = 20

[options]
server = "./my-server --listen {{host}}:{{port}} --peers {{peers}} --data {{data}}"
client = "python3 client.py"
"""
REQUESTS: Final = (
    'client = "http://{host}:{port}"',
    "# Change these to two requests of your service. After -> comes the field of the answer that has the value.",
    """http_write = 'PUT /items/{key} {"value": {value}}'""",
    'http_read = "GET /items/{key} -> value"',
)


@dataclass(frozen=True)
class Draft:
    """A plan for the user.

    Attributes:
        plan: The text of its file.
        advice: What it tests, and what the user must still change.
        commands: Those that run it.
        starter: The workload whose client program it needs; "" for none.
    """

    plan: str
    advice: str
    commands: tuple[str, ...] = (RUN,)
    starter: str = ""


def draft_without_compose(workload: str | None) -> Draft:
    """Return a plan for a server program. With a workload, its client is a program too."""
    if workload:
        advice = f"\nSay in the plan how your server starts, and in {CLIENT_FILE} how to talk to it. Then:"
        return Draft(WITH_PROGRAM.format(workload=_quote(workload)), advice, starter=workload)
    advice = (
        "There is no Compose file here, so it tests the practice store\n"
        "until you fill in its last two lines. `splitbrain list clients` lists the URLs.\n"
        "For another protocol, `splitbrain init --workload register` writes a client program."
    )
    return Draft(WITHOUT_SERVER, advice)


def draft_for_compose(file: Path, workload: str | None) -> Draft:
    """Return a plan for the web service of a Compose file, or else for its database, or else for all services.

    Args:
        workload: If given, the client is a program for it.

    Raises:
        UsageError: The file cannot be read.
    """
    services = read_services(file)
    stores = [service for service in services if find_database(service)]
    called = _find_web_services([service for service in services if service not in stores])
    if called:
        subject = f"the web service {_join_names(called)}"
        options = [f"call = {_quote(','.join(f'{each.name}:{_find_http_port(each)}' for each in called))}"]
        if stores:
            subject += f", while faults hit {_join_names(stores)}"
            options.append(f"hit = {_quote(_join_names(stores))}")
        client = REQUESTS
        advice = "Its two requests are only examples: change them to yours."
    elif stores:
        database = next(each for each in DATABASES if each in map(find_database, stores))
        nodes = [service for service in stores if find_database(service) == database]
        subject = _join_names(nodes)
        options = [f"service = {_quote(subject)}", f"server_port = {_find_port(database, nodes[0])}"]
        client = (f"client = {_quote(_format_url(database, nodes, file))}",)
        advice = "It kills containers, so use data that you can lose."
        if database.scheme not in registry.names("clients"):
            workload = workload or database.workload
    else:
        subject = _join_names(services)
        port = next((port for service in services for port in service.ports), 0)
        options = [f"service = {_quote(subject)}", f"server_port = {port}  # 0: the lowest that the image exposes"]
        client, advice = (), ""
        workload = workload or "register"

    lines = ['on = "compose"', "time_limit_s = 60"]
    if workload:
        lines.append(f"workload = {_quote(workload)}")
        client = (f'client = "python3 {CLIENT_FILE}"',)
        advice = f"Say in {CLIENT_FILE} how to talk to it."
    lines += ["", "[options]", f"compose_file = {_quote(str(file))}", *options, *client]
    return Draft(
        plan="\n".join(lines) + "\n",
        advice=f"It tests {subject}.\n{advice} Then:",
        commands=(_format_up(file), RUN),
        starter=workload or "",
    )


def _find_web_services(services: Sequence[ComposeService]) -> list[ComposeService]:
    """Return the service that most looks like the user's application, and its twins, such as app1 and app2."""
    candidates = [service for service in services if _find_http_port(service) and not TOOLS.search(service.image)]
    if not candidates:
        return []
    best = max(candidates, key=lambda service: (bool(service.build), service.has_dependencies))
    return [service for service in candidates if (service.image, service.build) == (best.image, best.build)]


def _find_http_port(service: ComposeService) -> int | None:
    """Return the port at which a service seems to speak HTTP."""
    if url := re.search(r"http://[\w.]+(?::(\d+))?", service.health_check):
        return int(url[1] or 80)
    for port in service.ports:
        if port in HTTP_PORTS:
            return port
    if service.build and service.has_dependencies and service.ports:
        return service.ports[0]
    return None


def _find_port(database: Database, service: ComposeService) -> int:
    """Return the port that the service's command sets, or else the database's usual one."""
    flag = re.search(r"(?:--port[= ]|-c port=)(\d+)", service.command)
    return int(flag[1]) if flag else database.port


def _format_url(database: Database, nodes: Sequence[ComposeService], file: Path) -> str:
    """Return the client's URL. The login is that of the first node that has a password: a standby may copy it."""
    variables = read_variables(file.parent)
    logins = []
    for node in nodes:
        settings = {name: interpolate(value, variables) for name, value in node.environment.items()}
        logins.append(database.find_login(settings, interpolate(node.command, variables)))
    return database.format_url(next((login for login in logins if login.password), logins[0]))


def _format_up(file: Path) -> str:
    if file == find_compose_file(Path()):
        return "docker compose up -d --wait"
    return shlex.join(["docker", "compose", "-f", str(file), "up", "-d", "--wait"])


def _join_names(services: Sequence[ComposeService]) -> str:
    return ",".join(service.name for service in services)


def _quote(text: str) -> str:
    """Return a string of TOML."""
    return json.dumps(text, ensure_ascii=False)
