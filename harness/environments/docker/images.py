"""Builds images. Each is built once, and tagged with a digest of its inputs.

    base image       debian:bookworm-slim, or --base-image
    ├── splitbrain-node:<digest>            our own container on each node (node_image/)
    └── splitbrain-<product>:<digest>       a product without a usable official image (product_images.py)

If the tag exists, the build is skipped, which is much faster than even a cached build.
A base image that is on this machine already is not pulled. Progress messages name the image, the step, and the last
line that the step printed.

Limitations: only the engine's own timeout bounds a pull.
"""

from __future__ import annotations

import hashlib
import io
import logging
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import docker.errors
import requests
from docker import DockerClient
from docker.utils import parse_repository_tag

from splitbrain.base.errors import InfrastructureError
from splitbrain.base.words import shorten_message
from splitbrain.harness.environments.archive import pack_files
from splitbrain.harness.environments.docker.engine import format_error
from splitbrain.harness.environments.linux import node_image
from splitbrain.interfaces.progress import ProgressCallback, ignore_progress

DEFAULT_BASE: Final = "debian:bookworm-slim"
LOCAL_BASE: Final = "splitbrain-base:bookworm"
"""The base image that .ci/base-image builds when no registry is reachable."""
NODE_IMAGE: Final = "splitbrain-node"
IMAGE_LABEL: Final = "splitbrain.image"
"""Marks every image that we build, so that cleanup finds it."""
LINES_SHOWN: Final = 8
SILENCE_S: Final = 300
"""How long a build may go without output."""
IsAbandoned = Callable[[], bool]
"""Whether the image is no longer needed."""
STEP: Final = re.compile(r"(?:\[\d+/\d+\] )?Step (\d+/\d+) ?: (.*)", re.IGNORECASE)
"""Matches "Step 2/9 : RUN make" and "[1/2] STEP 2/9: RUN make"."""
LINE_LENGTH_MAX: Final = 120
"""Maximum length of a progress line, in characters."""
ERROR_LINE_LENGTH_MAX: Final = 300


def build_node_image(
    client: DockerClient,
    base_image: str | None,
    is_abandoned: IsAbandoned,
    report_progress: ProgressCallback = ignore_progress,
) -> str:
    """Build the image of our own containers unless it exists, and return its tag.

    Args:
        base_image: The user's choice; None for the default.
        is_abandoned: Polled to cancel the build.

    Raises:
        InfrastructureError: There is no base image, or the build failed.
    """
    base = find_base(client, base_image, is_abandoned, report_progress)
    context = pack_files({name: node_image.DIRECTORY / name for name in node_image.FILES})
    tag = compute_tag(client, NODE_IMAGE, base, context)
    if not is_present(client, tag):
        logging.getLogger("image").warning("Building the helper image. This happens once, and takes a few minutes.")
        build(client, context, tag, base, BuildProgress(f"building {NODE_IMAGE}", is_abandoned, report_progress))
    return tag


def compute_tag(client: DockerClient, name: str, base: str, context: bytes) -> str:
    """Return "name:digest", where the digest covers all inputs of the build.

    Args:
        name: The image's name without a tag.
        base: The base image, which must be present.
        context: The build context as a tar.
    """
    base_id = str(client.images.get(base).id)
    digest = hashlib.sha256(base_id.encode() + context).hexdigest()
    return f"{name}:{digest[:16]}"


def is_our_tag(tag: str) -> bool:
    """Whether `compute_tag` made this tag. Some engines list it with their default registry."""
    return re.fullmatch(r"(docker\.io/library/|localhost/)?splitbrain-.+:[0-9a-f]{16}", tag) is not None


def list_base_candidates(chosen: str | None) -> list[str]:
    """The base images to look for, in order of preference, given the user's choice."""
    if chosen:
        return [chosen]
    return [DEFAULT_BASE, LOCAL_BASE]


def find_base(
    client: DockerClient,
    chosen: str | None,
    is_abandoned: IsAbandoned,
    report_progress: ProgressCallback = ignore_progress,
) -> str:
    """Return the base image to build on, pulling it if necessary.

    Args:
        chosen: The user's choice; None for DEFAULT_BASE or LOCAL_BASE, whichever is present.

    Raises:
        InfrastructureError: The image is not present and cannot be pulled.
    """
    for image in list_base_candidates(chosen):
        if is_present(client, image):
            return image
    wanted = chosen or DEFAULT_BASE
    if problem := pull(client, wanted, is_abandoned, report_progress):
        remedy = "Correct it, or" if chosen else f"Build {LOCAL_BASE} with .ci/base-image, or"
        raise InfrastructureError(
            f"The base image {wanted} is not on this machine and cannot be pulled: {problem}."
            f" {remedy} specify another with --base-image."
        )
    return wanted


def pull(client: DockerClient, image: str, is_abandoned: IsAbandoned, report_progress: ProgressCallback) -> str:
    """Pull `image`, and return the error message, or "" on success."""
    name, tag = parse_repository_tag(image)
    progress = BuildProgress(f"pulling {image}", is_abandoned, report_progress)
    return progress.follow(lambda: client.api.pull(name, tag=tag or "latest", stream=True, decode=True))


def is_present(client: DockerClient, image: str) -> bool:
    """Whether the engine has the image."""
    try:
        client.images.get(image)
    except docker.errors.ImageNotFound:
        return False
    except docker.errors.APIError as error:
        raise InfrastructureError(f"{image!r} is not a valid image name: {format_error(error)}.") from error
    return True


def build(client: DockerClient, context: bytes, tag: str, base: str, progress: BuildProgress) -> None:
    """Build an image.

    Args:
        context: The build context as a tar.
        base: The value of the build argument BASE.

    Raises:
        InfrastructureError: The build failed. The message has its last lines.
    """
    name = tag.partition(":")[0]

    def start() -> Iterable[Mapping[str, Any]]:
        return client.api.build(
            fileobj=io.BytesIO(context),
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

    problem = progress.follow(start)
    if problem:
        last_lines = [_shorten(line, ERROR_LINE_LENGTH_MAX) for line in [*progress.lines, problem]]
        raise InfrastructureError(f"The image {name} could not be built on {base}: {' / '.join(last_lines)}.")


class BuildProgress:
    """Turns the output of one build or pull into progress reports.

    Attributes:
        lines: The last lines of the build's output.
    """

    def __init__(self, what: str, is_abandoned: IsAbandoned, report_progress: ProgressCallback) -> None:
        self.lines: list[str] = []
        self._what = what
        self._step = what
        self._is_abandoned = is_abandoned
        self._report_progress = report_progress

    def follow(self, work: Callable[[], Iterable[Mapping[str, Any]]]) -> str:
        """Consume the engine's message stream, and return the error message, or "" on success."""
        self._report_progress(self._what, "")
        try:
            messages = iter(work())
            for message in messages:
                self._report(message)
                if "error" in message:
                    list(messages)  # the SDK releases its socket only at the end of the stream, which follows
                    return " ".join(str(message["error"]).split()).rstrip(".")
                if self._is_abandoned():
                    return "it was cancelled"  # closing the stream makes the engine stop
        except (docker.errors.DockerException, requests.RequestException) as error:
            return format_error(error)
        return ""

    def _report(self, message: Mapping[str, Any]) -> None:
        new_lines = [line for line in str(message.get("stream", "")).splitlines() if line.strip()]
        self.lines += new_lines
        del self.lines[:-LINES_SHOWN]
        for line in new_lines:
            step = STEP.match(line)
            if step is None:
                self._report_progress(self._step, _shorten(line))
            else:
                number, instruction = step.groups()
                self._step = f"{self._what}, step {number}: {_shorten(instruction)}"
                self._report_progress(self._step, "")
        if "status" in message:
            parts = (message.get("id"), message["status"], message.get("progress"))
            self._report_progress(self._what, _shorten(" ".join(str(part) for part in parts if part)))


def _shorten(line: str, max_length: int = LINE_LENGTH_MAX) -> str:
    return shorten_message(" ".join(line.split()), max_length)
