"""The undo log's undo function for the table, topic or keys that the clients of a URL have created."""

from __future__ import annotations

import asyncio
import json

from splitbrain.base import output, redaction
from splitbrain.base.undo_log import UndoEntry
from splitbrain.harness.clients.programs import CLIENT
from splitbrain.harness.clients.urls import find_url_clients
from splitbrain.harness.environments.compose.undo import find_address


def remove_test_data(entry: UndoEntry) -> bool:
    """Connect as the run did, and remove its data. Raises `SplitbrainError` if any may be left."""
    redaction.add_text(entry.commands["url"])
    clients = find_url_clients({CLIENT.name: entry.commands["url"]})
    assert clients is not None
    clients.register_secrets()
    clients.data_name = entry.details["name"]
    locations = json.loads(entry.details["locations"])
    addresses = {}
    for node, (host, port) in json.loads(entry.details["addresses"]).items():
        addresses[node] = (find_address(locations[node]) if locations.get(node) else host, port)
    if not all(host for host, _ in addresses.values()):
        output.warn(f"A container that held test data is gone. If you kept its volume, {entry.remedy}.")
        return False

    async def remove() -> None:
        try:
            await clients.remove_data(addresses, retries=True)
        finally:
            await clients.close_clients()

    asyncio.run(remove())
    return True
