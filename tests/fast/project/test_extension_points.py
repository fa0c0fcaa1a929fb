"""The samples of ARCHITECTURE.md work if they are registered as it says."""

import re
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import ClassVar

from splitbrain import run_plan
from splitbrain.harness.analysis import exemptions
from splitbrain.harness.analysis.exemptions import CheckedRun
from splitbrain.harness.health.node_exemptions import Exemption
from splitbrain.harness.health.recorded_run import CoverageRequirement, RecordedRun
from splitbrain.harness.runs import controller
from splitbrain.harness.runs.monitors import catalogue
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.probe_loop import Probe
from splitbrain.history.op import NEMESIS, Op
from splitbrain.plan import Plan
from splitbrain.verdicts.result import CoverageGap
from tests.support.scripted_service import Service, run_service


def skewed_leases(run: CheckedRun) -> Iterator[Exemption]:
    """Stale reads are expected once a clock was skewed."""
    for fault in run.faults:
        if fault.facts.effect == "shifts clocks":
            yield Exemption(reason=f"leases may outlast {fault.id}", kinds=["stale-read"], from_ns=fault.start_ns)


class HasLeader(Probe):
    """The cluster has a leader."""

    name = "has leader"

    async def check(self, node: str) -> str:
        status = await self.run.servers.cluster_status()
        return "" if status.leader else "there is no leader"


def _need_a_sample(run: RecordedRun) -> Iterator[CoverageGap]:
    if run.find_marker("sample") is None:
        yield CoverageGap("No sample was taken.", "Raise --time-limit.")


class Sampler(Monitor):
    """Records the leader at the end of the main phase, in runs with faults."""

    requirements: ClassVar[Mapping[str, CoverageRequirement]] = {"samples": CoverageRequirement([_need_a_sample])}

    @staticmethod
    def applies_to(plan: Plan) -> bool:
        return bool(plan.nemesis)

    @asynccontextmanager
    async def during_main(self) -> AsyncIterator[None]:
        yield
        status = await self.run.servers.cluster_status()
        self.run.recorder.record(Op(process=NEMESIS, type="info", f="sample", value=status.leader))


def test_the_exemption_makes_stale_reads_expected(monkeypatch):
    monkeypatch.setattr(exemptions, "SOURCES", [skewed_leases])
    skew = {"kind": "clock-skew", "at_s": 0.0, "target": "n1", "offset_ms": 10}
    result = run_plan({"time_limit_s": 1, "faults": [skew], "options": {"read": "follower", "keys": 1}}).result
    [finding] = [finding for finding in result.findings if finding.kind.name == "stale-read"]
    assert (finding.guaranteed, finding.reason) == (False, "leases may outlast clock-skew-1")


def test_the_probe_and_the_monitor_take_part_in_a_run(monkeypatch):
    monkeypatch.setattr(controller, "PROBES", [*controller.PROBES, HasLeader])
    monkeypatch.setattr(catalogue, "MONITORS", [*catalogue.MONITORS, Sampler])
    finished = run_plan({"time_limit_s": 3, "rate": 50, "nemesis": ["membership"]})
    finished.assert_valid()
    assert "has leader" in [result.probe for result in finished.servers.probes]
    assert [op.value for op in finished.history.fault_events if op.f == "sample"] == [finished.servers.leaders[-1]]


def test_a_run_is_untested_if_the_probe_fails_or_the_sample_is_missing(monkeypatch, tmp_path):
    async def name_no_leader(_self, _cluster):
        return None

    monkeypatch.setattr(Service, "leader", name_no_leader)
    monkeypatch.setattr(controller, "PROBES", [*controller.PROBES, HasLeader])
    monkeypatch.setattr(catalogue, "MONITORS", [Sampler])
    monkeypatch.setattr(Sampler, "during_main", Monitor.during_main)
    result = run_service(Service(), tmp_path).result
    assert result.outcome == "untested"
    details = " ".join(gap.detail for gap in result.gaps if not gap.is_tolerated)
    assert "there is no leader" in details
    assert "No sample was taken." in details


def test_this_file_has_the_samples_of_the_document():
    page = (Path(__file__).parents[3] / "ARCHITECTURE.md").read_text(encoding="utf-8")
    samples = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    assert len(samples) == 3
    assert all(sample in Path(__file__).read_text(encoding="utf-8") for sample in samples)
