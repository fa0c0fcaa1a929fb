"""Finds or builds the image of a product. The first available source wins:

1. the image that `--image` names
2. the official image, if it is on this machine
3. a local image that was built earlier
4. the official image from its registry
5. a local image, built now from the product's recipe

So a machine without a registry tries to pull only once.
"""

from __future__ import annotations

import tempfile
from dataclasses import dataclass
from pathlib import Path

from docker import DockerClient

from splitbrain.harness.base.errors import InfrastructureError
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
from splitbrain.harness.interfaces.product_protocol import Image
from splitbrain.harness.interfaces.progress import Tell
from splitbrain.harness.interfaces.system import Recipe, System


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
        if chosen:
            if not is_present(self.client, chosen) and (problem := pull(self.client, chosen, self.given_up, self.tell)):
                raise InfrastructureError(f"The image {chosen} is not on this machine and cannot be pulled: {problem}.")
            return self._inspect(chosen)
        official, recipe = product.image.format(version=product.version), product.recipe()
        if official and is_present(self.client, official):
            return self._inspect(official)
        tag = self._tag(product, recipe) if recipe is not None else ""
        if tag and is_present(self.client, tag):
            return self._inspect(tag)
        problem = pull(self.client, official, self.given_up, self.tell) if official else ""
        if official and not problem:
            return self._inspect(official)
        if recipe is None:
            known = ", ".join(product.versions)
            if not official:
                raise InfrastructureError(
                    f"{product.name} has no image: name one with --image, or run what is installed with --on local."
                )
            if not known:
                raise InfrastructureError(
                    f"{product.name} needs --image here, because the image {official} cannot be pulled: {problem}."
                )
            raise InfrastructureError(
                f"The image {official} cannot be pulled: {problem}. Versions of {product.name} that can be built here"
                f" without a registry: {known}."
            )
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
