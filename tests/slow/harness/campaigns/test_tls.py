"""A Dask cluster that requires certificates executes runs for a client that has one."""

from __future__ import annotations

import subprocess
import sys

import dask
import pytest
from distributed import Security

from splitbrain.harness.cli import main

pytestmark = pytest.mark.extended

CLUSTER = """
import sys
from distributed import LocalCluster, Security
ca, key = sys.argv[1:]
files = {f"tls_{role}_cert": ca for role in ("client", "scheduler", "worker")}
files |= {f"tls_{role}_key": key for role in ("client", "scheduler", "worker")}
security = Security(require_encryption=True, tls_ca_file=ca, **files)
local = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0", "worker_dashboard_address": "127.0.0.1:0"}
with LocalCluster(n_workers=1, threads_per_worker=1, processes=False, protocol="tls", security=security, **local) as c:
    print(c.scheduler_address, flush=True)
    sys.stdin.read()
"""
RUN = ["run", "--nodes", "3", "--time-limit", "1", "--nemesis", "none", "--seed", "1", "--runs", "1"]


def test_a_tls_address_works_with_a_certificate_and_is_rejected_without(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    temporary = Security.temporary()
    (tmp_path / "ca.pem").write_text(temporary.tls_ca_file)
    (tmp_path / "key.pem").write_text(temporary.tls_client_key)
    words = [sys.executable, "-c", CLUSTER, "ca.pem", "key.pem"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as cluster:
        address = cluster.stdout.readline().strip()
        assert address.startswith("tls://")
        assert main([*RUN, "--executor", address]) == 254
        assert "needs certificates" in capsys.readouterr().err
        files = {"ca-file": "ca.pem", "client.cert": "ca.pem", "client.key": "key.pem"}
        with dask.config.set({f"distributed.comm.tls.{name}": file for name, file in files.items()}):
            assert main([*RUN, "--executor", address]) == 0
