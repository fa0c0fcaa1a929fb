"""The user's own build of a product, for `splitbrain run postgres@/opt/my-postgres`.

A build is a folder. It has the same path on every node: `docker` copies it into the product's image, and `local` and
`ssh` expect it there. What the folder lacks, such as Java, comes from the image or the machine.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from splitbrain.base.errors import PlanError

PROGRAM_FOLDERS: Final = ("bin", "sbin", ".")
JAR_FOLDERS: Final = ("lib", "libs", ".")
SPECIAL_CHARACTERS: Final = ":*?[{$"
"""These have a meaning in a search path. The build would not be found there, and the installed product would run."""


def names_folder(version: str) -> bool:
    """Whether what follows "@" is the folder of a build, and not a version."""
    return "/" in version or version in (".", "..")


def make_absolute(system: str) -> str:
    """Return the name of a system as a plan keeps it, so that it means the same in every folder.

    >>> make_absolute("etcd@/src/etcd/../etcd/"), make_absolute("etcd@3.5")
    ('etcd@/src/etcd', 'etcd@3.5')
    """
    product, _, version = system.partition("@")
    if not names_folder(version):
        return system
    return f"{product}@{os.path.realpath(os.path.expanduser(version))}"  # noqa: PTH111 - Path raises for an unknown user


@dataclass(frozen=True)
class OwnBuild:
    """A folder with a product's programs or jars.

    Attributes:
        folder: Its absolute path. It need not exist: a stored run must open after its build is gone.

    Raises:
        PlanError: The path cannot be part of a search path.
    """

    folder: Path

    def __post_init__(self) -> None:
        for character in SPECIAL_CHARACTERS:
            if character in str(self.folder):
                raise PlanError(f"The path of a build cannot contain {character!r}: rename or move {self.folder}.")

    @property
    def search_path(self) -> list[str]:
        """The folders that may hold its programs."""
        return [str(self.folder / name) for name in PROGRAM_FOLDERS]

    @property
    def class_path(self) -> list[str]:
        """Its jars, as entries of Java's class path."""
        return [str(self.folder / name / "*") for name in JAR_FOLDERS]

    def locate(self, product: str, executables: Sequence[str]) -> list[str]:
        """Return what a node needs to run this build, given what it needs to run an installed product.

        The first entry is the server, as a path in the build even if it is not there. Otherwise an empty folder would
        test the installed product without a word.

        Args:
            executables: As `System.executables`. The server is the jar if there is one, and else the first of them that
                the build has.
        """
        programs = [name for name in executables if not name.endswith(".jar")]
        if len(programs) < len(executables):
            return [self._find([f"{product}*.jar"], JAR_FOLDERS), *programs]
        names = [name for name in programs if "/" not in name]
        return [self._find(names or [product], PROGRAM_FOLDERS), *programs]

    def describe_lack(self, product: str, server: str) -> str:
        """Say that the first entry of `locate` is missing, or may not be executed."""
        noun = "" if server.endswith(".jar") else "executable "
        return f"{self.folder} is no build of {product}: there is no {noun}{server}"

    def find_outside(self, server: str) -> Path | None:
        """Return where the server really is, if a symbolic link leads out of the folder."""
        target = Path(server).resolve()
        return None if target.is_relative_to(self.folder.resolve()) else target

    def _find(self, patterns: Sequence[str], subfolders: Sequence[str]) -> str:
        """Return the first file that matches, or else where the first pattern is expected."""
        for pattern in patterns:
            for subfolder in subfolders:
                for path in sorted((self.folder / subfolder).glob(pattern)):
                    if path.is_file():
                        return str(path)
        return str(self.folder / subfolders[0] / patterns[0])
