"""What `splitbrain doctor` says, with and without a Docker engine.

These tests need a Docker engine; the others are in tests/slow.
"""

from __future__ import annotations

import pytest

from splitbrain.harness.environments import doctor


@pytest.mark.docker
def test_the_engine_of_this_machine_is_found() -> None:
    findings = {finding.capability: finding for finding in doctor.examine_docker()}
    assert findings["engine"].available
    assert findings["partition"].available
