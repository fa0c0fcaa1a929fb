"""Isolation levels by their definitions, for histories of a few transactions on registers whose values repeat.

Everything is tried out: which indeterminate transactions took part, every order, and for the weak levels every writer
of every read. Works on the events, and shares no code with the checkers.

    serializable         an order in which each transaction reads what is there
    repeatable read      the same, but a key that a scan did not return may be missing from any earlier commit
    snapshot isolation   an interleaving of starts and commits; no two that write a common key overlap
    weak levels          an order of commits and a writer for each read: of all that the reader could see, none that
                         wrote the key comes after that writer (Biswas and Enea, OOPSLA 2019)
    read committed       an order of commits in which each read is of the initial state or of an earlier commit
    read uncommitted     every value that was read is the initial one, or some transaction tried to write it; and
                         whoever reads what one transaction alone wrote, and then writes that key, commits after it
"""

from itertools import combinations, permutations, product

ENDLESS = 1 << 40
ORDERS = {"": 0, "strong-session-": 1, "strong-": 2}
UNCOMMITTED = {f"{prefix}read-uncommitted": order for prefix, order in ORDERS.items()}
WEAK = {
    **{f"{prefix}read-committed": (0, order) for prefix, order in ORDERS.items()},
    "monotonic-atomic-view": (1, 0),
    "monotonic-read-committed": (1, 1),
    "read-atomic": (2, 0),
    "strong-session-read-atomic": (2, 1),
    "causal-cerone": (3, 0),
    "causal": (3, 1),
    "parallel-snapshot-isolation": (4, 0),
    "strong-session-parallel-snapshot-isolation": (4, 1),
}
STRONG = {
    **{f"{prefix}snapshot-isolation": (5, order) for prefix, order in ORDERS.items()},
    "serializable": (6, 0),
    "strong-session-serializable": (6, 1),
    "strict-serializable": (6, 2),
    **{f"{prefix}repeatable-read": (6, order) for prefix, order in ORDERS.items()},
}
LEVELS = (*UNCOMMITTED, *WEAK, *STRONG)


class Txn:
    """`finds` are its reads as (step, key, predicate), `left` its last writes; `broken` if it misses its own.

    `absences` are the (step, key) that a scan did not return; `stray` says that one returned what it did not ask for.
    """

    def __init__(self, start, end, kind, process, steps, keys):
        self.start = start
        self.end = end
        self.kind = kind
        self.process = process
        self.finds = []
        self.left = {}
        self.broken = False
        self.steps = steps
        self.absences = set()
        self.stray = False
        for step, (f, key, value) in enumerate(steps):
            if f == "w":
                self.left[key] = value
                continue
            if f != "r" and kind == "ok":
                self.absences |= {(step, name) for name in keys - value.keys()}
                self.stray |= not all(query_of(f, key)(*row) for row in value.items())
            for name, test in tests_of(f, key, value, keys) if kind == "ok" else ():
                if name in self.left:
                    self.broken |= not test(self.left[name])
                else:
                    self.finds.append((step, name, test))


def tests_of(f, key, value, keys):
    """Return (key, predicate on its value) for each key that a read constrains."""
    if f == "r":
        return [(key, lambda held: held == value)]
    passes = query_of(f, key)

    def test_of(name):
        if name in value:
            return lambda held: held == value[name]
        return lambda held: not passes(name, held)

    return [(name, test_of(name)) for name in sorted({*keys, *value})]


def query_of(f, condition):
    """The test of a row by a range, [first, last], or by a predicate, [comparison, number]."""
    if f == "rr":
        return lambda name, held: held is not None and condition[0] <= name <= condition[1]
    compare = {"<": lambda a, b: a < b, ">": lambda a, b: a > b, "=": lambda a, b: a == b, ">=": lambda a, b: a >= b}
    return lambda name, held: held is not None and compare[condition[0]](held, condition[1])


def transactions(events, initial):
    """Return the transactions that did not fail, in order of invocation."""
    rows = []
    running = {}
    for place, op in enumerate(events):
        if op.type == "invoke":
            running[op.process] = place, op.value
        else:
            start, asked = running.pop(op.process)
            end = place if op.type == "ok" else ENDLESS
            rows.append((start, end, op.type, op.process, op.value if op.type == "ok" else asked))
    rows += [(start, ENDLESS, "info", process, asked) for process, (start, asked) in running.items()]
    keys = {key for *_, steps in rows for f, key, _ in steps if f in "rw"}
    keys |= {key for *_, steps in rows for f, _, shown in steps if f in ("rr", "rp") for key in shown or ()}
    keys.update(initial if isinstance(initial, dict) else ())
    return [Txn(*row, keys) for row in sorted(rows, key=lambda row: row[0]) if row[2] != "fail"]


def holds(events, level, initial=None):
    """Whether a history keeps a level."""
    txns = transactions(events, initial)
    if any(txn.stray for txn in txns):
        return False
    if not isinstance(initial, dict):
        initial = {key: initial for txn in txns for _, key, _ in txn.finds}
    if level.endswith("repeatable-read"):
        if not holds(events, level.replace("repeatable-read", "read-committed"), initial):
            return False
        allow_phantoms(txns, initial)
    if level in UNCOMMITTED:
        return keeps_uncommitted(events, txns, initial, UNCOMMITTED[level])
    if any(txn.broken for txn in txns):
        return False
    indeterminate = [txn for txn in txns if txn.kind == "info"]
    judge = weak(*WEAK[level]) if level in WEAK else strong(*STRONG[level])
    return any(
        judge([txn for txn in txns if txn.kind == "ok" or txn in chosen], initial)
        for count in range(len(indeterminate) + 1)
        for chosen in combinations(indeterminate, count)
    )


def keeps_uncommitted(events, txns, initial, order):
    """Whether every read was written, and the acknowledged transactions have an order that their overwrites follow."""
    attempts = [op.value for op in events if op.type == "invoke"]
    txns = [txn for txn in txns if txn.kind == "ok"]

    def wrote(steps, key, test):
        return any(test(value) for f, name, value in steps if (f, name) == ("w", key))

    pairs = pairs_of(txns, order)
    for number, txn in enumerate(txns):
        for _, key, test in txn.finds:
            if test(initial.get(key)):
                continue
            writers = sum(wrote(steps, key, test) for steps in attempts)
            if writers == 0:
                return False
            if writers == 1 and key in txn.left:
                pairs |= {(w, number) for w, other in enumerate(txns) if w != number and wrote(other.steps, key, test)}
    return any(all(place[a] < place[b] for a, b in pairs) for place in permutations(range(len(txns))))


def allow_phantoms(txns, initial):
    """Forget that a scan did not return a key, if that fits its initial value or what another transaction left."""
    for txn in txns:
        for step, key, test in list(txn.finds):
            left = [other.left[key] for other in txns if other is not txn and key in other.left]
            if (step, key) in txn.absences and any(map(test, [initial.get(key), *left])):
                txn.finds.remove((step, key, test))


def pairs_of(txns, order):
    """(a, b) where a must come before b."""
    return {
        (a, b)
        for a, one in enumerate(txns)
        for b, other in enumerate(txns)
        if (order == 2 and one.end < other.start)
        or (order == 1 and one.kind == "ok" and one.process == other.process and one.start < other.start)
    }


def strong(strength, order):
    def judge(txns, initial):
        pairs = pairs_of(txns, order)
        seen = set()
        earlier = [{a for a, b in pairs if b == number} for number in range(len(txns))]

        def possible(started, done, held):
            if len(done) == len(txns):
                return True
            situation = started, done, tuple(sorted(held.items(), key=repr))
            if situation in seen:
                return False
            seen.add(situation)
            for number, txn in enumerate(txns):
                if number in started - done:
                    if possible(started, done | {number}, held | txn.left):
                        return True
                elif number not in started and earlier[number] <= done:
                    overlaps = any(txns[other].left.keys() & txn.left.keys() for other in started - done)
                    if overlaps or not all(test(held.get(key, initial.get(key))) for _, key, test in txn.finds):
                        continue
                    if strength == 6:
                        if possible(started | {number}, done | {number}, held | txn.left):
                            return True
                    elif possible(started | {number}, done, held):
                        return True
            return False

        return possible(frozenset(), frozenset(), {})

    return judge


def weak(strength, kept_order):
    def judge(txns, initial):
        sessions = pairs_of(txns, kept_order)
        reads = [(txn, step, key, test) for txn, each in enumerate(txns) for step, key, test in each.finds]
        writers = [
            [w for w, other in enumerate(txns) if w != txn and key in other.left and test(other.left[key])]
            + ([-1] if test(initial.get(key)) else [])
            for txn, _, key, test in reads
        ]
        orders = [{txn: at for at, txn in enumerate(order)} for order in permutations(range(len(txns)))]
        orders = [place | {-1: -1} for place in orders if all(place[a] < place[b] for a, b in sessions)]
        return any(
            fits(txns, strength, place, list(zip(reads, chosen, strict=True)), sessions)
            for chosen in product(*writers)
            for place in orders
        )

    return judge


def fits(txns, strength, place, reads, sessions):
    """Whether no transaction reads a version older than one that is visible to it."""
    sources = {(writer, read[0]) for read, writer in reads if writer >= 0}
    if any(place[a] >= place[b] for a, b in sources):
        return False
    if strength == 0:
        return True
    sees = sources | sessions
    if strength == 4:
        both = combinations(sorted(range(len(txns)), key=place.__getitem__), 2)
        sees |= {(a, b) for a, b in both if txns[a].left.keys() & txns[b].left.keys()}
    while strength > 2 and (more := {(a, d) for a, b in sees for c, d in sees if b == c} - sees):
        sees |= more
    for (txn, step, key, _), writer in reads:
        seen = {a for a, b in sees if b == txn}
        if strength == 1:
            seen = {w for (other, at, _, _), w in reads if other == txn and at < step and w >= 0}
        if any(key in txns[other].left and place[other] > place[writer] for other in seen - {writer}):
            return False
    return True
