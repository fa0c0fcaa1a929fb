"""One run whose reports are compared with its raw files. The slow tier has many."""

from tests.support.ground_truth import MAIN_JOB, compare_reports, read_truth, restamp_as_on_docker, run_job


def test_the_reports_show_every_leader_fault_and_anomaly(tmp_path):
    options = "--read follower --nodes 3 --target leader --time-limit 4 --interval 0.4 --fault-duration 1 --seed 1"
    code, run = run_job(f"{MAIN_JOB} {options}", tmp_path)
    truth = read_truth(run)
    assert code == 1
    assert len(truth.elections) > 1
    assert len(truth.stale["read-your-writes"]) > 100  # more than a verdict lists
    restamp_as_on_docker(run, truth)
    compare_reports(run, truth, widths=(30, 80))
