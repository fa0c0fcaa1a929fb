"""Every built-in fault is run, checked and shown in the same way under an alias."""

import pytest

from splitbrain.harness.faults.catalogue import available_faults, usable_faults
from splitbrain.interfaces.environment_kind import find_environment
from tests.support.renamed_faults import compare_judgements, compare_runs, record_damaged_run

pytestmark = pytest.mark.extended

ALL = set(usable_faults())
SIMULATED = ALL & {*available_faults(find_environment("sim")(0, None), {}), "membership"}


@pytest.fixture(scope="module")
def damaged_run(tmp_path_factory):
    return record_damaged_run(tmp_path_factory.mktemp("damaged"))


@pytest.mark.parametrize("name", sorted(SIMULATED))
def test_a_simulated_run_does_not_depend_on_the_name_of_its_fault(name, tmp_path, monkeypatch):
    compare_runs(name, tmp_path, monkeypatch)


@pytest.mark.parametrize("name", sorted(ALL - SIMULATED))
def test_the_analysis_of_a_real_fault_does_not_depend_on_its_name(name, damaged_run, tmp_path, monkeypatch):
    compare_judgements(name, damaged_run, tmp_path, monkeypatch)
