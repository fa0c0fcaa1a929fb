"""The parts of the docker environment that need no engine: archives, names, owners, probes, and errors as sentences."""

from __future__ import annotations

import asyncio
import io
import os
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import docker.errors
import pytest

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import InfrastructureError, PlanError
from splitbrain.harness.environments.docker import images, leftovers, node_image, owner
from splitbrain.harness.environments.docker.cluster import LOG_BYTES_MAX, DockerCluster, unpack_logs
from splitbrain.harness.environments.docker.engine import connect, format_error
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.node_image import probe_listener
from splitbrain.harness.environments.docker.product_images import ProductImages
from splitbrain.harness.products import Recipe, System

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
    shelf = Shelf(set(), {":".join(parts)})
    assert images.find_base(shelf, image, lambda: False) == image
    assert shelf.asked == [parts]


class Shelf:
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
    ("present", "registry", "named", "found", "pulled"),
    [
        ({images.DEFAULT_BASE, images.MADE_BASE}, set(), None, images.DEFAULT_BASE, []),
        ({images.MADE_BASE}, {images.DEFAULT_BASE}, None, images.MADE_BASE, []),
        (set(), {images.DEFAULT_BASE}, None, images.DEFAULT_BASE, [images.DEFAULT_BASE]),
        ({images.DEFAULT_BASE, "own:1"}, set(), "own:1", "own:1", []),
        ({images.DEFAULT_BASE}, {"own:1"}, "own:1", "own:1", ["own:1"]),
    ],
)
def test_the_base_image_is_the_named_one_else_a_local_one_else_pulled(present, registry, named, found, pulled) -> None:
    shelf = Shelf(present, registry)
    assert images.find_base(shelf, named, lambda: False) == found
    assert [":".join(asked) for asked in shelf.asked] == pulled


@pytest.mark.parametrize(
    ("named", "remedy"), [(None, "Make splitbrain-base:bookworm with .ci/base-image, or"), ("own:1", "Correct it, or")]
)
def test_a_base_image_that_cannot_be_had_comes_with_a_remedy(named: str | None, remedy: str) -> None:
    with pytest.raises(InfrastructureError) as caught:
        images.find_base(Shelf({images.MADE_BASE} if named else set()), named, lambda: False)
    said = f"cannot be pulled: dial tcp: no such host. {remedy} name another with --base-image."
    assert str(caught.value) == f"The base image {named or images.DEFAULT_BASE} is not on this machine and {said}"


def test_a_pull_that_nobody_waits_for_is_given_up() -> None:
    with pytest.raises(InfrastructureError, match="given up"):
        images.find_base(Shelf(set(), {"own:1"}), "own:1", lambda: True)


class Builder(Shelf):
    """An engine whose builds say these messages."""

    def __init__(self, *messages: dict[str, Any]) -> None:
        super().__init__({images.DEFAULT_BASE})
        self.messages = messages

    def build(self, *, tag: str, **_: object) -> Iterator[dict[str, Any]]:
        self.present.add(tag)
        yield from self.messages


def product(**versions: Recipe) -> System:
    """A product with an official image, and recipes for some versions."""
    made = System()
    made.name = "some-store"
    made.version = "1"
    made.image = "registry/store:{version}"
    made.versions = {name.removeprefix("v"): recipe for name, recipe in versions.items()}
    return made


RECIPE = Recipe("ARG BASE")


STEPS = (
    {"stream": "Step 1/2 : FROM  ${BASE}\n"},
    {"stream": " ---> 0123\n"},
    {"stream": "Step 2/2 : RUN make\n"},
    {"stream": "first\nsecond\n"},
    {"aux": {"ID": "sha256:1"}},
)


def test_whoever_waits_for_an_image_hears_each_step_and_its_last_line() -> None:
    heard: list[tuple[str, str]] = []
    tag = images.build_node_image(Builder(*STEPS), None, lambda: False, lambda *said: heard.append(said))
    assert tag.startswith("splitbrain-node:")
    assert heard == [
        ("building splitbrain-node", ""),
        ("building splitbrain-node, step 1/2: FROM ${BASE}", ""),
        ("building splitbrain-node, step 1/2: FROM ${BASE}", "---> 0123"),
        ("building splitbrain-node, step 2/2: RUN make", ""),
        ("building splitbrain-node, step 2/2: RUN make", "first"),
        ("building splitbrain-node, step 2/2: RUN make", "second"),
    ]


def test_an_image_that_is_there_is_not_talked_about() -> None:
    shelf = Builder()
    heard = list[str]()
    for _ in range(2):
        heard.clear()
        images.build_node_image(shelf, None, lambda: False, lambda step, _line: heard.append(step))
    assert heard == []


def of_product(engine: Shelf, wanted: System, chosen: str = "") -> str:
    """The image that a product gets, without its digest."""
    found = ProductImages(engine, None, lambda: False, lambda _step, _line: None).obtain(wanted, chosen)
    return found.name.rpartition("-")[0] if found.name.startswith("splitbrain-") else found.name


def test_the_official_image_comes_first_and_a_local_one_takes_its_place_where_no_registry_answers() -> None:
    official = "registry/store:1"
    here = Builder()
    reachable = Builder()
    lonely = Builder()
    here.present.add(official)
    reachable.registry = {official}
    assert of_product(here, product(v1=RECIPE)) == official
    assert of_product(reachable, product(v1=RECIPE)) == official
    assert of_product(lonely, product(v1=RECIPE)).startswith("splitbrain-some")


def test_a_fall_back_is_announced_with_its_reason_and_is_not_remembered(caplog: pytest.LogCaptureFixture) -> None:
    engine = Builder()
    for _ in range(2):
        caplog.clear()
        image = ProductImages(engine, None, lambda: False, lambda _step, _line: None).obtain(product(v1=RECIPE))
        assert image.fall_back.startswith("registry/store:1 cannot be pulled: ")
        assert caplog.messages == [f"Testing our own build of some-store 1, because {image.fall_back}."]
    engine.registry = {"registry/store:1"}
    assert of_product(engine, product(v1=RECIPE)) == "registry/store:1"


def test_official_and_recipe_forbid_a_fall_back(caplog: pytest.LogCaptureFixture) -> None:
    engine = Builder()
    engine.present.add("registry/store:1")
    assert of_product(engine, product(v1=RECIPE), "recipe").startswith("splitbrain-some")
    assert of_product(engine, product(v1=RECIPE), "official") == "registry/store:1"
    assert engine.asked == caplog.messages == []
    with pytest.raises(InfrastructureError, match="some-store 1 has no recipe; these versions have one: 2"):
        of_product(engine, product(v2=RECIPE), "recipe")
    engine.present.remove("registry/store:1")
    with pytest.raises(InfrastructureError, match=r"registry/store:1 cannot be pulled: .* --image recipe"):
        of_product(engine, product(v1=RECIPE), "official")


@pytest.mark.parametrize("version", ["7", "latest", "stable"])
def test_a_version_that_does_not_say_which_release_runs_is_refused(version: str) -> None:
    with pytest.raises(PlanError, match=r"does not say which release to test: name one, such as some-store@7\.0\.15"):
        product(**{"7.0.15": RECIPE}).at(version)


@pytest.mark.parametrize("name", ["redis@8", "redis@8-alpine", "mongodb@7", "mysql@9", "etcd@4"])
def test_a_bare_major_version_is_refused_without_a_recipe_too(name: str) -> None:
    with pytest.raises(PlanError, match="does not say which release to test"):
        registry.load("systems", name)


def test_a_major_version_of_postgresql_is_one_series() -> None:
    assert registry.load("systems", "postgres@16").version == "16"


def test_a_version_without_a_recipe_is_a_tag_of_the_official_image() -> None:
    store = product(**{"7.0.15": RECIPE, "17": RECIPE})
    chosen = [store.at(version).version for version in ("7.0", "v7.0.15", "7.4", "8", "17")]
    assert chosen == ["7.0.15", "7.0.15", "7.4", "8", "17"]


def test_a_version_that_nobody_has_is_told_with_those_that_can_be_built() -> None:
    with pytest.raises(InfrastructureError, match=r"registry/store:1 cannot be pulled: .* without a registry: 2\."):
        of_product(Builder(), product(v2=RECIPE))


def test_a_product_without_recipes_says_in_one_sentence_that_it_needs_its_image() -> None:
    with pytest.raises(
        InfrastructureError, match=r"needs --image here, .* registry/store:1 cannot be pulled: [^.]*\.$"
    ):
        of_product(Builder(), product())


def test_an_image_that_the_user_names_is_taken_or_refused() -> None:
    engine = Builder()
    engine.present.add("mine:1")
    assert of_product(engine, product(v1=RECIPE), "mine:1") == "mine:1"
    with pytest.raises(InfrastructureError, match="The image mine:2 is not on this machine and cannot be pulled"):
        of_product(engine, product(v1=RECIPE), "mine:2")


def test_a_pull_tells_what_the_registry_is_at() -> None:
    heard: list[tuple[str, str]] = []
    images.find_base(Shelf(set(), {"own:1"}), "own:1", lambda: False, lambda *said: heard.append(said))
    assert heard == [("pulling own:1", ""), ("pulling own:1", "Pulling"), ("pulling own:1", "Done")]


def test_a_build_that_fails_shows_its_last_lines_and_no_others() -> None:
    printed = [{"stream": f"line {number}\n"} for number in range(30)]
    engine = Builder(*printed, {"error": "The command '/bin/sh -c make' returned a non-zero code: 2"})
    with pytest.raises(InfrastructureError) as caught:
        images.build_node_image(engine, None, lambda: False)
    shown = " / ".join(f"line {number}" for number in range(30 - images.LINES_SHOWN, 30))
    said = f"{shown} / The command '/bin/sh -c make' returned a non-zero code: 2."
    assert str(caught.value) == f"The image splitbrain-node could not be built on {images.DEFAULT_BASE}: {said}"


def test_every_file_of_the_node_image_is_there_and_sent() -> None:
    there = {path.name for path in node_image.FOLDER.iterdir() if path.is_file()} - {"__init__.py"}
    assert there == set(node_image.FILES)


NODE_TAG = "splitbrain-node:0123456789abcdef"
USED_TAG = "splitbrain-etcd:0123456789abcdef"
STORE_TAG = "splitbrain-store:0123456789abcdef"


class Album:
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
    album = Album()
    assert list(leftovers._remove_images(album)) == [STORE_TAG, NODE_TAG]
    assert set(album.left) == {USED_TAG, "mine:1"}


# ── owners ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_number_given_out_again_is_another_process() -> None:
    assert not owner.is_alive(owner.identify_this_process() + "0")


@pytest.mark.parametrize("named", ["", "x", "another-machine/7/7", "/7/7"])
def test_a_process_of_which_nothing_can_be_known_counts_as_alive(named: str) -> None:
    assert owner.is_alive(named)


def test_without_proc_everybody_counts_as_alive(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    gone = owner.identify_this_process() + "0"
    monkeypatch.setattr(owner, "PROC", tmp_path)
    assert owner.is_alive(gone)
    assert owner.is_alive(owner.identify_this_process())


# ── logs ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def packed(*members: tuple[str, bytes | None]) -> io.BytesIO:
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


def test_logs_stay_in_their_folder_whatever_a_node_names_them(tmp_path: Path) -> None:
    inside = tmp_path / "nodes" / "n1"
    inside.mkdir(parents=True)
    unpack_logs(
        packed(("splitbrain/server.log", b"a\n"), ("../../escaped", b"b\n"), ("x/..", b"c"), ("link", None)), inside
    )
    assert {path.name: path.read_bytes() for path in inside.iterdir()} == {"server.log": b"a\n", "escaped": b"b\n"}
    assert [path.name for path in tmp_path.iterdir()] == ["nodes"]


def test_of_a_log_that_is_too_long_the_end_is_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert LOG_BYTES_MAX >= 1 << 20
    monkeypatch.setattr("splitbrain.harness.environments.docker.cluster.LOG_BYTES_MAX", 4)
    unpack_logs(packed(("server.log", b"begin end\n")), tmp_path)
    assert (tmp_path / "server.log").read_bytes() == b"end\n"


class Logs:
    """A node that has a server's log."""

    host = "10.0.0.1"
    ports = {"client": 7000}

    def write_logs(self, folder: Path) -> None:
        (folder / "server.log").write_text("fine\n")


def test_a_node_without_logs_is_named_in_a_file(tmp_path: Path) -> None:
    def read_logs(node: str) -> io.BytesIO:
        if node == "n2":
            raise InfrastructureError("No such container: abc.")
        return packed(("packets.pcap", b"some"))

    nodes = {"n1": Logs(), "n2": Logs()}
    asyncio.run(DockerCluster(nodes, None, None, None, read_logs).collect_logs(tmp_path))
    assert (tmp_path / "n1" / "server.log").read_text() == "fine\n"
    assert (tmp_path / "n1" / "packets.pcap").read_text() == "some"
    assert (
        tmp_path / "n2" / "missing.txt"
    ).read_text() == "The logs of n2 could not be read: No such container: abc.\n"


# ── probes ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("datagram", "noted"),
    [
        (b"0123456789abcdef", True),
        (b"0123456789ABCDEF", False),
        (b"0123456789abcdef\n", False),
        (b"../../etc/passwd", False),
        (b"\xff" * 16, False),
        (b"", False),
    ],
)
def test_only_probes_are_noted(datagram: bytes, noted: bool, tmp_path: Path) -> None:
    assert probe_listener.record_probe(datagram, tmp_path) is noted
    assert [path.name.encode() for path in tmp_path.iterdir()] == ([datagram] if noted else [])


def test_notes_have_a_bound(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(probe_listener, "FILES_MAX", 2)
    assert [probe_listener.record_probe(b"%016x" % number, tmp_path) for number in range(3)] == [True, True, False]


# ── an engine that is not there ──────────────────────────────────────────────────────────────────────────────────────


@contextmanager
def entered() -> Iterator[None]:
    with connect():
        yield


@pytest.mark.parametrize("use", [lambda: entered().__enter__(), leftovers.remove_leftovers], ids=["connect", "cleanup"])
def test_no_engine_is_one_sentence_with_the_remedy(use, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none")
    with pytest.raises(InfrastructureError) as caught:
        use()
    assert caught.value.exit_code == 255
    assert str(caught.value) == (
        f"No Docker engine answers at {tmp_path}/none (No such file or directory). Start one (systemctl start docker),"
        " or name one in DOCKER_HOST."
    )


def test_a_socket_that_may_not_be_used_is_told_apart(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError(13, "Permission denied")

    monkeypatch.setenv("DOCKER_HOST", "unix:///run/engine.sock")
    monkeypatch.setattr("socket.socket.connect", refuse)
    with pytest.raises(InfrastructureError, match=r"^You may not use the Docker engine at /run/engine\.sock\. Join"):
        entered().__enter__()


def test_an_engine_that_is_named_wrongly_is_a_sentence_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", "tcp://127.0.0.1:1")
    with pytest.raises(
        InfrastructureError, match=r"^The Docker engine at tcp://127\.0\.0\.1:1 does not answer: .*DOCKER_HOST"
    ):
        entered().__enter__()


def test_an_error_of_the_engine_becomes_one_line_of_bounded_length() -> None:
    assert format_error(docker.errors.APIError("x", explanation="no\n  such\tnetwork.")) == "no such network"
    assert format_error(docker.errors.DockerException("why")) == "why"
    assert format_error(ValueError()) == "ValueError"
    assert len(format_error(ValueError("x" * 5000))) == 500


def test_making_the_environment_asks_no_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere")
    monkeypatch.setenv("SPLITBRAIN_BASE_IMAGE", "own:1")
    assert DockerEnvironment(None).base_image == "own:1"
    assert DockerEnvironment("mine:2").base_image == "mine:2"
    monkeypatch.setenv("SPLITBRAIN_BASE_IMAGE", "")
    assert DockerEnvironment(None).base_image is None
