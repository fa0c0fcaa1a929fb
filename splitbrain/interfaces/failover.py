"""A product without leader election has a failover fault, which promotes another node as an operator would."""

from __future__ import annotations

from splitbrain.base import registry


def find_failover(system: str) -> str:
    """Return the name of a system's failover fault; "" if it has none.

    >>> find_failover("mysql@8.4"), find_failover("etcd")
    ('mysql-failover', '')
    """
    product, _, _version = system.partition("@")
    name = f"{product}-failover"
    return name if name in registry.names("faults") else ""
