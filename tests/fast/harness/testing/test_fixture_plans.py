"""What the fixture `cluster` accepts and reports."""

from splitbrain.harness.testing.cluster import resolve_for_test


def test_a_test_may_record_a_lock_without_tokens():
    test = resolve_for_test({"on": "running", "workload": "mutex", "options": {"addresses": "127.0.0.1:1"}})
    assert test.workload.header(test.plan).model == "mutex"
