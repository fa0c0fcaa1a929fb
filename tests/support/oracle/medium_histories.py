"""Random register histories without versions that are too long for brute force.

Replicas either follow one log, or apply each other's writes in causal order. Some histories have indeterminate writes,
concurrent operations within a session, or wrong reads.
"""

from dataclasses import dataclass
from itertools import count, product
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.history import Header, History
from splitbrain.history.op import Op

RECENT_EVENTS = 120
NEVER_WRITTEN = 10**6
MAX_RUNNING = 8


def medium_history(seed):
    """Return a history of 50 to 300 operations by 3 to 10 sessions on 1 to 10 keys."""
    random = Random(seed)
    sessions = random.randint(3, 10)
    keys = random.randint(1, 10)
    operations = random.randint(50, 300)
    if random.random() < 0.35:
        events = _generate_causal_events(sessions, keys, operations, seed)
    else:
        events = _SharedLog(random, sessions, keys).generate(operations)

    read_indices = [index for index, op in enumerate(events) if op.f == "read" and op.type == "ok"]
    writes = [op for op in events if op.f == "write" and op.type == "invoke"]
    if read_indices and writes:
        wrong_reads = random.choice((0, 0, 1, 1, 2, operations // 8))
        for _ in range(wrong_reads):
            index = random.choice(read_indices)
            read = events[index]
            events[index] = replace(read, value=_draw_wrong_value(random, read, writes))
    initial = random.choice((None, None, 0))
    return History(Header(splitbrain=1, model="register", initial=initial), events)


def _draw_wrong_value(random, read, writes):
    """Usually return a recently written value; otherwise null, a garbage value, or one of the first two."""
    writes_of_key = [write for write in writes if write.key == read.key]
    recent_values = [write.value for write in writes_of_key if 0 < read.index - write.index < RECENT_EVENTS]
    if recent_values and random.random() < 0.97:
        return random.choice(recent_values)
    first_values = [write.value for write in writes_of_key[:2]]
    return random.choice((None, None, NEVER_WRITTEN, *first_values))


class _CausalWrite(NamedTuple):
    key: int
    value: int
    dependencies: list[int]
    """The writer's vector clock: how many writes of each session it had applied."""


def _generate_causal_events(sessions, keys, operations, seed):
    """Give each session a replica that applies the others' writes in causal order, without a total order."""
    random = Random(seed)
    events = []
    writes = [[] for _ in range(sessions)]
    clocks = [[0] * sessions for _ in range(sessions)]  # clocks[a][b]: how many writes of b replica a has applied
    stores = [{} for _ in range(sessions)]

    def apply_next_write(session, writer):
        """Apply the writer's next write, if there is one and its dependencies are applied."""
        clock = clocks[session]
        if clock[writer] == len(writes[writer]):
            return
        write = writes[writer][clock[writer]]
        if all(write.dependencies[other] <= clock[other] for other in range(sessions) if other != writer):
            clock[writer] += 1
            stores[session][write.key] = write.value

    for number in range(operations):
        session = random.randrange(sessions)
        for writer in random.choices(range(sessions), k=3):
            apply_next_write(session, writer)
        key = random.randrange(keys)
        if random.random() < 0.4:
            writes[session].append(_CausalWrite(key=key, value=number, dependencies=list(clocks[session])))
            apply_next_write(session, writer=session)
            invocation = Op(index=len(events), process=session, f="write", key=key, value=number)
        else:
            invocation = Op(index=len(events), process=session, f="read", key=key, value=None)
        completion = replace(invocation, index=invocation.index + 1, type="ok", value=stores[session].get(key))
        events += [invocation, completion]
    return events


class _SessionThread(NamedTuple):
    """A session with two threads has concurrent operations."""

    session: int
    number: int


@dataclass
class _RunningOperation:
    invocation: Op
    has_taken_effect: bool = False
    result: int | None = None


class _SharedLog:
    """A log of which each session has seen a prefix. Operations take effect between invocation and response."""

    def __init__(self, random, sessions, keys):
        self.random = random
        self.keys = keys
        self.timeout_rate = random.choice((0, 0, 0.05, 0.3))
        self.lag = random.choice((2, 8, 30))
        self.threads_per_session = random.choice((1, 1, 1, 2))
        self.log = []  # of (key, value)
        self.prefix_lengths = [0] * sessions
        self.process_numbers = count()
        self.process_by_thread = {}
        for session, number in product(range(sessions), range(self.threads_per_session)):
            self.process_by_thread[_SessionThread(session, number)] = next(self.process_numbers)
        self.events = []

    def generate(self, operations):
        """Advance a random thread by one step at a time: it invokes, takes effect, or completes."""
        running = {}
        invoked = 0
        while invoked < operations or running:
            thread = self.random.choice(list(self.process_by_thread))
            operation = running.get(thread)
            if operation is None:
                if invoked < operations and len(running) < MAX_RUNNING:
                    invoked += 1
                    running[thread] = _RunningOperation(self._invoke(thread, new_value=invoked))
            elif not operation.has_taken_effect:
                operation.result = self._take_effect(thread.session, operation.invocation)
                operation.has_taken_effect = True
            else:
                self._complete(thread, running.pop(thread))
        return self.events

    def _invoke(self, thread, new_value):
        f = self.random.choice(("write", "write", "read", "read", "read"))
        invocation = Op(
            index=len(self.events),
            time=len(self.events),
            process=self.process_by_thread[thread],
            f=f,
            key=self.random.randrange(self.keys),
            value=new_value if f == "write" else None,
            session=f"s{thread.session}" if self.threads_per_session > 1 else None,
        )
        self.events.append(invocation)
        return invocation

    def _take_effect(self, session, op):
        """Return the operation's result. In a history with timeouts, some writes never reach the log."""
        if op.f == "write":
            if not self.timeout_rate or self.random.random() < 0.7:
                self.log.append((op.key, op.value))
                self.prefix_lengths[session] = len(self.log)
            return op.value
        lagging_length = len(self.log) - self.random.randrange(self.lag)
        self.prefix_lengths[session] = max(self.prefix_lengths[session], lagging_length)
        latest_values = dict(self.log[: self.prefix_lengths[session]])
        return latest_values.get(op.key)

    def _complete(self, thread, operation):
        invocation = operation.invocation
        if invocation.f == "write" and self.random.random() < self.timeout_rate:
            # A new process continues the session. Half of the indeterminate writes get no completion at all.
            self.process_by_thread[thread] = next(self.process_numbers)
            if self.random.randrange(2):
                self.events.append(replace(invocation, index=len(self.events), type="info"))
        else:
            self.events.append(replace(invocation, index=len(self.events), type="ok", value=operation.result))
