"""A session guarantee is tested only if a replica served a read."""

from dataclasses import replace

import pytest

from splitbrain.workloads.session import WORKLOAD
from tests.support.scripted_service import Service, _Client, run_service


@pytest.mark.parametrize(("readers", "outcome"), [(["n1"], "untested"), (["n1", "n2"], "valid")])
def test_forwarded_writes_do_not_count_as_reads_from_replicas(tmp_path, monkeypatch, readers, outcome):
    invoke = _Client.invoke
    monkeypatch.setattr(_Client, "invoke", lambda self, op: invoke(replace(self, node=op.node or self.node), op))
    service = Service(lambda op, node, seconds: op.f == "read" and node not in readers and "http-500")
    assert run_service(service, tmp_path, workload=WORKLOAD, check=("read-your-writes",)).result.outcome == outcome
