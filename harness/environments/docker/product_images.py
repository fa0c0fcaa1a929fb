"""Finds or builds the image of a product, as `--image` says:

    (not given)    the official image; if that cannot be pulled, the product's recipe, with a warning
    official       only the official image
    recipe         only the image that is built from the product's recipe
    a name         that image

An image that is on this machine is not pulled again. A fall-back is not remembered: the next run asks the registry too.
"""

from __future__ import annotations

import logging
import re
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from docker import DockerClient

from splitbrain.harness.base.errors import InfrastructureError, find_meant
from splitbrain.harness.environments.archive import pack_files
from splitbrain.harness.environments.docker.images import (
    BuildProgress,
    GivenUp,
    build,
    find_base,
    is_present,
    pull,
    tag_of,
)
from splitbrain.harness.interfaces.product_protocol import OFFICIAL, RECIPE, Image
from splitbrain.harness.interfaces.progress import Tell
from splitbrain.harness.interfaces.system import Recipe, System

LOG: Final = logging.getLogger("image")
IMAGE_NAME: Final = re.compile(
    r"(?:(?:[\w.-]+|\[[\da-fA-F:]+\])(?::\d+)?/)?"  # the registry
    r"[a-z\d][a-z\d._/-]*"
    r"(?::\w[\w.-]*)?"  # the tag
    r"(?:@\w+:[\da-fA-F]+)?"  # the digest
)
"""Matches all that Docker accepts as the name or the id of an image, and a little more."""


@dataclass
class Images:
    """Finds, pulls or builds product images.

    Attributes:
        client: The engine.
        base: The Debian that local images are built on; None means the usual one.
        given_up: Whether the image is no longer needed.
        tell: Receives progress reports.
    """

    client: DockerClient
    base: str | None
    given_up: GivenUp
    tell: Tell

    def of_product(self, product: System, chosen: str = "") -> Image:
        """The image of a product.

        Args:
            product: The product, in the requested version.
            chosen: The value of `--image`; "" if it was not given.

        Raises:
            InfrastructureError: The image cannot be found, pulled or built.
        """
        if reason := why_no_image(product, chosen):
            raise InfrastructureError(f"{reason}.")
        if chosen not in ("", OFFICIAL, RECIPE):
            if problem := self._obtain(chosen):
                sentence = f"The image {chosen} is not on this machine and cannot be pulled: {problem}."
                if meant := find_meant(chosen, (OFFICIAL, RECIPE)):
                    sentence += f" Did you mean {meant!r}?"
                raise InfrastructureError(sentence)
            return self._inspect(chosen)
        recipe = product.recipe()
        official = product.image.format(version=product.version)
        if recipe is not None and (chosen == RECIPE or not official):
            return self._from_recipe(product, recipe)
        if not official:
            raise InfrastructureError(
                f"{product.name} has no image: name one with --image, or run what is installed with --on local."
            )
        problem = self._obtain(official)
        if not problem:
            return self._inspect(official)
        if chosen == OFFICIAL or recipe is None or self.given_up():
            raise InfrastructureError(_describe_missing(product, official, problem))
        reason = f"{official} cannot be pulled: {problem}"
        # Only the first warning of each template is shown, and an upgrade has two images.
        LOG.warning("%s", f"Testing our own build of {product.name} {product.version}, because {reason}.")
        try:
            return replace(self._from_recipe(product, recipe), fall_back=reason)
        except InfrastructureError as error:
            error.add_note(f"We tried to build it because {reason}.")
            raise

    def _obtain(self, name: str) -> str:
        """Pull an image unless it is present. Returns the error message, or "" on success."""
        if is_present(self.client, name):
            return ""
        return pull(self.client, name, self.given_up, self.tell)

    def _from_recipe(self, product: System, recipe: Recipe) -> Image:
        tag = self._tag(product, recipe)
        if not is_present(self.client, tag):
            self._build(recipe, tag)
        return self._inspect(tag)

    def _tag(self, product: System, recipe: Recipe) -> str:
        """The tag of the local image, with a digest of its inputs."""
        base = find_base(self.client, self.base, self.given_up, self.tell)
        packed = pack_files({**recipe.files, "Dockerfile": recipe.dockerfile.encode()})
        return tag_of(self.client, f"splitbrain-{product.name}", base, packed)

    def _build(self, recipe: Recipe, tag: str) -> None:
        base = find_base(self.client, self.base, self.given_up, self.tell)
        name = tag.partition(":")[0]
        with tempfile.TemporaryDirectory(prefix="splitbrain-build-") as temporary:
            folder = Path(temporary) / "context"
            folder.mkdir()
            if recipe.fetch is not None:
                self.tell(f"fetching {name}", "")
                recipe.fetch(folder, self.client.version()["Arch"])
            fetched = {path.relative_to(folder).as_posix(): path for path in folder.rglob("*") if path.is_file()}
            context = {**recipe.files, **fetched, "Dockerfile": recipe.dockerfile.encode()}
            build(
                self.client, pack_files(context), tag, base, BuildProgress(f"building {name}", self.given_up, self.tell)
            )

    def _inspect(self, name: str) -> Image:
        details = self.client.images.get(name).attrs
        return Image(name, next(iter(details.get("RepoDigests") or ()), str(details["Id"])))


def why_no_image(product: System, chosen: str) -> str:
    """Why this value of `--image` cannot work for a product on any machine; "" if it may."""
    if chosen and not IMAGE_NAME.fullmatch(chosen):
        return f"{chosen!r} is not the name of an image, which is NAME or NAME:TAG, with NAME in lower case"
    if chosen == OFFICIAL and not product.image:
        return f"{product.name} has no official image; leave out --image, or name an image"
    if chosen == RECIPE and product.recipe() is None:
        if not product.versions:
            return f"{product.name} has no recipe; leave out --image, or name an image"
        return f"{product.name} {product.version} has no recipe; these versions have one: {', '.join(product.versions)}"
    return ""


def describe_image(product: System, chosen: str) -> str:
    """Say which image `Images.of_product` will take, without asking an engine or a registry."""
    if chosen not in ("", OFFICIAL, RECIPE):
        return chosen
    official = product.image.format(version=product.version)
    own = f"our own build of {product.name} {product.version}".rstrip()
    has_recipe = product.recipe() is not None
    if has_recipe and (chosen == RECIPE or not official):
        return own
    if has_recipe and chosen != OFFICIAL:
        return f"{official}, or {own} if that cannot be pulled"
    if official:
        return f"{official}, which must be on this machine or in a registry"
    return "none; name one with --image"


def _describe_missing(product: System, official: str, problem: str) -> str:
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
