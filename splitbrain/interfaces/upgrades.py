"""The rolling upgrades that a product supports.

>>> Upgrades(reach="next-minor").explain_unsupported("3.4.23", "3.6.17")
'upstream supports only one minor version at a time'
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

from splitbrain.interfaces.protocols import Option

UPGRADE_TO: Final = Option(
    name="upgrade_to", default="", help="perform a rolling upgrade to this version during the run", metavar="VERSION"
)
Numbers = tuple[int, ...]


@dataclass(frozen=True, kw_only=True)
class Upgrades:
    """The versions to which a running cluster may be upgraded, one node at a time. A downgrade is never among them.

    Attributes:
        reach: How far one upgrade may go. From 3.5.1, "same-minor" reaches 3.5.x, "next-minor" also 3.6.x,
            "same-major" all of 3.x, and "any" every newer version.
        needs: By series, the oldest version from which it may be reached: {"3.7": "3.6.11"}.
        jumps: By series, one beyond `reach` to which it may be upgraded nevertheless: {"8.0": "8.4"}.
        lacks: The step that a further upgrade needs and that splitbrain does not take, such as "pg_upgrade".
        version_command: Prints the version of the programs in an image. Without it, the version of `--upgrade-image`
            is known only once a server responds, so an old one that rejects newer files looks like a crash.
    """

    reach: Literal["same-minor", "next-minor", "same-major", "any"] = "any"
    needs: Mapping[str, str] = field(default_factory=dict)
    jumps: Mapping[str, str] = field(default_factory=dict)
    lacks: str = ""
    version_command: Sequence[str] = ()

    def explain_unsupported(self, old_version: str, new_version: str) -> str:
        """Return a clause on why this upgrade is not supported; "" if it is, or if a version is not numeric."""
        old = parse_version(old_version)
        new = parse_version(new_version)
        if not old or not new:
            return ""
        if old == new:
            return "that is the same version"
        if _begins_with(old, new) or _begins_with(new, old):
            return "they may be the same version, so specify both in full"
        if new < old:
            return "that is a downgrade"
        for source, target in self.jumps.items():
            if is_version(old_version, source) and is_version(new_version, target):
                return ""
        if self.reach == "same-minor" and new[:2] != old[:2]:
            return self._describe_limit("one release series")
        if self.reach == "same-major" and new[0] != old[0]:
            return self._describe_limit("one major version")
        if self.reach == "next-minor" and not _is_within_one_minor(old, new):
            return "upstream supports only one minor version at a time"
        for series, oldest in self.needs.items():
            enters_series = _begins_with(new, parse_version(series)) and not _begins_with(old, parse_version(series))
            # "3.6" stands for its newest patch release, so compare only the parts that are given.
            if enters_series and old < parse_version(oldest)[: len(old)]:
                return f"upstream supports an upgrade to {series} only from {oldest} or later"
        return ""

    def _describe_limit(self, span: str) -> str:
        clause = f"splitbrain upgrades it only within {span}"
        for source, target in self.jumps.items():
            clause += f", or from {source} to {target}"
        if self.lacks:
            clause += f", because it does not run {self.lacks}"
        return clause


def parse_version(text: str) -> Numbers:
    """Return the parts of the first version number in a text; () if there is none.

    >>> parse_version("v10.11.6-MariaDB"), parse_version("nightly")
    ((10, 11, 6), ())
    """
    number = re.search(r"\d+(?:\.\d+)*", text)
    if number is None:
        return ()
    return tuple(int(part) for part in number[0].split("."))


def is_version(reported: str, wanted: str) -> bool:
    """Whether a reported version is the wanted one, or one of its releases.

    >>> is_version("3.7.4", "3.7"), is_version("3.70.1", "3.7")
    (True, False)
    """
    return _begins_with(parse_version(reported), parse_version(wanted))


def _begins_with(version: Numbers, prefix: Numbers) -> bool:
    return version[: len(prefix)] == prefix


def _is_within_one_minor(old: Numbers, new: Numbers) -> bool:
    if old[0] != new[0] or len(old) < 2 or len(new) < 2:
        return False
    return new[1] <= old[1] + 1
