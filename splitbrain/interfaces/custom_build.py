"""A custom build of a product, for `splitbrain run postgres@/opt/my-postgres`.

A build is a directory. It has the same path on every node: `docker` copies it into the product's image, and `local` and
`ssh` expect it there. Anything else, such as Java, comes from the image or the machine.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from splitbrain.base.errors import PlanError

PROGRAM_DIRECTORIES: Final = ("bin", "sbin", ".")
JAR_DIRECTORIES: Final = ("lib", "libs", ".")
SPECIAL_CHARACTERS: Final = ":*?[{$"
"""These have a meaning in a search path. The build would not be found there, and the installed product would run."""


def is_directory_path(version: str) -> bool:
    """Whether what follows "@" is the directory of a build, and not a version."""
    return "/" in version or version in (".", "..")


def make_absolute(system: str) -> str:
    """Return the name of a system as a plan stores it, so that it means the same in every directory.

    >>> make_absolute("etcd@/src/etcd/../etcd/"), make_absolute("etcd@3.5")
    ('etcd@/src/etcd', 'etcd@3.5')
    """
    product, _, version = system.partition("@")
    if not is_directory_path(version):
        return system
    return f"{product}@{os.path.realpath(os.path.expanduser(version))}"  # noqa: PTH111 - Path raises for an unknown user


@dataclass(frozen=True)
class CustomBuild:
    """A directory with a product's programs or jars.

    Attributes:
        directory: Its absolute path. It need not exist: a stored run must open after its build is gone.

    Raises:
        PlanError: The path cannot be part of a search path.
    """

    directory: Path

    def __post_init__(self) -> None:
        for character in SPECIAL_CHARACTERS:
            if character in str(self.directory):
                raise PlanError(f"The path of a build cannot contain {character!r}: rename or move {self.directory}.")

    @property
    def search_path(self) -> list[str]:
        """The directories that may hold its programs."""
        return [str(self.directory / name) for name in PROGRAM_DIRECTORIES]

    @property
    def class_path(self) -> list[str]:
        """Its jars, as entries of Java's class path."""
        return [str(self.directory / name / "*") for name in JAR_DIRECTORIES]

    def locate(self, product: str, executables: Sequence[str]) -> list[str]:
        """Return the executables that a node needs for this build, given those of an installed product.

        The first entry is the server, as a path in the build even if it is not there. Otherwise an empty directory
        would silently test the installed product.

        Args:
            executables: As `System.executables`. The server is the jar if there is one, and else the first of them that
                the build has.
        """
        programs = [name for name in executables if not name.endswith(".jar")]
        if len(programs) < len(executables):
            return [self._find([f"{product}*.jar"], JAR_DIRECTORIES), *programs]
        names = [name for name in programs if "/" not in name]
        return [self._find(names or [product], PROGRAM_DIRECTORIES), *programs]

    def describe_missing_server(self, product: str, server: str) -> str:
        """Return the error message for a server (the first entry of `locate`) that is missing or not executable."""
        noun = "" if server.endswith(".jar") else "executable "
        return f"{self.directory} is not a build of {product}: there is no {noun}{server}"

    def find_outside(self, server: str) -> Path | None:
        """Return where the server really is, if a symbolic link leads out of the directory."""
        target = Path(server).resolve()
        return None if target.is_relative_to(self.directory.resolve()) else target

    def _find(self, patterns: Sequence[str], subdirectories: Sequence[str]) -> str:
        """Return the first file that matches, or else where the first pattern is expected."""
        for pattern in patterns:
            for subdirectory in subdirectories:
                for path in sorted((self.directory / subdirectory).glob(pattern)):
                    if path.is_file():
                        return str(path)
        return str(self.directory / subdirectories[0] / patterns[0])
