"""What recipes fetch for the images that they build."""

from __future__ import annotations

import tarfile
from collections.abc import Sequence
from pathlib import Path

import pytest

from splitbrain.base import commands as programs
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.products import apt, conda, go_module, recipes


def test_a_program_may_come_from_another_module_of_any_major_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    commands: list[Sequence[str]] = []
    monkeypatch.setattr(recipes, "_find_go", lambda _directory: "go")
    monkeypatch.setattr(recipes, "_run", lambda words, _directory, **_: commands.append(words))
    recipe = go_module("example.org/server/v2@v2.1.0", server="cmd.Main()", control="example.org/control/v2/cmd.Main()")
    assert recipe.fetch is not None
    recipe.fetch(tmp_path, "amd64")
    assert [words[2] for words in commands if words[1] == "get"] == [
        "example.org/server/v2@v2.1.0",
        "example.org/control/v2@v2.1.0",
    ]


@pytest.fixture
def micromamba(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Stand in for micromamba, and collect its arguments."""
    arguments: list[str] = []

    def create(words: Sequence[str], directory: Path, **_: str) -> None:
        arguments.extend(words)
        library = directory / "prefix" / "lib"
        library.mkdir(parents=True)
        (library / "libx.so.1").touch(0o700)
        (library / "libx.so").symlink_to("libx.so.1")
        (library / "libx.a").touch()

    monkeypatch.setattr(programs, "find_program", lambda program: program)
    monkeypatch.setattr(recipes, "_run", create)
    return arguments


def fetch_from_conda(directory: Path, pattern: str, architecture: str = "amd64") -> None:
    recipe = conda("server=1.2", pattern)
    assert recipe.fetch is not None
    directory.mkdir()
    recipe.fetch(directory, architecture)


def test_conda_keeps_the_named_files_for_the_engines_architecture(tmp_path: Path, micromamba: list[str]) -> None:
    fetch_from_conda(tmp_path / "context", "lib/*.so*", "arm64")
    assert "--platform=linux-aarch64" in micromamba
    with tarfile.open(tmp_path / "context" / "conda.tar") as archive:
        assert archive.getnames() == ["lib/libx.so", "lib/libx.so.1"]
        assert archive.getmember("lib/libx.so").issym()
        assert archive.getmember("lib/libx.so.1").mode == 0o755
    assert [path.name for path in tmp_path.iterdir()] == ["context"]


@pytest.mark.usefixtures("micromamba")
@pytest.mark.parametrize(
    ("pattern", "architecture", "sentence"),
    [
        ("bin/srever", "amd64", "has no file bin/srever"),
        ("lib", "s390x", "no server=1.2 for the engine's architecture"),
    ],
)
def test_conda_reports_missing_packages(tmp_path: Path, pattern: str, architecture: str, sentence: str) -> None:
    with pytest.raises(InfrastructureError, match=sentence):
        fetch_from_conda(tmp_path / "context", pattern, architecture)


def test_without_micromamba_the_error_says_how_to_get_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(programs, "find_program", lambda _program: None)
    with pytest.raises(InfrastructureError, match="needs the program micromamba on PATH: install it as https://"):
        fetch_from_conda(tmp_path / "context", "lib")


def test_conda_adds_to_another_recipe() -> None:
    base = apt("etcd-server")
    assert conda("server=1.2", "bin/server", on=base).dockerfile.startswith(base.dockerfile)
