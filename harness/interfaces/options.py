"""Resolves name clashes between the options of a plan's system, workload and environment.

A plan keeps all options in one table. The workload's options keep their names. A clashing option of the system or the
environment gets its owner's name as a prefix:

    --read 0.5    --etcd-read serializable    --docker-port peer

`own_options` removes the prefix again for the owner.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TypeVar

from msgspec.structs import replace

from splitbrain.harness.interfaces.protocols import Option

T = TypeVar("T")


def named_apart(options: Iterable[Option], owner: str, taken: Sequence[Option]) -> tuple[Option, ...]:
    """Return the options, with the owner's name prefixed to those that clash.

    Args:
        options: Of a system or an environment.
        owner: Its name.
        taken: Options that keep their names.
    """
    names = {option.name for option in taken}
    return tuple(
        replace(option, name=f"{owner}-{option.name}") if option.name in names else option for option in options
    )


def own_options(options: Mapping[str, T], owner: str) -> dict[str, T]:
    """Return a plan's options, with those of the owner under their unprefixed names.

    >>> own_options({"read": 0.5, "etcd-read": "serializable"}, "etcd")["read"]
    'serializable'
    """
    own = {name.removeprefix(f"{owner}-"): value for name, value in options.items() if name.startswith(f"{owner}-")}
    return {**options, **own}
