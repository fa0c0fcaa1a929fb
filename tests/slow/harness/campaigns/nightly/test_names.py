"""Every format of a nightly run calls a configuration by its name."""

from pathlib import Path
from xml.etree import ElementTree

import pytest

from splitbrain.harness.cli import main

PLAN = 'workload = "session"\nnodes = 3\nnemesis = []\ntime_limit_s = 1\nquiet_s = 0.5\nseed = 1'
NIGHTLY = """
plan = "cart.toml"
[[configurations]]
[[configurations]]
rate = 100
[[configurations]]
name = "stale replicas"
options = { replication = "async", read = "follower" }
expect = "holds"
[[configurations]]
options = { replication = "async", read = "follower" }
"""


def test_configurations_are_reported_separately_and_by_name(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("cart.toml").write_text(PLAN)
    Path("nightly.toml").write_text(NIGHTLY)
    assert main(["nightly", "nightly.toml", "--jobs", "1", "--store", "store"]) == 1
    output = capsys.readouterr().out
    assert "4 configurations: 1 new failure, 1 expected, 2 valid" in output

    cases = {case.get("classname"): case for case in ElementTree.parse("store/nights/latest.xml").iter("testcase")}
    assert set(cases) == {"cart", "cart rate=100", "stale replicas", "cart replication=async read=follower"}
    failure = cases["stale replicas"].find("failure").text
    assert "acknowledged by" in failure
    report = Path(failure.partition("report: ")[2].splitlines()[0])
    assert str(report) in report.with_name("junit.xml").read_text()
    pages = [report, *map(Path, ["store/nights/latest.html", "store/nights/latest.md", "store/index.html"])]
    for text in [output, *(page.read_text() for page in pages)]:
        assert "stale replicas" in text


@pytest.mark.parametrize(
    ("configuration", "exit_code", "element"),
    [
        ('options = { replication = "async", read = "follower" }\nexpect = "holds"', 1, "<failure"),
        ('on = "local"\noptions = { server = "exit 3", client = "redis://{host}:{port}" }', 2, "<error"),
    ],
    ids=["violation", "infrastructure"],
)
def test_only_the_same_file_replaces_a_failed_summary(configuration, exit_code, element, tmp_path, monkeypatch):
    def run(file, text):
        Path(file).write_text(text)
        return main(["nightly", file, "--jobs", "1", "--store", "store"])

    monkeypatch.chdir(tmp_path)
    Path("cart.toml").write_text(PLAN)
    passing = 'plan = "cart.toml"\n[[configurations]]\n'
    assert run("first.toml", f"{passing}[[configurations]]\n{configuration}") == exit_code
    for _ in range(2):
        assert run("second.toml", passing) != 0
        assert element in Path("store/nights/latest.xml").read_text()
    assert run("first.toml", passing) == 0


def test_repeating_a_file_with_other_options_replaces_its_failures(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("cart.toml").write_text(PLAN)
    Path("nightly.toml").write_text('plan = "cart.toml"\n[[configurations]]\nexpect = "holds"')
    command = ["nightly", "nightly.toml", "--jobs", "1", "--store", "store"]
    assert main([*command, "--replication", "async", "--read", "follower"]) == 1
    assert main(command) == 0
    assert "<failure" not in Path("store/nights/latest.xml").read_text()


@pytest.mark.parametrize("expectation", ["", 'expect = "shows"\nfinds = ["lost-write"]'])
def test_a_configuration_that_cannot_start_is_one_error(expectation, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    plan = (
        'on = "local", nodes = 1, nemesis = [], options = { server = "false {port}", client = "redis://{host}:{port}" }'
    )
    Path("nightly.toml").write_text(f'runs = 2\n[[configurations]]\nname = "cart"\nplan = {{ {plan} }}\n{expectation}')
    assert main(["nightly", "nightly.toml", "--jobs", "1", "--store", "store"]) == 2
    _, summary = capsys.readouterr().out.split("INCOMPLETE ?  1 configuration: 1 error\n")
    labels = [line.split()[0] for line in summary.splitlines() if line]
    assert [label for label in labels if label in ("unfinished", "untested", "error", "logs")] == ["error", "logs"]
    [case] = ElementTree.parse("store/nights/latest.xml").iter("testcase")
    assert case.get("classname") == "cart"
    assert case.find("error").get("message") == "error: The run failed"


def test_run_names_the_command_for_a_nightly_file(tmp_path, capsys):
    (tmp_path / "nightly.toml").write_text(NIGHTLY)
    assert main(["run", str(tmp_path / "nightly.toml")]) == 254
    assert "splitbrain nightly" in capsys.readouterr().err
