"""Copies the folders that a system names in `kept_folders` from its nodes into the run."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Sequence
from pathlib import Path, PurePosixPath
from typing import Final

from splitbrain.harness.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.interfaces.product_protocol import Node

SIZE_MAX: Final = "16M"
FILES_MAX: Final = 100
"""A run keeps at most this many files from each folder of a node, and only those below SIZE_MAX."""


async def copy_folders(nodes: Sequence[Node], folders: Sequence[str], target: Path) -> None:
    """Copy `folders`, which are relative to the data of the `nodes`, to `target/<node>/`. One may be absent.

    Raises:
        InfrastructureError: A node could not be read. The files of the others are there.
    """
    copies = [_copy_folder(node, folder, target / node.name) for node in nodes for folder in folders]
    for result in await asyncio.gather(*copies, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


async def _copy_folder(node: Node, folder: str, target: Path) -> None:
    source = f"{node.data}/{folder}"
    try:
        await node.run("test", "-d", source)
    except RemoteError as error:
        if error.status == 1:
            return
        raise
    listing = await node.run("find", source, "-type", "f", "-size", f"-{SIZE_MAX}")
    for line in sorted(listing.splitlines())[:FILES_MAX]:
        path = PurePosixPath(line)
        if not path.is_relative_to(source) or ".." in path.parts:  # a node's answer is not trusted
            raise InfrastructureError(f"{node.name} lists {line!r} as a file in {source}.")
        try:
            content = base64.b64decode(await node.run("base64", line))
        except ValueError as error:
            raise InfrastructureError(f"{node.name} did not send {line} in Base64.") from error
        copy = target / folder / path.relative_to(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(content)
