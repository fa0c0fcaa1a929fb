"""Models of logs with consumers, and of watch streams. docs/reference/logs-and-watches.md has their operations."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.models.declaration import Model
from splitbrain.checkers.models.deferred import create_checker, import_checkers
from splitbrain.history.header import Header


def _choose_kafka_checkers(_: Header, functions: Collection[str]) -> list[Checker]:
    checkers = [create_checker("delivery.kafka:LogConsistency")]
    if "committed" in functions:
        checkers.append(create_checker("delivery.offsets:OffsetConsistency"))
    return checkers


KAFKA: Final = Model(
    name="kafka",
    fs=("send", "poll", "txn", "assign", "subscribe", "drain", "commit", "committed"),
    checkers=_choose_kafka_checkers,
    summary="one log per key: send, poll, txn, assign, subscribe, drain, commit, committed",
    levels=("read-committed", "read-uncommitted"),
    begins_empty=True,
)
WATCH: Final = Model(
    name="watch",
    fs=("put", "delete", "txn", "compact", "read-at", "watch", "events"),
    checkers=import_checkers("delivery.watch:WatchConsistency"),
    summary="a key-value store with revisions and watch streams: put, delete, txn, compact, read-at, watch, events",
    begins_empty=True,
)
