"""Histories that fit on one line of a table. An operation is a list of its two events, so `+` puts them in sequence."""

from msgspec.structs import replace

from splitbrain.history import Header, History
from splitbrain.history.op import Op


def call(f, argument=None, result=None, end="ok", process=0, key=None, **response):
    invocation = Op(process=process, f=f, key=key, value=argument)
    return [invocation, replace(invocation, type=end, value=argument if result is None else result, **response)]


def around(outer, inner):
    """One operation, of another process, lasts while the inner ones run."""
    invocation, completion = (replace(op, process=99) for op in outer)
    return [invocation, *inner, completion]


def build(events, **header):
    """The events are a tenth of a second apart."""
    return History(Header(**header), [replace(op, index=at, time=at * 10**8) for at, op in enumerate(events)])
