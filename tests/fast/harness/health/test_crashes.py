"""A service's crash is a violation only if no fault or earlier crash explains it. Otherwise it is a warning."""

from dataclasses import replace
from unittest.mock import MagicMock

import pytest

from splitbrain.harness.health.crashes import mark_unprovoked_crashes, warn_of_crashes
from splitbrain.harness.health.exits import check_servers
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import Limit, ServerExit, Servers
from splitbrain.plan import Plan
from splitbrain.plan.plan import Service
from splitbrain.verdicts.fault_facts import FaultFacts

SERVICES = tuple(Service(name=name, is_called=name == "app", is_hit=name == "db") for name in ("app", "db", "metrics"))
PLAN = Plan(nodes=3, services=SERVICES)
KILL = FaultWindow(id="kill-1", kind="kill", nodes=("n2",), start_ns=10 * 10**9, stop_ns=12 * 10**9)


@pytest.mark.parametrize(
    ("node", "code", "times_s", "is_violation"),
    [
        ("n1", 1, [5], True),
        ("n1", 1, [40], True),
        ("n1", 1, [11], False),
        ("n1", 1, [15, 23, 31], False),
        ("n1", 0, [5], False),
        ("n3", 1, [5], False),
    ],
)
def test_an_exit_is_reported_with_its_log(node, code, times_s, is_violation):
    fields = {"node": node, "code": code, "last_lines": "boom", "is_normal": True, "started_s": 0}
    exits = tuple(ServerExit(**fields, noticed_s=at_s, back_s=at_s + 1) for at_s in times_s)
    servers = Servers(exits=exits, recovery=Limit(name="recovery", seconds=9, kind="set"), events=None)
    servers = mark_unprovoked_crashes(servers, PLAN, [KILL])
    verdict = check_servers(servers, [KILL])
    warnings = list(warn_of_crashes(MagicMock(plan=PLAN, exits=servers.exits, faults=[KILL])))
    assert (verdict is not None, not warnings) == (is_violation, is_violation)
    assert "boom" in (verdict.anomalies[0].sentence if is_violation else warnings[0].detail)


@pytest.mark.parametrize("out_of_memory", [False, True])
def test_a_sigkill_is_a_crash_only_if_the_service_ran_out_of_memory(out_of_memory):
    killed = ServerExit(node="n1", code=137, last_lines="", started_s=0, noticed_s=5, out_of_memory=out_of_memory)
    servers = Servers(exits=(killed,), recovery=Limit(name="recovery", seconds=9, kind="set"), events=None)
    [marked] = mark_unprovoked_crashes(servers, PLAN, []).exits
    assert marked.is_normal != out_of_memory


def test_a_silent_connection_may_explain_a_much_later_exit():
    lost = replace(KILL, stored_facts=FaultFacts(effect="disturbs clients"))
    late = ServerExit(node="n1", code=1, last_lines="", started_s=0, noticed_s=70)
    servers = Servers(exits=(late,), recovery=Limit(name="recovery", seconds=9, kind="set"), events=None)
    assert mark_unprovoked_crashes(servers, PLAN, [lost]).exits[0].is_normal
