"""Builds images. Each is built once, and tagged with a digest of its inputs.

    base image       debian:bookworm-slim, or what the user names
    ├── splitbrain-node:<digest>            our own container on each node (node_image/)
    └── splitbrain-<product>:<digest>       a product without a usable official image (product_images.py)

If the tag exists, the build is skipped, which is much faster than even a cached build.
A base image that is on this machine already is not pulled. Progress messages name the image, the step, and the last
line that the step printed.

Limits: only the engine's own timeout bounds a pull.
"""

from __future__ import annotations

import hashlib
import io
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import docker.errors
import requests
from docker import DockerClient
from docker.utils import parse_repository_tag

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments.archive import pack_files
from splitbrain.harness.environments.docker import node_image
from splitbrain.harness.environments.docker.engine import plain
from splitbrain.harness.interfaces.progress import Tell, say_nothing

DEFAULT_BASE: Final = "debian:bookworm-slim"
MADE_BASE: Final = "splitbrain-base:bookworm"
"""The base image that .ci/base-image builds when no registry is reachable."""
NODE_IMAGE: Final = "splitbrain-node"
IMAGE_LABEL: Final = "splitbrain.image"
"""Marks every image that we build, so that cleanup finds it."""
LINES_SHOWN: Final = 8
SILENCE_S: Final = 300
"""How long a build may go without output."""
GivenUp = Callable[[], bool]
"""Whether the image is no longer needed."""
STEP: Final = re.compile(r"Step (\d+/\d+) : (.*)")
LINE_LENGTH_MAX: Final = 120
"""Maximum length of a progress line, in characters."""


def build_node_image(client: DockerClient, base_image: str | None, given_up: GivenUp, tell: Tell = say_nothing) -> str:
    """Build the image of our own containers unless it exists, and return its tag.

    Args:
        client: The engine.
        base_image: The user's choice; None for the default.
        given_up: Polled to cancel the build.
        tell: Receives progress reports.

    Raises:
        InfrastructureError: There is no base image, or the build failed.
    """
    base = find_base(client, base_image, given_up, tell)
    packed = pack_files({name: node_image.FOLDER / name for name in node_image.FILES})
    tag = tag_of(client, NODE_IMAGE, base, packed)
    if not is_present(client, tag):
        build(client, packed, tag, base, BuildProgress(f"building {NODE_IMAGE}", given_up, tell))
    return tag


def tag_of(client: DockerClient, name: str, base: str, packed: bytes) -> str:
    """Return "name:digest", where the digest covers all inputs of the build.

    Args:
        client: The engine.
        name: The image's name without a tag.
        base: The base image, which must be present.
        packed: The build context as a tar.
    """
    return f"{name}:{hashlib.sha256(str(client.images.get(base).id).encode() + packed).hexdigest()[:16]}"


def is_our_tag(tag: str) -> bool:
    """Whether `tag_of` made this tag."""
    return re.fullmatch(r"splitbrain-.+:[0-9a-f]{16}", tag) is not None


def find_base(client: DockerClient, named: str | None, given_up: GivenUp, tell: Tell = say_nothing) -> str:
    """Return the base image to build on, pulling it if necessary.

    Args:
        client, given_up, tell: As for `build_node_image`.
        named: The user's choice; None for DEFAULT_BASE or MADE_BASE, whichever is present.

    Raises:
        InfrastructureError: The image is not present and cannot be pulled.
    """
    for image in [named] if named else [DEFAULT_BASE, MADE_BASE]:
        if is_present(client, image):
            return image
    wanted = named or DEFAULT_BASE
    if failed := pull(client, wanted, given_up, tell):
        remedy = "Correct it, or" if named else f"Make {MADE_BASE} with .ci/base-image, or"
        raise InfrastructureError(
            f"The base image {wanted} is not on this machine and cannot be pulled: {failed}."
            f" {remedy} name another with --base-image."
        )
    return wanted


def pull(client: DockerClient, image: str, given_up: GivenUp, tell: Tell) -> str:
    """Pull `image`, and return the error message, or "" on success.

    Args:
        client, given_up, tell: As for `build_node_image`.
    """
    name, tag = parse_repository_tag(image)
    progress = BuildProgress(f"pulling {image}", given_up, tell)
    return progress.follow(lambda: client.api.pull(name, tag=tag or "latest", stream=True, decode=True))


def is_present(client: DockerClient, image: str) -> bool:
    """Whether the engine has the image."""
    try:
        client.images.get(image)
    except docker.errors.ImageNotFound:
        return False
    except docker.errors.APIError as error:
        raise InfrastructureError(f"{image!r} is not a valid image name: {plain(error)}.") from error
    return True


def build(client: DockerClient, packed: bytes, tag: str, base: str, progress: BuildProgress) -> None:
    """Build an image.

    Args:
        client: The engine.
        packed: The build context as a tar.
        tag: The new image's name and tag.
        base: The value of the build argument BASE.
        progress: Receives the build's output.

    Raises:
        InfrastructureError: The build failed. The message has its last lines.
    """
    name = tag.partition(":")[0]

    def start() -> Iterable[Mapping[str, Any]]:
        return client.api.build(
            fileobj=io.BytesIO(packed),
            custom_context=True,
            tag=tag,
            buildargs={"BASE": base},
            labels={IMAGE_LABEL: name},
            network_mode="host",
            timeout=SILENCE_S,
            rm=True,
            forcerm=True,
            decode=True,
        )

    failed = progress.follow(start)
    if failed:
        shown = " / ".join(" ".join(line.split())[:300] for line in [*progress.lines, failed])
        raise InfrastructureError(f"The image {name} could not be built on {base}: {shown}.")


class BuildProgress:
    """Turns the output of one build or pull into progress reports.

    Attributes:
        lines: The last lines of the build's output.
    """

    def __init__(self, what: str, given_up: GivenUp, tell: Tell) -> None:
        self.lines: list[str] = []
        self._what = what
        self._step = what
        self._given_up = given_up
        self._tell = tell

    def follow(self, work: Callable[[], Iterable[Mapping[str, Any]]]) -> str:
        """Consume the engine's message stream, and return the error message, or "" on success."""
        self._tell(self._what, "")
        try:
            messages = iter(work())
            for message in messages:
                self._report(message)
                if "error" in message:
                    list(messages)  # the SDK releases its socket only at the end of the stream, which follows
                    return " ".join(str(message["error"]).split()).rstrip(".")
                if self._given_up():
                    return "it was given up"  # closing the stream makes the engine stop
        except (docker.errors.DockerException, requests.RequestException) as error:
            return plain(error)
        return ""

    def _report(self, message: Mapping[str, Any]) -> None:
        new = [line for line in str(message.get("stream", "")).splitlines() if line.strip()]
        self.lines += new
        del self.lines[:-LINES_SHOWN]
        for line in new:
            if (step := STEP.match(line)) is not None:
                self._step = f"{self._what}, step {step[1]}: {_shorten(step[2])}"
                line = ""
            self._tell(self._step, _shorten(line))
        if "status" in message:
            parts = (message.get("id"), message["status"], message.get("progress"))
            self._tell(self._what, _shorten(" ".join(str(part) for part in parts if part)))


def _shorten(line: str) -> str:
    return " ".join(line.split())[:LINE_LENGTH_MAX]
