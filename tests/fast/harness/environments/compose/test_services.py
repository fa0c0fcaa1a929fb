"""The services of a Compose project get their roles, their order, their ports and their network."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.base.errors import PlanError, UsageError
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.cli.subject import find_subject
from splitbrain.harness.environments.compose.environment import ComposeEnvironment
from splitbrain.harness.environments.compose.services import ServiceSelection, choose_network, get_service_name
from splitbrain.harness.faults.not_tested import list_not_tested
from splitbrain.harness.faults.schedule.scenarios import list_feasible
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.testing.cluster import DrivenCluster
from splitbrain.plan import Plan
from splitbrain.plan.plan import Service, read_fields
from tests.support import ROOT


def container(service: str, *ports: int, published: int = 0, networks: tuple[str, ...] = ("default",)) -> Any:
    listed = [{"Type": "tcp", "PrivatePort": port, "PublicPort": 1 if port == published else None} for port in ports]
    labels = {"com.docker.compose.service": service}
    return {"Labels": labels, "Ports": listed, "NetworkSettings": {"Networks": dict.fromkeys(networks)}}


WEB = container("web", 80, 8080, published=8080, networks=("a-front", "back"))
DB = container("db", 5432, networks=("back",))
WORKER = container("worker", networks=("a-front",))
PROJECT = [DB, WORKER, WEB]


def test_clients_call_some_services_and_faults_affect_others() -> None:
    selection = ServiceSelection.parse({"call": "web", "hit": "db"})
    entries = selection.select(PROJECT)
    plan = Plan(nodes=3, services=tuple(map(selection.describe, entries)))
    assert list(map(get_service_name, entries)) == ["web", "db", "worker"]
    assert (plan.client_facing_nodes(), plan.fault_targets(), plan.is_application) == (("n1",), ("n2",), True)
    assert choose_network(entries, selection) == "back"


def test_a_plan_without_roles_is_stored_as_before() -> None:
    assert b"services" not in Plan().to_json()
    assert not Plan().is_application


def test_each_service_has_its_own_port() -> None:
    assert [ServiceSelection.parse({"call": "web"}).find_port(entry, 0) for entry in PROJECT] == [5432, 0, 8080]
    assert [ServiceSelection.parse({"call": "web"}).find_port(entry, 81) for entry in PROJECT] == [5432, 0, 81]
    assert ServiceSelection.parse({"call": "web:80"}).find_port(WEB, 81) == 80
    with pytest.raises(UsageError, match="--call worker:PORT"):
        ServiceSelection.parse({"call": "worker"}).find_port(WORKER, 0)


def test_different_servers_are_not_mistaken_for_one_cluster() -> None:
    assert "--call SERVICE" in ServiceSelection.parse({}).why_roles_are_needed(PROJECT)
    assert not ServiceSelection.parse({"call": "web"}).why_roles_are_needed(PROJECT)
    assert not ServiceSelection.parse({}).why_roles_are_needed([DB, container("standby", 5432)])


def test_services_and_replicas_get_different_scenarios() -> None:
    services = tuple(map(ServiceSelection.parse({"call": "web"}).describe, PROJECT))
    of_services = list_feasible(["partition"], Plan(nodes=3, services=services), keeps_data=True, elects=True)
    of_replicas = list_feasible(["partition"], Plan(nodes=3), keeps_data=True, elects=True)
    assert "mute-services" in set(of_services) - set(of_replicas)
    assert "bridge" in set(of_replicas) - set(of_services)


def test_the_example_has_a_short_plan_that_finds_its_compose_file() -> None:
    file = ROOT / "examples" / "service" / "plan.toml"
    assert len(file.read_text().splitlines()) <= 20
    assert read_fields(file)["options"]["compose_file"] == str(file.with_name("docker-compose.yml"))


def test_a_compose_file_can_be_the_subject_of_a_run() -> None:
    file = str(ROOT / "examples" / "service" / "docker-compose.yml")
    assert find_subject([file]).options == ["--on", "compose", "--compose-file", file]


def resolve_with_services(monkeypatch: pytest.MonkeyPatch, **fields: Any) -> Any:
    """Resolve a plan for the service web, which is n1, and db, which is n2 and n3."""
    db = Service(name="db", is_called=False, is_hit=True)
    services = (Service(name="web", is_called=True, is_hit=False), db, db)
    monkeypatch.setattr(ComposeEnvironment, "explain_unusable", lambda _self, _options: None)
    monkeypatch.setattr(ComposeEnvironment, "register_secrets", lambda _self, _options: None)
    monkeypatch.setattr(ComposeEnvironment, "count_machines", lambda _self, _options: 3)
    monkeypatch.setattr(ComposeEnvironment, "list_services", lambda _self, _options: services)
    return prepare_test({"on": "compose", "options": {"call": "web", "client": "redis://{host}:{port}"}, **fields})


def test_a_hunt_stores_the_plan_that_its_worker_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    options = resolve_with_services(monkeypatch).plan.options
    fields = {"on": "compose", "options": {name: options[name] for name in ("call", "client")}}
    plan, _ = Swarm(fields | {"scenarios": ["break-connections"]}).sample(1, 20.0)
    assert plan.faults[0].target == "n2,n3"
    assert prepare_test(plan).plan == plan


def test_the_name_of_a_service_stands_for_its_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    assert resolve_with_services(monkeypatch, target="db").plan.target == "n2,n3"

    custom_faults = {"wipe": {"inject": "true", "heal": "true", "target": "web"}}
    assert resolve_with_services(monkeypatch, custom_faults=custom_faults).plan.custom_faults["wipe"].target == "n1"

    faults = [{"kind": "kill", "target": "web"}, {"kind": "partition", "links": [["web", "db"]]}]
    kill, cut = resolve_with_services(monkeypatch, faults=faults).plan.faults
    assert (kill.target, cut.links) == ("n1", (("n1", "n2"), ("n1", "n3")))


def test_a_trigger_may_name_a_service_that_has_one_node(monkeypatch: pytest.MonkeyPatch) -> None:
    def find_node(name: str) -> str:
        faults = [{"kind": "kill", "after": {"event": "acknowledged", "node": name}}]
        return resolve_with_services(monkeypatch, faults=faults).plan.faults[0].after.node

    assert [find_node("web"), find_node("n2"), find_node("")] == ["n1", "n2", ""]
    with pytest.raises(PlanError, match="name one of n2, n3"):
        find_node("db")
    with pytest.raises(PlanError, match="Did you mean 'web'"):
        find_node("webb")


def test_a_mistyped_target_gets_the_service_as_a_suggestion(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(PlanError, match="Did you mean 'web'"):
        resolve_with_services(monkeypatch, target="webb")


def test_a_test_may_name_a_service_that_has_one_node(monkeypatch: pytest.MonkeyPatch) -> None:
    addresses = SimpleNamespace(address=lambda node: (node, 80))
    controls = SimpleNamespace(cluster=SimpleNamespace(for_clients=lambda: addresses))
    run: Any = SimpleNamespace(test=resolve_with_services(monkeypatch), controls=controls)
    cluster = DrivenCluster(run)
    assert cluster.address("web") == ("n1", 80)
    with pytest.raises(UsageError, match="specify one of n2, n3"):
        cluster.address("db")
    with pytest.raises(UsageError, match=r"n1 \(web\)"):
        cluster.address("wbe")


def test_the_error_says_what_running_containers_cannot_show() -> None:
    sentence = " ".join(list_not_tested(ComposeEnvironment(None), {}))
    assert "--nemesis clock-skew" in sentence
    assert "a missing fsync" in sentence
    assert "--on local" not in sentence
