"""Products that can run code for a client require the run's password, and it does not leak."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import pytest

from splitbrain.base import passwords, redaction
from splitbrain.base.blocking_calls import call
from splitbrain.harness.products import make_certificate
from splitbrain.interfaces.product_protocol import Members, Start, members_at
from splitbrain.interfaces.system import System
from splitbrain.system_under_test import (
    galera,
    kubernetes,
    mongodb,
    mysql,
    mysql_group,
    patroni,
    postgres,
    redis,
    skeleton,
)

SYSTEMS_THAT_RUN_CODE = [
    kubernetes.SYSTEM,
    postgres.SYSTEM,
    patroni.SYSTEM,
    mysql.MYSQL,
    mysql.MARIADB,
    galera.SYSTEM,
    redis.SYSTEM,
    skeleton.SYSTEM,
    mysql_group.SYSTEM,
    mongodb.SYSTEM,
]


def new_cluster(ports: Mapping[str, int]) -> Members:
    cluster = members_at({"n1": ("10.0.0.1", 1)}, ports)
    cluster.nodes[0].has_data = False
    cluster.password = passwords.make_password()
    return cluster


@pytest.mark.parametrize("system", SYSTEMS_THAT_RUN_CODE, ids=lambda system: system.name)
def test_the_password_reaches_the_server_but_no_command_line(system: System) -> None:
    cluster = new_cluster(system.ports)
    options = {option.name: option.default for option in system.options}
    answer = asyncio.run(call(system.start, cluster.nodes[0], cluster, options))
    if isinstance(answer, Start):
        starts = [answer]
    else:  # several programs run on one node
        starts = list(answer.values())
    assert cluster.password in str([(start.files, start.environment) for start in starts])
    assert cluster.password not in str([(start.command, start.before) for start in starts])


def test_a_generated_password_is_hidden_wherever_a_server_prints_it() -> None:
    password = passwords.make_password()
    assert redaction.redact(f"connecting to group '{password}'") == "connecting to group '***'"
    assert password != passwords.make_password()


def test_a_certificate_survives_a_restart_and_differs_between_runs() -> None:
    cluster = new_cluster({})
    assert make_certificate(cluster) == make_certificate(cluster)
    assert make_certificate(cluster).key != make_certificate(new_cluster({})).key
