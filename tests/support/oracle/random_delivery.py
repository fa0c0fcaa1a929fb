"""Small random histories of a log and of a store with watch streams. With `flaws=0` both systems are correct."""

from dataclasses import dataclass, field
from itertools import count
from random import Random

from msgspec.structs import replace

from splitbrain.history.op import Op


class System:
    """Three clients take turns. `session` yields their events, and None where another client may come between."""

    def __init__(self, seed, flaws):
        self.random = Random(seed)
        self.flaws = flaws
        self.values = count(1)
        self.outcomes = ["ok"] * 6 + ["fail", "info"]
        self.opening = []  # operations that come first, each with its own process
        self.logs = {"a": [], "b": []}
        self.changes = []
        self.state = {}
        self.revision = 1

    def misbehaves(self):
        return self.random.random() < self.flaws

    def outcome(self):
        """Sample how an operation completes, and whether it takes effect."""
        outcome = self.random.choice(self.outcomes)
        happens = outcome == "ok" or (outcome == "info" and self.random.random() < 0.6)
        if self.misbehaves():
            happens = not happens
        return outcome, happens

    def spoil(self, items):
        """If the system misbehaves, drop an item, reverse them, or repeat one."""
        if not items or not self.misbehaves():
            return items
        place = self.random.randrange(len(items))
        without_one = items[:place] + items[place + 1 :]
        return self.random.choice([without_one, items[::-1], [*items, items[place]]])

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
        op = Op(f=f, key=group, value=value)
        yield op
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
        op = Op(f="commit", value={"a": offset})
        yield op
        outcome, happens = self.outcome()
        if happens:
            self.offsets[reader.group, "a"] = offset
            self.processed -= {(reader.group, "a", later) for later in range(offset, 50)}
        yield replace(op, type=outcome)
        return outcome

    def transact(self, f, reader):
        """Make a send, a poll, or a transaction of two such micro-operations."""
        random = self.random
        kinds = random.choices(["send", "poll"], k=2) if f == "txn" else [f]
        steps = []
        for kind in kinds:
            steps.append(["send", random.choice("aaab"), next(self.values)] if kind == "send" else ["poll"])
        commit_share = 0.5 if reader.is_member else 0.2
        commits = f == "txn" and random.random() < commit_share
        op = Op(f=f, value=[*steps, ["commit"]] if commits else [*steps])
        yield op

        outcome, happens = self.outcome()
        positions = dict(reader.positions)
        answers = {}
        read = set()  # (group, key, offset)
        # A correct broker serves the polls first, so that a transaction never reads its own messages.
        phases = ("send", "wait", "poll") if self.misbehaves() else ("poll", "wait", "send")
        for phase in phases:
            if phase == "wait":
                yield from [None] * random.randrange(4)
                if f == "txn" and (reader.is_member or commits):
                    if read & self.processed and not self.misbehaves() and not self.misbehaves():
                        outcome = "fail"
                        happens = False
                    if happens:
                        self.processed |= read
            for place, (kind, *arguments) in enumerate(steps):
                if kind == phase == "send":
                    answers[place] = self.send(*arguments, happens)
                elif kind == phase == "poll":
                    answers[place] = self.poll(reader, positions)
                    _, batch = answers[place][-1]
                    read |= {(reader.group, key, offset) for key in batch for offset, _ in batch[key]}

        if outcome != "fail" or self.misbehaves():
            reader.positions = positions
            if reader.is_member and "poll" in kinds and random.random() < 0.7:  # a commit that is not recorded
                self.offsets |= {(reader.group, key): position for key, position in positions.items()}
        yield None
        answered = [step for place in sorted(answers) for step in answers[place]]
        if commits:
            answered.append(["commit", {key: offset + 1 for _, key, offset in sorted(read)}])
        has_answer = outcome == "ok" or random.random() < 0.5
        yield replace(op, type=outcome, value=answered if has_answer else op.value)
        return outcome

    def send(self, key, value, happens):
        """Append a value, and return the completed micro-operations. None in a log is an offset without a message."""
        log = self.logs[key]
        log += [None] * self.random.choice([0, 0, 1, 2])
        offset = self.random.randint(0, len(log)) if self.misbehaves() else len(log)
        is_stored = happens and not self.misbehaves()
        log[offset : offset + 1] = [value if is_stored else None]
        if self.misbehaves():
            log.append(value + self.random.randrange(2))
        told_offset = offset if self.random.random() < 0.9 else None
        return [["send", key, [told_offset, value]]]

    def read(self, key, first, stop):
        records = [[offset, value] for offset, value in enumerate(self.logs[key]) if value and first <= offset < stop]
        return self.spoil(records)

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
        if moved:
            return [["rebalance", moved], ["poll", batch]]
        return [["poll", batch]]

    def drain(self, keys):
        op = Op(f="drain", value=keys)
        yield op
        yield op.ok({key: self.read(key, 0, 1000) for key in keys})

    def ending(self):
        return self.drain(["a", "b"]) if self.random.random() < 0.7 else ()


class Store(System):
    """Values repeat, revisions are skipped, and some responses omit their revision or whether a key existed."""

    def __init__(self, seed, flaws, *, reads_old_revisions=False):
        super().__init__(seed, flaws)
        self.reads_old_revisions = reads_old_revisions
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
            if self.reads_old_revisions and self.random.random() < 0.5:
                yield from self.read_old_revision()

    def read_old_revision(self):
        revision = self.random.randint(1, self.revision + 2 * self.misbehaves())
        op = Op(f="read-at", key=self.random.choice(["a", "a", "b"]), value=revision)
        yield op
        as_of = self.random.randint(1, self.revision) if self.misbehaves() else revision
        state = {key: value for _, key, value, changed_at, _ in self.changes if changed_at <= as_of}
        yield op.ok(state.get(op.key))

    def write(self):
        """Make a put, a delete, or a transaction on two keys."""
        random = self.random
        is_txn = random.random() < 0.3
        keys = random.sample(["a", "ab", "b"], 2) if is_txn else [random.choice(["a", "a", "b"])]
        steps = [["put", key, random.randint(1, 4)] if random.random() < 0.55 else ["delete", key] for key in keys]
        if is_txn:
            op = Op(f="txn", value=steps)
        else:
            f, key, *value = steps[0]
            op = Op(f=f, key=key, value=value[0] if value else None)
        yield op

        outcome, happens = self.outcome()
        happens_after_timeout = outcome == "info" and random.random() < 0.5
        if happens_after_timeout:
            yield replace(op, type=outcome)
            yield from [None] * random.randrange(6)
        answers = self.apply(steps, happens)
        version = (0, self.revision) if random.random() < self.version_share else None
        result = random.choice([answers, steps]) if is_txn else answers[0][2]
        yield None
        if outcome == "ok":
            yield op.ok(result, version)
        elif not happens_after_timeout:
            yield replace(op, type=outcome)

    def apply(self, steps, happens):
        """Apply a write. Return its micro-operations, with whether the key existed added to each delete."""
        random = self.random
        if self.misbehaves():
            first_key = steps[0][1]
            self.state[first_key] = random.choice([None, 1])
        answers = []
        changes = []
        for step in steps:
            kind, key, *value = step
            exists = self.state.get(key) is not None
            if kind == "put":
                answers.append(step)
                changes.append((kind, key, value[0]))
            else:
                answers.append([kind, key, exists])
                if exists:
                    changes.append((kind, key, None))
        if self.misbehaves():
            self.revision = max(1, self.revision - random.randrange(2))
        elif changes:
            self.revision += random.choice([1, 1, 1, 2])
        if happens:
            for kind, key, value in changes:
                if not self.misbehaves():
                    self.changes.append([kind, key, value, self.revision, self.state.get(key)])
                self.state[key] = value
        return answers

    def ending(self):
        return self.watch() if self.random.random() < 0.7 else ()

    def watch(self):
        """Open a stream, and fetch its events a few times."""
        random = self.random
        everything = ({"prefix": ""}, ["a", "ab", "b"])
        request, keys = random.choice([everything, everything, ({"prefix": "a"}, ["a", "ab"]), ({"key": "a"}, ["a"])])
        if random.random() < 0.7:
            request["from"] = random.choice([1, 2, random.randint(1, self.revision + 2)])
        op = Op(f="watch", value=request)
        yield op
        position = request.get("from", self.revision + 1)
        yield op.ok(version=(0, self.revision))

        for _ in range(random.randint(1, 3)):
            op = Op(f="events")
            yield op
            last = min(self.revision, position + random.randrange(4))
            due = []
            for change in self.changes:
                _, key, _, revision, _ = change
                if position <= revision <= last and (key in keys or self.misbehaves()):
                    due.append(change)
            events = self.spoil([self.event(change) for change in due])
            responses = [[event] for event in events] if self.misbehaves() else [events]
            if random.random() < 0.3 and (last >= position - 1 or self.misbehaves()):
                bookmark = last + 1 if self.misbehaves() else last
                responses.append(bookmark)
            position = max(position, last + 1)
            yield op.ok(self.spoil(responses))

    def event(self, change):
        """Return the event of a change. It may lack the previous value, and one of its numbers may be wrong."""
        event = [*change]
        if self.misbehaves():
            first_number = 2 if event[0] == "put" else 3  # a deletion has no value
            event[self.random.randint(first_number, 4)] = self.random.randint(1, 6)
        return event[: self.random.choice([4, 5, 5])]
