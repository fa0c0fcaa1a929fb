"""Which method shifts clocks, and what happens to a run whose servers libfaketime cannot reach."""

from pathlib import Path

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.environments.clock_methods import find_unsupported_clocks, uses_faketime
from splitbrain.harness.environments.docker import availability
from splitbrain.harness.environments.docker.engine import EngineMachine
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.simulation.fault_interfaces import SimClocks
from splitbrain.harness.faults.not_tested import list_not_tested
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.system import System

REASON = "libfaketime cannot reach the server, because x is a Go program; use another machine"


@pytest.fixture
def arm_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    machine = EngineMachine(architecture="aarch64", kernel="6.1", is_here=False)
    monkeypatch.setattr(availability, "find_machine", lambda: machine)
    monkeypatch.setattr(availability, "why_no_queue", lambda: None)
    monkeypatch.setattr(DockerEnvironment, "preflight", lambda *_: None)
    monkeypatch.setattr("splitbrain.harness.runs.preparation._suggest_options", lambda _: "")


@pytest.fixture
def missed_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    # A subclass, because `isinstance` would remember for later tests that a patched `SimClocks` has this method.
    class MissingClocks(SimClocks):
        async def why_missed(self) -> str:
            return REASON

    monkeypatch.setattr("splitbrain.harness.environments.simulation.cluster.SimClocks", MissingClocks)


def test_libfaketime_is_for_other_architectures_unless_it_is_forced() -> None:
    assert uses_faketime({}, "aarch64")
    assert not uses_faketime({}, "x86_64")
    assert uses_faketime({"clock_method": "libfaketime"}, "x86_64")


def test_each_method_omits_its_unsupported_capabilities() -> None:
    assert find_unsupported_clocks({}, "x86_64", System()) == {}
    assert set(find_unsupported_clocks({}, "aarch64", System())) == {"rates"}
    assert set(find_unsupported_clocks({"clock_method": "vdso"}, "aarch64", System())) == {"clocks"}
    assert set(find_unsupported_clocks({"clocks": "all"}, "aarch64", System())) == {"clocks"}


@pytest.mark.usefixtures("arm_engine")
def test_clock_faults_are_rejected_for_a_go_product_and_its_default_run_says_that_it_has_none() -> None:
    with pytest.raises(PlanError, match="cannot inject clock-skew: libfaketime cannot reach the server, because etcd"):
        prepare_test({"system": "etcd", "nemesis": ("clock-skew",)})
    test = prepare_test({"system": "etcd"})
    assert "clock-skew" not in test.plan.nemesis
    assert "libfaketime cannot reach" in " ".join(list_not_tested(test.build_environment(), test.plan.options))


@pytest.mark.usefixtures("missed_servers")
def test_a_default_run_leaves_out_the_clock_faults_that_would_not_affect_its_servers(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    test = prepare_test({"seed": 1, "time_limit_s": 6.0, "rate": 20.0})
    assert "clock-skew" in test.plan.nemesis
    finished = execute(test, tmp_path)
    assert f"This run leaves out clock faults: {REASON}." in caplog.messages
    assert finished.result.outcome == "valid"
    assert "clock-skew" not in finished.run.plan().nemesis
    assert finished.test.plan == finished.run.plan()
    assert "-clock" not in finished.run.history_path.read_text()


@pytest.mark.usefixtures("missed_servers")
@pytest.mark.parametrize("scenarios", [(), ("clock-in-partition", "partition-leader")])
def test_requested_clock_faults_are_rejected_if_they_would_have_no_effect(scenarios: tuple, tmp_path: Path) -> None:
    with pytest.raises(PlanError, match=f"cannot inject clock faults: {REASON}"):
        execute(prepare_test({"nemesis": ("clock-skew", "partition"), "scenarios": scenarios}), tmp_path)
