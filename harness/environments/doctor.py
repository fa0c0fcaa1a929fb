"""What this machine can do, environment by environment and fault by fault: what `splitbrain doctor` prints.

>>> examine_simulation()[0].available
True

The checks pull and build nothing. On Docker they start short-lived containers, to connect to one as a run does, and to
try the engine's kernel.

Limits: that needs our image for nodes, which the first run builds. Testing packet queues on `local` needs root.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
from collections.abc import Iterator, Mapping
from pkgutil import resolve_name
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.interfaces.environment_kind import Environment, all_environments, find_environment
from splitbrain.harness.interfaces.protocols import CRASH_POINTS, Tunable

if TYPE_CHECKING:
    from docker import DockerClient

NOTHING: Final[Mapping[str, Any]] = MappingProxyType({})


class Diagnosis(msgspec.Struct, frozen=True):
    """The result of one check.

    Attributes:
        environment: The environment's name.
        capability: What was checked, such as "engine" or a fault.
        detail: What the check found. For a fault that works, the option that it needs, if any.
        remedy: What to do if the capability is not available.
        kind: Without a `requirement`, the environment cannot work at all. It can without an `extra` or a `fault`.
    """

    environment: str
    capability: str
    available: bool
    detail: str
    remedy: str = ""
    kind: Literal["requirement", "extra", "fault"] = "requirement"

    @property
    def is_obstacle(self) -> bool:
        """Whether this keeps the environment from working at all."""
        return self.kind == "requirement" and not self.available


def examine(on: str | None = None, options: Mapping[str, Any] = NOTHING) -> list[Diagnosis]:
    """Check the environment `on`, or all of them.

    Args:
        options: Options of the environments, such as the machines for `ssh`.
    """
    kinds = [kind for name, kind in all_environments().items() if kind.examine and on in (None, name)]
    return [diagnosis for kind in kinds for diagnosis in resolve_name(kind.examine)(options)]


def examine_simulation(_options: Mapping[str, Any] = NOTHING) -> list[Diagnosis]:
    """The environment `sim`, which needs Python and nothing else."""
    from splitbrain.harness.environments.simulation.environment import SimEnvironment

    version = ".".join(str(part) for part in sys.version_info[:3])
    runs = Diagnosis("sim", "simulated runs", True, f"Python {version}; nothing else is needed")
    return [runs, *_check_faults(SimEnvironment(0), {})]


def examine_local(_options: Mapping[str, Any] = NOTHING) -> list[Diagnosis]:
    """The environment `local`: plain processes, and network namespaces where the user can have them."""
    from splitbrain.harness.environments.local.environment import LocalEnvironment
    from splitbrain.harness.environments.local.namespaces import can_enter_user_namespace

    environment = LocalEnvironment()
    if environment.no_net and can_enter_user_namespace():
        environment.no_net = ""  # `run` enters one
    here = sys.platform == "linux"
    runs = Diagnosis(
        "local",
        "plain processes",
        here,
        "servers are processes of this machine" if here else f"this machine runs {sys.platform}, not Linux",
        "" if here else "use --on sim",
    )
    return [runs, *_check_faults(environment, {})]


def examine_machines(options: Mapping[str, Any]) -> list[Diagnosis]:
    """The environment `ssh`: each machine that is named, as it answers now, and the faults."""
    from splitbrain.harness.environments.ssh.environment import SshEnvironment, build_ssh_settings, list_machines
    from splitbrain.harness.environments.ssh.inspection import inspect_machines

    environment = SshEnvironment()
    if (reason := environment.refused(options)) is not None:
        what, _, remedy = reason.partition("; ")
        machines = [Diagnosis("ssh", "machines", False, what, remedy or "correct it")]
    else:
        seen = inspect_machines(list_machines(options), build_ssh_settings(options))
        machines = [Diagnosis("ssh", host.name, not host.lacks, host.description, host.lacks) for host in seen]
    return [*machines, *_check_faults(environment, options)]


def examine_docker(_options: Mapping[str, Any] = NOTHING) -> list[Diagnosis]:
    """The environment `docker`: engine, base image, way to the containers, faults."""
    from splitbrain.harness.environments.docker.engine import connect
    from splitbrain.harness.environments.docker.environment import DockerEnvironment

    try:
        with connect(timeout_s=10) as client:
            return [
                *_check_engine(client),
                _check_base_image(client, DockerEnvironment(None).base_image),
                _check_netem(client),
                *_check_faults(DockerEnvironment(None), {"disk": "loop"}),
            ]
    except InfrastructureError as error:
        return [_missing_engine("docker", error)]


def examine_compose(_options: Mapping[str, Any] = NOTHING) -> list[Diagnosis]:
    """The environment `compose`: the engine that runs the user's containers, and the faults."""
    from splitbrain.harness.environments.compose.environment import ComposeEnvironment
    from splitbrain.harness.environments.docker.engine import connect

    try:
        with connect(timeout_s=10) as client:
            engine = [msgspec.structs.replace(check, environment="compose") for check in _check_engine(client)]
    except InfrastructureError as error:
        return [_missing_engine("compose", error)]
    return [*engine, *_check_faults(ComposeEnvironment(None), {})]


def _missing_engine(environment: str, error: InfrastructureError) -> Diagnosis:
    what, _, remedy = str(error).partition(". ")
    return Diagnosis(environment, "engine", False, what, remedy)


def _check_engine(client: DockerClient) -> Iterator[Diagnosis]:
    from splitbrain.harness.environments.docker.engine import find_machine

    version = client.version()
    versions = f"Docker {version.get('Version', 'unknown')}, API {version.get('ApiVersion', 'unknown')}"
    if (machine := find_machine()) is not None:
        versions += f", Linux {machine.kernel} on {machine.architecture}"
    yield Diagnosis("docker", "engine", True, versions)
    yield _check_way(client)


def _check_way(client: DockerClient) -> Diagnosis:
    """Start a node and connect to it."""
    from splitbrain.harness.environments.docker.environment import try_connection
    from splitbrain.harness.environments.docker.trials import find_node_image

    name = "way to containers"
    image = find_node_image(client)
    if image is None:
        return _not_tried(name)
    try:
        is_tunnelled = asyncio.run(try_connection(client, image))
    except InfrastructureError as error:
        what, _, remedy = str(error).partition(". ")
        return Diagnosis("docker", name, False, what, remedy or "use another engine, or --on sim")
    if is_tunnelled:
        return Diagnosis("docker", name, True, "connected to one through the engine's API, since there is no route")
    return Diagnosis("docker", name, True, "connected to one directly")


def _not_tried(capability: str) -> Diagnosis:
    remedy = "ask again after a run, which builds the image for that"
    return Diagnosis("docker", capability, False, "not tried yet", remedy, "extra")


def _check_netem(client: DockerClient) -> Diagnosis:
    from splitbrain.harness.environments.docker.availability import find_option_problem
    from splitbrain.harness.environments.docker.trials import find_node_image

    if find_node_image(client) is None:
        return _not_tried("--links netem")
    problem, _, remedy = (find_option_problem({"links": "netem"}) or "").removeprefix("--links netem: ").partition("; ")
    return Diagnosis("docker", "--links netem", not problem, problem or "the kernel can shape links", remedy, "extra")


def _check_base_image(client: DockerClient, named: str | None) -> Diagnosis:
    from splitbrain.harness.environments.docker.images import DEFAULT_BASE, MADE_BASE, is_present

    candidates = [named] if named else [DEFAULT_BASE, MADE_BASE]
    try:
        present = [image for image in candidates if is_present(client, image)]
    except InfrastructureError as error:
        return Diagnosis("docker", "base image", False, str(error), "correct SPLITBRAIN_BASE_IMAGE")
    if present:
        return Diagnosis("docker", "base image", True, f"{present[0]} is on this machine")
    remedy = f"docker pull {candidates[0]}"
    if not named and shutil.which("apt-get"):
        remedy += f", or make {MADE_BASE} with .ci/base-image where no registry can be reached"
    return Diagnosis(
        "docker", "base image", False, f"{candidates[0]} is not on this machine yet", remedy, "extra"
    )  # a run pulls it


def _check_faults(environment: Environment, options: Mapping[str, Any]) -> Iterator[Diagnosis]:
    """Each fault, with what it needs if it works here, or the reason why it doesn't."""
    from splitbrain.harness.faults.catalogue import general_faults

    lacking = environment.lacking(options) if isinstance(environment, Tunable) else {}
    always = environment.lacking({}) if isinstance(environment, Tunable) else {}
    is_simulated = find_environment(environment.name).is_simulated
    on_docker = find_environment("docker")(0, None).faults
    needs_by_kind = {kind: fault.needs for kind, fault in general_faults().items()} | {CRASH_POINTS: {CRASH_POINTS}}
    for kind, needs in needs_by_kind.items():
        docker_has_it = environment.name != "docker" and needs <= on_docker
        otherwise = "use --on docker" if is_simulated or docker_has_it else "use --on sim, where it is simulated"
        if kind in lacking:
            why, _, remedy = lacking[kind].partition("; ")
            yield Diagnosis(environment.name, kind, False, why, remedy or otherwise, "fault")
        elif not needs - {"membership"} <= environment.faults:
            yield Diagnosis(environment.name, kind, False, f"not possible on {environment.name}", otherwise, "fault")
        else:
            switch = f"with {always[kind].rpartition('use ')[2]}" if kind in always else ""
            yield Diagnosis(environment.name, kind, True, switch, kind="fault")
