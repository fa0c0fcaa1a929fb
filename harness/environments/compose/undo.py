"""The undo log entries for changes to the user's containers, and the functions that undo them (see `base/undo_log.py`).

A container that has been restarted or removed since the change is left alone: we no longer own its state.

`python -m` with this module and a run id heals that run's faults. A watchdog runs it if the harness is killed.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import docker.errors
from docker import DockerClient

from splitbrain.base import clock, commands, output
from splitbrain.base.errors import InfrastructureError
from splitbrain.base.undo_log import FAULT_KINDS, UndoEntry, undo_leftovers
from splitbrain.harness.environments.compose.clock_helper import ClockHelper
from splitbrain.harness.environments.docker.containers import OWNER_LABEL, RUN_LABEL, run_labels
from splitbrain.harness.environments.docker.engine import connect, find_engine
from splitbrain.harness.environments.docker.owner import is_alive
from splitbrain.harness.environments.linux.node_image import CHAIN

HELPER_COMMAND: Final = ("sh", "-c", (Path(__file__).parent / "helper.sh").read_text(encoding="utf-8"), "helper", CHAIN)
"""As it is, this command removes our firewall rules. With the probe port appended, it runs a helper."""
PAUSED: Final = "paused container"
STOPPED: Final = "stopped container"
REQUEST_S: Final = 3.0
"""How long the engine may take to pause or kill a container."""
POLL_S: Final = 0.1
Inspection = Mapping[str, Any]
"""The output of `docker inspect`."""


def build_pause_entry(container: Inspection) -> UndoEntry:
    """Return the entry for pausing a container."""
    return _build_state_entry(PAUSED, container, "unpause", REQUEST_S)


def build_stop_entry(container: Inspection, timeout_s: float = 0.0) -> UndoEntry:
    """Return the entry for ending a container. `timeout_s` is the time between SIGTERM and SIGKILL."""
    return _build_state_entry(STOPPED, container, "start", timeout_s + REQUEST_S)


def build_rules_entry(container: Inspection, run_id: str, image: str) -> UndoEntry:
    """Return the entry for the firewall chains that a helper from `image` creates in a container."""
    name = container["Name"].lstrip("/")
    details = {**_identify(container), "run": run_id, "image": image}
    return UndoEntry("firewall rules", f"in {name}", shlex.join(["docker", "restart", name]), details)


def build_clock_entry(container: Inspection, run_id: str, image: str) -> UndoEntry:
    """Return the entry for skewing the clock of a container's processes."""
    name = container["Name"].lstrip("/")
    details = {**_identify(container), "run": run_id, "image": image, "started_at": container["State"]["StartedAt"]}
    return UndoEntry("clock skew", f"in {name}", shlex.join(["docker", "restart", name]), details)


def _build_state_entry(kind: str, container: Inspection, verb: str, duration_s: float) -> UndoEntry:
    name = container["Name"].lstrip("/")
    done_by = clock.utc_now().timestamp() + duration_s
    details = {**_identify(container), "started_at": container["State"]["StartedAt"], "done_by": str(done_by)}
    return UndoEntry(kind, name, shlex.join(["docker", verb, name]), details)


def _identify(container: Inspection) -> dict[str, str]:
    return {"engine": find_engine()["base_url"], "container": container["Id"]}


def build_location(container: str, network: str) -> dict[str, str]:
    """Return the argument of `find_address`. `network` is "" if this machine has no route to the container."""
    return {**_identify({"Id": container}), "network": network}


def find_address(location: Mapping[str, str]) -> str:
    """Return a container's current IP address; "" if it was removed. Its earlier one may be another container's now.

    Raises:
        InfrastructureError: It is stopped, or reachable only through the tunnels of a run.
    """
    with _connect(location) as client:
        try:
            networks = client.api.inspect_container(location["container"])["NetworkSettings"]["Networks"]
        except docker.errors.NotFound:
            return ""
    address: str = networks.get(location["network"], {}).get("IPAddress", "")
    if not address:
        raise InfrastructureError("its container is not reachable from here. The next run with this URL removes it.")
    return address


def resume_container(entry: UndoEntry) -> bool:
    """Undo `build_pause_entry`."""
    with _connect(entry.details) as client:
        if not has_reached(client, entry, "paused"):
            return False
        client.api.unpause(entry.details["container"])
    return True


def start_container(entry: UndoEntry) -> bool:
    """Undo `build_stop_entry`."""
    with _connect(entry.details) as client:
        if not has_reached(client, entry, "exited"):
            return False
        client.api.start(entry.details["container"])
    return True


def remove_rules(entry: UndoEntry) -> bool:
    """Undo `build_rules_entry`. A helper does that itself when the harness ends, unless it is killed as well."""
    network = f"container:{entry.details['container']}"
    run_id = entry.details["run"]
    with _connect(entry.details) as client:
        state = _inspect_state(client, entry)
        if state is None:
            return False
        if not state["Running"] or state["Restarting"]:  # its rules are gone with its network namespace
            name = entry.name.removeprefix("in ")
            output.warn(f"The container {name} ran before the run {run_id}, and has exited: docker start {name}")
            return False
        for helper in client.api.containers(filters={"label": [RUN_LABEL, OWNER_LABEL]}):
            is_of_other_run = helper["HostConfig"]["NetworkMode"] == network and helper["Labels"][RUN_LABEL] != run_id
            if is_of_other_run and is_alive(helper["Labels"][OWNER_LABEL]):
                return False  # that helper has replaced our chains with its own
        config = client.api.create_host_config(network_mode=network, cap_add=["NET_ADMIN"])
        remover = client.api.create_container(
            entry.details["image"], entrypoint=list(HELPER_COMMAND), labels=run_labels(run_id), host_config=config
        )
        try:
            client.api.start(remover)
            status = client.api.wait(remover, timeout=client.api.timeout)["StatusCode"]
        finally:
            client.api.remove_container(remover, force=True)
    if status != 0:
        raise InfrastructureError(f"iptables could not remove the chain {CHAIN} (exit status {status}).")
    return True


def reset_clock(entry: UndoEntry) -> bool:
    """Undo `build_clock_entry`. A helper does that itself when the harness ends, unless it is killed as well."""
    details = entry.details
    with _connect(details) as client:
        state = _inspect_state(client, entry)
        if state is None or not state["Running"] or state["StartedAt"] != details["started_at"]:
            return False
        with closing(ClockHelper(client, details["container"], details["image"], details["run"])) as helper:
            helper.set_offset_ns(0)
    return True


@contextmanager
def _connect(details: Mapping[str, str]) -> Iterator[DockerClient]:
    """Another engine would report that the container is gone, which would count as success."""
    engine = details["engine"]
    if find_engine()["base_url"] != engine:
        raise InfrastructureError(f"it is on another Docker engine; set DOCKER_HOST={engine}.")
    with connect() as client:
        yield client


def _inspect_state(client: DockerClient, entry: UndoEntry) -> Mapping[str, Any] | None:
    with suppress(docker.errors.NotFound):
        return dict(client.api.inspect_container(entry.details["container"])["State"])
    return None


def has_reached(client: DockerClient, entry: UndoEntry, status: str) -> bool:
    """Whether our request gave the container this status. The engine completes one even after its sender was killed."""
    while True:
        state = _inspect_state(client, entry)
        if state is None or state["StartedAt"] != entry.details["started_at"]:
            return False
        if state["Status"] == status:
            return True
        if state["Status"] == "exited" or clock.utc_now().timestamp() >= float(entry.details["done_by"]):
            return False
        clock.sleep_s(POLL_S)


@contextmanager
def healing_if_killed(run_id: str) -> Iterator[None]:
    """If this process dies during the block, another one heals the run's faults without waiting for `cleanup`."""
    watchdog = commands.start_watchdog('exec "$@"', sys.executable, "-P", "-m", __name__, run_id)
    try:
        yield
    finally:
        commands.cancel_watchdog(watchdog)


if __name__ == "__main__":
    list(undo_leftovers(lambda change: change.run_id == sys.argv[1] and change.entry.kind in FAULT_KINDS))
