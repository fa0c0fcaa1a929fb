"""Follows the last log line of each node for the live panel, in a thread, so that a slow answer delays nothing."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from splitbrain.harness.interfaces.protocols import Cluster

PAUSE_S: Final = 0.5


@contextmanager
def following_logs(show: Callable[[str, str], None]) -> Iterator[Callable[[Cluster], None]]:
    """Yield a function that takes the cluster. From then on, `show` is called with each node and its last line."""
    clusters: list[Cluster] = []
    ended = threading.Event()

    def follow() -> None:
        while not ended.wait(PAUSE_S):
            for cluster in clusters:
                for node in cluster.nodes:
                    with suppress(Exception):  # the server may just have been removed; its last line stays
                        if tail := cluster.log_tail(node).strip():
                            show(node, tail.splitlines()[-1])

    threading.Thread(target=follow, name="log tails", daemon=True).start()
    try:
        yield clusters.append
    finally:
        ended.set()
