"""What `splitbrain doctor` says, with and without a Docker engine.

These tests need a Docker engine; the others are in tests/slow.
"""

from __future__ import annotations

import pytest

from splitbrain.harness.environments import doctor
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image


@pytest.mark.docker
def test_the_engine_of_this_machine_is_found() -> None:
    with connect() as client:
        build_node_image(client, None, lambda: False)
    findings = {finding.capability: finding for finding in doctor.examine_docker()}
    assert findings["engine"].available
    assert findings["container access"].available
    assert findings["partition"].available
