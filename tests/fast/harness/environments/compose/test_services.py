"""The services of a Compose project get their roles, their order, their ports and their network."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.cli.subject import find_subject
from splitbrain.harness.environments.compose.services import ServiceSelection, choose_network, get_service_name
from splitbrain.harness.faults.schedule.episodes import list_feasible
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.plan import read_fields
from tests.support import ROOT


def container(service: str, *ports: int, published: int = 0, networks: tuple[str, ...] = ("default",)) -> Any:
    listed = [{"Type": "tcp", "PrivatePort": port, "PublicPort": 1 if port == published else None} for port in ports]
    labels = {"com.docker.compose.service": service}
    return {"Labels": labels, "Ports": listed, "NetworkSettings": {"Networks": dict.fromkeys(networks)}}


WEB = container("web", 80, 8080, published=8080, networks=("a-front", "back"))
DB = container("db", 5432, networks=("back",))
WORKER = container("worker", networks=("a-front",))
PROJECT = [DB, WORKER, WEB]


def test_clients_call_some_services_and_faults_hit_others() -> None:
    selection = ServiceSelection.parse({"call": "web", "hit": "db"})
    entries = selection.select(PROJECT)
    plan = Plan(nodes=3, services=tuple(map(selection.describe, entries)))
    assert list(map(get_service_name, entries)) == ["web", "db", "worker"]
    assert (plan.called_nodes(), plan.hit_nodes(), plan.has_roles) == (("n1",), ("n2",), True)
    assert choose_network(entries, selection) == "back"


def test_a_plan_without_roles_is_stored_as_before() -> None:
    assert b"services" not in Plan().to_json()
    assert not Plan().has_roles


def test_each_service_has_its_own_port() -> None:
    assert [ServiceSelection.parse({"call": "web"}).find_port(entry, 0) for entry in PROJECT] == [5432, 0, 8080]
    assert [ServiceSelection.parse({"call": "web"}).find_port(entry, 81) for entry in PROJECT] == [5432, 0, 81]
    assert ServiceSelection.parse({"call": "web:80"}).find_port(WEB, 81) == 80
    with pytest.raises(UsageError, match="--call worker:PORT"):
        ServiceSelection.parse({"call": "worker"}).find_port(WORKER, 0)


def test_different_servers_are_not_taken_for_one_cluster() -> None:
    assert "--call SERVICE" in ServiceSelection.parse({}).why_roles_are_needed(PROJECT)
    assert not ServiceSelection.parse({"call": "web"}).why_roles_are_needed(PROJECT)
    assert not ServiceSelection.parse({}).why_roles_are_needed([DB, container("standby", 5432)])


def test_services_and_replicas_get_different_episodes() -> None:
    of_services = list_feasible(["partition"], nodes=3, keeps_data=True, has_roles=True)
    of_replicas = list_feasible(["partition"], nodes=3, keeps_data=True)
    assert "mute-services" in set(of_services) - set(of_replicas)
    assert "bridge" in set(of_replicas) - set(of_services)


def test_the_example_has_a_short_plan_that_finds_its_compose_file() -> None:
    file = ROOT / "examples" / "service" / "plan.toml"
    assert len(file.read_text().splitlines()) <= 20
    assert read_fields(file)["options"]["compose_file"] == str(file.with_name("docker-compose.yml"))


def test_a_compose_file_can_be_the_subject_of_a_run() -> None:
    file = str(ROOT / "examples" / "service" / "docker-compose.yml")
    assert find_subject([file]).options == ["--on", "compose", "--compose-file", file]
