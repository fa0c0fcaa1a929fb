"""Over many seeds, every report agrees with the history and with the servers' own logs."""

import pytest

from tests.support.ground_truth import MAIN_JOB, WEAK, compare_reports, read_truth, restamp_as_on_docker, run_job

pytestmark = pytest.mark.extended

BUSY = "--time-limit 12 --rate 50 --interval 0.7 --fault-duration 1.5"
CONFIGURATIONS = {
    "correct": ("--target leader", 0),
    "overlapping faults": ("--combine --nodes 3", 0),
    "kills and pauses": ("--nemesis partition,clock-skew,kill,pause --target leader", 0),
    "leader reads": ("--read leader --target follower-1", 0),
    "follower reads": ("--read follower --combine", 1),
    "asynchronous": (f"{WEAK} --target leader", 1),
}
SEEDS = [*range(1, 4), *(pytest.param(seed, marks=pytest.mark.torture) for seed in range(4, 41))]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", CONFIGURATIONS)
def test_the_reports_show_what_happened_even_with_skewed_logs(name, seed, tmp_path):
    options, expected_code = CONFIGURATIONS[name]
    code, run = run_job(f"{MAIN_JOB} {BUSY} {options} --seed {seed}", tmp_path)
    assert code == expected_code
    truth = read_truth(run)
    compare_reports(run, truth)
    restamp_as_on_docker(run, truth)
    compare_reports(run, truth, widths=(100,))
