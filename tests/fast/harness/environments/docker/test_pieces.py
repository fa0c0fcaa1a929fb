"""The parts of the docker environment that need no engine: archives, names, owners, probes, and error messages."""

from __future__ import annotations

import asyncio
import io
import os
import tarfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import docker.errors
import pytest
from docker.errors import NotFound

from splitbrain.base import registry
from splitbrain.base.errors import InfrastructureError, PlanError
from splitbrain.harness.environments.docker import images, leftovers, owner
from splitbrain.harness.environments.docker.cluster import LOG_BYTES_MAX, DockerCluster, unpack_logs
from splitbrain.harness.environments.docker.engine import connect, format_error
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.node import DockerNode
from splitbrain.harness.environments.docker.product_images import ProductImages
from splitbrain.harness.environments.linux import node_image
from splitbrain.harness.environments.linux.node_image import probe_listener
from splitbrain.harness.products import Recipe, System
from splitbrain.observations.servers import ServerExit

# ── images ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_build_context_has_the_same_bytes_for_the_same_files(tmp_path: Path) -> None:
    (tmp_path / "code.py").write_bytes(b"pass\n")
    context = {"Dockerfile": b"FROM x\n", "code.py": tmp_path / "code.py"}
    packed = images.pack_files(context)
    os.utime(tmp_path / "code.py", (1, 1))
    assert images.pack_files(dict(reversed(context.items()))) == packed
    assert images.pack_files(context | {"Dockerfile": b"FROM y\n"}) != packed
    with tarfile.open(fileobj=io.BytesIO(packed)) as tar:
        assert {member.name: tar.extractfile(member).read() for member in tar} == {
            "Dockerfile": b"FROM x\n",
            "code.py": b"pass\n",
        }
    (tmp_path / "code.py").chmod(0o755)
    with tarfile.open(fileobj=io.BytesIO(images.pack_files(context))) as tar:
        assert {member.name: member.mode for member in tar} == {"Dockerfile": 0o644, "code.py": 0o755}


@pytest.mark.parametrize(
    ("image", "parts"),
    [
        ("debian", ("debian", "latest")),
        ("debian:12", ("debian", "12")),
        ("registry:5000/debian", ("registry:5000/debian", "latest")),
        ("registry:5000/debian:12", ("registry:5000/debian", "12")),
        ("debian@sha256:0123", ("debian", "sha256:0123")),
    ],
)
def test_exactly_one_image_is_pulled_never_all_of_a_name(image: str, parts: tuple[str, str]) -> None:
    engine = FakeEngine(set(), {":".join(parts)})
    assert images.find_base(engine, image, lambda: False) == image
    assert engine.asked == [parts]


class FakeEngine:
    """An engine that has some images, and a registry that has some more."""

    def __init__(self, present: set[str], registry: set[str] = frozenset()) -> None:
        self.present = set(present)
        self.registry = registry
        self.asked: list[tuple[str, str]] = []
        self.images = self
        self.api = self

    def get(self, image: str) -> SimpleNamespace:
        if image not in self.present:
            raise docker.errors.ImageNotFound("no such image")
        return SimpleNamespace(id=f"sha256:{image}", attrs={"Id": f"sha256:{image}", "RepoDigests": []})

    def pull(self, name: str, tag: str, stream: bool, decode: bool) -> Iterator[dict[str, Any]]:
        self.asked.append((name, tag))
        if f"{name}:{tag}" not in self.registry:
            raise docker.errors.APIError("no", explanation="dial tcp: no such host")
        yield {"status": "Pulling"}
        self.present.add(f"{name}:{tag}")
        yield {"status": "Done"}


@pytest.mark.parametrize(
    ("present", "registry", "named", "expected", "pulled"),
    [
        ({images.DEFAULT_BASE, images.LOCAL_BASE}, set(), None, images.DEFAULT_BASE, []),
        ({images.LOCAL_BASE}, {images.DEFAULT_BASE}, None, images.LOCAL_BASE, []),
        (set(), {images.DEFAULT_BASE}, None, images.DEFAULT_BASE, [images.DEFAULT_BASE]),
        ({images.DEFAULT_BASE, "own:1"}, set(), "own:1", "own:1", []),
        ({images.DEFAULT_BASE}, {"own:1"}, "own:1", "own:1", ["own:1"]),
    ],
)
def test_the_base_image_is_the_named_one_else_a_local_one_else_pulled(
    present, registry, named, expected, pulled
) -> None:
    engine = FakeEngine(present, registry)
    assert images.find_base(engine, named, lambda: False) == expected
    assert [":".join(asked) for asked in engine.asked] == pulled


@pytest.mark.parametrize(
    ("named", "remedy"), [(None, "Build splitbrain-base:bookworm with .ci/base-image, or"), ("own:1", "Correct it, or")]
)
def test_an_unavailable_base_image_comes_with_a_remedy(named: str | None, remedy: str) -> None:
    present = {images.LOCAL_BASE} if named else set()
    with pytest.raises(InfrastructureError) as caught:
        images.find_base(FakeEngine(present), named, lambda: False)
    assert str(caught.value) == (
        f"The base image {named or images.DEFAULT_BASE} is not on this machine and cannot be pulled:"
        f" dial tcp: no such host. {remedy} specify another with --base-image."
    )


def test_a_cancelled_pull_is_abandoned() -> None:
    with pytest.raises(InfrastructureError, match="was cancelled"):
        images.find_base(FakeEngine(set(), {"own:1"}), "own:1", lambda: True)


class FakeBuildingEngine(FakeEngine):
    """An engine whose builds emit these messages."""

    def __init__(self, *messages: dict[str, Any]) -> None:
        super().__init__({images.DEFAULT_BASE})
        self.messages = messages

    def build(self, *, tag: str, **_: object) -> Iterator[dict[str, Any]]:
        self.present.add(tag)
        yield from self.messages


def make_product(**versions: Recipe) -> System:
    """A product with an official image, and recipes for some versions."""
    system = System()
    system.name = "some-store"
    system.version = "1"
    system.image = "registry/store:{version}"
    system.versions = {name.removeprefix("v"): recipe for name, recipe in versions.items()}
    return system


RECIPE = Recipe("ARG BASE")


STEPS = (
    {"stream": "Step 1/2 : FROM  ${BASE}\n"},
    {"stream": " ---> 0123\n"},
    {"stream": "[2/2] STEP 2/2: RUN make\n"},  # Podman's format
    {"stream": "first\nsecond\n"},
    {"aux": {"ID": "sha256:1"}},
)


def test_a_build_reports_each_step_and_its_last_line() -> None:
    progress: list[tuple[str, str]] = []
    tag = images.build_node_image(
        FakeBuildingEngine(*STEPS), None, lambda: False, lambda step, line: progress.append((step, line))
    )
    assert tag.startswith("splitbrain-node:")
    assert progress == [
        ("building splitbrain-node", ""),
        ("building splitbrain-node, step 1/2: FROM ${BASE}", ""),
        ("building splitbrain-node, step 1/2: FROM ${BASE}", "---> 0123"),
        ("building splitbrain-node, step 2/2: RUN make", ""),
        ("building splitbrain-node, step 2/2: RUN make", "first"),
        ("building splitbrain-node, step 2/2: RUN make", "second"),
    ]


def test_an_image_that_is_already_built_reports_no_progress() -> None:
    engine = FakeBuildingEngine()
    progress = list[str]()
    for _ in range(2):
        progress.clear()
        images.build_node_image(engine, None, lambda: False, lambda step, _line: progress.append(step))
    assert progress == []


def obtain_image_name(engine: FakeEngine, wanted: System, chosen: str = "") -> str:
    """The image that a product gets, without its digest."""
    image = ProductImages(engine, None, lambda: False, lambda _step, _line: None).obtain(wanted, chosen)
    if image.name.startswith("splitbrain-"):
        return image.name.rpartition("-")[0]
    return image.name


def test_the_official_image_comes_first_and_a_local_one_takes_its_place_where_no_registry_is_reachable() -> None:
    official = "registry/store:1"
    with_image = FakeBuildingEngine()
    with_registry = FakeBuildingEngine()
    with_neither = FakeBuildingEngine()
    with_image.present.add(official)
    with_registry.registry = {official}
    assert obtain_image_name(with_image, make_product(v1=RECIPE)) == official
    assert obtain_image_name(with_registry, make_product(v1=RECIPE)) == official
    assert obtain_image_name(with_neither, make_product(v1=RECIPE)).startswith("splitbrain-some")


def test_a_fallback_is_announced_with_its_reason_and_is_not_remembered(caplog: pytest.LogCaptureFixture) -> None:
    engine = FakeBuildingEngine()
    for _ in range(2):
        caplog.clear()
        image = ProductImages(engine, None, lambda: False, lambda _step, _line: None).obtain(make_product(v1=RECIPE))
        assert image.fall_back.startswith("registry/store:1 cannot be pulled: ")
        assert caplog.messages == [f"Testing our own build of some-store 1, because {image.fall_back}."]
    engine.registry = {"registry/store:1"}
    assert obtain_image_name(engine, make_product(v1=RECIPE)) == "registry/store:1"


def test_official_and_recipe_forbid_a_fallback(caplog: pytest.LogCaptureFixture) -> None:
    engine = FakeBuildingEngine()
    engine.present.add("registry/store:1")
    assert obtain_image_name(engine, make_product(v1=RECIPE), "recipe").startswith("splitbrain-some")
    assert obtain_image_name(engine, make_product(v1=RECIPE), "official") == "registry/store:1"
    assert engine.asked == caplog.messages == []
    with pytest.raises(InfrastructureError, match="some-store 1 has no recipe; these versions have one: 2"):
        obtain_image_name(engine, make_product(v2=RECIPE), "recipe")
    engine.present.remove("registry/store:1")
    with pytest.raises(InfrastructureError, match=r"registry/store:1 cannot be pulled: .* --image recipe"):
        obtain_image_name(engine, make_product(v1=RECIPE), "official")


@pytest.mark.parametrize("version", ["7", "latest", "stable"])
def test_a_version_that_does_not_say_which_release_runs_is_rejected(version: str) -> None:
    with pytest.raises(PlanError, match=r"is ambiguous: specify a release, such as some-store@7\.0\.15"):
        make_product(**{"7.0.15": RECIPE}).at(version)


@pytest.mark.parametrize("name", ["redis@8", "redis@8-alpine", "mongodb@7", "mysql@9", "etcd@4"])
def test_a_bare_major_version_is_rejected_without_a_recipe_too(name: str) -> None:
    with pytest.raises(PlanError, match="is ambiguous: specify a release"):
        registry.load("systems", name)


def test_a_major_version_of_postgresql_is_one_series() -> None:
    assert registry.load("systems", "postgres@16").version == "16"


def test_a_version_without_a_recipe_is_a_tag_of_the_official_image() -> None:
    store = make_product(**{"7.0.15": RECIPE, "17": RECIPE})
    chosen = [store.at(version).version for version in ("7.0", "v7.0.15", "7.4", "8", "17")]
    assert chosen == ["7.0.15", "7.0.15", "7.4", "8", "17"]


def test_the_error_for_an_unavailable_version_lists_those_that_can_be_built() -> None:
    with pytest.raises(InfrastructureError, match=r"registry/store:1 cannot be pulled: .* without a registry: 2\."):
        obtain_image_name(FakeBuildingEngine(), make_product(v2=RECIPE))


def test_a_product_without_recipes_says_in_one_line_that_it_needs_its_image() -> None:
    with pytest.raises(
        InfrastructureError, match=r"needs --image here, .* registry/store:1 cannot be pulled: [^.]*\.$"
    ):
        obtain_image_name(FakeBuildingEngine(), make_product())


def test_an_image_that_the_user_names_is_taken_or_rejected() -> None:
    engine = FakeBuildingEngine()
    engine.present.add("mine:1")
    assert obtain_image_name(engine, make_product(v1=RECIPE), "mine:1") == "mine:1"
    with pytest.raises(InfrastructureError, match="The image mine:2 is not on this machine and cannot be pulled"):
        obtain_image_name(engine, make_product(v1=RECIPE), "mine:2")


def test_a_pull_reports_the_status_of_the_registry() -> None:
    progress: list[tuple[str, str]] = []
    images.find_base(
        FakeEngine(set(), {"own:1"}), "own:1", lambda: False, lambda step, line: progress.append((step, line))
    )
    assert progress == [("pulling own:1", ""), ("pulling own:1", "Pulling"), ("pulling own:1", "Done")]


def test_a_build_that_fails_shows_its_last_lines_and_no_others() -> None:
    printed = [{"stream": f"line {number}\n"} for number in range(30)]
    engine = FakeBuildingEngine(*printed, {"error": "The command '/bin/sh -c make' returned a non-zero code: 2"})
    with pytest.raises(InfrastructureError) as caught:
        images.build_node_image(engine, None, lambda: False)
    last_lines = " / ".join(f"line {number}" for number in range(30 - images.LINES_SHOWN, 30))
    detail = f"{last_lines} / The command '/bin/sh -c make' returned a non-zero code: 2."
    assert str(caught.value) == f"The image splitbrain-node could not be built on {images.DEFAULT_BASE}: {detail}"


def test_every_file_of_the_node_image_is_there_and_sent() -> None:
    present_files = {path.name for path in node_image.DIRECTORY.iterdir() if path.is_file()} - {"__init__.py"}
    assert present_files == set(node_image.FILES)


NODE_TAG = "splitbrain-node:0123456789abcdef"
USED_TAG = "splitbrain-etcd:0123456789abcdef"
STORE_TAG = "docker.io/library/splitbrain-store:0123456789abcdef"


class FakeEngineWithBuiltImages:
    """An engine with images that were built here, of which one is in use; and a user's image built from one."""

    def __init__(self) -> None:
        self.images = self
        self.left = {NODE_TAG: "2026-01-01", USED_TAG: "2026-01-02", STORE_TAG: "2026-01-03", "mine:1": "2026-01-04"}

    def list(self, filters: dict[str, str]) -> list[SimpleNamespace]:
        assert filters == {"label": images.IMAGE_LABEL}
        return [SimpleNamespace(tags=[tag], attrs={"Created": created}) for tag, created in self.left.items()]

    def remove(self, tag: str) -> None:
        if tag == USED_TAG:
            raise docker.errors.APIError("conflict", response=SimpleNamespace(status_code=409, reason="", url=""))
        del self.left[tag]


def test_images_are_removed_children_first_and_those_in_use_or_of_a_user_are_left() -> None:
    engine = FakeEngineWithBuiltImages()
    assert list(leftovers._remove_images(engine)) == [STORE_TAG, NODE_TAG]
    assert set(engine.left) == {USED_TAG, "mine:1"}


# ── owners ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("named", ["", "x", "another-machine/7/7", "/7/7", "lock.another-file/7/"])
def test_a_process_whose_state_is_unknown_counts_as_alive(named: str) -> None:
    assert owner.is_alive(named)


# ── logs ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def pack_tar(*members: tuple[str, bytes | None]) -> io.BytesIO:
    """Pack (name, content) pairs. A content of None makes a symbolic link to /etc/passwd."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, content in members:
            member = tarfile.TarInfo(name)
            if content is None:
                member.type = tarfile.SYMTYPE
                member.linkname = "/etc/passwd"
            else:
                member.size = len(content)
            tar.addfile(member, io.BytesIO(content or b""))
    buffer.seek(0)
    return buffer


def test_logs_stay_in_their_directory_whatever_a_node_names_them(tmp_path: Path) -> None:
    inside = tmp_path / "nodes" / "n1"
    inside.mkdir(parents=True)
    archive = pack_tar(("splitbrain/server.log", b"a\n"), ("../../escaped", b"b\n"), ("x/..", b"c"), ("link", None))
    unpack_logs(archive, inside)
    assert {path.name: path.read_bytes() for path in inside.iterdir()} == {"server.log": b"a\n", "escaped": b"b\n"}
    assert [path.name for path in tmp_path.iterdir()] == ["nodes"]


def test_an_oversized_log_keeps_its_tail(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert LOG_BYTES_MAX >= 1 << 20
    monkeypatch.setattr("splitbrain.harness.environments.docker.cluster.LOG_BYTES_MAX", 4)
    unpack_logs(pack_tar(("server.log", b"begin end\n")), tmp_path)
    assert (tmp_path / "server.log").read_bytes() == b"end\n"


class FakeNodeWithLog:
    """A node that has a server's log."""

    host = "10.0.0.1"
    ports = {"client": 7000}

    def write_logs(self, directory: Path) -> None:
        (directory / "server.log").write_text("fine\n")


def test_a_node_without_logs_is_reported_in_a_file(tmp_path: Path) -> None:
    def read_logs(node: str) -> io.BytesIO:
        if node == "n2":
            raise InfrastructureError("No such container: abc.")
        return pack_tar(("packets.pcap", b"some"))

    nodes = {"n1": FakeNodeWithLog(), "n2": FakeNodeWithLog()}
    asyncio.run(DockerCluster(nodes, None, None, None, read_logs, ()).collect_logs(tmp_path))
    assert (tmp_path / "n1" / "server.log").read_text() == "fine\n"
    assert (tmp_path / "n1" / "packets.pcap").read_text() == "some"
    explanation = (tmp_path / "n2" / "missing.txt").read_text()
    assert explanation == "The logs of n2 could not be read: No such container: abc.\n"


# ── probes ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("datagram", "is_probe"),
    [
        (b"0123456789abcdef", True),
        (b"0123456789ABCDEF", False),
        (b"0123456789abcdef\n", False),
        (b"../../etc/passwd", False),
        (b"\xff" * 16, False),
        (b"", False),
    ],
)
def test_only_probes_are_recorded(datagram: bytes, is_probe: bool, tmp_path: Path) -> None:
    assert probe_listener.record_probe(datagram, tmp_path) is is_probe
    expected_names = [datagram] if is_probe else []
    assert [path.name.encode() for path in tmp_path.iterdir()] == expected_names


def test_the_number_of_recorded_probes_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(probe_listener, "FILES_MAX", 2)
    assert [probe_listener.record_probe(b"%016x" % number, tmp_path) for number in range(3)] == [True, True, False]


# ── an engine that is not there ──────────────────────────────────────────────────────────────────────────────────────


def use_engine() -> None:
    with connect():
        pass


@pytest.mark.parametrize("use", [use_engine, leftovers.remove_leftovers], ids=["connect", "cleanup"])
def test_no_engine_gives_a_one_line_error_with_the_remedy(use, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none")
    with pytest.raises(InfrastructureError) as caught:
        use()
    assert caught.value.exit_code == 255
    assert str(caught.value) == (
        f"No Docker engine responds at {tmp_path}/none (No such file or directory). Start one (systemctl start docker),"
        " or set DOCKER_HOST."
    )


def test_a_socket_that_may_not_be_used_is_distinguished(monkeypatch: pytest.MonkeyPatch) -> None:
    def reject(*_: object) -> None:
        raise PermissionError(13, "Permission denied")

    monkeypatch.setenv("DOCKER_HOST", "unix:///run/engine.sock")
    monkeypatch.setattr("socket.socket.connect", reject)
    with pytest.raises(InfrastructureError, match=r"^You may not use the Docker engine at /run/engine\.sock\. Join"):
        use_engine()


def test_an_engine_that_is_misnamed_gives_an_error_message(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", "tcp://127.0.0.1:1")
    with pytest.raises(
        InfrastructureError, match=r"^The Docker engine at tcp://127\.0\.0\.1:1 does not respond: .*DOCKER_HOST"
    ):
        use_engine()


def test_an_error_of_the_engine_becomes_one_line_of_bounded_length() -> None:
    assert format_error(docker.errors.APIError("x", explanation="no\n  such\tnetwork.")) == "no such network"
    assert format_error(docker.errors.DockerException("why")) == "why"
    assert format_error(ValueError()) == "ValueError"
    assert len(format_error(ValueError("x" * 5000))) == 500


def test_creating_the_environment_contacts_no_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere")
    monkeypatch.setenv("SPLITBRAIN_BASE_IMAGE", "own:1")
    assert DockerEnvironment(None).base_image == "own:1"
    assert DockerEnvironment("mine:2").base_image == "mine:2"
    monkeypatch.setenv("SPLITBRAIN_BASE_IMAGE", "")
    assert DockerEnvironment(None).base_image is None


def test_the_exit_of_a_container_that_someone_removed_is_not_a_crash():
    context = Mock(product=System(), threads=Mock(run=AsyncMock(side_effect=NotFound("No such container"))))
    node = DockerNode(context, Mock(node="n1"), None, Mock())
    node.containers["server"].id = "removed"
    for back_s in (2, None):
        node.exits.append(ServerExit(node="n1", code=137, last_lines="", started_s=0, noticed_s=1, back_s=back_s))
    with closing(node), pytest.raises(InfrastructureError, match="No such container"):
        asyncio.run(node.state())
    assert [each.code for each in node.exits] == [137, None]
