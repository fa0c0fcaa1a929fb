"""A run with a service limit ends at once if its cluster serves nothing."""

from splitbrain.harness.runs.execute import execute
from tests.support.scripted_service import Service, build_plan, build_test


def test_a_cluster_that_serves_nothing_is_abandoned_at_the_limit(tmp_path):
    service = Service(error=lambda op, node, seconds: "no quorum")
    finished = execute(build_test(build_plan(), service), tmp_path, service_limit_s=2.0)
    assert finished.result.outcome == "infrastructure"
    assert "No operation succeeded within 2 s" in finished.result.reason
    assert finished.history.events[-1].time < 3e9


def test_a_cluster_that_serves_outlasts_the_limit(tmp_path):
    assert execute(build_test(build_plan(), Service()), tmp_path, service_limit_s=2.0).result.outcome == "valid"
