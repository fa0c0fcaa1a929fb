"""Chooses the objects whose orders the HTML report shows, and packs these orders into its columns.

`checkers.linearizability.partial_orders` computes them. Checkers decide whether a history is linearizable, not this
module: an order with an impossible response is shown only where they agree.

Limitations: at most CALLS_MAX operations are ordered, those on objects with anomalies first, and none of a history with
more than ROWS_MAX. An object with too many configurations is left out. The search for partial linearizations tries
TRIED_MAX configurations for all objects together.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, Final

from splitbrain.base.errors import SplitbrainError
from splitbrain.checkers.linearizability.objects import build_objects
from splitbrain.checkers.linearizability.partial_orders import Linearizer, ObjectOrder, PartialOrder, PlacedCall
from splitbrain.checkers.linearizability.steps import TooManyStatesError
from splitbrain.checkers.models import is_built_in, is_model, model
from splitbrain.history import History
from splitbrain.history.operations import Interner
from splitbrain.reports.html.packing import Blobs
from splitbrain.reports.text import sanitize

CALLS_MAX: Final = 50_000
ROWS_MAX: Final = 200_000
TRIED_MAX: Final = 200_000
TEXT_MAX: Final = 60


def find_linearizations(
    history: History, violating_keys: Collection[Any], *, is_inconclusive: bool = False
) -> list[ObjectOrder]:
    """Find a linearization for as many objects as the limits allow.

    Args:
        violating_keys: The keys that the checkers found invalid.
        is_inconclusive: Whether a checker was inconclusive. If so, skip a plugin's model, which may never return.
    """
    name = history.header.model
    if not is_model(name) or history.header.order == "session" or len(history.operations) > ROWS_MAX:
        return []
    if is_inconclusive and not is_built_in(name):
        return []
    try:
        declared = model(name).choose_form(history.header, history.operations.functions())
        targets = build_objects(history, declared) if declared.is_sequential else []
    except SplitbrainError:
        return []
    violating_tokens = {Interner.token(key) for key in violating_keys}
    targets.sort(key=lambda target: Interner.token(target.key) not in violating_tokens)  # violating keys first
    calls_left = CALLS_MAX
    tries = TRIED_MAX
    orders = []
    for target in targets:
        calls_left -= len(target)
        if calls_left < 0:
            break
        linearizer = Linearizer(target, visits_left=tries, shorten=_shorten)
        try:
            order = linearizer.order()
        except TooManyStatesError:
            continue
        tries = linearizer.visits_left
        is_violated = Interner.token(target.key) in violating_tokens
        has_impossible_response = any(step.possible for step in order.placed)
        if order.placed and (is_violated or not has_impossible_response):
            orders.append(order)
    return orders


def _shorten(text: str) -> str:
    """Make the description of a state safe to show. Of a long one, keep the end, which has the newest elements."""
    if len(text) > TEXT_MAX:
        text = f"…{text[-TEXT_MAX:]}"
    return sanitize(text, 2 * TEXT_MAX)


def pack_linearizations(blobs: Blobs, orders: Sequence[ObjectOrder]) -> None:
    """Pack all linearizations into shared columns. Positions become offsets into their concatenation."""
    placed: list[PlacedCall] = []
    object_numbers: list[int] = []
    partials: list[tuple[int, PartialOrder]] = []  # each with the position in `placed` at which its object begins
    for number, order in enumerate(orders):
        partials += [(len(placed), partial) for partial in order.partials]
        placed += order.placed
        object_numbers += [number] * len(order.placed)

    states = Interner()
    blobs.add("order.object", object_numbers, by_difference=True)
    blobs.add("order.index", [call.invoke for call in placed], by_difference=True)
    blobs.add("order.state", [states.code(call.state) for call in placed], by_difference=True)
    blobs.add("order.possible", [states.code(call.possible or None) for call in placed])

    blobs.add("partial.first", [begin + partial.first for begin, partial in partials], by_difference=True)
    blobs.add("partial.fork", [begin + partial.fork for begin, partial in partials], by_difference=True)
    blobs.add("partial.next", [begin + partial.next for begin, partial in partials], by_difference=True)
    blobs.add("partial.size", [len(partial.rest) for _, partial in partials])
    blobs.add("partial.behind", [partial.starts_at_impossible(placed, begin) for begin, partial in partials])
    rest = [call for _, partial in partials for call in partial.rest]
    blobs.add("partial.index", [call.invoke for call in rest], by_difference=True)
    blobs.add("partial.state", [states.code(call.state) for call in rest], by_difference=True)
    blobs.add_texts("states", ["", *map(str, states.values[1:])])  # code 0 is None
