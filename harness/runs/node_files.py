"""Copies the nodes' logs, and a system's `saved_directories`, into the run directory."""

from __future__ import annotations

import asyncio
import base64
import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import Final

from splitbrain.archive.store import Run
from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.base.undo_log import temporary_directory
from splitbrain.interfaces.product_protocol import Node

SIZE_MAX: Final = "16M"
FILES_MAX: Final = 100
"""A run keeps at most this many files from each directory of a node, and only those below SIZE_MAX."""
PIECE_BYTES: Final = 2 << 20
"""How much of a file one command sends. In Base64, that must stay below the 4 MiB of output that SSH keeps."""
SEND_PIECE: Final = 'dd if="$1" bs="$2" skip="$3" count=1 2>/dev/null | base64'
"""A shell script. Its arguments are the file, the size of a piece, and the piece's index."""


@contextmanager
def storing_redacted(run: Run) -> Iterator[Path]:
    """Yield a private temporary directory, and afterwards store its files in the run's `nodes/`, without secrets.

    So the run directory never holds a log as the server wrote it, even if the harness is killed.
    """
    with temporary_directory() as directory:
        try:
            yield directory
        finally:
            for path in sorted(directory.rglob("*")):
                if path.is_file() and not path.is_symlink():
                    run.write(f"nodes/{path.relative_to(directory)}", path.read_bytes(), is_external=True)


async def copy_directories(nodes: Sequence[Node], directories: Sequence[str], target: Path) -> None:
    """Copy `directories`, which are relative to each node's data directory, to `target/<node>/`, if they exist.

    Raises:
        InfrastructureError: A node could not be read. The files of the other nodes have been copied.
    """
    copies = []
    for node in nodes:
        copies += [_copy_directory(node, directory, target / node.name) for directory in directories]
    for result in await asyncio.gather(*copies, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


async def _copy_directory(node: Node, directory: str, target: Path) -> None:
    source = f"{node.data}/{directory}"
    try:
        await _run_script(node, 'test -d "$1"', source)
    except RemoteError as error:
        if error.status == 1:  # there is no such directory
            return
        raise
    listing = await node.run("find", source, "-type", "f", "-size", f"-{SIZE_MAX}")
    for line in sorted(listing.splitlines())[:FILES_MAX]:
        path = PurePosixPath(line)
        if not path.is_relative_to(source) or ".." in path.parts:  # a node's response is not trusted
            raise InfrastructureError(f"{node.name} lists {line!r} as a file in {source}.")
        content = await _read_file(node, line)
        copy = target / directory / path.relative_to(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(content)


async def _read_file(node: Node, path: str) -> bytes:
    """Return the bytes that a file has now. Raises InfrastructureError rather than return only a part."""
    content = b""
    try:
        size = int(await _run_script(node, 'wc -c <"$1"', path))
        for piece in range(math.ceil(size / PIECE_BYTES)):
            encoded = await _run_script(node, SEND_PIECE, path, str(PIECE_BYTES), str(piece))
            content += base64.b64decode(encoded)
            expected_size = min(size, (piece + 1) * PIECE_BYTES)
            if len(content) < expected_size:
                raise InfrastructureError(f"{node.name} sent only {len(content):,} of the {size:,} bytes of {path}.")
    except ValueError as error:
        raise InfrastructureError(f"{node.name} did not send the size of {path}, and the file in Base64.") from error
    return content[:size]  # the file may have grown meanwhile


async def _run_script(node: Node, script: str, *arguments: str) -> str:
    """Run a shell script on a node. An image without a shell gets BusyBox, which has the commands that we use."""
    return await node.run("sh", "-c", script, "keep", *arguments)
