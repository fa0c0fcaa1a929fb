"""The values of the models `kafka` and `watch`, as types against which msgspec checks them.

>>> fits(LOG_REQUEST, [["send", "a", 1], ["poll"]]), fits(LOG_REQUEST, [["send", "a"]])
(True, False)
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

import msgspec

Offset = Annotated[int, msgspec.Meta(ge=0)]
Messages = dict[str, list[tuple[Offset, Any]]]


class _TaggedList(msgspec.Struct, array_like=True, forbid_unknown_fields=True, gc=False):
    """A JSON list whose first element is the tag of its class, as in ["send", "a", 1]."""


class _SendRequest(_TaggedList, tag="send"):
    key: str
    value: Any


class _SendResponse(_TaggedList, tag="send"):
    key: str
    message: tuple[Offset | None, Any]


class _PollRequest(_TaggedList, tag="poll"):
    messages: None = None


class _PollResponse(_TaggedList, tag="poll"):
    messages: Messages


class _Rebalance(_TaggedList, tag="rebalance"):
    keys: list[str]


class _CommitRequest(_TaggedList, tag="commit"):
    offsets: dict[str, Offset] | None = None


class _CommitResponse(_TaggedList, tag="commit"):
    offsets: dict[str, Offset]


class _Put(_SendRequest, tag="put"):
    pass


class _Delete(_TaggedList, tag="delete"):
    key: str
    existed: bool | None = None


class _WatchedChange(_TaggedList):
    """One change in a watch stream. The class has no tag, so its list begins with `kind`."""

    kind: Literal["put", "delete"]
    key: str
    value: Any
    revision: int
    previous: Any = None


class WatchFilter(msgspec.Struct, forbid_unknown_fields=True):
    """The request of a watch."""

    key: str | msgspec.UnsetType = msgspec.UNSET
    prefix: str | msgspec.UnsetType = msgspec.UNSET
    start: Annotated[int, msgspec.Meta(ge=1)] | None = msgspec.field(default=None, name="from")

    def __post_init__(self) -> None:
        if (self.key is msgspec.UNSET) == (self.prefix is msgspec.UNSET):
            raise ValueError("either a key or a prefix")


LOG_REQUEST: Final = list[_SendRequest | _PollRequest | _CommitRequest]
LOG_RESPONSE: Final = list[_SendResponse | _PollResponse | _CommitResponse | _Rebalance]
CHANGES: Final = list[_Put | _Delete]
RESPONSES: Final = list[int | list[_WatchedChange]]

_WRAPPERS: Final[dict[int, type[msgspec.Struct]]] = {}
"""A Struct with one field for each shape, by the shape's `id()`.

msgspec analyzes a type anew for every value, unless it is the field of a Struct. The Struct also keeps its shape
alive, so the id is never reused.
"""


def fits(shape: Any, value: Any) -> bool:
    """Whether a JSON value has the type `shape`, which is a constant."""
    wrapper = _WRAPPERS.get(id(shape))
    if wrapper is None:
        wrapper = msgspec.defstruct("Wrapper", [("value", shape)], array_like=True)
        _WRAPPERS[id(shape)] = wrapper
    try:
        msgspec.convert((value,), wrapper)
    except msgspec.ValidationError:
        return False
    return True
