"""Parsing of the scenario language. An error names the line and the expected form."""

import pytest

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.runs.scenario.language import FORMS, convert_options, parse

END = "\nexpect nothing broken"


def steps(text):
    return parse(f"A story\n{text}{END}").steps[:-1]


@pytest.mark.parametrize(
    ("line", "kind", "words"),
    [
        ("write x=1 by alice on A -> done", "write", {"key": "x", "value": "1", "client": "alice", "node": "A"}),
        ("read x by bob -> nothing", "read", {"key": "x", "client": "bob"}),
        ("call another follower C", "call", {"whom": "another follower", "name": "C"}),
        ("cut A from all", "cut", {"node": "A", "other": "all"}),
        ("cut A off, one way", "cut off", {"node": "A"}),
        ("power off n1", "power off", {"node": "n1"}),
        ("set the clock of n1 by -500 ms", "clock", {"node": "n1", "amount": "-500"}),
        ("wait 300 ms   # a remark", "wait", {"amount": "300"}),
        ("elect", "elect", {}),
    ],
)
def test_a_step_is_parsed(line, kind, words):
    (step,) = steps(line)
    assert step.kind == kind
    assert step.words == words
    assert step.line == 2


def test_a_step_may_wait_for_something_and_go_on_meanwhile():
    first, second = steps("when A has acknowledged, cut A from all\nmeanwhile write x=2 by bob on A -> unknown")
    assert first.when == ("A", "has acknowledged")
    assert first.kind == "cut"
    assert second.meanwhile
    assert second.expected == "unknown"


def test_settings_and_switches_stand_before_the_steps():
    scenario = parse(f"T\nnodes 5\nseed 9\ntimeout 500 ms\nwith read lease, lease-ms 40\nelect{END}")
    assert scenario.nodes == 5
    assert scenario.seed == 9
    assert scenario.timeout_s == 0.5
    assert scenario.options == {"read": "lease", "lease_ms": "40"}
    assert convert_options(scenario.options, {"read": "leader", "lease_ms": 250}, "f") == {
        "read": "lease",
        "lease_ms": 40,
    }


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "file, line 2|the file is empty"),
        ("T\nelect", "there is no `expect`"),
        ("T\nwrite x by alice", "file, line 2: not understood: 'write x by alice'. Wanted: write KEY"),
        ("T\nkil n1", "line 2: not understood: 'kil n1'. Did you mean 'kill'"),
        ("T\nelect\nnodes 5", "line 3: settings must come before the first step"),
        ("T\nnodes many", "line 2: nodes expects a number"),
        ("T\nwith read", "line 2: `with` expects NAME VALUE"),
        ("T\nheal -> done", "line 2: only a read or a write has an outcome"),
    ],
)
def test_a_syntax_error_names_its_line(text, message):
    with pytest.raises(UsageError) as caught:
        parse(text, "file")
    assert any(part in str(caught.value) for part in message.split("|"))


def test_an_option_with_a_wrong_name_or_type_is_refused():
    with pytest.raises(UsageError, match=r"no option 'reed'\. Did you mean 'read'"):
        convert_options({"reed": "x"}, {"read": "leader"}, "f")
    with pytest.raises(UsageError, match="lease_ms must be int, not 'soon'"):
        convert_options({"lease_ms": "soon"}, {"lease_ms": 250}, "f")
    with pytest.raises(UsageError, match=r"f: read cannot be 'leadr'"):
        convert_options({"read": "leadr"}, {"read": "leader"}, "f", {"read": ("leader", "follower")})


def test_every_form_is_documented_in_the_module_docstring():
    import splitbrain.harness.runs.scenario.language as language

    for kind in FORMS:
        assert kind.split()[0] in language.__doc__


def test_a_boolean_option_is_parsed_as_on_the_command_line():
    assert convert_options({"fencing": "on"}, {"fencing": False}, "f") == {"fencing": True}
    assert convert_options({"fencing": "off"}, {"fencing": True}, "f") == {"fencing": False}
    with pytest.raises(UsageError, match="fencing must be bool, not 'ture'"):
        convert_options({"fencing": "ture"}, {"fencing": True}, "f")
