"""What products guarantee: everything, apart from the allowed violations that they list."""

from __future__ import annotations

import pytest

from splitbrain.base import registry
from splitbrain.guarantees.explain import RunGuarantees
from splitbrain.harness.analysis.anomaly_types import list_anomaly_types
from splitbrain.harness.products import AllowedViolation, GuaranteeTable, stale_reads
from splitbrain.system_under_test.etcd import SYSTEM as ETCD
from splitbrain.system_under_test.postgres import SYSTEM as POSTGRES

NO_FAULTS = frozenset[str]()
PARTITION = frozenset({"partition"})


def test_an_allowed_violation_needs_its_options_its_faults_and_its_guarantee() -> None:
    table = GuaranteeTable(
        {"read": ("safe", "fast"), "sync": (True, False)},
        stale_reads(read=["fast"]),
        AllowedViolation("durability", "nothing is on disk", "power kill", sync=[False], read=["safe"]),
    )
    safe = {"read": "safe", "sync": True}
    fast = {"read": "fast", "sync": False}
    unsynced = {"read": "safe", "sync": False}
    killed = frozenset({"kill"})
    assert table.status(safe, killed, "linearizability").holds
    assert not table.status(fast, NO_FAULTS, "linearizability").holds
    assert table.status(fast, killed, "durability").holds
    assert table.status(unsynced, PARTITION, "durability").holds
    assert table.status(unsynced, killed, "durability").reason == "nothing is on disk"


@pytest.mark.parametrize(
    ("changed", "faults", "guarantee", "holds"),
    [
        ({}, PARTITION, "durability", True),
        ({}, NO_FAULTS, "read-your-writes", False),
        ({"read": "primary"}, NO_FAULTS, "read-your-writes", True),
        ({"replication": "remote-apply"}, NO_FAULTS, "read-your-writes", True),
        ({}, frozenset({"postgres-failover"}), "durability", False),
        ({"replication": "quorum"}, frozenset({"postgres-failover"}), "durability", True),
        ({}, NO_FAULTS, "read-committed", True),
        ({}, NO_FAULTS, "snapshot-isolation", False),
        ({"isolation": "repeatable-read"}, NO_FAULTS, "snapshot-isolation", True),
        ({"isolation": "repeatable-read"}, NO_FAULTS, "serializable", False),
        ({"isolation": "serializable"}, PARTITION, "transactions", True),
    ],
)
def test_postgres_has_its_documented_guarantees_by_default(changed, faults, guarantee, holds) -> None:
    defaults = {option.name: option.default for option in POSTGRES.options}
    assert POSTGRES.guarantees.status({**defaults, **changed}, faults, guarantee).holds is holds


@pytest.mark.parametrize("product", [ETCD, POSTGRES])
def test_the_dimensions_are_options_with_the_same_values(product) -> None:
    choices = {option.name: set(option.choices) for option in product.options if option.choices}
    assert {name: set(values) for name, values in product.guarantees.dimensions.items()} == choices


@pytest.mark.parametrize(
    ("changed", "faults", "guarantee", "expected"),
    [
        (
            {"read": "replica"},
            NO_FAULTS,
            "read-your-writes",
            "postgres with --replication async does not guarantee read-your-writes; --replication remote-apply does.",
        ),
        (
            {"replication": "quorum"},
            frozenset({"postgres-failover"}),
            "linearizability",
            "postgres does not guarantee linearizability here: the old primary serves reads until it is stopped.",
        ),
        ({"read": "primary"}, NO_FAULTS, "read-your-writes", ""),
        ({}, NO_FAULTS, "unique-ids", ""),
    ],
)
def test_a_missing_guarantee_names_the_option_that_provides_it(changed, faults, guarantee, expected) -> None:
    defaults = {option.name: option.default for option in POSTGRES.options}
    guarantees = RunGuarantees("postgres", POSTGRES.guarantees, {**defaults, **changed})
    assert guarantees.describe_unguaranteed(faults, guarantee) == expected


def test_the_tables_name_only_anomalies_that_exist() -> None:
    """A misspelled name explains nothing, so an allowed anomaly would be reported as a bug."""
    known = {kind.name for kind in list_anomaly_types()}
    named: set[str] = set()
    for name in registry.names("systems"):
        guarantees = registry.load("systems", name).guarantees
        if isinstance(guarantees, GuaranteeTable):
            for exception in guarantees.allowed_violations:
                named.update(exception.anomalies)
    assert "precommitted-read" in named
    assert named - known == set()
