"""The checks of `splitbrain doctor`: which environments work on this machine, and which faults each supports.

>>> examine_simulation()[0].available
True

The checks pull and build nothing. On Docker they start short-lived containers, to connect to one as a run does, and to
try the engine's kernel.

Limitations: these containers need our image for nodes, which the first run builds. Testing packet queues on `local`
needs root.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
from collections.abc import Iterator, Mapping
from pkgutil import resolve_name
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final

import msgspec

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.engine import connect, find_machine
from splitbrain.harness.environments.docker.environment import DockerEnvironment, try_connection
from splitbrain.harness.environments.docker.images import LOCAL_BASE, is_present, list_base_candidates
from splitbrain.harness.environments.docker.trials import find_node_image
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.ssh.environment import SshEnvironment, build_ssh_settings, list_machines
from splitbrain.harness.environments.ssh.inspection import inspect_machines
from splitbrain.harness.faults.catalogue import find_unavailable_kinds, general_faults
from splitbrain.harness.faults.fault import SYSTEM_NEEDS
from splitbrain.interfaces.diagnosis import Diagnosis
from splitbrain.interfaces.environment_kind import Environment, all_environments, find_environment
from splitbrain.interfaces.protocols import CRASH_POINTS

if TYPE_CHECKING:
    from docker import DockerClient

NO_OPTIONS: Final[Mapping[str, Any]] = MappingProxyType({})


def examine(on: str | None = None, options: Mapping[str, Any] = NO_OPTIONS) -> list[Diagnosis]:
    """Check the environment `on`, or all of them.

    Args:
        options: Options of the environments, such as the machines for `ssh`.
    """
    diagnoses: list[Diagnosis] = []
    for name, kind in all_environments().items():
        if kind.examine and on in (None, name):
            examine_environment = resolve_name(kind.examine)
            diagnoses += examine_environment(options)
    return diagnoses


def examine_simulation(_options: Mapping[str, Any] = NO_OPTIONS) -> list[Diagnosis]:
    """The environment `sim`, which needs Python and nothing else."""
    version = ".".join(str(part) for part in sys.version_info[:3])
    runs = Diagnosis("sim", "simulated runs", available=True, detail=f"Python {version}; nothing else is needed")
    return [runs, *_check_faults(SimEnvironment(0), {})]


def examine_local(_options: Mapping[str, Any] = NO_OPTIONS) -> list[Diagnosis]:
    """The environment `local`: plain processes, and network namespaces where the user may create them."""
    from splitbrain.harness.environments.local.environment import LocalEnvironment
    from splitbrain.harness.environments.local.namespaces import can_enter_user_namespace

    environment = LocalEnvironment()
    if environment.no_net and can_enter_user_namespace():
        environment.no_net = ""  # `run` enters one
    is_linux = sys.platform == "linux"
    if is_linux:
        detail = "servers run as local processes"
        remedy = ""
    else:
        detail = f"this machine runs {sys.platform}, not Linux"
        remedy = "use --on sim"
    runs = Diagnosis("local", "plain processes", available=is_linux, detail=detail, remedy=remedy)
    return [runs, *_check_faults(environment, {})]


def examine_machines(options: Mapping[str, Any]) -> list[Diagnosis]:
    """The environment `ssh`: each specified machine, its current state, and the faults."""

    environment = SshEnvironment()
    if reason := environment.explain_unusable(options):
        problem, _, remedy = reason.partition("; ")
        machines = [Diagnosis("ssh", "machines", available=False, detail=problem, remedy=remedy or "correct it")]
    else:
        machines = inspect_machines(list_machines(options), build_ssh_settings(options))
    return [*machines, *_check_faults(environment, options)]


def examine_docker(_options: Mapping[str, Any] = NO_OPTIONS) -> list[Diagnosis]:
    """The environment `docker`: engine, base image, container access, faults."""

    try:
        with connect(timeout_s=10) as client:
            return [
                *_check_engine(client),
                _check_base_image(client, DockerEnvironment(None).base_image),
                *_check_faults(DockerEnvironment(None), {"disk": "loop"}),
            ]
    except InfrastructureError as error:
        return [_diagnose_missing_engine("docker", error)]


def examine_compose(_options: Mapping[str, Any] = NO_OPTIONS) -> list[Diagnosis]:
    """The environment `compose`: the engine that runs the user's containers, and the faults."""
    from splitbrain.harness.environments.compose.environment import ComposeEnvironment

    try:
        with connect(timeout_s=10) as client:
            engine = [msgspec.structs.replace(check, environment="compose") for check in _check_engine(client)]
    except InfrastructureError as error:
        return [_diagnose_missing_engine("compose", error)]
    return [*engine, *_check_faults(ComposeEnvironment(None), {})]


def _diagnose_missing_engine(environment: str, error: InfrastructureError) -> Diagnosis:
    problem, _, remedy = str(error).partition(". ")
    return Diagnosis(environment, "engine", available=False, detail=problem, remedy=remedy)


def _check_engine(client: DockerClient) -> Iterator[Diagnosis]:
    version = client.version()
    is_podman = any(component["Name"] == "Podman Engine" for component in version.get("Components") or ())
    name = "Podman" if is_podman else "Docker"
    versions = f"{name} {version.get('Version', 'unknown')}, API {version.get('ApiVersion', 'unknown')}"
    machine = find_machine()
    if machine is not None:
        versions += f", Linux {machine.kernel} on {machine.architecture}"
    yield Diagnosis("docker", "engine", available=True, detail=versions)
    yield _check_connection(client)


def _check_connection(client: DockerClient) -> Diagnosis:
    """Start a node and connect to it."""

    name = "container access"
    image = find_node_image(client)
    if image is None:
        return _diagnose_not_tried(name)
    try:
        is_tunnelled = asyncio.run(try_connection(client, image))
    except InfrastructureError as error:
        problem, _, remedy = str(error).partition(". ")
        remedy = remedy or "use another engine, or --on sim"
        return Diagnosis("docker", name, available=False, detail=problem, remedy=remedy)
    if is_tunnelled:
        detail = "connected to one through the engine's API, since there is no route"
    else:
        detail = "connected to one directly"
    return Diagnosis("docker", name, available=True, detail=detail)


def _diagnose_not_tried(capability: str) -> Diagnosis:
    remedy = "check again after the first run, which builds the required image"
    return Diagnosis("docker", capability, available=False, detail="not tried yet", remedy=remedy, kind="extra")


def _check_base_image(client: DockerClient, chosen: str | None) -> Diagnosis:
    name = "base image"
    candidates = list_base_candidates(chosen)
    try:
        present = [image for image in candidates if is_present(client, image)]
    except InfrastructureError as error:
        return Diagnosis("docker", name, available=False, detail=str(error), remedy="correct SPLITBRAIN_BASE_IMAGE")
    if present:
        return Diagnosis("docker", name, available=True, detail=f"{present[0]} is on this machine")

    problem = f"{candidates[0]} is not on this machine yet"
    remedy = f"docker pull {candidates[0]}"
    if not chosen and shutil.which("apt-get"):
        remedy += f", or build {LOCAL_BASE} with .ci/base-image where no registry can be reached"
    # It is not required, because a run pulls the image.
    return Diagnosis("docker", name, available=False, detail=problem, remedy=remedy, kind="extra")


def _check_faults(environment: Environment, options: Mapping[str, Any]) -> Iterator[Diagnosis]:
    """Yield a diagnosis for each fault: the option that it needs if it works here, or else the reason and a remedy."""
    lacking = find_unavailable_kinds(environment.find_unavailable(options))
    unsupported_by_default = find_unavailable_kinds(environment.find_unavailable({}))
    name = environment.name
    is_simulated = find_environment(name).is_simulated
    docker_faults = find_environment("docker")(0, None).faults
    needs_by_kind = {kind: fault.needs for kind, fault in general_faults().items()}
    needs_by_kind[CRASH_POINTS] = frozenset({CRASH_POINTS})

    for kind, needs in needs_by_kind.items():
        is_possible = needs - SYSTEM_NEEDS <= environment.faults
        if "connections" in needs:
            alternative = "use --on compose, with an application"
        elif is_simulated or (name != "docker" and needs <= docker_faults):
            alternative = "use --on docker"
        else:
            alternative = "use --on sim, where it is simulated"

        if kind in lacking:
            problem, _, remedy = lacking[kind].partition("; ")
            yield Diagnosis(name, kind, available=False, detail=problem, remedy=remedy or alternative, kind="fault")
        elif not is_possible:
            problem = f"not possible on {name}"
            yield Diagnosis(name, kind, available=False, detail=problem, remedy=alternative, kind="fault")
        elif kind in unsupported_by_default:
            _, _, option = unsupported_by_default[kind].rpartition("use ")  # "...; use --disk loop"
            yield Diagnosis(name, kind, available=True, detail=f"with {option}", kind="fault")
        else:
            yield Diagnosis(name, kind, available=True, detail="", kind="fault")
