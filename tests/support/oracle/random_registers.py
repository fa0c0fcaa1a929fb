"""Small random histories of transactions on registers, with a few repeated values that include null."""

import operator
from itertools import count
from random import Random

from splitbrain.history.op import Op

KEYS = "xyz"
PREDICATES = {">": operator.gt, "<": operator.lt, "=": operator.eq, ">=": operator.ge}


def initial_for(seed):
    """Return an initial state: mostly null, else 2 for all keys, or a value for each of some keys."""
    digits, variant = divmod(seed, 5)
    if variant == 0:
        return 2
    if variant > 1:
        return None
    initial = {}
    for key in KEYS:
        digits, value = divmod(digits, 4)
        if value:
            initial[key] = value
    return initial


def made(seed, most=5, ranges=False, initial=None):
    """Generate up to `most` transactions on a store that sometimes returns stale or wrong values.

    Args:
        ranges: Whether some reads are of a range, or by a predicate.
        initial: What every key holds at first, or a dict of what each one holds.
    """
    random = Random(seed)
    error_rate = random.choice((0, 0.05, 0.15, 0.4))
    keys = KEYS[: random.randint(1, 3)]
    values = [None, 1, 2, 3][: random.randint(2, 4)]
    left = random.randint(2, most)
    processes = list(range(random.randint(1, 3)))
    new_processes = count(10)
    states = [initial if isinstance(initial, dict) else dict.fromkeys(keys, initial)]
    running = {}
    events = []

    def record(process, event_type, steps):
        events.append(Op(index=len(events), process=process, type=event_type, f="txn", value=steps))

    while left or running:
        client = random.randrange(len(processes))
        process = processes[client]
        if process not in running and not left:
            processes = [other for other in processes if other in running]
            continue
        if process not in running:
            left -= 1
            steps = [_make_step(random, keys, values, ranges) for _ in range(random.randint(1, 3))]
            snapshot = random.choice(states[-3:]) if random.random() < 0.5 else states[-1]
            running[process] = (steps, snapshot)
            record(process, "invoke", steps)
            continue

        steps, snapshot = running.pop(process)
        if random.random() < 0.5:
            snapshot = states[-1]
        results = []
        own_writes = {}
        for f, target, value in steps:
            if f == "w":
                own_writes[target] = value
                results.append([f, target, value])
            else:
                result = _read(random, f, target, snapshot | own_writes, error_rate, keys, values)
                results.append([f, target, result])
        outcome = random.choices(("ok", "info", "fail"), (85, 10, 5))[0]
        if outcome == "ok" or (outcome == "info" and random.random() < 0.6):
            states.append(states[-1] | own_writes)
        record(process, outcome, results if outcome == "ok" else steps)
        if outcome == "info":
            processes[client] = next(new_processes)
    return events


def _make_step(random, keys, values, ranges):
    if random.random() < 0.45:
        return ["w", random.choice(keys), random.choice(values)]
    if ranges and random.random() < 0.4:
        if random.random() < 0.5:
            return ["rr", [random.choice(keys), random.choice(keys)], None]
        return ["rp", [random.choice(list(PREDICATES)), random.choice((1, 2))], None]
    return ["r", random.choice(keys), None]


def _read(random, f, target, state, error_rate, keys, values):
    """Return the result of a read of a key, of a range or by a predicate. It may have random values."""
    if f == "r":
        return random.choice(values) if random.random() < error_rate else state.get(target)
    state = dict(state)
    for key in keys:
        state[key] = random.choice(values) if random.random() < error_rate / 2 else state.get(key)
    rows = {key: value for key, value in state.items() if value is not None}
    if random.random() < error_rate / 10:
        return rows  # whether or not they match
    if f == "rr":
        first, last = target
        return {key: value for key, value in rows.items() if first <= key <= last}
    comparison, number = target
    return {key: value for key, value in rows.items() if PREDICATES[comparison](value, number)}
