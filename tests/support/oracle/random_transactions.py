"""Small random histories of transactions on a store that sometimes violates its isolation level."""

from __future__ import annotations

from itertools import count
from random import Random

from splitbrain.history.op import Op

LISTS = frozenset("xyz")
MIXED = frozenset("x")
REGISTERS = frozenset()


class Store:
    """A faulty multi-version store. A *snapshot* says how many versions of each key exist.

    Attributes:
        mode: What a transaction reads: the latest versions ("serial"), those at its start ("snapshot"), or versions
            that change between micro-operations and may be one behind ("steps").
    """

    def __init__(self, random, lists):
        self.random = random
        self.lists = lists
        self.versions = {key: [() if key in lists else None] for key in "xyz"}
        self.mode = random.choice(("serial", "snapshot", "steps"))
        self.aborts_on_conflict = random.random() < 0.6
        self.error_rate = random.choice((0.0, 0.05, 0.2, 0.4))

    def take_snapshot(self):
        return {key: len(versions) for key, versions in self.versions.items()}

    def run(self, steps, start_snapshot):
        """Return the micro-operations with their results, or None if the transaction aborts."""
        latest = self.take_snapshot()
        snapshot = latest
        if self.mode == "snapshot":
            snapshot = start_snapshot
            has_conflict = any(latest[key] != snapshot[key] for f, key, _ in steps if f != "r")
            if has_conflict and self.aborts_on_conflict:
                return None

        results = []
        own_writes = {}
        for f, key, value in steps:
            if self.mode == "steps" and self.random.random() < 0.3:
                snapshot = {name: max(1, count - self.random.randrange(2)) for name, count in latest.items()}
            version = self.versions[key][snapshot[key] - 1]
            if self.random.random() < self.error_rate * 0.5:
                version = self.random.choice(self.versions[key])
            if f == "r":
                results.append([f, key, self.read(key, version, own_writes.get(key, ()))])
            else:
                own_writes[key] = (*own_writes.get(key, ()), value)
                results.append([f, key, value])

        for key, values in own_writes.items():
            if self.random.random() < self.error_rate * 0.1:
                continue  # the write is lost
            if key in self.lists:
                self.versions[key].append((*self.versions[key][-1], *values))
            else:
                self.versions[key].append(values[-1])
        return results

    def read(self, key, version, own_writes):
        """Return a version with the reader's own writes. Rarely, drop an element or make a value up."""
        chance = self.random.random()
        if key not in self.lists:
            if chance < self.error_rate * 0.04:
                return self.random.randrange(9)
            return own_writes[-1] if own_writes else version
        elements = [*version, *own_writes]
        if chance < self.error_rate * 0.04 and elements:
            elements.pop(self.random.randrange(len(elements)))
        elif chance < self.error_rate * 0.07:
            elements.insert(self.random.randrange(len(elements) + 1), self.random.randrange(9))
        return elements or self.random.choice((None, []))


def made(seed):
    """Return the events of a few transactions, and the keys that hold lists."""
    random = Random(seed)
    lists = random.choice((LISTS, REGISTERS, MIXED))
    store = Store(random, lists)
    keys = random.choice(("x", "xy", "xy", "xyz", "y"))
    timeout_rate = random.choice((0.0, 0.0, 0.2))
    idle = list(range(random.randint(1, 4)))
    left = random.randint(2, 6)
    values = count(1)
    new_processes = count(11)
    events = []
    running = {}

    def record(process, event_type, steps):
        events.append(Op(index=len(events), process=process, type=event_type, f="txn", value=steps))

    def invoke(process):
        steps = []
        for _ in range(random.randint(1, 3)):
            key = random.choice(keys)
            if random.random() < 0.5:
                steps.append(["r", key, None])
            else:
                f = "append" if key in lists else "w"
                steps.append([f, key, next(values)])
        record(process, "invoke", steps)
        # It takes effect either now, or at its completion.
        results = None
        if store.mode != "snapshot" and random.random() < 0.5:
            results = store.run(steps, store.take_snapshot())
        running[process] = (steps, store.take_snapshot(), results)
        idle.remove(process)

    def complete(process):
        steps, snapshot, results = running.pop(process)
        if random.random() < timeout_rate:
            if random.random() < 0.5 and not results:
                store.run(steps, snapshot)
            record(process, "info", steps)
            idle.append(next(new_processes))
            return
        idle.append(process)
        if random.random() < 0.05:
            if random.random() < 0.2:  # it is reported as failed, but takes effect
                store.run(steps, snapshot)
            record(process, "fail", steps)
            return
        results = results or store.run(steps, snapshot)
        if results:
            record(process, "ok", results)
        else:
            record(process, "fail", steps)

    while left or running:
        process = random.choice([*idle, *running] if left else [*running])
        if process in running:
            complete(process)
        else:
            left -= 1
            invoke(process)
    return events, lists
