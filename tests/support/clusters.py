"""A cluster for tests that need only addresses."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.interfaces.protocols import Cluster


class ClusterAt(Cluster):
    """Nodes at these addresses. Keywords replace other attributes and methods of `Cluster`."""

    def __init__(self, addresses: Mapping[str, tuple[str, int]], **replaced: Any) -> None:
        self.nodes = tuple(addresses)
        self._addresses = addresses
        vars(self).update(replaced)

    def address(self, node: str) -> tuple[str, int]:
        return self._addresses[node]
