"""`splitbrain init` writes a plan that fits the directory."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.cli import main
from splitbrain.harness.environments.compose.environment import ComposeEnvironment
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan.plan import Service, read_fields
from tests.support import ROOT

Output = pytest.CaptureFixture[str]
PLAN = Path("plan.toml")


@pytest.fixture(autouse=True)
def empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty directory, in which every Compose project seems to have three containers."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(ComposeEnvironment, "explain_unusable", lambda _self, _options: None)
    monkeypatch.setattr(ComposeEnvironment, "register_secrets", lambda _self, _options: None)
    monkeypatch.setattr(ComposeEnvironment, "count_machines", lambda _self, _options: 3)
    monkeypatch.setattr(ComposeEnvironment, "list_services", lambda _self, _options: ())


def init(services: str) -> dict:
    """Return the options of the plan for these services. The plan must be short, and must be accepted."""
    Path("compose.yaml").write_text(f"services:\n{services}")
    assert main(["init"]) == 0
    assert len(PLAN.read_text().splitlines()) <= 15
    prepare_test(read_fields(PLAN))
    return read_fields(PLAN)["options"]


def test_the_plan_for_an_empty_directory_runs(capsys: Output) -> None:
    assert main(["init"]) == 0
    assert "  splitbrain run plan.toml\n" in capsys.readouterr().out
    assert main(["run", "plan.toml", "--seed", "1", "--time-limit", "1", "--nemesis", "none"]) == 0


def test_its_last_two_lines_make_it_a_plan_for_a_server() -> None:
    assert main(["init"]) == 0
    PLAN.write_text(PLAN.read_text().replace("# server =", "server =").replace("# client =", "client ="))
    assert prepare_test(read_fields(PLAN) | {"nemesis": []}).plan.system == "custom"


@pytest.mark.parametrize(
    ("service", "address", "url"),
    [
        (
            "{image: 'postgres:17', environment: [POSTGRES_PASSWORD=p@ss]}",
            "db:5432",
            "postgresql://postgres:p%40ss@HOST/postgres",
        ),
        ("{build: ., ports: ['127.0.0.1:15432:5432/tcp', 22:22]}", "db:5432", "postgresql://postgres@HOST/postgres"),
        (
            "{image: mariadb, environment: {MARIADB_ROOT_PASSWORD: 123, MARIADB_DATABASE: a}}",
            "db:3306",
            "mysql://root:123@HOST/a",
        ),
        ("{image: 'host:5000/valkey/valkey:8', command: --port 7000 --requirepass x}", "db:7000", "redis://:x@HOST"),
        ("{image: redpanda}", "db:9092", "kafka://HOST"),
        ("{image: '${ABSENT:-mongo}:8'}", "db:27017", "mongodb://HOST"),
        ("{image: ours, ports: [{target: 2379, published: 1}]}", "db:2379", "etcd://HOST"),
    ],
)
def test_a_database_gets_a_url(service: str, address: str, url: str) -> None:
    options = init(f"  db: {service}")
    assert (options["service"], options["client"]) == (address, url.replace("HOST", "{host}:{port}"))


def test_a_password_from_a_variable_stays_out_of_the_plan(monkeypatch: pytest.MonkeyPatch, capsys: Output) -> None:
    monkeypatch.setenv("DB_SECRET", "hunter2")
    Path(".env").write_text("DB_NAME=shop\n")
    options = init("  db: {image: postgres, environment: {POSTGRES_PASSWORD: '${DB_SECRET}', POSTGRES_DB: $DB_NAME}}")
    assert options["client"] == "postgresql://postgres:$DB_SECRET@{host}:{port}/shop"
    assert "Export DB_SECRET" in capsys.readouterr().out


def test_tools_and_jobs_beside_a_database_are_not_nodes() -> None:
    options = init("""
  a: {image: redis, depends_on: {prepare: {condition: service_completed_successfully}}}
  b: {image: redis}
  prepare: {image: redis}
  cluster-init: {image: redis}
  watcher: {image: redis, command: [redis-sentinel, /etc/s.conf]}
  shell: {image: redis, profiles: [debug]}
  browser: {image: rediscommander/redis-commander, ports: ['8081:8081']}
""")
    assert options["service"] == "a:6379,b:6379"


def test_clients_call_a_web_service_and_faults_target_its_databases() -> None:
    options = init("""
  docs: {image: nginx, ports: ['80:80']}
  app: {build: ., ports: ['80:4321'], depends_on: [db]}
  db: {image: postgres}
  cache: {image: redis}
""")
    assert (options["call"], options["hit"]) == ("app:4321", "db,cache")
    assert options["client"] == "http://{host}:{port}"


def test_caches_and_dependencies_are_fault_targets_and_the_others_are_listed(capsys: Output) -> None:
    options = init("""
  app: {build: ., ports: [3000], depends_on: {prices: {condition: service_started}}}
  prices: {image: ours}
  sessions: {image: memcached}
  worker: {image: worker}
""")
    assert options["hit"] == "prices,sessions"
    assert "Faults spare worker" in capsys.readouterr().out


def test_a_run_of_the_plan_for_a_service_soon_kills_its_database(monkeypatch: pytest.MonkeyPatch) -> None:
    behind = Service(name="db", is_called=False, is_hit=True)
    services = (Service(name="app", is_called=True, is_hit=False), behind, behind)
    monkeypatch.setattr(ComposeEnvironment, "list_services", lambda _self, _options: services)
    init("  app: {build: ., ports: [80]}\n  db: {image: redis}")
    plan = prepare_test(read_fields(PLAN)).plan
    assert "durability" in plan.check
    assert "kill-all" in plan.scenarios[:2]


@pytest.mark.parametrize("line", ['check = ["durability"]', "rate = 5", "time_limit = 5"])
def test_a_field_at_the_end_of_the_plan_gets_a_hint_where_it_belongs(line: str) -> None:
    PLAN.write_text(f"[options]\n{line}\n")
    with pytest.raises(PlanError, match=r"move its line above \[options\]"):
        prepare_test(read_fields(PLAN))


@pytest.mark.parametrize("url", ["redis://localhost:6379", "postgresql://app@127.0.0.1/shop"])
def test_a_loopback_url_is_rejected_for_an_image(url: str) -> None:
    with pytest.raises(PlanError, match=r"Use \{host\}"):
        prepare_test({"options": {"image": "my-server", "client": url}})


def test_the_example_service_gets_the_roles_of_its_own_plan() -> None:
    shutil.copy(ROOT / "examples" / "service" / "docker-compose.yml", ".")
    assert main(["init"]) == 0
    options = read_fields(PLAN)["options"]
    assert (options["call"], options["hit"]) == ("app:8080", "db,standby")


@pytest.mark.parametrize(
    ("service", "function"), [("{image: rabbitmq}", "enqueue"), ("{image: x, expose: [7]}", "write")]
)
def test_a_protocol_without_a_url_gets_a_client_program(service: str, function: str) -> None:
    assert init(f"  a: {service}")["client"] == "python3 client.py"
    assert function in Path("client.py").read_text()


def test_a_client_program_is_added_to_a_plan_that_exists(capsys: Output) -> None:
    PLAN.write_text("nodes = 1\n")
    assert main(["init", "--client", "client.mjs", "--workload", "counter"]) == 0
    assert 'client = "node client.mjs"' in capsys.readouterr().out
    assert Path("client.mjs").exists()
    assert PLAN.read_text() == "nodes = 1\n"


@pytest.mark.parametrize(
    ("file", "text", "words", "message"),
    [
        ("plan.toml", "nodes = 1", [], "plan.toml exists"),
        ("client.py", "mine", ["--workload", "set"], "client.py exists"),
        ("compose.yaml", "services: [", [], "is not valid YAML"),
        ("compose.yaml", "include: [other.yaml]", [], "other.yaml cannot be read"),
        ("notes", "", ["absent.yml"], "absent.yml cannot be read"),
        ("notes", "", ["--client", "client.rb"], "must end in"),
        ("notes", "", ["--workload", "regster"], "register"),
    ],
)
def test_a_rejection_changes_no_file(file: str, text: str, words: list[str], message: str, capsys: Output) -> None:
    Path(file).write_text(text)
    assert main(["init", *words]) == 254
    assert message in " ".join(capsys.readouterr().err.split())
    assert {path.name: path.read_text() for path in Path().iterdir()} == {file: text}


@pytest.mark.parametrize(
    ("second", "is_twin"),
    [
        ("build: {context: .}, command: serve n2 --join app", True),
        ("build: ., command: render", False),
        ("build: {dockerfile: other}, command: serve n1", False),
        ("build: {target: other}, command: serve n1", False),
    ],
)
def test_only_services_that_run_the_same_program_are_client_facing_together(second: str, is_twin: bool) -> None:
    first = "build: ., command: serve n1"
    options = init(f"  app: {{{first}, ports: [80]}}\n  second: {{{second}, ports: [80]}}\n  db: {{image: redis}}")
    assert ("second" in options["call"]) == is_twin


@pytest.mark.parametrize(
    ("line", "found"), [("", "compose.yml"), ('compose_file = "docker-compose.yml"', "docker-compose.yml")]
)
def test_a_plan_takes_the_file_that_compose_prefers_unless_it_names_one(line: str, found: str) -> None:
    Path("compose.yml").touch()
    Path("docker-compose.yml").touch()
    PLAN.write_text(f'on = "compose"\n[options]\n{line}')
    assert read_fields(PLAN)["options"]["compose_file"] == found


@pytest.mark.parametrize(
    ("written", "planned"),
    [("${low}", "$low"), ("x-${low}", "$SPLITBRAIN_DB_PASSWORD"), ("${ABSENT:-${low}}", "$low"), ("$$A", "%24A")],
)
def test_no_part_of_a_variable_gets_into_the_plan(written: str, planned: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("low", "hunter2")
    monkeypatch.setenv("SPLITBRAIN_DB_PASSWORD", "x-hunter2")
    options = init(f"  db: {{image: postgres, environment: {{POSTGRES_PASSWORD: '{written}'}}}}")
    assert options["client"] == f"postgresql://postgres:{planned}@{{host}}:{{port}}/postgres"


@pytest.mark.parametrize(
    "field", ["environment: {D: 0000-00-00}", "command: [a, =, b]", "ports: !reset []", "ports: !override ['1:2']"]
)
def test_compose_files_are_read_as_compose_reads_them(field: str) -> None:
    assert init(f"  db:\n    image: redis\n    {field}")["service"] == "db:6379"


def test_an_included_file_is_read() -> None:
    Path("more.yaml").write_text("services: {a: {image: redis}}")
    assert init("  b: {image: redis}\ninclude: [more.yaml]")["service"] == "a:6379,b:6379"


def test_nothing_is_written_through_a_link() -> None:
    PLAN.symlink_to("elsewhere")
    assert main(["init"]) != 0
    assert not Path("elsewhere").exists()


def test_webdis_is_a_web_service() -> None:
    options = init("  web: {image: nicolas/webdis, ports: ['7379:7379']}\n  db: {image: redis}")
    assert (options["call"], options["hit"]) == ("web:7379", "db")
