"""The containers, network and volumes of one run. Everything here blocks, and carries the run's label.

    network    splitbrain-<run>               internal: only this machine reaches it
    container  splitbrain-<run>-n1            ours: owns the node's network, processes and volume; packet filter, SSH
    container  splitbrain-<run>-n1-server     one for each of its programs: joins both namespaces, mounts the volume
    volume     splitbrain-<run>-n1
    volume     splitbrain-<run>-n1-tools      tools from our image for the programs: a shell, libfaketime

Removal goes by label, so it also finds resources that were created just before a failure.
"""

from __future__ import annotations

import hashlib
import tarfile
import tempfile
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePosixPath
from typing import IO, Any, Final

import docker.errors
from docker import DockerClient
from docker.types import LogConfig

from splitbrain.base.clock import monotonic_ns, sleep_s
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.archive import pack_files
from splitbrain.harness.environments.docker.engine import GONE_OR_BUSY, format_error
from splitbrain.harness.environments.docker.owner import identify_this_process
from splitbrain.harness.environments.linux import node_image
from splitbrain.harness.environments.linux.host import DEFAULT_PATH
from splitbrain.interfaces.product_protocol import Start

RUN_LABEL: Final = "splitbrain.run"
OWNER_LABEL: Final = "splitbrain.owner"
JOINS_LABEL: Final = "splitbrain.joins"
"""On a container that joins the namespaces of another one of the run: that container's id."""
HOST_KEY_WAIT_S: Final = 30.0
"""How long a new container may take to generate its host key."""
POLL_S: Final = 0.02
PROCESSES_MAX: Final = 4096
ARCHIVE_BYTES_MAX: Final = 1 << 30
MEBIBYTE: Final = 1 << 20
CAPABILITIES: Final = ("NET_ADMIN", "SYS_PTRACE")
"""NET_ADMIN is for the packet filter, SYS_PTRACE for injecting clock and fsync faults into the server."""
HELPER_CPU_SHARES: Final = 16 * 1024
"""A container usually has 1024. Ours needs little CPU time, but faults and traced servers wait for it."""
SPARE_DATA_DIRECTORY: Final = "/splitbrain-data"
LOG_ROTATION: Final = {"max-size": "64m", "max-file": "8"}
"""The engine keeps more than `BoundedLog` does, because only that notes when it drops lines."""


@dataclass(frozen=True)
class NodeContainer:
    """Our running container of one node.

    Attributes:
        address: Its IP address on the run's network.
        host_key: The public key of its sshd.
        pid: The pid of its first process on the engine's machine.
    """

    node: str
    container: str
    address: str
    host_key: str
    pid: int


@dataclass(frozen=True)
class ProductContainerSpec:
    """The settings of a product's container.

    Attributes:
        node: The container whose namespaces it joins.
        mounts: By mount point, a volume name or a host directory.
        start: Provides its environment, user, working directory and shared memory.
        limits: The engine's arguments for memory and CPU limits.
        program: The name of the program that it runs; "" for a one-off command.
        volumes: More paths that get a volume of the node, which the engine fills from the image.
    """

    node: NodeContainer
    image: str
    mounts: Mapping[str, str]
    command: Sequence[str]
    start: Start
    limits: Mapping[str, Any]
    program: str
    volumes: Sequence[str] = ()


def create_network(client: DockerClient, run_id: str) -> str:
    """Create the run's network and return its name; raises InfrastructureError if the engine rejects it."""
    name = f"splitbrain-{run_id}"
    try:
        client.api.create_network(name, driver="bridge", internal=True, labels=run_labels(run_id), check_duplicate=True)
    except docker.errors.APIError as error:
        raise InfrastructureError(
            f"The network {name} could not be created: {format_error(error)}."
            " If addresses ran out, `splitbrain cleanup` removes what earlier runs left."
        ) from error
    return name


def create_node(
    client: DockerClient, run_id: str, node: str, image: str, network: str, public_key: str, directory: str = ""
) -> NodeContainer:
    """Create and start our container for one node, and wait for its address and host key.

    Args:
        image: The tag from `images.build_node_image`.
        public_key: The SSH key that may log in as root.
        directory: The host directory of a loop disk (`volume.py`); "" for a Docker volume.

    Raises:
        InfrastructureError: The engine rejected the call, or the container exited.
    """
    api = client.api
    name = f"splitbrain-{run_id}-{node}"
    tools = name_tools_volume(run_id, node)
    try:
        if directory:
            data_mount = f"{directory}:{node_image.DATA_DIRECTORY}:rslave"
        else:
            api.create_volume(name, labels=run_labels(run_id))
            data_mount = f"{name}:{node_image.DATA_DIRECTORY}"
        api.create_volume(tools, labels=run_labels(run_id))
        created = api.create_container(
            image,
            entrypoint=[node_image.ENTRYPOINT],
            name=name,
            hostname=node,
            labels=run_labels(run_id),
            environment={
                "SPLITBRAIN_AUTHORIZED_KEY": public_key,
                "SPLITBRAIN_CHAIN": node_image.CHAIN,
                "SPLITBRAIN_PROBE_PORT": str(node_image.PROBE_PORT),
            },
            host_config=api.create_host_config(
                cap_add=list(CAPABILITIES),
                cpu_shares=HELPER_CPU_SHARES,
                init=True,
                network_mode=network,
                pids_limit=PROCESSES_MAX,
                sysctls={"net.ipv4.conf.all.route_localnet": "1"},  # for `loopback.py`; read-only once it runs
                binds=[
                    data_mount,
                    f"{tools}:{node_image.TOOLS_DIRECTORY}",  # the engine fills it from the image
                ],
            ),
            networking_config={"EndpointsConfig": {network: {"Aliases": [node]}}},
        )
        container = str(created["Id"])
        api.start(container)
        host_key = _wait_for_host_key(client, node, container)
        details = api.inspect_container(container)
    except docker.errors.APIError as error:
        raise InfrastructureError(f"{node}: its container could not be created: {format_error(error)}.") from error
    return NodeContainer(
        node=node,
        container=container,
        address=str(details["NetworkSettings"]["Networks"][network]["IPAddress"]),
        host_key=host_key,
        pid=int(details["State"]["Pid"]),
    )


def create_product_container(
    client: DockerClient,
    run_id: str,
    spec: ProductContainerSpec,
    files: Mapping[str, str | bytes | Path],
    directory: str,
) -> str:
    """Create a product's container without starting it, and return its id.

    Args:
        files: By relative name, the text or local path of each file to copy in.
        directory: Where the files go in the container.
    """
    api = client.api
    node = spec.node
    environment = dict(spec.start.environment)
    path = environment.get("PATH") or _find_path(client, spec.image)
    environment["PATH"] = f"{path}:{node_image.TOOLS_DIRECTORY}/bin"
    binds = [_format_mount(source, target) for target, source in spec.mounts.items()]
    binds.append(f"{name_tools_volume(run_id, node.node)}:{node_image.TOOLS_DIRECTORY}:ro,nocopy")
    for path in spec.volumes:
        volume = f"splitbrain-{run_id}-{node.node}-{hashlib.sha256(path.encode()).hexdigest()[:8]}"
        api.create_volume(volume, labels=run_labels(run_id))  # unless it exists
        binds.append(f"{volume}:{path}")
    name = None  # the engine names a one-off container
    if spec.program:
        name = f"splitbrain-{run_id}-{node.node}-{spec.program}"
    created = api.create_container(
        spec.image,
        entrypoint=list(spec.command),
        name=name,
        labels=run_labels(run_id) | {JOINS_LABEL: node.container},
        environment=environment,
        working_dir=spec.start.working_directory or None,
        user=spec.start.user or "0",  # the image's own user could not write to the data directory
        stop_signal=spec.start.stop_signal,
        healthcheck={"Test": ["NONE"]},  # the image's own would send requests that the history does not have
        host_config=api.create_host_config(
            network_mode=f"container:{node.container}",
            pid_mode=f"container:{node.container}",
            binds=binds,
            shm_size=spec.start.shared_memory_mib * MEBIBYTE,
            log_config=LogConfig(type="json-file", config=LOG_ROTATION),
            **spec.limits,
        ),
    )
    if files:
        api.put_archive(created["Id"], "/", pack_files(files, f"{directory.strip('/')}/"))
    return str(created["Id"])


def name_tools_volume(run_id: str, node: str) -> str:
    """The name of the volume that holds a node's TOOLS_DIRECTORY."""
    return f"splitbrain-{run_id}-{node}-tools"


def choose_data_directory(client: DockerClient, images: Sequence[str], wanted: str) -> str:
    """Choose where to mount the node's volume: at `wanted`, unless an image has a volume or working directory below it.

    The engine would create that directory inside our volume, where it would look like data. It would also hide the
    directory behind a new, empty volume at every restart.
    """
    for image in images:
        settings = client.images.get(image).attrs.get("Config") or {}
        claimed = [*(settings.get("Volumes") or ()), settings.get("WorkingDir") or "/"]
        for path in claimed:
            if PurePosixPath(wanted) in PurePosixPath("/", path).parents:
                return SPARE_DATA_DIRECTORY
    return wanted


def _find_path(client: DockerClient, image: str) -> str:
    """The PATH that the image's programs get."""
    settings = client.images.get(image).attrs.get("Config") or {}
    for variable in settings.get("Env") or ():
        name, _, value = variable.partition("=")
        if name == "PATH":
            return str(value)
    return DEFAULT_PATH


def _format_mount(source: str, target: str) -> str:
    if source.startswith("/"):  # a host directory
        return f"{source}:{target}"
    # Without nocopy, the engine fills an empty volume from the image, and gives it the owner of that directory.
    return f"{source}:{target}:nocopy"


def run_labels(run_id: str) -> dict[str, str]:
    """The labels of every resource that this process creates for a run."""
    return {RUN_LABEL: run_id, OWNER_LABEL: identify_this_process()}


def _wait_for_host_key(client: DockerClient, node: str, container: str) -> str:
    """Read the host key through the engine instead of the network, where another host could impersonate it."""
    deadline_ns = monotonic_ns() + int(HOST_KEY_WAIT_S * 1e9)
    while monotonic_ns() < deadline_ns:
        try:
            line = read_file(client, container, node_image.HOST_KEY_FILE).decode(errors="replace")
        except docker.errors.NotFound:
            line = ""
        if line.endswith("\n") and len(line.split()) >= 2:  # completely written: "ssh-ed25519 AAAA... comment"
            return line.strip()
        ended = why_ended(client, container)
        if ended is not None:
            raise InfrastructureError(f"{node}: its container exited immediately after it started ({ended}).")
        sleep_s(POLL_S)
    raise InfrastructureError(f"{node}: its container generated no SSH host key within {HOST_KEY_WAIT_S:g} s.")


def why_ended(client: DockerClient, container: str) -> str | None:
    """Describe why a container is not running, with its exit code and last log lines; None if it runs."""
    try:
        state: dict[str, Any] = client.api.inspect_container(container)["State"]
    except docker.errors.NotFound:
        return "somebody removed it"
    if state["Running"]:
        return "somebody paused it" if state.get("Paused") else None
    reasons = [f"exit code {state['ExitCode']}"]
    if state.get("OOMKilled"):
        reasons.append("out of memory")
    if state.get("Error"):
        reasons.append(str(state["Error"]))
    description = ", ".join(reasons)
    log = client.api.logs(container, tail=3).decode(errors="replace")
    last_lines = [line.strip() for line in log.split("\n") if line.strip()]
    if last_lines:
        description += ": " + " / ".join(last_lines)
    return description


def read_from_image(client: DockerClient, run_id: str, image: str, directory: str) -> bytes:
    """Return a tar of an image's directory, with names relative to it."""
    container = client.api.create_container(image, entrypoint=["none"], labels=run_labels(run_id))["Id"]
    try:
        with read_archive(client, container, f"{directory}/.") as archive:
            return archive.read()
    finally:
        client.api.remove_container(container, force=True, v=True)


def read_file(client: DockerClient, container: str, path: str) -> bytes:
    """Read one file from a container; raises docker.errors.NotFound if it does not exist."""
    with read_archive(client, container, path) as archive, tarfile.open(fileobj=archive) as tar:
        for member in tar:
            content = tar.extractfile(member)
            if content is not None:
                return content.read()
    return b""


def read_archive(client: DockerClient, container: str, path: str) -> IO[bytes]:
    """Download a file or directory as a tar. A large one is spooled to disk.

    Args:
        container: The container's id. It need not be running.
        path: An absolute path in the container.

    Raises:
        docker.errors.NotFound: The path does not exist.
        InfrastructureError: The archive is larger than `ARCHIVE_BYTES_MAX`.
    """
    stream, _ = client.api.get_archive(container, path)
    archive = tempfile.SpooledTemporaryFile(max_size=MEBIBYTE)  # noqa: SIM115 (handed on to the caller)
    try:
        for chunk in stream:
            archive.write(chunk)
            if archive.tell() > ARCHIVE_BYTES_MAX:
                raise InfrastructureError(f"{path} has more than {ARCHIVE_BYTES_MAX // MEBIBYTE} MiB.")
    except BaseException:
        archive.close()
        raise
    archive.seek(0)
    return archive


def remove_run(client: DockerClient, run_id: str, owner: str, threads: Executor) -> list[str]:
    """Remove the containers, volumes and networks of a run, in that order.

    Args:
        run_id, owner: The values of RUN_LABEL and OWNER_LABEL.

    Returns:
        What was removed: "container splitbrain-...-n1".

    Raises:
        InfrastructureError: Something could not be removed.
    """
    api = client.api
    labels = {"label": [f"{RUN_LABEL}={run_id}", f"{OWNER_LABEL}={owner}"]}

    # An engine may not remove a container while another one shares its namespaces.
    joining: dict[str, str] = {}
    others: dict[str, str] = {}
    for entry in api.containers(all=True, filters=labels):
        name = entry["Names"][0].lstrip("/")
        group = joining if JOINS_LABEL in entry["Labels"] else others
        group[f"container {name}"] = entry["Id"]
    remove_container = partial(api.remove_container, force=True, v=True)
    removed = _remove_in_parallel(threads, joining, remove_container)
    removed += _remove_in_parallel(threads, others, remove_container)

    # Given two labels, some engines list the volumes that have either one.
    volumes = {}
    for entry in api.volumes(filters={"label": f"{RUN_LABEL}={run_id}"})["Volumes"] or ():
        if entry["Labels"].get(OWNER_LABEL) == owner:
            volumes[f"volume {entry['Name']}"] = entry["Name"]
    removed += _remove_in_parallel(threads, volumes, api.remove_volume)

    networks = {f"network {entry['Name']}": entry["Id"] for entry in api.networks(filters=labels)}
    removed += _remove_in_parallel(threads, networks, api.remove_network)
    return removed


def _remove_in_parallel(threads: Executor, ids: Mapping[str, str], remove: Callable[[str], object]) -> list[str]:
    """Remove resources, given their ids by description. Returns the descriptions of those that were removed."""
    futures = {name: threads.submit(remove, resource_id) for name, resource_id in ids.items()}
    removed = []
    failed = []
    for name, future in futures.items():
        try:
            future.result()
            removed.append(name)
        except docker.errors.APIError as error:
            if error.status_code not in GONE_OR_BUSY:
                failed.append(f"{name}: {format_error(error)}")
    if failed:
        raise InfrastructureError(f"Not everything could be removed: {'; '.join(failed)}. Try `splitbrain cleanup`.")
    return removed
