"""Isolation levels by brute force from their definitions, for histories of a few transactions.

    serializable, and with sessions or real time     some order in which each transaction reads what is there
    snapshot isolation, likewise                     some interleaving of starts and commits: a transaction reads what
                                                     was committed at its start, and nobody changed its keys since
    parallel snapshot isolation                      some order of the versions of each key without the cycles forbidden
    causal, read atomic, monotonic atomic view       some order of commits by the axioms of Biswas and Enea (2019)
    read committed                                   some order of commits in which each read is of an earlier commit
    read uncommitted                                 some order of the acknowledged commits that all reads fit, apart
                                                     from what was undone; see `keeps_uncommitted`

Every subset of the indeterminate transactions is tried. Shares no code with the checkers; works on the events.
"""

from __future__ import annotations

from functools import cache, partial
from itertools import combinations, permutations, product

ENDLESS = 1 << 40
ORDERS = {"": 0, "strong-session-": 1, "strong-": 2}


class Txn:
    """`finds` are its reads as (position of the step, key, value), `wrote` its writes by key.

    `broken` if it misses its own work, `doubled` if a list shows an element twice.
    """

    def __init__(self, number, start, end, kind, process, steps, lists):
        self.number = number
        self.start = start
        self.end = end
        self.kind = kind
        self.process = process
        self.finds = []
        self.wrote = {}
        self.broken = False
        self.doubled = False
        for place, (f, key, value) in enumerate(steps):
            own = self.wrote.get(key, ())
            if f != "r":
                self.wrote[key] = (*own, value)
            elif kind != "ok":
                continue
            elif key in lists:
                shown = tuple(value or ())
                self.doubled |= len(set(shown)) < len(shown)
                if shown[len(shown) - len(own) :] != own or len(shown) < len(own):
                    self.broken = True
                else:
                    self.finds.append((place, key, shown[: len(shown) - len(own)]))
            elif own:
                self.broken |= own[-1] != value
            else:
                self.finds.append((place, key, value))

    def after(self, key, held):
        return (*held, *self.wrote[key]) if isinstance(held, tuple) else self.wrote[key][-1]


def transactions(events, lists):
    rows = []
    running = {}
    for place, op in enumerate(events):
        if op.type == "invoke":
            running[op.process] = (place, op)
        else:
            start, asked = running.pop(op.process)
            steps = op.value if op.type == "ok" else asked.value
            rows.append((start, place if op.type == "ok" else ENDLESS, op.type, op.process, steps))
    rows += [(start, ENDLESS, "info", op.process, op.value) for start, op in running.values()]
    return [Txn(i, *row, lists) for i, row in enumerate(sorted(rows, key=lambda row: row[0])) if row[2] != "fail"]


def before(one, other, order):
    """Whether an order demands that one comes first."""
    if order == 2:
        return one.end < other.start
    return order == 1 and one.kind == "ok" and one.process == other.process and one.start < other.start


def holds(events, level, lists=frozenset()):
    """Whether a history keeps a level; keys in `lists` hold lists, all others registers that start as None."""
    if level.endswith("read-uncommitted"):
        return keeps_uncommitted(events, lists, ORDERS[level.removesuffix("read-uncommitted")])
    everything = transactions(events, lists)
    committed = [txn for txn in everything if txn.kind == "ok"]
    indeterminate = [txn for txn in everything if txn.kind == "info"]
    if any(txn.broken for txn in committed):
        return False
    judge = JUDGES[level]
    return any(
        judge(sorted([*committed, *chosen], key=lambda txn: txn.start), lists)
        for count in range(len(indeterminate) + 1)
        for chosen in combinations(indeterminate, count)
    )


def initial_value(key, lists):
    return () if key in lists else None


def serial(order):
    def judge(txns, lists):
        everyone = (1 << len(txns)) - 1
        earlier = [
            sum(1 << i for i, one in enumerate(txns) if one is not other and before(one, other, order))
            for other in txns
        ]

        @cache
        def possible(done, state):
            if done == everyone:
                return True
            for i, txn in enumerate(txns):
                if done >> i & 1 or earlier[i] & ~done:
                    continue
                held = dict(state)
                if all(held.get(key, initial_value(key, lists)) == value for _, key, value in txn.finds):
                    for key in txn.wrote:
                        held[key] = txn.after(key, held.get(key, initial_value(key, lists)))
                    if possible(done | 1 << i, tuple(sorted(held.items()))):
                        return True
            return False

        return possible(0, ())

    return judge


def snapshot(order):
    def judge(txns, lists):
        """State: who started, who committed, what is committed, and by key which started ones it has changed under."""
        everyone = (1 << len(txns)) - 1
        earlier = [
            sum(1 << i for i, one in enumerate(txns) if one is not other and before(one, other, order))
            for other in txns
        ]

        @cache
        def possible(started, done, state, doomed):
            if done == everyone:
                return True
            held = dict(state)
            for i, txn in enumerate(txns):
                if not started >> i & 1 and not earlier[i] & ~done:
                    reads = all(held.get(key, initial_value(key, lists)) == value for _, key, value in txn.finds)
                    if reads and possible(started | 1 << i, done, state, doomed):
                        return True
                elif started >> i & 1 and not done >> i & 1 and not doomed >> i & 1:
                    after = dict(held)
                    for key in txn.wrote:
                        after[key] = txn.after(key, held.get(key, initial_value(key, lists)))
                    conflicting = sum(
                        1 << j
                        for j, other in enumerate(txns)
                        if j != i and started >> j & 1 and not done >> j & 1 and set(other.wrote) & set(txn.wrote)
                    )
                    if not conflicting and possible(
                        started, done | 1 << i, tuple(sorted(after.items())), doomed | conflicting
                    ):
                        return True
            return False

        return possible(0, 0, (), 0)

    return judge


def read_sources(txns, lists, orders):
    """Yield each way to map the transactions to (step, key, writer or None, version number) of their reads."""
    states = {}
    for key, order in orders.items():
        held, states[key] = initial_value(key, lists), [initial_value(key, lists)]
        for txn in order:
            held = txn.after(key, held)
            states[key].append(held)
    choices = []
    for txn in txns:
        for place, key, value in txn.finds:
            versions = zip([None, *orders.get(key, ())], states.get(key, [initial_value(key, lists)]), strict=True)
            choices.append(
                [
                    (txn.number, (place, key, source, depth))
                    for depth, (source, held) in enumerate(versions)
                    if held == value and source is not txn
                ]
            )
    for chosen in product(*choices):
        yield {txn.number: [row for number, row in chosen if number == txn.number] for txn in txns}


def closure(pairs, txns):
    reachable = {txn.number: {b for a, b in pairs if a == txn.number} for txn in txns}
    for _ in txns:
        for number in reachable:
            reachable[number] = reachable[number].union(*(reachable[other] for other in reachable[number]))
    return reachable


def parallel(kept_order, txns, lists):
    keys = sorted({key for txn in txns for key in txn.wrote})
    session = {(a.number, b.number) for a in txns for b in txns if before(a, b, kept_order)}
    writers = product(*(permutations([txn for txn in txns if key in txn.wrote]) for key in keys))
    every_order = (dict(zip(keys, chosen, strict=True)) for chosen in writers)
    for orders, sources in ((each, sources) for each in every_order for sources in read_sources(txns, lists, each)):
        if any(len({d for _, k, _, d in rows if k == key}) > 1 for rows in sources.values() for key in keys):
            continue
        sees = set(session)
        misses = set()
        for order in orders.values():
            sees |= {(a.number, b.number) for a, b in combinations(order, 2)}
        for number, rows in sources.items():
            sees |= {(source.number, number) for _, _, source, _ in rows if source is not None}
            misses |= {
                (number, w.number) for _, key, _, d in rows for w in orders.get(key, ())[d:] if w.number != number
            }
        reachable = closure(sees, txns)
        if all(n not in reachable[n] for n in reachable) and not any(
            reader in reachable[writer] for reader, writer in misses
        ):
            return True
    return False


def weak(strength, kept_order):
    """Strength 0 is read committed, 1 monotonic atomic view, 2 read atomic, 3 causal."""

    def judge(txns, lists):
        session = {(a.number, b.number) for a in txns for b in txns if before(a, b, kept_order)}
        by_number = {txn.number: txn for txn in txns}
        for order in permutations(txns):
            place = {txn.number: i for i, txn in enumerate(order)}
            if any(place[a] > place[b] for a, b in session):
                continue
            # Lists show the order of commits; a register shows only who made its value.
            orders = {key: [t for t in order if key in t.wrote] for key in {k for t in txns for k in t.wrote}}
            for sources in read_sources(txns, lists, orders):
                if commits(txns, by_number, place, sources, session, strength):
                    return True
        return False

    return judge


def commits(txns, by_number, place, sources, session, strength):
    read = {(m.number, n) for n, rows in sources.items() for _, _, m, _ in rows if m is not None}
    if any(place[a] > place[b] for a, b in read):
        return False
    if strength == 0:
        return True
    reachable = closure(read | session, txns)
    for number, rows in sources.items():
        for at, key, source, _ in rows:
            if strength == 1:
                seen = {m.number for p, _, m, _ in rows if m is not None and p < at}
            elif strength == 2:
                seen = {a for a, b in read | session if b == number}
            else:
                seen = {a for a in reachable if number in reachable[a]}
            for other in seen - {number}:
                changed = key in by_number[other].wrote and (source is None or other != source.number)
                if changed and (source is None or place[other] > place[source.number]):
                    return False
    return True


JUDGES = {
    **{f"{prefix}read-committed": weak(0, order) for prefix, order in ORDERS.items()},
    "monotonic-atomic-view": weak(1, 0),
    "monotonic-read-committed": weak(1, 1),
    "read-atomic": weak(2, 0),
    "strong-session-read-atomic": weak(2, 1),
    "causal-cerone": weak(3, 0),
    "causal": weak(3, 1),
    "parallel-snapshot-isolation": partial(parallel, 0),
    "strong-session-parallel-snapshot-isolation": partial(parallel, 1),
    **{f"{prefix}snapshot-isolation": snapshot(order) for prefix, order in ORDERS.items()},
    "serializable": serial(0),
    "strong-session-serializable": serial(1),
    "strict-serializable": serial(2),
}


def keeps_uncommitted(events, lists, kept_order):
    """Whether a history keeps read uncommitted: what is read was written once, and an order of commits fits the rest.

    All but the acknowledged transactions are undone in the end. Without their elements, each list that was read is
    the beginning of the final one. Whoever reads a register and then writes it follows the writer of what it read.
    """
    txns = [txn for txn in transactions(events, lists) if txn.kind == "ok"]
    asked = [op.value for op in events if op.type == "invoke"]
    written = [change for steps in asked for change in {(key, value) for f, key, value in steps if f != "r"}]
    reads = [(txn, key, value) for txn in txns for _, key, value in txn.finds]
    shown = {(key, element) for _, key, held in reads for element in (held if key in lists else (held,))}
    if any(change not in written and (change[0] in lists or change[1] is not None) for change in shown):
        return False
    if any(txn.doubled for txn in txns):
        return False

    def fits(order, reader, key, held):
        if key in lists:
            final = [value for txn in order for value in txn.wrote.get(key, ())]
            lasting = [value for value in held if value in final]
            return lasting == final[: len(lasting)]
        if key not in reader.wrote or held is None or written.count((key, held)) > 1:
            return True
        return not any(held in txn.wrote.get(key, ()) for txn in order[order.index(reader) + 1 :])

    return any(
        not any(before(later, earlier, kept_order) for earlier, later in combinations(order, 2))
        and all(fits(order, *read) for read in reads)
        for order in permutations(txns)
    )
