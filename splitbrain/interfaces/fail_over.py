"""A product that elects no leader has a fault of its own, which promotes another node as an operator would."""

from __future__ import annotations

from splitbrain.base import registry


def find_fail_over(system: str) -> str:
    """Return the name of a system's fail-over fault; "" if it has none.

    >>> find_fail_over("mysql@8.4"), find_fail_over("etcd")
    ('mysql-fail-over', '')
    """
    product, _, _version = system.partition("@")
    name = f"{product}-fail-over"
    return name if name in registry.names("faults") else ""
