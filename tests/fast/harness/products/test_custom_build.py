"""`PRODUCT@DIRECTORY` runs the user's own build, and never the installed product in its place."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from splitbrain.base import registry
from splitbrain.base.errors import PlanError, SetupError
from splitbrain.harness.cli.subject import find_subject
from splitbrain.harness.environments import server
from splitbrain.harness.environments.docker.product_images import _add_custom_build, why_no_image
from splitbrain.harness.environments.installed import expand_search_path
from splitbrain.harness.environments.local.node import require_installed
from splitbrain.interfaces.custom_build import CustomBuild
from splitbrain.interfaces.product_protocol import Image, members_at


def make_file(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch(0o755)
    return path


@pytest.mark.parametrize("subdirectory", [".", "bin", "sbin"])
def test_a_build_comes_before_the_installed_product_and_its_usual_directories(
    tmp_path: Path, subdirectory: str
) -> None:
    own = make_file(tmp_path / "own" / subdirectory / "postgres")
    installed = make_file(tmp_path / "installed" / "postgres")
    system = registry.load("systems", f"postgres@{tmp_path}/own")
    path = server.extend_path(str(installed.parent), expand_search_path(system))
    assert shutil.which("postgres", path=path) == str(own)


def test_a_directory_without_the_product_is_rejected_although_the_product_is_installed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    installed = make_file(tmp_path / "installed" / "etcd")
    monkeypatch.setenv("PATH", str(installed.parent))
    system = registry.load("systems", f"etcd@{tmp_path}")
    with pytest.raises(SetupError, match=f"{tmp_path}/bin/etcd"):
        require_installed(system, system.executables)


def test_a_server_that_may_not_be_executed_is_rejected(tmp_path: Path) -> None:
    make_file(tmp_path / "etcd").chmod(0o644)
    system = registry.load("systems", f"etcd@{tmp_path}")
    with pytest.raises(SetupError, match=f"no executable {tmp_path}/etcd"):
        require_installed(system, system.executables)
    assert f"no executable {tmp_path}/etcd" in why_no_image(system, "")


def test_a_container_gets_no_build_whose_server_is_a_link_out_of_its_directory(tmp_path: Path) -> None:
    real = make_file(tmp_path / "real" / "etcd")
    for directory in ("linked", "real/bin"):
        (tmp_path / directory).mkdir()
        (tmp_path / directory / "etcd").symlink_to(real)
    assert f"links to {real}" in why_no_image(registry.load("systems", f"etcd@{tmp_path}/linked"), "")
    assert why_no_image(registry.load("systems", f"etcd@{tmp_path}/real"), "") == ""


@pytest.mark.parametrize("directory", ["/src/a:b", "/src/etcd[1]", "/src/$HOME"])
def test_a_directory_that_a_search_path_cannot_hold_is_rejected(directory: str) -> None:
    with pytest.raises(PlanError, match="rename or move"):
        registry.load("systems", f"etcd@{directory}")


def test_a_product_in_java_starts_from_the_jars_of_the_build_alone(tmp_path: Path) -> None:
    jar = make_file(tmp_path / "lib" / "zookeeper-3.10.0-SNAPSHOT.jar")
    system = registry.load("systems", f"zookeeper@{tmp_path}")
    members = members_at({"n1": ("127.0.0.1", 2181)}, system.ports)
    node = members.nodes[0]
    node.files = "/files"
    node.has_data = True
    options = {option.name: option.default for option in system.options}
    command = system.start(node, members, options).command
    class_path = command[command.index("-cp") + 1].split(":")
    assert system.executables == [str(jar), "java"]
    assert f"{tmp_path}/lib/*" in class_path
    assert all(entry.startswith(str(tmp_path)) for entry in class_path)


def test_a_plan_names_the_directory_by_its_absolute_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert find_subject(["etcd@./bin"]).system == f"etcd@{tmp_path}/bin"


def test_a_changed_build_gets_another_image(tmp_path: Path) -> None:
    program = make_file(tmp_path / "bin" / "etcd")
    base = Image("splitbrain-etcd:1", "sha256:1")
    first = _add_custom_build(base, CustomBuild(tmp_path)).dockerfile
    assert _add_custom_build(base, CustomBuild(tmp_path)).dockerfile == first
    program.write_text("patched")
    assert _add_custom_build(base, CustomBuild(tmp_path)).dockerfile != first
