"""Small random histories of a log and of a store with watch streams. With `flaws=0` both systems are correct."""

from dataclasses import dataclass, field
from itertools import count
from random import Random

from msgspec.structs import replace

from splitbrain.harness.history.op import Op


class System:
    """Three clients take turns. `session` yields their events, and None where another client may come between."""

    def __init__(self, seed, flaws):
        self.random, self.flaws, self.values = Random(seed), flaws, count(1)
        self.outcomes = ["ok"] * 6 + ["fail", "info"]
        self.opening = []  # operations that come first, each of a process of its own
        self.logs = {"a": [], "b": []}
        self.changes = []
        self.state = {}
        self.revision = 1

    def misbehaves(self):
        return self.random.random() < self.flaws

    def outcome(self):
        """How an operation ends, and whether it takes effect."""
        outcome = self.random.choice(self.outcomes)
        return outcome, (outcome == "ok" or (outcome == "info" and self.random.random() < 0.6)) != self.misbehaves()

    def spoiled(self, items):
        if items and self.misbehaves():
            place = self.random.randrange(len(items))
            return self.random.choice([items[:place] + items[place + 1 :], items[::-1], [*items, items[place]]])
        return items

    def events(self):
        sessions = {client: self.session(client) for client in range(3)}
        processes = [0, 1, 2]
        events = [op for op in self.opening if op]
        events = [replace(op, index=index, process=100 + index // 2) for index, op in enumerate(events)]
        while sessions:
            client = self.random.choice([*sessions])
            op = next(sessions[client], False)
            if op is False:
                del sessions[client]
            elif op:
                events.append(replace(op, index=len(events), process=processes[client]))
                if op.type == "info":
                    processes[client] += 4
        for op in self.ending():
            events.append(replace(op, index=len(events), process=3))
        return events

    def ending(self):
        return ()


@dataclass
class Reader:
    positions: dict = field(default_factory=lambda: {"a": 0, "b": 0})
    keys: str = "ab"
    is_member: bool = False
    group: str | None = None


class Log(System):
    """In half of the histories most clients join a group, whose members commit by hand or unrecorded."""

    def __init__(self, seed, flaws):
        super().__init__(seed, flaws)
        self.has_groups = self.random.random() < 0.5
        self.offsets = {(group, key): 0 for group in (None, "g") for key in "ab"}
        self.processed = set()
        for _ in range(self.random.randrange(4)):
            self.opening += self.transact("send", Reader())

    def session(self, process):
        random = self.random
        reader = Reader()
        functions = ["send", "poll", "poll", "txn", "txn"] * 3 + ["assign", "commit", "subscribe", "drain"]
        plan = random.choices(functions, k=random.randint(1, 3))
        if self.has_groups and random.random() < 0.8:
            plan.insert(0, "subscribe")
        for f in plan:
            if reader.is_member and (not reader.positions or random.random() < 0.5):
                reader.positions = {key: self.offsets[reader.group, key] + self.misbehaves() for key in reader.keys}
            if f == "drain":
                outcome = yield from self.drain([random.choice("ab")])
            elif f in ("assign", "subscribe"):
                outcome = yield from self.take_logs(f, reader)
            elif f == "commit":
                outcome = yield from self.commit(reader)
            else:
                outcome = yield from self.transact(f, reader)
            if outcome == "info":
                return

    def take_logs(self, f, reader):
        random = self.random
        keys = random.choice(["a", "ab", "ab"])
        group = None
        if f == "assign":
            value = {key: random.choice([0, 0, 1, 2, None]) for key in keys}
        else:
            value = random.choice([[*keys]] * 5 + [dict.fromkeys(keys, 0)] * 5 + [dict.fromkeys(keys)])
            group = random.choice([None] * 5 + ["g"])
        yield (op := Op(f=f, key=group, value=value))
        if random.random() < 0.1:
            yield op.fail("refused")
            return
        reader.is_member = f == "subscribe"
        reader.group = group
        reader.keys = keys
        if reader.is_member:
            reader.positions = {}
        else:
            reader.positions = {key: reader.positions.get(key, 1) if at is None else at for key, at in value.items()}
        yield op.ok()

    def commit(self, reader):
        offset = self.random.choice([reader.positions.get("a", 0), self.random.randrange(4)])
        yield (op := Op(f="commit", value={"a": offset}))
        outcome, happens = self.outcome()
        if happens:
            self.offsets[reader.group, "a"] = offset
            self.processed -= {(reader.group, "a", later) for later in range(offset, 50)}
        yield replace(op, type=outcome)
        return outcome

    def transact(self, f, reader):
        random = self.random
        words = random.choices(["send", "poll"], k=2) if f == "txn" else [f]
        asked = [["send", random.choice("aaab"), next(self.values)] if word == "send" else ["poll"] for word in words]
        commits = f == "txn" and random.random() < (0.5 if reader.is_member else 0.2)
        yield (op := Op(f=f, value=asked + [["commit"]] * commits))
        outcome, happens = self.outcome()
        positions = dict(reader.positions)
        answers = {}
        read = set()
        for word in ("send", "wait", "poll") if self.misbehaves() else ("poll", "wait", "send"):
            if word == "wait":
                yield from [None] * random.randrange(4)
                if f == "txn" and (reader.is_member or commits):
                    if read & self.processed and not self.misbehaves() and not self.misbehaves():
                        outcome = "fail"
                        happens = False
                    self.processed |= read if happens else set()
            for place, step in enumerate(asked):
                if step[0] == word == "send":
                    answers[place] = self.send(*step[1:], happens)
                elif step[0] == word:
                    answers[place] = self.poll(reader, positions)
                    batch = answers[place][-1][1]
                    read |= {(reader.group, key, offset) for key in batch for offset, _ in batch[key]}
        if outcome != "fail" or self.misbehaves():
            reader.positions = positions
            if reader.is_member and "poll" in words and random.random() < 0.7:
                self.offsets |= {(reader.group, key): position for key, position in positions.items()}
        yield None
        answered = [step for place in sorted(answers) for step in answers[place]]
        if commits:
            answered.append(["commit", {key: offset + 1 for _, key, offset in sorted(read)}])
        yield replace(op, type=outcome, value=answered if outcome == "ok" or random.random() < 0.5 else op.value)
        return outcome

    def send(self, key, value, happens):
        log = self.logs[key]
        log += [None] * self.random.choice([0, 0, 1, 2])
        offset = self.random.randint(0, len(log)) if self.misbehaves() else len(log)
        log[offset : offset + 1] = [value if happens and not self.misbehaves() else None]
        if self.misbehaves():
            log.append(value + self.random.randrange(2))
        return [["send", key, [offset if self.random.random() < 0.9 else None, value]]]

    def read(self, key, first, last):
        return self.spoiled([[at, value] for at, value in enumerate(self.logs[key]) if value and first <= at < last])

    def poll(self, reader, positions):
        moved = [key for key in positions if self.random.random() < 0.05]
        batch = {}
        for key, position in positions.items():
            first = position
            if key in moved and reader.is_member:
                first = self.offsets[reader.group, key]
            elif key in moved or self.misbehaves():
                first = self.random.randrange(4)
            positions[key] = max(first, min(first + self.random.randint(1, 3), len(self.logs[key])))
            batch[key] = self.read(key, first, positions[key])
        return [["rebalance", moved]] * bool(moved) + [["poll", batch]]

    def drain(self, keys):
        yield (op := Op(f="drain", value=keys))
        yield op.ok({key: self.read(key, 0, 1000) for key in keys})

    def ending(self):
        return self.drain(["a", "b"]) if self.random.random() < 0.7 else ()


class Store(System):
    """Values repeat, revisions are skipped, and some answers lack their revision or whether a key existed."""

    def __init__(self, seed, flaws):
        super().__init__(seed, flaws)
        is_vague = self.random.random() < 0.4
        self.outcomes += ["info"] * (6 if is_vague else 1)
        self.version_share = 0.7 if is_vague else 0.95

    def session(self, process):
        for _ in range(self.random.randint(1, 2)):
            if process == 1 or (process == 2 and self.random.random() < 0.5):
                yield from self.watch()
            else:
                yield from self.write()
                yield from self.write()

    def write(self):
        random = self.random
        keys = random.sample(["a", "ab", "b"], 2) if random.random() < 0.3 else [random.choice(["a", "a", "b"])]
        steps = [["put", key, random.randint(1, 4)] if random.random() < 0.55 else ["delete", key] for key in keys]
        op = Op(f="txn", value=steps) if keys[1:] else Op(f=steps[0][0], key=keys[0], value=[*steps[0], None][2])
        yield op
        outcome, happens = self.outcome()
        is_late = outcome == "info" and random.random() < 0.5
        if is_late:
            yield replace(op, type=outcome)
            yield from [None] * random.randrange(6)
        if self.misbehaves():
            self.state[keys[0]] = random.choice([None, 1])
        answers = [step if step[2:] else [*step, self.state.get(step[1]) is not None] for step in steps]
        changes = [(kind, key, value if kind == "put" else None) for kind, key, value in answers if value]
        if self.misbehaves():
            self.revision = max(1, self.revision - random.randrange(2))
        elif changes:
            self.revision += random.choice([1, 1, 1, 2])
        for kind, key, value in changes if happens else ():
            if not self.misbehaves():
                self.changes.append([kind, key, value, self.revision, self.state.get(key)])
            self.state[key] = value
        version = (0, self.revision) if random.random() < self.version_share else None
        done = op.ok(random.choice([answers, steps]) if keys[1:] else answers[0][2], version)
        yield None
        if not is_late:
            yield done if outcome == "ok" else replace(op, type=outcome)

    def ending(self):
        return self.watch() if self.random.random() < 0.7 else ()

    def watch(self):
        random = self.random
        asked = random.choice([{"prefix": ""}, {"prefix": ""}, {"prefix": "a"}, {"key": "a"}])
        keys = ["a"] if "key" in asked else ["a", "ab"] if asked["prefix"] else ["a", "ab", "b"]
        if random.random() < 0.7:
            asked["from"] = random.choice([1, 2, random.randint(1, self.revision + 2)])
        yield (op := Op(f="watch", value=asked))
        position = asked.get("from", self.revision + 1)
        yield op.ok(version=(0, self.revision))
        for _ in range(random.randint(1, 3)):
            yield (op := Op(f="events"))
            last = min(self.revision, position + random.randrange(4))
            due = [one for one in self.changes if position <= one[3] <= last and (one[1] in keys or self.misbehaves())]
            events = self.spoiled([*map(self.event, due)])
            responses = [[event] for event in events] if self.misbehaves() else [events]
            if random.random() < 0.3 and (last >= position - 1 or self.misbehaves()):
                responses.append(last + self.misbehaves())
            position = max(position, last + 1)
            yield op.ok(self.spoiled(responses))

    def event(self, change):
        event = [*change]
        if self.misbehaves():
            event[self.random.randint(2 if event[0] == "put" else 3, 4)] = self.random.randint(1, 6)
        return event[: self.random.choice([4, 5, 5])]
