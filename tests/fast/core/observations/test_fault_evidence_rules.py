"""When a fault counts as tested, given its events and what clients and servers did meanwhile."""

from itertools import combinations_with_replacement, product

import pytest

from splitbrain.history.op import NEMESIS
from splitbrain.observations.fault_effects import assess_faults
from splitbrain.observations.servers import ServerExit
from tests.support.synthetic_histories import MS, Script


def act(script, f, end="ok", takes_s=0, **fields):
    script.event(NEMESIS, "invoke", f)
    script.wait(takes_s)
    script.event(NEMESIS, end, f, {"nodes": ["n1", "n2"], "proven": True} | fields)


def test_only_the_time_between_the_injection_and_the_first_healing_counts():
    for kind, takes_s, lasts_ms in product(("partition", "pause", "clock-skew", "kill"), (0, 1), (9, 10)):
        script = Script()
        act(script, f"start-{kind}", takes_s=takes_s)
        script.time += (lasts_ms - 1) * MS
        act(script, f"stop-{kind}", "info", takes_s)
        act(script, f"stop-{kind}")
        assert assess_faults(script.history())[0].adds_coverage == (lasts_ms == 10 or kind == "kill")


@pytest.mark.parametrize("fields", [{}, {"program": "proxy"}, {"cut_short": True}, {"proven": False}, {"nodes": []}])
def test_only_a_success_wholly_within_a_confirmed_kill_of_its_node_refutes_it(fields):
    steps = list(product(("start-kill", "stop-kill"), ("invoke", "ok")))
    for (begins, ends), end in product(combinations_with_replacement(range(4), 2), ("ok", "fail", "info")):
        script = Script()
        for step, (f, type_) in enumerate(steps):
            script.event(NEMESIS, type_, f, {"nodes": ["n1", "n2"], "proven": True} | fields)
            if step == begins:
                script.event(0, "invoke", "read")
            if step == ends:
                script.event(0, end, "read", node="n2")
        [fault] = assess_faults(script.history())
        assert bool(fault.refutation) == (begins == ends == 1 and end == "ok" and not fields)


@pytest.mark.parametrize(
    ("fields", "had_effect"),
    [
        ({"noticed_s": 6}, False),
        ({"noticed_s": 7}, True),
        ({"back_s": 5}, False),
        ({"back_s": 4}, True),
        ({"started_s": 5, "noticed_s": 6}, True),
        ({"node": "n3"}, True),
        ({"program": "proxy"}, True),
        ({"was_stopping": True}, True),
    ],
)
def test_a_kill_has_no_effect_only_if_all_its_targets_were_down(fields, had_effect):
    script = Script()
    script.wait(5)
    act(script, "start-kill", takes_s=0.999)
    down = {"node": "n1", "code": 1, "last_lines": "", "started_s": 0, "noticed_s": 1}
    exits = [ServerExit(**down), ServerExit(**down | {"node": "n2"} | fields)]
    assert assess_faults(script.history(), exits)[0].had_effect == had_effect


@pytest.mark.parametrize("overlaps_a_kill", [False, True])
@pytest.mark.parametrize(
    ("usual", "during", "latency_ms", "is_visible"),
    [
        (["ok"], ["ok"], 13, False),  # three times the usual latency, plus 10 ms
        (["ok"], ["ok"], 14, True),
        (["ok", "fail"], ["info"], 1, True),
        (["ok", "info"], ["fail"], 1, True),
        (["ok", "info"], ["ok", "info"], 1, False),
        (["ok", "fail"], ["fail"] * 30 + ["ok"] * 6, 1, False),  # the mean is 18, and the standard deviation 3
        (["ok", "fail"], ["fail"] * 31 + ["ok"] * 5, 1, True),
        ([], ["info", "ok"], 100, False),
    ],
)
def test_a_fault_of_bystanders_must_itself_affect_the_clients(usual, during, latency_ms, is_visible, overlaps_a_kill):
    script = Script()
    for end in usual:
        script.write(len(script.events), 1, end=end)
    act(script, "start-partition")
    if overlaps_a_kill:
        act(script, "start-kill")
    for process, end in enumerate(during, 100):
        script.event(process, "invoke", "write", 1)
        script.time += (latency_ms - 1) * MS
        script.event(process, end, "write", 1)
    act(script, "stop-partition", only_bystanders=True)
    assert assess_faults(script.history())[0].had_effect == (is_visible and not overlaps_a_kill)
