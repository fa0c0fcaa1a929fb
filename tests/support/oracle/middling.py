"""Medium-sized histories without versions, too long for brute force.

    middling(seed)      50 to 300 operations of 3 to 10 sessions on 1 to 10 keys

Replicas either follow one log, or apply each other's writes in causal order. Some histories have indeterminate writes,
concurrent operations within a session, or wrong reads.
"""

from random import Random

import msgspec

from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op


def middling(seed):
    """See the module docstring."""
    random = Random(seed)
    sessions = random.randint(3, 10)
    keys = random.randint(1, 10)
    operations = random.randint(50, 300)
    if random.random() < 0.35:
        events = replicas(sessions, keys, operations, seed)
    else:
        events = _Log(random, sessions, keys).generate(operations)
    shown = [place for place, op in enumerate(events) if (op.f, op.type) == ("read", "ok")]
    writes = [op for op in events if (op.f, op.type) == ("write", "invoke")]
    for _ in range(random.choice((0, 0, 1, 1, 2, operations // 8)) if shown and writes else 0):
        place = random.choice(shown)
        events[place] = msgspec.structs.replace(events[place], value=wrong_value(random, events[place], writes))
    return History(Header(1, "register", initial=random.choice((None, None, 0))), events)


def wrong_value(random, read, writes):
    """Usually return a recently written value; otherwise null, or one that was never or not yet written."""
    of_key = [write for write in writes if write.key == read.key]
    near = [write.value for write in of_key if read.index - 120 < write.index < read.index]
    if near and random.random() < 0.97:
        return random.choice(near)
    return random.choice((None, None, 10**6, *[write.value for write in of_key[:2]]))


def replicas(sessions, keys, operations, seed=1):
    """Generate the events of replicas that apply each other's writes in causal order, without a total order."""
    random = Random(seed)
    events = []
    written = [[] for _ in range(sessions)]
    applied = [[0] * sessions for _ in range(sessions)]
    holds = [{} for _ in range(sessions)]
    for number in range(operations):
        session = random.randrange(sessions)
        for other in random.choices(range(sessions), k=3):
            if applied[session][other] < len(written[other]):
                key, value, needs = written[other][applied[session][other]]
                if all(needs[at] <= applied[session][at] for at in range(sessions) if at != other):
                    applied[session][other] += 1
                    holds[session][key] = value
        key = random.randrange(keys)
        write = random.random() < 0.4
        if write:
            written[session].append((key, number, list(applied[session])))
            applied[session][session] += 1
            holds[session][key] = number
        op = Op(2 * number, None, session, "invoke", "write" if write else "read", key, number if write else None)
        events += [op, msgspec.structs.replace(op, index=op.index + 1, type="ok", value=holds[session].get(key))]
    return events


class _Log:
    """A log of which each session has seen a prefix. Operations take effect between invocation and response."""

    def __init__(self, random, sessions, keys):
        self.random = random
        self.keys = keys
        self.timeout_rate, self.lag = random.choice((0, 0, 0.05, 0.3)), random.choice((2, 8, 30))
        self.lanes = random.choice((1, 1, 1, 2))
        self.log = []
        self.seen = [0] * sessions
        self.process = {(s, lane): s * self.lanes + lane for s in range(sessions) for lane in range(self.lanes)}
        self.fresh = len(self.process)

    def generate(self, operations):
        events = []
        running = {}
        begun = 0
        while begun < operations or running:
            client = self.random.choice(list(self.process))
            if client in running:
                op, done, value = running[client]
                if not done:
                    running[client] = (op, True, self.take_effect(client[0], op))
                    continue
                del running[client]
                events += self.end(client, op, value, len(events))
            elif begun < operations and len(running) < 8:
                f = self.random.choice(("write", "write", "read", "read", "read"))
                session = f"s{client[0]}"
                op = Op(len(events), len(events), self.process[client], "invoke", f, self.random.randrange(self.keys))
                op = msgspec.structs.replace(op, session=session if self.lanes > 1 else None)
                begun += 1
                running[client] = (msgspec.structs.replace(op, value=begun if f == "write" else None), False, None)
                events.append(running[client][0])
        return events

    def take_effect(self, session, op):
        if op.f == "write":
            if not self.timeout_rate or self.random.random() < 0.7:
                self.log.append((op.key, op.value))
                self.seen[session] = len(self.log)
            return op.value
        self.seen[session] = max(self.seen[session], len(self.log) - self.random.randrange(self.lag))
        return next((value for key, value in reversed(self.log[: self.seen[session]]) if key == op.key), None)

    def end(self, client, op, value, index):
        """Return the completion, if any. After an indeterminate write, a new process continues the session."""
        if op.f == "write" and self.random.random() < self.timeout_rate:
            self.process[client], self.fresh = self.fresh, self.fresh + 1
            return [msgspec.structs.replace(op, index=index, type="info")][: self.random.randrange(2)]
        return [msgspec.structs.replace(op, index=index, type="ok", value=value)]
