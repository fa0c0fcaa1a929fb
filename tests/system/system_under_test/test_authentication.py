"""A client that reaches a product without the run's password cannot log in."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest

from splitbrain.base.passwords import OUR_PREFIX
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.protocols import Cluster

pytestmark = pytest.mark.extended


class Stranger(Observer):
    """Tries to log in to n1 as the superuser, once the cluster serves."""

    rejection = ""

    def on_cluster(self, cluster: Cluster) -> None:
        host, port = cluster.address("n1")
        try:
            psycopg.connect(host=host, port=port, user="postgres", password="postgres").close()
        except psycopg.OperationalError as error:
            self.rejection = str(error)


@pytest.mark.docker
def test_postgres_rejects_an_unauthenticated_client_and_its_run_keeps_no_password(tmp_path: Path) -> None:
    stranger = Stranger()
    test = prepare_test({"system": "postgres", "nodes": 2, "nemesis": [], "time_limit_s": 1})
    finished = execute(test, tmp_path, [stranger])
    assert "password authentication failed" in stranger.rejection
    finished.assert_no_violation()
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert [path for path in files if OUR_PREFIX.encode() in path.read_bytes()] == []
