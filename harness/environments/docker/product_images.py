"""Finds or builds the image of a product, according to `--image`:

    (not given)    the official image; if that cannot be pulled, the product's recipe, with a warning
    official       only the official image
    recipe         only the image that is built from the product's recipe
    a name         that image

The user's own build, as in `etcd@./bin`, is copied into that image; by default into the recipe's.

An image that is on this machine is not pulled again. A fallback is not cached: the next run tries the registry again.
"""

from __future__ import annotations

import hashlib
import json
import logging
import re
import tarfile
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath
from typing import Final

from docker import DockerClient

from splitbrain.base.errors import InfrastructureError, find_closest_name
from splitbrain.harness.environments.archive import pack_files
from splitbrain.harness.environments.docker.images import (
    BuildProgress,
    IsAbandoned,
    build,
    compute_tag,
    find_base,
    is_present,
    pull,
)
from splitbrain.harness.environments.server import find_missing
from splitbrain.interfaces.custom_build import CustomBuild
from splitbrain.interfaces.product_protocol import OFFICIAL, RECIPE, Image
from splitbrain.interfaces.progress import ProgressCallback
from splitbrain.interfaces.system import Deployment, Recipe

LOG: Final = logging.getLogger("image")
IMAGE_NAME: Final = re.compile(
    r"(?:(?:[\w.-]+|\[[\da-fA-F:]+\])(?::\d+)?/)?"  # the registry
    r"[a-z\d][a-z\d._/-]*"
    r"(?::\w[\w.-]*)?"  # the tag
    r"(?:@\w+:[\da-fA-F]+)?"  # the digest
)
"""Matches all that Docker accepts as the name or the id of an image, and a little more."""


@dataclass
class ProductImages:
    """Finds, pulls or builds product images.

    Attributes:
        base: The Debian image that local images are built on; None means the usual one.
        is_abandoned: Whether the image is no longer needed.
    """

    client: DockerClient
    base: str | None
    is_abandoned: IsAbandoned
    report_progress: ProgressCallback

    def obtain(self, product: Deployment, chosen: str = "") -> Image:
        """The image of a product.

        Args:
            product: The product, in the requested version.
            chosen: The value of `--image`; "" if it was not given.

        Raises:
            InfrastructureError: The image cannot be found, pulled or built.
        """
        if reason := why_no_image(product, chosen):
            raise InfrastructureError(f"{reason}.")
        if product.custom_build is None:
            return self._obtain_release(product, chosen)
        # Recipes are based on Debian, whereas an official image may not even have the C library that the build needs.
        usual = RECIPE if product.recipe() else ""
        base = self._obtain_release(product, chosen or usual)
        return self._build_unless_present(product, _add_custom_build(base, product.custom_build))

    def _obtain_release(self, product: Deployment, chosen: str) -> Image:
        if chosen not in ("", OFFICIAL, RECIPE):
            return self.obtain_named(chosen)

        recipe = product.recipe()
        official = product.image.format(version=product.version)
        if recipe is not None and (chosen == RECIPE or not official):
            return self._build_unless_present(product, recipe)
        if not official:
            raise InfrastructureError(
                f"{product.name} has no image: specify one with --image, or run what is installed with --on local."
            )
        problem = self._pull_unless_present(official)
        if not problem:
            return self._inspect(official)
        if chosen == OFFICIAL or recipe is None or self.is_abandoned():
            raise InfrastructureError(_describe_missing(product, official, problem))

        # Fall back to the recipe.
        reason = f"{official} cannot be pulled: {problem}"
        # Only the first warning of each template is shown, and an upgrade has two images.
        LOG.warning("%s", f"Testing our own build of {product.name} {product.version}, because {reason}.")
        try:
            return replace(self._build_unless_present(product, recipe), fall_back=reason)
        except InfrastructureError as error:
            error.add_note(f"We tried to build it because {reason}.")
            raise

    def obtain_named(self, name: str) -> Image:
        """The image of this name, pulled if necessary. Raises InfrastructureError if that fails."""
        if problem := self._pull_unless_present(name):
            sentence = f"The image {name} is not on this machine and cannot be pulled: {problem}."
            if suggestion := find_closest_name(name, (OFFICIAL, RECIPE)):
                sentence += f" Did you mean {suggestion!r}?"
            raise InfrastructureError(sentence)
        return self._inspect(name)

    def _pull_unless_present(self, name: str) -> str:
        """Pull a missing image. Return the error message, or "" on success."""
        if is_present(self.client, name):
            return ""
        return pull(self.client, name, self.is_abandoned, self.report_progress)

    def _build_unless_present(self, product: Deployment, recipe: Recipe) -> Image:
        tag = self._compute_tag(product, recipe)
        if not is_present(self.client, tag):
            self._build(recipe, tag)
        return self._inspect(tag)

    def _compute_tag(self, product: Deployment, recipe: Recipe) -> str:
        """The tag of the local image, with a digest of its inputs."""
        base = find_base(self.client, self.base, self.is_abandoned, self.report_progress)
        context = pack_files({**recipe.files, "Dockerfile": recipe.dockerfile.encode()})
        return compute_tag(self.client, f"splitbrain-{product.name}", base, context)

    def _build(self, recipe: Recipe, tag: str) -> None:
        base = find_base(self.client, self.base, self.is_abandoned, self.report_progress)
        name = tag.partition(":")[0]
        with tempfile.TemporaryDirectory(prefix="splitbrain-build-") as temporary:
            directory = Path(temporary) / "context"
            directory.mkdir()
            if recipe.fetch is not None:
                self.report_progress(f"fetching {name}", "")
                recipe.fetch(directory, self.client.version()["Arch"])
            fetched = {path.relative_to(directory).as_posix(): path for path in directory.rglob("*") if path.is_file()}
            context = pack_files({**recipe.files, **fetched, "Dockerfile": recipe.dockerfile.encode()})
            progress = BuildProgress(f"building {name}", self.is_abandoned, self.report_progress)
            build(self.client, context, tag, base, progress)

    def _inspect(self, name: str) -> Image:
        details = self.client.images.get(name).attrs
        digests = details.get("RepoDigests")  # an image that was built here has none
        digest = digests[0] if digests else str(details["Id"])
        config = details.get("Config") or {}
        ports = [port.removesuffix("/tcp") for port in config.get("ExposedPorts") or ()]
        return Image(
            name=name,
            digest=digest,
            entrypoint=tuple(filter(None, config.get("Entrypoint") or ())),
            command=tuple(config.get("Cmd") or ()),
            user=config.get("User") or "",
            stop_signal=config.get("StopSignal") or "",
            ports=tuple(sorted(int(port) for port in ports if port.isdecimal())),
            volumes=tuple(sorted({str(PurePosixPath("/", path)) for path in config.get("Volumes") or ()})),
        )


def why_no_image(product: Deployment, chosen: str) -> str:
    """Why this value of `--image` cannot work for a product on any machine; "" if it may."""
    if chosen and not IMAGE_NAME.fullmatch(chosen):
        return f"{chosen!r} is not the name of an image, which is NAME or NAME:TAG, with NAME in lower case"
    if product.custom_build and find_missing(product.executables[:1], search_path=()):
        return product.custom_build.describe_missing_server(product.name, product.executables[0])
    if product.custom_build and (target := product.custom_build.find_outside(product.executables[0])):
        return f"{product.executables[0]} links to {target}, which is not copied into the image; specify its directory"
    if chosen == OFFICIAL and not product.image:
        return f"{product.name} has no official image; omit --image, or specify an image"
    if chosen == RECIPE and product.recipe() is None:
        if not product.versions:
            return f"{product.name} has no recipe; omit --image, or specify an image"
        return f"{product.name} {product.version} has no recipe; these versions have one: {', '.join(product.versions)}"
    return ""


def describe_image(product: Deployment, chosen: str) -> str:
    """Describe the image that `ProductImages.obtain` will use, without contacting an engine or a registry."""
    if product.custom_build is None:
        return _describe_release(product, chosen)
    usual = RECIPE if product.recipe() else ""
    return f"{product.custom_build.directory}, copied into {_describe_release(product, chosen or usual)}"


def _add_custom_build(base: Image, custom_build: CustomBuild) -> Recipe:
    """The recipe that copies a build into an image, at the path that it has here: programs often know their path."""
    directory = custom_build.directory

    def fetch(context: Path, _architecture: str) -> None:
        # One archive, because each symbolic link of a build context would become a copy.
        with tarfile.open(context / "build.tar", "w") as archive:
            archive.add(directory, ".")

    # Another build in the same directory must give another image.
    state = hashlib.sha256()
    for path in sorted(directory.rglob("*")):
        status = path.lstat()
        state.update(repr((path, status.st_size, status.st_mtime_ns)).encode())
    search_path = json.dumps(":".join([*custom_build.search_path, "$PATH"]), ensure_ascii=False)
    lines = [
        f"# {base.digest} {state.hexdigest()}",
        f"FROM {base.name}",
        "USER 0",
        f"ADD {json.dumps(['build.tar', f'{directory}/'])}",
        f"ENV PATH={search_path}",
    ]
    if base.name.startswith("splitbrain-"):  # other images may lack chmod
        # A server that does not run as root must reach its programs, even below /root.
        lines.append(f"RUN {json.dumps(['chmod', 'a+rx', *map(str, [directory, *directory.parents])])}")
    return Recipe(dockerfile="\n".join(lines) + "\n", fetch=fetch)


def _describe_release(product: Deployment, chosen: str) -> str:
    if chosen not in ("", OFFICIAL, RECIPE):
        return chosen
    official = product.image.format(version=product.version)
    custom_build = f"our own build of {product.name} {product.version}".rstrip()
    has_recipe = product.recipe() is not None
    if has_recipe and (chosen == RECIPE or not official):
        return custom_build
    if has_recipe and chosen != OFFICIAL:
        return f"{official}, or {custom_build} if that cannot be pulled"
    if official:
        return f"{official}, which must be on this machine or in a registry"
    return "none; specify one with --image"


def _describe_missing(product: Deployment, official: str, problem: str) -> str:
    if product.recipe() is not None:
        return (
            f"The image {official} cannot be pulled: {problem}. With --image recipe, we build one without a registry."
        )
    if not product.versions:
        return f"{product.name} needs --image here, because the image {official} cannot be pulled: {problem}."
    return (
        f"The image {official} cannot be pulled: {problem}. Versions of {product.name} that can be built here"
        f" without a registry: {', '.join(product.versions)}."
    )
