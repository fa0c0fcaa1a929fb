"""What `splitbrain run` takes: a system, a file or a plan; its two help texts; its hints; and --dry-run."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path
from typing import Any

import pytest

from splitbrain.base import registry
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.cli import main, plan_arguments, run, subject
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.planning.repeat_command import format_value, repeat_command
from splitbrain.harness.products.custom_server import CustomServer
from tests.support.any_machine import pretend_docker_works

Output = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty directory, on a machine whose Docker engine responds and which needs no namespace."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "80")
    pretend_docker_works(monkeypatch)
    monkeypatch.setattr(LocalEnvironment, "find_unavailable", lambda _self, _options: {})
    monkeypatch.setattr(LocalEnvironment, "preflight", lambda *_: None)
    monkeypatch.setattr(run, "enter_namespace", lambda _on: None)


def run_dry(capsys: Output, words: str) -> dict[str, Any]:
    assert main(["run", *shlex.split(words), "--dry-run"]) == 0, capsys.readouterr().err
    plan: dict[str, Any] = json.loads(capsys.readouterr().out)
    return plan


def read_help(capsys: Output, words: str) -> str:
    assert main(["run", *shlex.split(words)]) == 0
    return capsys.readouterr().out


def parse_defaults(text: str) -> dict[str, str]:
    """The default that a help text states for each option."""
    stated = {}
    for entry in re.split(r"\n(?=  -)|\n\n", text):
        option = re.match(r"  (--[\w-]+)", entry)
        default = re.search(r"\(default: (.*?)(?: s)?\)", " ".join(entry.split()))
        if option and default:
            stated[option[1]] = default[1]
    return stated


@pytest.mark.parametrize("words", ["etcd@3.5 --nodes 5", "--nodes 5 etcd@3.5", "--nodes=5 --combine etcd@3.5"])
def test_a_system_may_be_named_anywhere_and_means_the_same_as_the_option(words: str, capsys: Output) -> None:
    combine = "--combine" if "--combine" in words else ""
    assert run_dry(capsys, f"{words} --seed 1") == run_dry(capsys, f"etcd@3.5 --nodes 5 --seed 1 {combine}")


def test_the_value_of_an_option_is_not_mistaken_for_a_system(capsys: Output) -> None:
    plan = run_dry(capsys, "--store etcd --seed -1")
    assert (plan["system"], plan["seed"]) == ("leader-follower", -1)


def test_the_list_of_switches_agrees_with_the_parser() -> None:
    switches = set()
    for action in run.build_parser()._actions:
        if action.nargs == 0:
            switches.update(action.option_strings)
    assert switches == subject.SWITCHES


def test_a_system_overrides_the_plan_file_and_options_override_both(capsys: Output) -> None:
    Path("plan.toml").write_text('system = "postgres"\nrate = 7.0\nconcurrency = 2\n')
    plan = run_dry(capsys, "--concurrency 3 plan.toml etcd")
    assert plan["system"] == "etcd"
    assert plan["rate"] == 7.0
    assert plan["concurrency"] == 3
    assert parse_defaults(read_help(capsys, "plan.toml --help"))["--rate"] == "7"


def test_faults_means_nemesis(capsys: Output) -> None:
    assert run_dry(capsys, "--nemesis kill,pause")["nemesis"] == ["kill", "pause"]


def test_the_reproduce_command_names_the_system_first() -> None:
    plan = plan_arguments.parse(["etcd", "--seed", "1", "--read", "serializable"])[1].plan
    assert repeat_command(plan) == "splitbrain run etcd --on docker --seed 1 --nodes 3 --read serializable"


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("etdc", "There is no system or file 'etdc'. Did you mean 'etcd'?"),
        ("postgress@17", "Did you mean 'postgres'?"),
        ("etdc", "Did you mean 'etcd'?"),
        ("./my_stor.py", "There is no file 'my_stor.py'. Did you mean 'my_store.py'?"),
        ("my_store", "Did you mean 'my_store.py'?"),
        ("plna.toml", "Did you mean 'plan.toml'?"),
        ("etcd postgres", "one system, not etcd and postgres"),
        ("plan.toml plan.toml", "one plan"),
        ("counterexample.txt", "the name of a plan file ends in .toml or .json"),
        ("plan.toml --matrix", "leave out plan.toml"),
        ("history.jsonl", "`splitbrain check history.jsonl`"),
        (".", "is a directory: name a file in it, such as my_store.py"),
        ("etcd --server x", "--server is for a custom system"),
        ("--time 5", "Did you mean '--time-limit'?"),
        ("--xyzzy 5", "unknown option --xyzzy. See --help."),
        ("my_db", "There is no system or file 'my_db'. Known: "),
        ("etcd --replication async", "--replication is not an option of etcd with -w register, but of "),
        ("k8s", "Did you mean 'kubernetes'?"),
        ("mysql:8.4", "Did you mean 'mysql@8.4'?"),
        ("--upgrade-to 2", "needs a product with versions"),
        ("--steps 3", "but of --workload "),
        ("--jobs 2", "needs --runs N"),
        ("--consistency-models serializable", "Did you mean '--check'?"),
        ("--test-count 2", "Did you mean '--runs'?"),
        ("etcd --on sim", "cannot run in the simulation"),
        ("etcd --matrix --on sim", "cannot run in the simulation"),
        ("--nemesis kil", "Did you mean 'kill'?"),
        ("--target nobody", "there is no node or group 'nobody'"),
        ("--store plan.toml/store", "Cannot store runs in plan.toml/store"),
    ],
)
def test_a_dry_run_rejects_what_a_run_rejects_with_the_same_message(words: str, advice: str, capsys: Output) -> None:
    for name in ("my_store.py", "plan.toml", "counterexample.txt"):
        Path(name).touch()
    code = main(["run", *words.split()])
    (complaint,) = capsys.readouterr().err.splitlines()
    assert code in (254, 255)
    assert advice in complaint
    assert main(["run", *words.split(), "--dry-run"]) == code
    assert capsys.readouterr().err == f"{complaint}\n"
    assert not Path("store").exists()


@pytest.mark.parametrize("option", ["--server", "--init-command", "--ready-command", "--leader-command"])
@pytest.mark.parametrize(
    ("command", "meant"),
    [
        ("./db --port {prot}", "{port}"),
        ("./db --port={PORT}", "{port}"),
        ("./db {peer}", "{peers}"),
        ("./db 'a b' {data_dir}/log 'c'", "{data}"),
        ('curl "http://{hots}:{port}"', "{host}"),
    ],
)
def test_a_mistyped_placeholder_is_rejected(option: str, command: str, meant: str, capsys: Output) -> None:
    assert main(["run", "--server", "s", "--client", "c", option, command, "--dry-run"]) == 254
    complaint = capsys.readouterr().err
    assert f"{option}: " in complaint
    assert f"is not a placeholder. Did you mean {meant}?" in complaint


@pytest.mark.parametrize(
    "command",
    [
        "./db {node} {host} {port} {peers} {data}",
        "./db ${PORT} ${prot} ${hosts:-a} {a,b} {}",
        """./db --config '{"port": {port}, "peers": {"n1": {}}}'""",
        "./db | awk '{print}' | jq '{nodes}' | xargs -I {line} echo {line}",
        """python3 -c "print(f'{ports} {done}')" """,
        "curl -w %{hostname} {{hosts}} '{date}.log'",
    ],
)
def test_other_braces_are_not_touched(command: str, capsys: Output) -> None:
    assert run_dry(capsys, f"--server {shlex.quote(command)} --client c --nemesis kill")["options"]["server"] == command


def test_a_placeholder_in_the_client_is_rejected(capsys: Output) -> None:
    assert main(["run", "--server", "s", "--client", "c {host}", "--dry-run"]) == 254
    assert "--client: {host} is not filled in" in capsys.readouterr().err


def test_the_help_lists_the_placeholders_and_does_not_refer_to_itself(capsys: Output) -> None:
    own_help = " ".join(read_help(capsys, "custom --help").split())
    assert "{node} {host} {port} {peers} {data}" in own_help
    assert "run custom --help" not in own_help
    assert all(option.help in own_help for option in CustomServer.options)
    assert "{node} {host} {port} {peers} {data}" in read_help(capsys, "--help")


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("--run-tim 5", "splitbrain hunt: unknown option --run-tim. Did you mean '--run-time'?"),
        ("--dry-run", "`splitbrain run --dry-run` checks a plan"),
    ],
)
def test_hunt_suggests_an_alternative_to_an_option_that_it_rejects(words: str, advice: str, capsys: Output) -> None:
    assert main(["hunt", *words.split()]) == 254
    assert advice in capsys.readouterr().err


def test_a_dry_run_without_an_engine_prints_the_plan_and_fails(capsys: Output, monkeypatch: pytest.MonkeyPatch) -> None:
    def reject(_self: DockerEnvironment, _system: object) -> None:
        raise InfrastructureError("No engine.")

    monkeypatch.setattr(DockerEnvironment, "preflight", reject)
    assert main(["run", "--on", "docker", "--dry-run"]) == 255
    printed = capsys.readouterr()
    assert json.loads(printed.out)["on"] == "docker"
    assert "No engine. This works here: --on sim" in printed.err


@pytest.mark.parametrize("system", registry.names("systems"))
def test_the_help_is_short_and_states_the_defaults_that_a_dry_run_prints(system: str, capsys: Output) -> None:
    short = read_help(capsys, f"{system} --help")
    lines = short.splitlines()
    assert len(lines) <= 56 or system == "custom", "only the help for one's own server has all its options"
    assert max(map(len, lines)) <= 80
    assert lines[2] == "examples:"
    assert "\n  --server CMD " in short
    assert "\n  --client URL|CMD " in short

    words = "custom --server s --client c --nemesis kill" if system == "custom" else system
    plan = run_dry(capsys, words)
    fields = {
        "--on": "on", "--nodes": "nodes", "--workload": "workload", "--target": "target",
        "--time-limit": "time_limit_s", "--concurrency": "concurrency", "--rate": "rate", "--interval": "interval_s",
        "--fault-duration": "duration_s", "--op-timeout": "op_timeout_s", "--quiet-period": "quiet_s",
        "--check-timeout": "check_timeout_s", "--partition": "partition",
    }  # fmt: skip
    actual = {option: format_value(plan[field]) for option, field in fields.items()}
    if system == "custom" or plan["scenarios"]:
        actual["--nemesis"] = "fault scenarios"
    else:
        actual["--nemesis"] = format_value(tuple(plan["nemesis"]))
    for name, value in plan["options"].items():
        if value == "" or name in ("server", "client"):
            continue
        option = "--" + name.replace("_", "-")
        actual[option] = str(value).lower() if isinstance(value, bool) else str(value)

    everything = parse_defaults(read_help(capsys, f"{system} --help-all"))
    assert {option: everything[option] for option in actual} == actual
    common = parse_defaults(short)
    assert common.items() <= everything.items()
    assert common.keys() >= {"--on", "--nodes", "--workload", "--nemesis", "--time-limit"}


def test_the_help_of_etcd_has_its_own_defaults_and_options(capsys: Output) -> None:
    stated = parse_defaults(read_help(capsys, "etcd --help"))
    assert stated["--on"] == "docker"
    assert stated["--nodes"] == "3"
    assert stated["--read"] == "linearizable"
    assert "--replication" not in stated


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("mysql", 0, "image: mysql:8.4.2, or our own build of mysql 8.4.2 if that cannot be pulled"),
        ("mysql --image recipe", 0, "image: our own build of mysql 8.4.2"),
        ("mysql@8.0", 0, "image: mysql:8.0, which must be on this machine"),
        ("mysql@8.0 --upgrade-to 8.4", 0, "next image: mysql:8.4.2, or our own build"),
        ("mysql --image Host.example:5000/a/b_c:V1.2@sha256:1f", 0, "image: Host.example:5000/a/b_c:V1.2@sha256:1f"),
        ("mysql --image Foo/BAR::x", 254, "is not the name of an image"),
        ("nats@2.10.22 --image recipe", 0, "image: our own build of nats 2.10.22"),
        ("postgres@12.3 --image recipe", 0, "image: our own build of postgres 12.3"),
        ("redis@7.4 --image recipe", 254, "redis 7.4 has no recipe"),
        ("etcd@3.3.8 --image recipe", 254, "etcd 3.3.8 has no recipe"),
        ("etcd@/no/such", 254, "/no/such is not a build of etcd: there is no executable /no/such/bin/etcd"),
        ("zookeeper@/no/such", 254, "there is no /no/such/lib/zookeeper*.jar"),
        ("etcd --upgrade-to /no/such", 254, "--upgrade-to takes no directory"),
        ("mysql@8.0.29", 254, "too old"),
        ("mysql --nemesis mysql-failover --nodes 1", 254, "needs --nodes 2 or more"),
        ("kubernetes --image official", 254, "no official image; omit --image, or specify an image.\n"),
    ],
)
def test_a_dry_run_names_the_image_and_rejects_what_cannot_work(
    words: str, code: int, message: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(DockerEnvironment, "preflight", lambda *_: None)
    monkeypatch.setattr(DockerEnvironment, "find_unavailable", lambda *_: {})
    assert main(["run", *words.split(), "--dry-run"]) == code
    assert message in capsys.readouterr().err


def test_the_help_names_the_failover_and_what_an_upgrade_takes(capsys: Output) -> None:
    words = " ".join(read_help(capsys, "mysql --help").split())
    assert "mysql-failover to change the leader" in words
    assert "--upgrade-to VERSION" in words
