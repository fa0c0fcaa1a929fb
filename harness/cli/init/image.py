"""The plan that `splitbrain init` writes for an image or a Dockerfile."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from splitbrain.base import registry
from splitbrain.base.errors import UsageError
from splitbrain.base.memory import read_bounded
from splitbrain.harness.cli.init.databases import recognize_database
from splitbrain.harness.cli.init.plans import HTTP_PORTS, RUN, Draft, Starter


def is_dockerfile(path: Path) -> bool:
    """Whether a name is like Dockerfile, Dockerfile.dev, db.dockerfile or Containerfile."""
    has_word = not {"dockerfile", "containerfile"}.isdisjoint(path.name.lower().split("."))
    return has_word and path.suffix not in (".yml", ".yaml")


def format_build(dockerfile: Path, image: str) -> str:
    """Return the command that builds a Dockerfile in its directory."""
    file = [] if dockerfile.name == "Dockerfile" else ["-f", str(dockerfile)]
    return shlex.join(["docker", "build", "-t", image, *file, str(dockerfile.parent)])


def draft_for_dockerfile(file: Path, image: str, starter: Starter | None) -> Draft:
    """Return a plan for the last stage of a Dockerfile, to be built as `image`. Raises UsageError if there is none."""
    try:
        text = read_bounded(file).decode("utf-8-sig", errors="replace")
    except OSError as error:
        raise UsageError(f"{file} cannot be read: {error.strerror}.") from error
    base = ""
    ports: list[int] = []
    stages: dict[str, tuple[str, list[int]]] = {}  # by name, with their base images and ports
    for line in re.sub(r"\\\r?\n", " ", text).lower().splitlines():
        match [word.removesuffix("/tcp") for word in line.split() if not word.startswith("--")]:
            case ["from", parent, *alias] if alias[:1] in ([], ["as"]):
                base, inherited = stages.get(parent, (parent, []))
                ports = list(inherited)
                stages["".join(alias[1:])] = (base, ports)
            case ["expose", *words]:
                ports += [int(word) for word in words if re.fullmatch(r"\d{1,5}", word)]
    if not base:
        raise UsageError(f"{file} has no FROM instruction.")
    draft = _draft(image, base, ports, starter)
    return replace(draft, commands=(format_build(file, image), RUN))


def draft_for_image(name: str, starter: Starter | None) -> Draft:
    """Return a plan for an image, which is pulled if necessary. Raises InfrastructureError if that fails."""
    from splitbrain.harness.environments.docker.engine import connect  # the SDK is slow to import
    from splitbrain.harness.environments.docker.product_images import IMAGE_NAME, ProductImages
    from splitbrain.interfaces.progress import ignore_progress

    if not IMAGE_NAME.fullmatch(name):
        raise UsageError(f"{name!r} is not the name of an image.")
    with connect() as client:
        image = ProductImages(client, None, lambda: False, ignore_progress).obtain_named(name)
    return _draft(name, name, image.ports, starter)


def _draft(image: str, base: str, ports: Sequence[int], starter: Starter | None) -> Draft:
    database = recognize_database(re.split("[:@]", base.rpartition("/")[2])[0], ports)
    likely_ports = [port for port in ports if port in ([database.port] if database else HTTP_PORTS)]
    if not starter and database and database.scheme in registry.names("clients"):
        client = [f'client = "{database.format_url(database.find_login({}, ""))}"']
        advice = "add any password to `client`"
    elif starter or database:
        starter = starter or Starter(workload=database.workload if database else Starter.workload)
        client = [starter.format_option()]
        advice = f"fill in the functions of {starter.file}"
    else:
        client = [
            'client = "http://{host}:{port}"',
            'http_write = "PUT /keys/{key} {value}"',
            'http_read = "GET /keys/{key}"  # for a field of a JSON response, add its name: -> value',
            '# leader_command = "wget -qO- http://{host}:{port}/leader"  # needed to confirm a failover',
        ]
        advice = (
            "change the two HTTP requests to yours. For another protocol,\n"
            "`splitbrain init --client client.py` writes a client program"
        )
    lines = [
        'nemesis = ["partition", "clock-skew"]',
        starter.format_workload() if starter else 'check = ["linearizability", "read-your-writes", "monotonic-reads"]',
        "",
        "[options]",
        f"image = {json.dumps(image)}",
        "# Each node runs the image's own command. Tell it about the other nodes with arguments or variables:",
        '# server_args = "--id {number} {unless-first:--join {first}}"',
        '# server_env = "NAME={node} PEERS={addresses}"',
        "# elects = false  # if there is no automatic failover",
    ]
    if len(ports) > 1:  # unless one is likely, the run asks the user to choose
        line = f"server_port = {(likely_ports or ports)[0]}  # for clients; one of {', '.join(map(str, ports))}"
        lines.append(line if likely_ports else f"# {line}")
    advice = f"It tests {image}.\nSet `server_args` or `server_env`, so that nodes form a cluster,\nand {advice}. Then:"
    return Draft("\n".join([*lines, *client]) + "\n", advice, starter=starter)
