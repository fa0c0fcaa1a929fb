"""Histories of every model that has session guarantees, from a leader whose replicas lag, or from a chaotic store."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from dataclasses import dataclass
from itertools import count
from random import Random

from msgspec.structs import replace

from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.oracle.session_models import EMPTY, READS, apply, respond

WORKLOADS = {
    # model, writes, reads
    "register": ("register", ["write"], ["read"]),
    "kv": ("kv", ["put", "put", "delete"], ["get"]),
    "strings": ("kv", ["put", "append", "append", "append", "delete"], ["get"]),
    "list": ("list", ["append"], ["read"]),
    "grow-set": ("set", ["add"], ["read"]),
    "set": ("set", ["add", "add", "remove"], ["read", "contains"]),
    "counter": ("counter", ["add"], ["read"]),
    "increments": ("counter", ["increment"], ["read"]),
    "rw-register": ("rw-register", ["w"], ["r"]),
    "list-append": ("list-append", ["append"], ["r"]),
}


@dataclass
class LaggingStore:
    """One log. An operation takes effect between its two events, and a read sees a prefix of the log.

    Attributes:
        values: How many different values are written; 0 for unique ones.
        is_sticky: Whether a replica is at least as up to date as the session.
        chaos: The probability that a read sees any writes in any order instead, even failed ones.
        errors: The probability that an operation is indeterminate, and half of it that one fails.
        clients: How many operations can overlap. With more clients than sessions, those of one session can.
    """

    workload: str
    seed: int
    values: int = 0
    is_sticky: bool = True
    chaos: float = 0.0
    errors: float = 0.02
    keys: int = 2
    sessions: int = 4
    clients: int = 5
    lag: int = 8

    def record(self, operations: int, order: str = "") -> History:
        self._random = random = Random(self.seed)
        self._model = WORKLOADS[self.workload][0]
        self._unique = count(1)
        self._length = 0
        self._states = defaultdict(lambda: [(0, EMPTY.get(self._model))])  # by key: (position in the log, state)
        self._attempts = defaultdict(list)
        self._seen = defaultdict(int)
        processes = list(range(self.clients))
        running: dict[int, Op] = {}
        events = []
        while operations or running:
            client = random.randrange(self.clients)
            if client in running and running[client].type == "invoke":
                running[client] = self._execute(running[client])
            elif client in running:
                events.append(replace(running.pop(client), index=len(events)))
                processes[client] += self.clients if events[-1].type == "info" else 0
            elif operations and not (self.chaos and running and random.random() < 0.7):
                operations -= 1
                call = self._choose_call()
                running[client] = replace(
                    call, index=len(events), process=processes[client], session=f"s{client % self.sessions}"
                )
                events.append(running[client])
        return History(Header(splitbrain=1, model=self._model, order=order), events)

    def _choose_call(self) -> Op:
        f, key, value = self._choose_step()
        if self._model not in ("rw-register", "list-append"):
            return Op(f=f, key=key, value=value)
        more = [self._choose_step() for _ in range(self._random.choice((0, 0, 1, 2)))]
        return Op(f="txn", value=[[f, key, value], *more])

    def _choose_step(self) -> list:
        random = self._random
        _, writes, reads = WORKLOADS[self.workload]
        f = random.choice(writes if random.random() < 0.5 else reads)
        value = None
        if f in ("remove", "contains"):
            value = random.randint(1, self.values or self._length + 1)
        elif f not in (*READS, "delete"):
            value = random.randint(1, self.values) if self.values else next(self._unique)
            if self._model == "kv":
                value = "abab"[:value] if self.values and self.chaos else f"<{value}>"
        return [f, f"k{random.randrange(self.keys)}", value]

    def _execute(self, call: Op) -> Op:
        random = self._random
        steps = call.value if call.f == "txn" else [[call.f, call.key, call.value]]
        [outcome] = random.choices(("ok", "info", "fail"), (1 - 1.5 * self.errors, self.errors, self.errors / 2))
        position = max(self._length - random.randint(0, self.lag), self._seen[call.session] * self.is_sticky)
        results = []
        writes = []
        for f, key, value in steps:
            if f in READS:
                value = respond(self._read(key, position, writes), f, value)
            elif f == "increment":
                writes.append(("add", key, value))
                value = self._read(key, self._length, writes)
            else:
                writes.append((f, key, value))
            results.append([f, key, value])
        takes_effect = outcome == "ok" or (outcome == "info" and random.random() < 0.5)
        if writes and takes_effect:
            position = self._length = self._length + 1
        for f, key, value in writes:
            self._attempts[key].append((f, key, value))
            if takes_effect:
                self._states[key].append((position, apply(self._model, self._states[key][-1][1], f, value)))
        self._seen[call.session] = max(self._seen[call.session], position)
        if outcome != "ok":
            return replace(call, type=outcome)
        return replace(call, type="ok", value=results if call.f == "txn" else results[0][2])

    def _read(self, key: str, position: int, own_writes: list):
        random = self._random
        states = self._states[key]
        state = states[bisect_right(states, position, key=lambda entry: entry[0]) - 1][1]
        writes = [write for write in own_writes if write[1] == key]
        if random.random() < self.chaos:
            state = states[0][1]
            writes = [write for write in self._attempts[key] + writes if random.random() < 0.7]
            if random.random() < 0.05:
                f = WORKLOADS[self.workload][1][0].replace("increment", "add")
                writes.append((f, key, "a" if self._model == "kv" else 2))
            if random.random() < 0.3:
                random.shuffle(writes)
        for f, _, value in writes:
            state = apply(self._model, state, f, value)
        return state
