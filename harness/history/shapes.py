"""The values of the models `kafka` and `watch`, as types against which msgspec checks them.

>>> fits(LOG_ASKED, [["send", "a", 1], ["poll"]]), fits(LOG_ASKED, [["send", "a"]])
(True, False)
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

import msgspec

Offset = Annotated[int, msgspec.Meta(ge=0)]
Messages = dict[str, list[tuple[Offset, Any]]]


class _Step(msgspec.Struct, array_like=True, forbid_unknown_fields=True, gc=False):
    """A list that begins with the tag."""


class _Send(_Step, tag="send"):
    key: str
    value: Any


class _Sent(_Step, tag="send"):
    key: str
    message: tuple[Offset | None, Any]


class _Poll(_Step, tag="poll"):
    messages: None = None


class _Polled(_Step, tag="poll"):
    messages: Messages


class _Rebalance(_Step, tag="rebalance"):
    keys: list[str]


class _Commit(_Step, tag="commit"):
    offsets: dict[str, Offset] | None = None


class _Committed(_Step, tag="commit"):
    offsets: dict[str, Offset]


class _Put(_Send, tag="put"):
    pass


class _Delete(_Step, tag="delete"):
    key: str
    existed: bool | None = None


class _Event(_Step):
    kind: Literal["put", "delete"]
    key: str
    value: Any
    revision: int
    previous: Any = None


class Filter(msgspec.Struct, forbid_unknown_fields=True):
    """What a watch asks for."""

    key: str | msgspec.UnsetType = msgspec.UNSET
    prefix: str | msgspec.UnsetType = msgspec.UNSET
    start: Annotated[int, msgspec.Meta(ge=1)] | None = msgspec.field(default=None, name="from")

    def __post_init__(self) -> None:
        if (self.key is msgspec.UNSET) == (self.prefix is msgspec.UNSET):
            raise ValueError("either a key or a prefix")


LOG_ASKED: Final = list[_Send | _Poll | _Commit]
LOG_ANSWERED: Final = list[_Sent | _Polled | _Committed | _Rebalance]
CHANGES: Final = list[_Put | _Delete]
RESPONSES: Final = list[int | list[_Event]]

_WRAPPERS: Final[dict[int, type[msgspec.Struct]]] = {}
"""msgspec analyzes a type anew for every value, except for the fields of a Struct. Each keeps its shape alive."""


def fits(shape: Any, value: Any) -> bool:
    """Whether a JSON value has the type `shape`, which is a constant."""
    wrapper = _WRAPPERS.get(id(shape))
    if wrapper is None:
        wrapper = _WRAPPERS[id(shape)] = msgspec.defstruct("Wrapper", [("value", shape)], array_like=True)
    try:
        msgspec.convert((value,), wrapper)
    except msgspec.ValidationError:
        return False
    return True
