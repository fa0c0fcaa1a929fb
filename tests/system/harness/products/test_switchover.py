"""The built-in switchovers. A run is valid only if one of them has succeeded."""

import pytest

from splitbrain.harness import cli

pytestmark = [pytest.mark.docker, pytest.mark.extended]


@pytest.mark.parametrize("system", ["etcd", pytest.param("patroni --replication sync", marks=pytest.mark.torture)])
def test_a_product_is_valid_under_switchovers(system, tmp_path):
    words = f"run {system} --on docker --nemesis switchover --rate 30 --time-limit 20".split()
    assert cli.main([*words, "--store", str(tmp_path)]) == 0
