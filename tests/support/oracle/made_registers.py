"""Small random histories of transactions on registers, with a few repeated values that include null."""

import operator
from random import Random

from splitbrain.harness.history.op import Op

KEYS = "xyz"
PREDICATES = {">": operator.gt, "<": operator.lt, "=": operator.eq, ">=": operator.ge}


def initial_for(seed):
    """An initial state: mostly null, else 2 for all keys, or a value for each of some keys."""
    if seed % 5 == 1:
        return {key: value for place, key in enumerate(KEYS) if (value := seed // 5 // 4**place % 4)}
    return 2 if seed % 5 == 0 else None


def made(seed, most=5, ranges=False, initial=None):
    """Generate up to `most` transactions on a store that sometimes returns stale or wrong values.

    Args:
        ranges: whether some reads are of a range, or by a predicate.
        initial: what every key holds at first, or a dict of what each one holds.
    """
    random = Random(seed)
    error_rate = random.choice((0, 0.05, 0.15, 0.4))
    keys = KEYS[: random.randint(1, 3)]
    values = [None, 1, 2, 3][: random.randint(2, 4)]
    states = [initial if isinstance(initial, dict) else dict.fromkeys(keys, initial)]
    running = {}
    events = []
    left = random.randint(2, most)
    names = list(range(random.randint(1, 3)))
    fresh = 10
    while left or running:
        place = random.randrange(len(names))
        process = names[place]
        if process not in running:
            if not left:
                names = [name for name in names if name in running]
                continue
            left -= 1
            steps = [_step(random, keys, values, ranges) for _ in range(random.randint(1, 3))]
            view = random.choice(states[-3:]) if random.random() < 0.5 else states[-1]
            running[process] = steps, view
            events.append(Op(index=len(events), process=process, type="invoke", f="txn", value=steps))
            continue
        steps, view = running.pop(process)
        view = states[-1] if random.random() < 0.5 else view
        results = []
        own = {}
        for f, key, value in steps:
            held = view | own
            if f == "w":
                own[key] = value
            results.append(
                [f, key, value if f == "w" else _read_result(random, (f, key), held, error_rate, (keys, values))]
            )
        kind = random.choices(("ok", "info", "fail"), (85, 10, 5))[0]
        if kind == "ok" or (kind == "info" and random.random() < 0.6):
            states.append(states[-1] | own)
        events.append(
            Op(index=len(events), process=process, type=kind, f="txn", value=results if kind == "ok" else steps)
        )
        if kind == "info":
            names[place], fresh = fresh, fresh + 1
    return events


def _step(random, keys, values, ranges):
    if random.random() < 0.45:
        return ["w", random.choice(keys), random.choice(values)]
    if ranges and random.random() < 0.4:
        if random.random() < 0.5:
            return ["rr", [random.choice(keys), random.choice(keys)], None]
        return ["rp", [random.choice(list(PREDICATES)), random.choice((1, 2))], None]
    return ["r", random.choice(keys), None]


def _read_result(random, read, held, error_rate, domain):
    """What a read returns."""
    f, key = read
    keys, values = domain
    if f == "r":
        return random.choice(values) if random.random() < error_rate else held.get(key)
    held = held | {name: random.choice(values) if random.random() < error_rate / 2 else held.get(name) for name in keys}
    held = {name: value for name, value in held.items() if value is not None}
    if random.random() < error_rate / 10:
        return held  # whether they were asked for or not
    if f == "rr":
        return {name: value for name, value in held.items() if key[0] <= name <= key[1]}
    return {name: value for name, value in held.items() if PREDICATES[key[0]](value, key[1])}
