"""A run keeps the folders that a system names, and trusts no path that a node lists."""

from __future__ import annotations

import asyncio
import base64
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.runs.kept_files import copy_folders


class NodeWithFiles:
    data = "/data"

    def __init__(self, name: str, contents: dict[str, bytes]) -> None:
        self.name = name
        self._contents = contents

    async def run(self, program: str, *arguments: str) -> str:
        if not self._contents:
            raise RemoteError(self.name, program, 1)
        if program == "base64":
            return base64.encodebytes(self._contents[arguments[0]]).decode()
        return "\n".join(self._contents)


def copy(target: Path, *nodes: Any) -> None:
    asyncio.run(copy_folders(nodes, ["rollback"], target))


def test_binary_files_arrive_whole_and_a_node_may_lack_the_folder(tmp_path: Path) -> None:
    content = bytes(range(256))
    copy(tmp_path, NodeWithFiles("n1", {}), NodeWithFiles("n2", {"/data/rollback/a/b.bson": content}))
    assert (tmp_path / "n2/rollback/a/b.bson").read_bytes() == content
    assert not (tmp_path / "n1").exists()


@pytest.mark.parametrize("path", ["/data/rollback/../../escaped", "/etc/passwd"])
def test_a_path_outside_the_folder_is_refused_and_the_other_nodes_are_still_copied(tmp_path: Path, path: str) -> None:
    with pytest.raises(InfrastructureError, match="n1 lists"):
        copy(tmp_path, NodeWithFiles("n1", {path: b"x"}), NodeWithFiles("n2", {"/data/rollback/a": b"y"}))
    assert [file.name for file in tmp_path.rglob("*") if file.is_file()] == ["a"]
