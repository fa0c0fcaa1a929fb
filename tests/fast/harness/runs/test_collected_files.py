"""A run keeps the directories that a system names, and trusts no path that a node lists."""

from __future__ import annotations

import asyncio
import base64
from pathlib import Path
from typing import Any

import pytest

from splitbrain.archive.store import Run
from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.completed_command import OUTPUT_BYTES_MAX
from splitbrain.harness.runs.node_files import SEND_PIECE, copy_directories, storing_redacted


class NodeWithFiles:
    data = "/data"
    output_max = OUTPUT_BYTES_MAX

    def __init__(self, name: str, contents: dict[str, bytes]) -> None:
        self.name = name
        self._contents = contents

    async def run(self, program: str, *arguments: str) -> str:
        if not self._contents:
            raise RemoteError(self.name, program, 1)
        if arguments[1].startswith("wc"):
            return f"{len(self._contents[arguments[-1]])}\n"
        if arguments[1] == SEND_PIECE:
            path, size, number = arguments[-3:]
            start = int(number) * int(size)
            piece = self._contents[path][start : start + int(size)]
            return base64.encodebytes(piece).decode()[: self.output_max]
        return "\n".join(self._contents)


def copy(target: Path, *nodes: Any) -> None:
    asyncio.run(copy_directories(nodes, ["rollback"], target))


def test_binary_files_arrive_complete_and_a_node_may_lack_the_directory(tmp_path: Path) -> None:
    content = bytes(range(251)) * 20_000  # more than one command can send
    copy(tmp_path, NodeWithFiles("n1", {}), NodeWithFiles("n2", {"/data/rollback/a/b.bson": content}))
    assert (tmp_path / "n2/rollback/a/b.bson").read_bytes() == content
    assert not (tmp_path / "n1").exists()


@pytest.mark.parametrize("path", ["/data/rollback/../../escaped", "/etc/passwd"])
def test_a_path_outside_the_directory_is_rejected_and_the_other_nodes_are_still_copied(
    tmp_path: Path, path: str
) -> None:
    with pytest.raises(InfrastructureError, match="n1 lists"):
        copy(tmp_path, NodeWithFiles("n1", {path: b"x"}), NodeWithFiles("n2", {"/data/rollback/a": b"y"}))
    assert [file.name for file in tmp_path.rglob("*") if file.is_file()] == ["a"]


def test_a_file_that_arrives_in_part_is_not_kept(tmp_path: Path) -> None:
    node = NodeWithFiles("n1", {"/data/rollback/a": b"123456"})
    node.output_max = 4
    with pytest.raises(InfrastructureError, match="n1 sent only 3 of the 6 bytes"):
        copy(tmp_path, node)
    assert not list(tmp_path.iterdir())


def test_files_in_subdirectories_are_stored_with_the_run(tmp_path: Path) -> None:
    with storing_redacted(Run(tmp_path)) as directory:
        (directory / "n1/rollback").mkdir(parents=True)
        (directory / "n1/rollback/removed").write_text("k1")
    assert (tmp_path / "nodes/n1/rollback/removed").read_text() == "k1"
