"""What `--image` implies, and how the image's settings become a node's."""

from __future__ import annotations

import asyncio
import shlex
from pathlib import Path

import pytest

from splitbrain.archive.store import create_run
from splitbrain.base.errors import UsageError
from splitbrain.harness import cli
from splitbrain.harness.analysis.results import format_title
from splitbrain.harness.cli.plan_arguments import parse
from splitbrain.harness.environments import server
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.products.custom_image import build_command, choose_port, find_stop_signal, split_words
from splitbrain.harness.publishing.records import configuration_of
from splitbrain.harness.testing.plans import resolve
from splitbrain.interfaces.product_protocol import Image, members_at
from splitbrain.plan import Plan
from tests.support.campaigns import execute_runs_here

REQUESTS = ["--http-read", "GET /{key}", "--http-write", "PUT /{key} {value}"]


def parse_image(words=""):
    return parse(["--image", "mine", "--client", "http://{host}:{port}", *REQUESTS, *shlex.split(words)])[1]


def test_an_image_implies_docker_and_runs_the_built_in_store_only_if_that_is_named():
    plan = parse_image().plan
    assert (plan.system, plan.on) == ("custom", "docker")
    plan = parse(["leader-follower", "--image", "mine"])[1].plan
    assert (plan.system, plan.on) == ("leader-follower", "docker")
    with pytest.raises(UsageError, match="--image mine --client"):
        resolve({"on": "docker", "options": {"image": "mine"}})
    with pytest.raises(UsageError, match='system="custom"'):
        resolve(Plan(on="docker", options={"image": "mine"}))


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("--server s --server-args --fast", "write the arguments there"),
        ("--server-args '--port {prot}'", "Did you mean"),
        ("--server-args '{unless-first:\"}'", "no closing quotation"),
        ("--server-env 'PEERS={each}'", "NAME=VALUE"),
        ("--server-env 'A=$UNSET'", "UNSET is not set"),
        ("--server-env 'PASSWORD=${A:-b}'", "cannot have a default"),
        ("--server-files /", "root directory"),
        pytest.param("--server " + "{if-first:" * 60 + "}" * 60, "nested too deeply", id="nested"),
        ("db/Dockerfile", "docker build -t my-server db"),
    ],
)
def test_a_mistake_is_rejected_before_anything_starts(words, advice):
    with pytest.raises(UsageError, match=advice):
        parse_image(words)


@pytest.mark.parametrize(
    ("entrypoint", "command", "arguments", "expected"),
    [
        ("entry", "serve -a", "", "entry serve -a"),
        ("entry", "serve -a", "-b", "entry serve -a -b"),
        ("entry", "serve -a", "agent -b", "entry agent -b"),
        ("entry", "sh -c serve", "-b", """entry sh -c 'serve "$@"' sh -b"""),
        ("sh -c serve", "ignored", "-b", """sh -c 'serve "$@"' sh -b"""),
        ("sh -c 'serve $@' --", "", "-b", "sh -c 'serve $@' -- -b"),
        ("", "sh -c 'serve $@'", "-b", "sh -c 'serve $@' sh -b"),
        ("sh -c 'serve $1'", "", "-b", "sh -c 'serve $1' sh -b"),
        ("", "tini -- bash -ec 'a; exec b 2>&1'", "-b", """tini -- bash -ec 'a; exec b 2>&1 "$@"' bash -b"""),
    ],
)
def test_arguments_reach_the_server(entrypoint, command, arguments, expected):
    image = Image("mine", "", entrypoint=shlex.split(entrypoint), command=shlex.split(command))
    assert build_command(image, shlex.split(arguments)) == shlex.split(expected)


@pytest.mark.parametrize("script", ["serve | tee log", "serve & wait", "serve # fast", "serve; sleep 9", "serve $1"])
def test_arguments_that_might_not_reach_the_server_are_rejected(script):
    image = Image("mine", "", command=["sh", "-c", script])
    assert build_command(image, []) == image.command
    with pytest.raises(UsageError, match="whole command"):
        build_command(image, ["--join", "n1"])


@pytest.mark.parametrize(
    ("exposed", "words", "port"),
    [
        ([], "", 80),
        ([9], "", 9),
        ([9, 80], "", 80),
        ([9], "--server-port 5", 5),
        ([8, 9], "--server-env PORT={port}", 7000),
    ],
)
def test_the_port_comes_from_the_plan_the_image_or_the_protocol(exposed, words, port):
    assert parse_image(words).system.with_image(Image("mine", "", ports=exposed)).port == port


def test_one_of_several_ports_is_not_guessed():
    with pytest.raises(UsageError, match=r"8, 9: .* --server-port"):
        parse_image("--server-env SEED={first:{port}}").system.with_image(Image("mine", "", ports=[8, 9]))


def test_a_node_starts_with_the_settings_of_the_image_and_its_own_variables(monkeypatch):
    monkeypatch.setenv("WORDS", "a 'b")
    test = parse_image("--server-env 'ID={number} TEXT=$WORDS' --server-args '--join {first}'")
    system = test.system.with_image(Image("mine", "", command=["serve"], user="db", stop_signal="2"))
    members = members_at({"n1": ("a", 80), "n2": ("b", 80)}, system.ports)
    start = asyncio.run(system.start(members["n2"], members, test.settings))
    assert (start.command, start.user, start.stop_signal) == (["serve", "--join", "a:80"], "db", "SIGINT")
    assert start.environment == {"ID": "2", "TEXT": "a 'b"}


def test_init_writes_a_plan_for_the_last_stage_of_a_dockerfile(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("Dockerfile").write_text("FROM redis AS tools\nEXPOSE 6379\nFROM scratch\nexpose 22 \\\n 8080/tcp\n")
    assert cli.main(["init"]) == 0
    assert "docker build -t my-server .\n" in capsys.readouterr().out
    options = parse(["plan.toml"])[1].plan.options
    assert (options["image"], options["server_port"], options["client"]) == ("my-server", 8080, "http://{host}:{port}")


def test_init_follows_a_stage_to_its_base_image(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("Dockerfile").write_text(
        "\ufeffFROM redis AS first\nFROM first\nRUN python3 <<END\nfrom os import path\nEND\n"
    )
    assert cli.main(["init"]) == 0
    assert 'client = "redis://' in Path("plan.toml").read_text()


@pytest.mark.parametrize("text", ["DB_PASSWORD=a&hunter", '"DB_PASSWORD=a hunter"', "--requirepass a;hunter"])
@pytest.mark.parametrize("option", ["server_env", "server_args"])
def test_the_characters_of_a_shell_do_not_end_a_password(option, text):
    assert b"hunter" not in Plan(options={option: text}).to_json()


def test_a_run_is_named_after_its_image_and_its_findings_keep_their_key(tmp_path):
    plan = parse_image().plan
    assert format_title(plan) == configuration_of(plan).name == "mine / register on docker"
    assert create_run(tmp_path, plan).path.parent.name == "mine-register"
    assert configuration_of(plan).key.startswith("custom / register on docker")


@pytest.mark.parametrize("command", ["run", "run --runs 2", "hunt --runs 2"])
def test_a_plan_error_that_only_the_image_reveals_exits_with_254(command, tmp_path, monkeypatch, capsys):
    image = Image("mine", "", ports=(8, 9))
    monkeypatch.setattr(SimEnvironment, "cluster", lambda *_: choose_port(image, 0, is_passed=False))
    execute_runs_here(monkeypatch)
    assert cli.main([*command.split(), "--store", str(tmp_path)]) == 254
    assert "--server-port" in capsys.readouterr().err


def test_a_variable_in_single_quotes_or_after_a_backslash_is_literal(monkeypatch):
    monkeypatch.setenv("X", "x")
    words = split_words("--server-env", r"""A='$X' B=\$X C="$X" D="it's" E=$X F='${X:-y}' """)
    assert words == ["A=$X", "B=$X", "C=x", "D=it's", "E=x", "F=${X:-y}"]


@pytest.mark.parametrize(("written", "number"), [("SIGRTMIN+3", 37), ("37", 37), ("RTMAX-1", 63), ("int", 2), ("", 15)])
def test_the_stop_signal_may_be_a_real_time_signal(written, number):
    assert server.parse_signal(find_stop_signal(Image("mine", "", stop_signal=written))) == number
