"""Sequential specifications of objects, and random histories of them: the oracle for the models.

`do(state, f, argument)` gives the state after a call and its result, or None where the call has to wait. It shares no
code with `checkers.models`. A history is a concurrent run of an object that sometimes responds wrongly.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any, NamedTuple

import msgspec

from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random

Transition = tuple[Any, Any] | None
"""The state after a call and its result, or None if the call cannot happen in this state."""
INFINITY = 1 << 60
FIRST_FRESH_VALUE = 10
WITH_INITIAL_DICT = ("multi-register",)


@dataclass(frozen=True)
class Object:
    """A specification: `ask` samples a call, `do` applies it, and `lies` samples an arbitrary result."""

    initial: Any
    ask: Callable[[Random, int], tuple[str, Any]]
    do: Callable[[Any, str, Any], Transition]
    lies: Callable[[Random, str, Any], Any]
    reads: tuple[str, ...] = ()
    accept: Callable[[Any, str, Any, Any, bool], Transition] | None = None
    """Replaces `do` in the oracle if a call has several correct results."""

    def header(self, name: str) -> Header:
        """Return the header of a history. It omits an empty initial state."""
        initial = None
        if isinstance(self.initial, int | str):
            initial = self.initial
        elif name in WITH_INITIAL_DICT:
            initial = dict(self.initial)
        return Header(splitbrain=1, model=name, initial=initial)

    def after(self, state: Any, f: str, argument: Any, result: Any, known: bool) -> Transition:
        """Like `do`, but return None if the recorded result differs."""
        if self.accept is not None:
            return self.accept(state, f, argument, result, known)
        transition = self.do(state, f, argument)
        if transition is None or not known:
            return transition
        _, expected = transition
        if expected is None and f in ("acquire", "release"):  # a mutex has no results to compare
            return transition
        return transition if result == expected else None


# ── registers ────────────────────────────────────────────────────────────────────────────────────────────────────────


def ask_register(random: Random, fresh: int) -> tuple[str, Any]:
    f = random.choice(("read", "read", "write", "cas"))
    written = random.randrange(3)
    expected = random.randrange(3)
    new = random.choice((0, 1, fresh))
    arguments = {"read": None, "write": written, "cas": [expected, new]}
    return f, arguments[f]


def do_register(state: Any, f: str, argument: Any) -> Transition:
    if f == "read":
        return state, state
    if f == "write":
        return argument, argument
    expected, new = argument
    if state != expected:
        return None
    return new, argument


def ask_txn(random: Random, _: int) -> tuple[str, Any]:
    parts = []
    for name in random.sample(["x", "y"], random.randint(1, 2)):
        f = random.choice(("read", "write"))
        value = random.randrange(3) if f == "write" else None
        parts.append([f, name, value])
    return "txn", parts


def do_txn(state: Any, _: str, argument: Any) -> Transition:
    held = dict(state)
    results = []
    for f, name, value in argument:
        if f == "write":
            held[name] = value
        results.append([f, name, held.get(name)])
    return tuple(sorted(held.items())), results


def lie_txn(random: Random, _: str, argument: Any) -> Any:
    results = []
    for f, name, value in argument:
        result = random.randrange(3) if f == "read" else value
        results.append([f, name, result])
    return results


def ask_kv(random: Random, fresh: int) -> tuple[str, Any]:
    f = random.choice(("put", "append", "get", "get", "put", "append", "get", "delete"))
    if f in ("get", "delete"):
        return f, None
    return f, random.choice("ab")


def do_kv(state: Any, f: str, argument: Any) -> Transition:
    if f == "get":
        return state, state
    if f == "delete":
        return "", None
    after = argument if f == "put" else state + argument
    return after, argument


# ── locks ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def ask_mutex(random: Random, _: int) -> tuple[str, Any]:
    return random.choice(("acquire", "release")), None


def do_mutex(is_held: Any, f: str, _: Any) -> Transition:
    if f == "acquire" and not is_held:
        return True, None
    if f == "release" and is_held:
        return False, None
    return None


def ask_fenced(random: Random, fresh: int) -> tuple[str, Any]:
    f = random.choice(("acquire", "release"))
    token = random.randrange(4) if f == "release" else None
    return f, token


def do_fenced(state: Any, f: str, argument: Any) -> Transition:
    """State: (the holder's token or None, greatest token given)."""
    holder, greatest = state
    if f == "acquire" and holder is None:
        token = greatest + 1
        return (token, token), token
    if f == "release" and holder == argument:
        return (None, greatest), argument
    return None


def accept_fenced(state: Any, f: str, argument: Any, result: Any, known: bool) -> Transition:
    """Accept any greater token. The token of an indeterminate acquire cannot be released."""
    holder, greatest = state
    if f == "release":
        return do_fenced(state, f, argument)
    if holder is not None:
        return None
    if not known:
        return ("?", greatest), None
    if result <= greatest:
        return None
    return (result, result), result


# ── collections and counters ─────────────────────────────────────────────────────────────────────────────────────────


def ask_element(random: Random, _: int) -> tuple[str, Any]:
    return random.choice(("add", "remove", "contains", "contains")), random.randrange(2)


def do_element(state: Any, f: str, argument: Any) -> Transition:
    if f == "contains":
        return state, argument in state
    after = state | {argument} if f == "add" else state - {argument}
    return after, after != state


def ask_queue(put: str, take: str) -> Callable[[Random, int], tuple[str, Any]]:
    def ask(random: Random, fresh: int) -> tuple[str, Any]:
        f = random.choice((put, take))
        if f == take:
            return f, None
        if random.random() < 0.8:
            return f, fresh
        return f, random.randrange(2)

    return ask


def do_queue(*, takes_newest: bool) -> Callable[[Any, str, Any], Transition]:
    def do(state: Any, f: str, argument: Any) -> Transition:
        if f in ("enqueue", "push"):
            return (*state, argument), argument
        if not state:
            return state, None
        if takes_newest:
            return state[:-1], state[-1]
        return state[1:], state[0]

    return do


def lie_queue(random: Random, f: str, argument: Any) -> Any:
    return argument if argument is not None else random.choice((None, 0, 1, 10, 11, 12))


def ask_grow_only(put: str) -> Callable[[Random, int], tuple[str, Any]]:
    def ask(random: Random, fresh: int) -> tuple[str, Any]:
        if random.random() < 0.5:
            return "read", None
        element = fresh if random.random() < 0.9 else FIRST_FRESH_VALUE
        return put, element

    return ask


def do_grow_only(state: Any, f: str, argument: Any) -> Transition:
    if f == "read":
        return state, list(state)
    if f == "add":
        return tuple(sorted({*state, argument})), argument
    return (*state, argument), argument


def lie_grow_only(random: Random, f: str, argument: Any) -> Any:
    return argument if f != "read" else sorted(random.sample((10, 11, 12), random.randrange(3)))


def ask_counter(random: Random, _: int) -> tuple[str, Any]:
    f = random.choice(("increment", "add", "read", "read"))
    if f == "read":
        return f, None
    return f, random.choice((1, 1, 2, -1))


def do_counter(state: Any, f: str, argument: Any) -> Transition:
    if f == "read":
        return state, state
    total = state + argument
    result = total if f == "increment" else argument
    return total, result


def lie_number(random: Random, f: str, argument: Any) -> Any:
    return argument if f in ("add", "write", "put", "append") else random.randrange(3)


def lie_register(random: Random, f: str, argument: Any) -> Any:
    return argument if f != "read" else random.randrange(3)


def lie_kv(random: Random, f: str, argument: Any) -> Any:
    return argument if f != "get" else random.choice(("", "a", "ab", "b", "aa"))


def lie_lock(random: Random, f: str, argument: Any) -> Any:
    return random.randrange(4) if f == "acquire" else argument


def lie_element(random: Random, f: str, argument: Any) -> Any:
    return random.random() < 0.5


OBJECTS: dict[str, Object] = {
    "register": Object(initial=0, ask=ask_register, do=do_register, lies=lie_register, reads=("read",)),
    "cas-register": Object(initial=0, ask=ask_register, do=do_register, lies=lie_register, reads=("read",)),
    "multi-register": Object(initial=(("x", 0), ("y", 0)), ask=ask_txn, do=do_txn, lies=lie_txn),
    "kv": Object(initial="", ask=ask_kv, do=do_kv, lies=lie_kv, reads=("get",)),
    "mutex": Object(initial=False, ask=ask_mutex, do=do_mutex, lies=lie_lock),
    "fenced-lock": Object(initial=(None, -1), ask=ask_fenced, do=do_fenced, lies=lie_lock, accept=accept_fenced),
    "set": Object(initial=frozenset(), ask=ask_element, do=do_element, lies=lie_element, reads=("contains",)),
    "grow-set": Object(initial=(), ask=ask_grow_only("add"), do=do_grow_only, lies=lie_grow_only, reads=("read",)),
    "log": Object(initial=(), ask=ask_grow_only("append"), do=do_grow_only, lies=lie_grow_only, reads=("read",)),
    "queue": Object(initial=(), ask=ask_queue("enqueue", "dequeue"), do=do_queue(takes_newest=False), lies=lie_queue),
    "stack": Object(initial=(), ask=ask_queue("push", "pop"), do=do_queue(takes_newest=True), lies=lie_queue),
    "counter": Object(initial=0, ask=ask_counter, do=do_counter, lies=lie_number, reads=("read",)),
}


def random_history(random: Random, spec: Object, most: int = 9) -> list[Op]:
    """Generate 2 to `most` calls by 1 to 5 processes, with wrong responses, timeouts and failures, without indices.

    Longer histories have as many wrong responses and timeouts as those of 9 calls.
    """
    rarer = min(1.0, 9 / most)
    lie_rate = random.choice((0.0, 0.05, 0.2, 0.4)) * rarer
    timeout_rate = random.choice((0.0, 0.2)) * rarer
    calls = random.randint(2, most)
    idle = list(range(random.randint(1, 5)))
    next_process = len(idle)
    fresh = FIRST_FRESH_VALUE
    state = spec.initial
    events: list[Op] = []
    pending: list[Op] = []  # invoked, and yet to take effect
    answers: list[Op] = []  # completions that are yet to be recorded
    late: list[Op] = []  # timed out, and yet to take effect

    def pop_any(items: list[Any]) -> Any:
        return items.pop(random.randrange(len(items)))

    def take_effect(op: Op) -> Op:
        """Apply the call to the object, and return the correct response."""
        nonlocal state
        transition = spec.do(state, op.f, op.value)
        if transition is None:
            return op.fail("not-now")
        state, result = transition
        return op.ok(result)

    def answer(op: Op) -> Op:
        if random.random() < timeout_rate:
            if random.random() < 0.6:
                late.append(op)
            return op.info("timeout")
        if random.random() < lie_rate:
            return op.ok(spec.lies(random, op.f, op.value))
        return take_effect(op)

    while calls or pending or answers:
        turn = random.randrange(3)  # 0: invoke, 1: take effect, 2: complete
        if late and random.random() < 0.2:
            take_effect(late.pop())
        if turn == 0 and idle and calls:
            calls -= 1
            f, argument = spec.ask(random, fresh)
            fresh += 1
            invocation = Op(process=pop_any(idle), f=f, value=argument)
            events.append(invocation)
            pending.append(invocation)
        elif turn == 1 and pending:
            answers.append(answer(pop_any(pending)))
        elif turn == 2 and answers:
            completion = pop_any(answers)
            events.append(completion)
            if completion.type == "info":
                idle.append(next_process)
                next_process += 1
            else:
                idle.append(int(completion.process))
    if random.random() < 0.1:
        events.pop()  # the last call never completes
    return events


def crowded_history(random: Random, spec: Object, least: int, most: int) -> list[Op]:
    """Generate nearly all-concurrent calls with few distinct values, up to five indeterminate, without indices.

    Each call takes effect at a random time. In some histories, no response comes until all have taken effect.
    """
    calls = random.randint(least, most)
    lie_rate = random.choice((0.0, 0.0, 0.05, 0.15))
    answers_come_last = random.random() < 0.6
    spread = random.choice((0.0, 0.2, 0.5, 1.0))
    values = random.randint(1, 5)
    indeterminate = random.randint(0, 5)
    asked = []
    for number in range(calls):
        if random.random() < 0.7:
            value = FIRST_FRESH_VALUE + random.randrange(values)
        else:
            value = 100 + number  # no other call has it
        asked.append(spec.ask(random, value))
    begins = [random.random() * spread for _ in asked]
    effect_times = [begin + random.random() * (1 - begin) for begin in begins]
    moments: list[tuple[float, int, Op]] = []  # (time, rank among equal times, event)
    state = spec.initial
    for number in sorted(range(calls), key=effect_times.__getitem__):
        f, argument = asked[number]
        op = Op(process=number, f=f, value=argument)
        transition = spec.do(state, f, argument)
        if number < indeterminate:
            answer = op.info("timeout")
            happened = random.random() < 0.5
        elif random.random() < lie_rate:
            answer = op.ok(spec.lies(random, f, argument))
            happened = False
        else:
            answer = op.fail("not-now") if transition is None else op.ok(transition[1])
            happened = True
        if happened and transition is not None:
            state = transition[0]
        if answers_come_last:
            end = 1 + random.random()
        else:
            end = effect_times[number] + random.random() * (1 - effect_times[number])
        moments += [(begins[number], 2 * number, op), (end, 2 * number + 1, answer)]
    return [op for _, _, op in sorted(moments, key=lambda moment: moment[:2])]


class _TimedCall(NamedTuple):
    """`start` and `end` are positions among the events. An indeterminate call ends at INFINITY."""

    start: int
    end: int
    f: str
    argument: Any
    result: Any = None


def is_linearizable(events: Sequence[Op], spec: Object) -> bool:
    """Whether some order of the calls agrees with real time and with what the object does (Wing and Gong)."""
    calls = _list_relevant_calls(events, spec)
    required = sum(1 << number for number, call in enumerate(calls) if call.end != INFINITY)

    @cache
    def can_finish(placed: int, state: Any) -> bool:
        if placed & required == required:
            return True
        return any(can_finish(*successor) for successor in _place_next_call(calls, spec, placed, state))

    return can_finish(0, spec.initial)


def _place_next_call(calls: Sequence[_TimedCall], spec: Object, placed: int, state: Any) -> Iterator[tuple[int, Any]]:
    """Yield `placed` and the state after each call that can come next. Bit n of `placed` stands for `calls[n]`."""
    remaining = {number: call for number, call in enumerate(calls) if not placed & (1 << number)}
    earliest_end = min((call.end for call in remaining.values()), default=INFINITY)
    for number, call in remaining.items():
        if call.start > earliest_end:
            continue
        transition = spec.after(state, call.f, call.argument, call.result, known=call.end != INFINITY)
        if transition is not None:
            state_after, _ = transition
            yield placed | (1 << number), state_after


def _list_relevant_calls(events: Sequence[Op], spec: Object) -> list[_TimedCall]:
    """Return the calls that constrain the order: all but those that failed, and indeterminate reads."""
    calls = []
    running: dict[Any, tuple[int, Op]] = {}
    for place, op in enumerate(events):
        if op.type == "invoke":
            running[op.process] = (place, op)
            continue
        start, invocation = running.pop(op.process)
        if op.type == "ok":
            calls.append(_TimedCall(start=start, end=place, f=op.f, argument=invocation.value, result=op.value))
        elif op.type == "info" and op.f not in spec.reads:
            calls.append(_TimedCall(start=start, end=INFINITY, f=op.f, argument=invocation.value))
    for start, invocation in running.values():
        if invocation.f not in spec.reads:
            calls.append(_TimedCall(start=start, end=INFINITY, f=invocation.f, argument=invocation.value))
    return calls


def states_before(events: Sequence[Op], spec: Object, moment: int) -> set[Any]:
    """Return the states that are possible just before the event `moment`.

    Operations that are pending at that event are optional, but must match the results that they returned later.
    """
    calls = [call for call in _list_relevant_calls(events, spec) if call.start < moment]
    required = sum(1 << number for number, call in enumerate(calls) if call.end < moment)
    visited = {(0, spec.initial)}
    stack = [(0, spec.initial)]
    while stack:
        placed, state = stack.pop()
        for successor in _place_next_call(calls, spec, placed, state):
            if successor not in visited:
                visited.add(successor)
                stack.append(successor)
    return {state for placed, state in visited if placed & required == required}


def as_keys(random: Random, parts: Sequence[Sequence[Op]]) -> list[Op]:
    """Interleave histories into one, with a key for each."""
    waiting = [(key, list(reversed(part))) for key, part in enumerate(parts) if part]
    events: list[Op] = []
    while waiting:
        place = random.randrange(min(3, len(waiting)))
        key, left = waiting[place]
        op = left.pop()
        events.append(msgspec.structs.replace(op, index=len(events), key=key, process=key * 100 + int(op.process)))
        if not left:
            waiting.pop(place)
    return events
