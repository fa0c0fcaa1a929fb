"""Resolves name clashes between the options of a plan's system, workload and environment.

A plan keeps all options in one table. The workload's options keep their names. A clashing option of the system or the
environment gets its owner's name as a prefix:

    --read 0.5    --etcd-read serializable    --docker-port peer

`unprefix_options` removes the prefix again for the owner.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TypeVar

from msgspec.structs import replace

from splitbrain.interfaces.protocols import Option

T = TypeVar("T")


def prefix_clashing(options: Iterable[Option], owner: str, taken: Sequence[Option]) -> tuple[Option, ...]:
    """Return the options, with the owner's name prefixed to those that clash.

    Args:
        options: Of a system or an environment.
        taken: Options that keep their names.
    """
    taken_names = {option.name for option in taken}
    renamed = []
    for option in options:
        if option.name in taken_names:
            option = replace(option, name=f"{owner}-{option.name}")
        renamed.append(option)
    return tuple(renamed)


def find_option_name(options: Mapping[str, T], owner: str, name: str) -> str:
    """Return the name under which a plan's options have one of the owner's options.

    >>> find_option_name({"read": 0.5, "etcd-read": "serializable"}, "etcd", "read")
    'etcd-read'
    """
    prefixed = f"{owner}-{name}"
    return prefixed if prefixed in options else name


def unprefix_options(options: Mapping[str, T], owner: str) -> dict[str, T]:
    """Return a plan's options, with the owner's options under their unprefixed names.

    >>> unprefix_options({"read": 0.5, "etcd-read": "serializable"}, "etcd")["read"]
    'serializable'
    """
    prefix = f"{owner}-"
    own = {name.removeprefix(prefix): value for name, value in options.items() if name.startswith(prefix)}
    return {**options, **own}
