"""From the command line to a plan and back."""

import shlex
from pathlib import Path

import pytest

from splitbrain.base.errors import PlanError, SplitbrainError, UsageError
from splitbrain.harness.campaigns.hunt.faults import choose_kinds
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.planning.repeat_command import add_directory, repeat_command
from splitbrain.harness.runs.preparation import prepare_test, require_available
from splitbrain.interfaces.system import System
from splitbrain.plan import Plan, Thresholds


def parse_plan(*argv):
    return plan_arguments.parse(argv)[1].plan


def parse_test(*argv):
    return plan_arguments.parse(argv)[1]


@pytest.mark.parametrize("argv", [[], ["--seed", "3"], ["--on", "docker"], ["--time-limit", "300"], ["--json"]])
def test_only_the_nemesis_changes_the_default_faults(argv):
    assert parse_plan(*argv).nemesis[:4] == ("partition", "kill", "pause", "clock-skew")
    assert parse_plan(*argv, "--target", "one").nemesis == ("partition", "kill")
    assert parse_plan(*argv, "--nemesis", "none").nemesis == ()
    assert parse_plan(*argv, "--nemesis", "pause").nemesis == ("pause",)


@pytest.mark.parametrize(
    ("toml", "nemesis"),
    [
        ("nodes = 3", ("partition", "kill", "pause", "clock-skew", "power")),
        ("nemesis = []", ()),
        ("nemesis = ['clock-skew']", ("clock-skew",)),
        ("faults = []", ()),
        ("[[faults]]\nkind = 'power'\nat_s = 1.0", ("power",)),
    ],
)
def test_a_plan_file_changes_the_default_faults_only_where_it_names_faults(tmp_path, toml, nemesis):
    file = tmp_path / "plan.toml"
    file.write_text(toml)
    assert parse_plan(str(file)).nemesis == nemesis


def test_a_plan_file_can_be_anywhere_among_the_arguments(tmp_path):
    file = tmp_path / "plan.toml"
    file.write_text("nemesis = ['clock-skew']\nrate = 7.0")
    words = ["--nodes", "3", "--seed", "1"]
    assert (
        parse_plan(*words, str(file)) == parse_plan(str(file), *words) == parse_plan(*words[:2], str(file), *words[2:])
    )
    assert parse_plan(*words, str(file)).rate == 7.0


def test_a_plan_file_of_another_name_is_rejected_not_ignored(tmp_path):
    with pytest.raises(UsageError, match=r"plan\.yaml: the name of a plan file ends in \.toml or \.json"):
        parse_plan(str(tmp_path / "plan.yaml"), "--seed", "1")


def test_a_seed_is_sampled_when_none_is_given_and_kept_when_one_is(monkeypatch):
    monkeypatch.delenv("SPLITBRAIN_SEED", raising=False)
    assert parse_plan("--rate", "10").seed > 0
    assert parse_plan("--seed", "0").seed == 0
    monkeypatch.setenv("SPLITBRAIN_SEED", "41")
    assert parse_plan("--rate", "10").seed == 41
    assert parse_plan("--seed", "7").seed == 7


def test_a_seed_variable_that_is_not_a_number_is_rejected(monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_SEED", "many")
    with pytest.raises(UsageError, match="SPLITBRAIN_SEED must be an integer, not 'many'"):
        parse_plan()


def test_flags_override_the_plan_file(tmp_path):
    file = tmp_path / "plan.toml"
    file.write_text('nodes = 3\nrate = 50.0\nworkload = "session"\n[options]\nreplication = "async"\n')
    plan = parse_plan(str(file), "--nodes", "7", "--seed", "1")
    assert plan.nodes == 7
    assert plan.rate == 50.0
    assert plan.workload == "session"
    assert plan.options["replication"] == "async"
    assert plan.options["election"] == "raft"


def test_every_switch_of_system_and_workload_is_in_the_plan():
    test = parse_test("--seed", "1")
    options = [*test.system.options, *test.workload.options]
    assert set(test.plan.options) == {option.name for option in options if not option.is_implicit}


def test_an_implicit_option_is_in_the_plan_only_if_it_changes_something():
    assert parse_test("--seed", "1", "--deletes", "0").plan == parse_test("--seed", "1").plan
    assert parse_test("--seed", "1", "--deletes", "0.5").plan.options["deletes"] == 0.5


@pytest.mark.parametrize(
    ("toml", "complaint"),
    [
        ("nodes = 0", "nodes must be above zero, not 0"),
        ("concurrency = 10000000", "^--concurrency can be at most 1,000, not 10,000,000.$"),
        ("nodes = 'five'", "the field 'nodes' must be int, not str"),
        ("nods = 5", "nods"),
        ("[options]\nreplicaton = 'async'", "'replicaton' is unknown. Did you mean 'replication'"),
        ("[options]\nreplication = 'asink'", "cannot be 'asink'. Did you mean 'async'"),
        ("[options]\nfencing = 'yes'", "must be of type bool, not 'yes'"),
        ("nodes = ", "this is not a plan"),
    ],
)
def test_a_plan_file_with_an_error_is_rejected_in_one_line(tmp_path, toml, complaint):
    file = tmp_path / "plan.toml"
    file.write_text(toml)
    with pytest.raises(PlanError, match=complaint) as caught:
        parse_plan(str(file))
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("argv", "complaint"),
    [
        (["--workload", "regster"], "no workload 'regster'. Did you mean 'register'"),
        (["--nodez", "5"], "unknown option --nodez. Did you mean '--nodes'"),
        (["--workload", "txn", "--values", "-1"], "--values must be at least 0, not -1"),
        (["--workload", "txn", "--steps", "0"], "--steps must be at least 1, not 0"),
        (["--workload", "ranges", "--values", "0"], "--values must be at least 1, not 0"),
        (["--compose-file", "x.yml", "etcd"], "--compose-file needs --on compose"),
        (["--addresses", "a:1", "--client", "ask"], "--addresses needs --on running"),
        (["--leader-command", "who"], "--leader-command is for a custom system"),
        (["--on", "compose", "--compose_file", "x.yml"], "Did you mean '--compose-file'"),
        (["--nodes", "0"], "whole number of at least 1"),
        (["--nodes", "101"], "--nodes can be at most 100, not 101"),
        (["--concurrency", "1001"], "--concurrency can be at most 1,000, not 1,001"),
        (["--rate", "1e7"], "--rate can be at most 100,000, not 10,000,000"),
        (["--time-limit", "1e6"], "--time-limit can be at most 604,800, not 1,000,000"),
        (["--nodes", "-3"], "whole number of at least 1|expected one argument"),
        (["--rate", "fast"], "above 0, not 'fast'"),
        (["--rate", "nan"], "above 0, not 'nan'"),
        (["--replication", "asink"], "cannot be 'asink'. Did you mean 'async'"),
        (["--fencing", "perhaps"], "must be true or false, not 'perhaps'"),
        (["nowhere.toml"], "There is no file 'nowhere.toml'"),
    ],
)
def test_wrong_arguments_are_rejected_in_one_line(argv, complaint):
    with pytest.raises(UsageError, match=complaint) as caught:
        parse_plan(*argv)
    assert "\n" not in str(caught.value)


def test_the_printed_command_gives_the_same_plan_again():
    argv = shlex.split(
        "--seed 9 --nodes 3 --rate 12.5 --time-limit 7 --nemesis partition,pause --target leader --combine "
        "--partition isolate --replication async --fencing false --keys 2 --interval 0.5"
    )
    test = parse_test(*argv)
    command = repeat_command(test.plan)
    words = shlex.split(command)
    assert words[:2] == ["splitbrain", "run"]
    assert parse_plan(*words[2:]) == test.plan


def test_the_command_of_a_run_without_faults_has_none_either():
    test = parse_test("--seed", "9", "--nemesis", "none")
    command = repeat_command(test.plan)
    assert command == "splitbrain run --on sim --seed 9 --nemesis none"


def test_the_printed_command_has_only_non_default_options():
    test = parse_test("--seed", "9")
    command = repeat_command(test.plan)
    assert command == "splitbrain run --on sim --seed 9"


def test_a_plan_round_trips_through_json(tmp_path):
    test = parse_test("--seed", "3", "--nemesis", "kill")
    file = tmp_path / "plan.json"
    file.write_bytes(test.plan.to_json())
    assert parse_plan(str(file)) == test.plan
    assert test.plan.digest() == parse_plan(str(file)).digest()
    assert test.plan.digest() != Plan().digest()


def test_the_number_of_nodes_defaults_to_the_number_of_machines():
    three = ("--on", "ssh", "--machines", "a,b,root@c:2222", "--seed", "1")
    assert parse_plan(*three).nodes == 3
    assert parse_plan(*three, "--nodes", "2").nodes == 2
    argv = shlex.split(repeat_command(parse_plan(*three, "--nodes", "5")))
    assert argv[argv.index("--nodes") + 1] == "5"


def test_an_invalid_machine_is_rejected():
    with pytest.raises(UsageError, match=r"'root@;reboot' is not a valid machine; use \[USER@\]HOST\[:PORT\]"):
        parse_plan("--on", "ssh", "--machines", "root@;reboot", "--seed", "1")


def test_a_fault_that_an_environment_cannot_inject_here_is_rejected_with_the_reason(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.environments.local.namespaces.os.geteuid", lambda: 1000)
    with pytest.raises(PlanError) as caught:
        parse_test("--on", "local", "--seed", "1")
    assert str(caught.value) == (
        "The local environment cannot inject partition: only root can create network namespaces; run as root."
        " This works here: --on sim, or --nemesis kill."
    )


class RealOnlySystem(System):
    """A system with real servers, which cannot be simulated."""

    name = "plain"
    operations = frozenset({"read", "write", "cas"})

    def start(self, node, cluster, options): ...


@pytest.mark.parametrize("on", ["sim", "docker", "ssh"])
def test_advice_names_what_works_for_this_system_on_this_machine(on, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent")
    monkeypatch.setattr("splitbrain.harness.environments.local.environment.why_no_namespaces", lambda: "")
    with pytest.raises(SplitbrainError, match=r"This works here: --on local\.$"):
        require_available(prepare_test({"on": on}, system=RealOnlySystem()))
    monkeypatch.setattr("splitbrain.harness.environments.local.environment.why_no_namespaces", lambda: "only root can")
    with pytest.raises(SplitbrainError, match=r"This works here: --on local --nemesis kill\.$"):
        require_available(prepare_test({"on": on}, system=RealOnlySystem()))


def test_there_is_no_advice_where_nothing_works():
    unrunnable = System()
    unrunnable.operations = RealOnlySystem.operations
    with pytest.raises(PlanError, match=r"cannot run in the simulation\.$"):
        prepare_test({"on": "sim"}, system=unrunnable)


def test_thresholds_come_from_the_plan_and_flags_override_them(tmp_path):
    file = tmp_path / "plan.toml"
    file.write_text("seed = 1\n[thresholds]\nunavailable_s_max = 5\nsuccess_share_min = 0.5\n")
    plan = parse_plan(str(file), "--unavailable-max", "4")
    assert plan.thresholds == Thresholds(unavailable_s_max=4.0, success_share_min=0.5)
    words = repeat_command(plan)
    assert parse_plan(*shlex.split(words)[2:]).thresholds == plan.thresholds


@pytest.mark.parametrize(
    ("toml", "complaint"),
    [
        ("unavailable_max = 5", "no field 'unavailable_max'. Did you mean 'unavailable_s_max'?"),
        ("unavailable_s_max = 'soon'", "'thresholds.unavailable_s_max' must be float | null, not str"),
        ("unavailable_s_max = -1", "threshold unavailable_s_max cannot be -1"),
        ("success_share_min = 1.5", "threshold success_share_min cannot be 1.5"),
    ],
)
def test_an_invalid_threshold_is_rejected(tmp_path, toml, complaint):
    file = tmp_path / "plan.toml"
    file.write_text(f"[thresholds]\n{toml}\n")
    with pytest.raises(PlanError) as error:
        parse_plan(str(file))
    assert complaint in str(error.value)


def test_the_printed_command_keeps_an_option_whose_default_depends_on_the_client():
    plan = parse_plan("--server", "serve", "--client", "ask", "--cas", "true", "--nemesis", "kill")
    assert parse_plan(*shlex.split(repeat_command(plan))[2:]) == plan


def test_a_plan_with_an_option_of_several_lines_is_reproduced_from_its_directory():
    plan = parse_plan("--server", "prepare\nserve", "--client", "ask", "--nemesis", "none")
    assert add_directory(repeat_command(plan), Path("my runs/1")) == "splitbrain run 'my runs/1/plan.json'"


def test_the_data_of_running_servers_is_neither_watched_nor_compacted():
    running = ("--on", "running", "--addresses", "a:1,b:1,c:1")
    with pytest.raises(PlanError, match="would conflict with the existing data"):
        parse_test("etcd", *running, "--workload", "watch")
    assert parse_plan("--client", "etcd://{host}:{port}", *running, "--workload", "watch").workload == "watch"
    kinds = choose_kinds(parse_test("etcd", *running), (), uses_scenarios=True)
    assert "lost-response" in kinds
    assert not [kind for kind in kinds if kind.startswith("etcd")]
