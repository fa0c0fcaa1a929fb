"""A system whose nodes run two programs. Each reports its identity, and exits when it is told to."""

from __future__ import annotations

import json
import socket
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

from splitbrain.harness.products import Members, Node, Recipe, Start, Status, System
from tests.support.counting_system import DOCKERFILE

PROGRAM = """
import json, os, pathlib, socket, sys
name, host, port, data = sys.argv[1:]
with open(f"{data}/{name}.starts", "a") as starts:
    starts.write("x")
print(name, "is up", flush=True)
listener = socket.create_server((host, int(port)))
while True:
    connection, _ = listener.accept()
    with connection:
        request = connection.recv(100)
        if request == b"exit":
            print(name, "was told to exit", flush=True)
            sys.exit(3)
        if request == b"form":
            with open(f"{data}/formed", "a") as formed:
                formed.write("x")
        facts = {
            "sizes": {path.name: path.stat().st_size for path in pathlib.Path(data).iterdir()},
            "uid": os.geteuid(),
            "greeting": os.environ.get("GREETING"),
            "directory": os.getcwd(),
        }
        try:
            connection.sendall(json.dumps(facts).encode())
        except OSError:
            pass
"""
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])))"
PORTS = {"store": "client", "helper": "helper"}
"""The port of each program."""


class TwoPrograms(System):
    """The helper needs the store at its start, and is expected to exit. No node leads before the cluster is formed."""

    name = "two-programs"
    programs = ("store", "helper")
    ports = MappingProxyType({"client": 7300, "helper": 7301})
    executables = ("python3",)
    search_path = ("/usr/bin",)  # the user nobody may not reach the Python of the tests

    def recipe(self) -> Recipe:
        return Recipe(DOCKERFILE.replace("COPY", "# COPY"))

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> dict[str, Start]:
        def command(program: str) -> list[str]:
            port = node.ports[PORTS[program]]
            return ["python3", f"{node.files}/code/program.py", program, node.host, str(port), node.data]

        store = Start(
            command=command("store"),
            files={"code/program.py": PROGRAM},
            environment={"GREETING": "hello"},
            user="nobody",
            working_directory=node.data,
            ready_port="client",
        )
        helper = Start(
            command=command("helper"),
            before=[["python3", "-c", CONNECT, node.host, str(node.ports["client"])]],
            user="nobody",
            restarts=True,
        )
        return {"store": store, "helper": helper}

    def form(self, cluster: Members, options: Mapping[str, Any]) -> None:
        ask(cluster.nodes[0], "store", "form")

    def status(self, node: Node) -> Status:
        ask(node, "helper")
        return Status(is_leader="formed" in ask(node, "store")["sizes"], version="1.2")


def ask(node: Node, program: str, request: str = "tell", timeout_s: float = 5.0) -> dict[str, Any]:
    """A program's response; {} if it hangs up. Raises OSError if it is down or silent."""
    with socket.create_connection((node.host, node.ports[PORTS[program]]), timeout_s) as connection:
        connection.sendall(request.encode())
        return dict(json.loads(connection.recv(10_000) or b"{}"))


def count_starts(node: Node, program: str) -> int:
    """How often a program was started on the node's data, according to the program itself."""
    return int(ask(node, program)["sizes"][f"{program}.starts"])
