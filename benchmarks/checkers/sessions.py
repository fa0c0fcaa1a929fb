"""Measure the session, staleness and streaming checkers.

    python benchmarks/checkers/sessions.py                     each checker on 100,000 operations
    python benchmarks/checkers/sessions.py 1000000             another length; no re-check above 100,000
    python benchmarks/checkers/sessions.py write FILE 1000000  only write a history of that length
    python benchmarks/checkers/sessions.py stream FILE         stream it, and print the time and peak memory
    python benchmarks/checkers/sessions.py values 100000       a grid of histories without versions
    python benchmarks/checkers/sessions.py apart 100000        replicas that apply writes in different orders

By default 50 sessions use 200 keys in one log. A read goes to a replica that lags by at most 20 entries and is never
behind the session. Values are unique, and a version is a position in the log. In the grid, writes take effect in a
different order than they complete. Times are processor seconds and exclude generating the history.
"""

from __future__ import annotations

import gc
import resource
import sys
import tempfile
import time
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import msgspec

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.recheck import verify
from splitbrain.checkers.sessions import Causal, CausalConvergent, Pram, ReadYourWrites, Sequential, Sessions
from splitbrain.checkers.staleness import Staleness
from splitbrain.checkers.streaming import StreamingRegister, StreamingSessions
from splitbrain.checkers.streaming.files import check_stream
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.reader import read_history

SESSIONS = 50
KEYS = 200
LAG = 20
WRITES = 0.4
SHAPES = ((5, 1), (50, 1), (50, 100))
"""The numbers of sessions and keys in the grids."""
HEADER = Header(splitbrain=1, model="session")
OWN = Sessions(("read-your-writes", "monotonic-reads"))
"""Two guarantees that are often checked together."""
RECHECK_LENGTH = 100_000
"""Longer histories are not re-checked, because that would take minutes."""


class Store:
    """A log with versions that tracks how far each session has read."""

    def __init__(self, seed: int, stale: float) -> None:
        self.random = Random(seed).random
        self.stale = stale
        self.place = 0
        self.newest: dict[str, tuple[int, int | None]] = {}
        self.replaced: deque[tuple[str, tuple[int, int | None]]] = deque(maxlen=LAG)
        self.known = [0] * SESSIONS

    def answer(self, begun: Op, index: int) -> Op:
        """Carry an operation out; a read sees the log as it was up to LAG entries ago."""
        key = begun.key
        session = int(begun.process)
        node = f"n{1 + session % 5}"
        when = index * 1000
        if begun.f == "write":
            self.place += 1
            self.replaced.append((key, self.newest.get(key, (0, None))))
            self.newest[key] = self.place, begun.value
            self.known[session] = self.place
            return Op(index, when, session, "ok", "write", key, begun.value, node, None, (1, self.place))
        least = 0 if self.random() < self.stale else self.known[session]
        seen = max(least, self.place - int(self.random() * LAG))
        version, value = self.newest.get(key, (0, None))
        for other, before in reversed(self.replaced):
            if version <= seen:
                break
            if other == key:
                version, value = before
        self.known[session] = max(self.known[session], seen)
        return Op(index, when, session, "ok", "read", key, value, node, None, (1, version))


def generate(operations: int, seed: int = 1, stale: float = 0.0) -> Iterator[Op]:
    """Yield a history with versions. `stale` is the share of reads that may be behind their session."""
    store = Store(seed, stale)
    random = store.random
    index = 0
    written = 0
    free = list(range(SESSIONS))
    running = list[Op]()
    for _ in range(operations):
        session = free.pop(int(random() * len(free)))
        key = f"k{int(random() * KEYS)}"
        if random() < WRITES:
            written += 1
            begun = Op(index, index * 1000, session, "invoke", "write", key, written)
        else:
            begun = Op(index, index * 1000, session, "invoke", "read", key)
        yield begun
        index += 1
        running.append(begun)
        while running and (len(running) > 8 or random() < 0.5):
            begun = running.pop(int(random() * len(running)))
            free.append(int(begun.process))
            yield store.answer(begun, index)
            index += 1
    for begun in running:
        yield store.answer(begun, index)
        index += 1


def write_file(path: Path, operations: int) -> None:
    """Write a history without keeping it in memory."""
    encode = msgspec.json.Encoder().encode
    with path.open("wb") as file:
        file.write(encode(HEADER) + b"\n")
        for op in generate(operations):
            file.write(encode(op) + b"\n")


def timed(work: Callable[[], Any]) -> tuple[Any, float]:
    """Call `work` and return its result and the processor seconds."""
    gc.collect()
    start = time.process_time()
    result = work()
    return result, time.process_time() - start


def named(checker: Any) -> str:
    """Return the checker's name, with the number of guarantees for `sessions`."""
    return f"{checker.info.name} ({len(checker.guarantees)})" if type(checker) is Sessions else str(checker.info.name)


def row(name: str, history: History, checker: Any) -> None:
    """Measure one checker and print its row."""
    verdict, check_s = timed(lambda: checker.check(history, Budget(600)))
    rate = len(history.operations) / check_s
    recheck = time_recheck(history, verdict, checker)
    print(f"{name:<58}{check_s:>8.2f}{rate:>12,.0f}{recheck:>10}  {verdict.answer}", flush=True)


def time_recheck(history: History, verdict: Any, checker: Any) -> str:
    """Re-check a verdict and return the seconds as a table cell, which is empty for a long history."""
    if len(history.operations) > RECHECK_LENGTH:
        return ""
    problems, seconds = timed(lambda: verify(history, verdict, checker))
    assert problems == [], problems
    return f"{seconds:.2f}"


def without_versions(events: Sequence[Op]) -> list[Op]:
    """Return the events without their versions."""
    return [msgspec.structs.replace(op, version=None) for op in events]


@dataclass
class Running:
    """An open operation. `place` (in the log) and `value` are set when it takes effect."""

    op: Op
    number: int
    done: bool = False
    place: int = 0
    value: int | None = None


class Log:
    """A log without versions. `stale` selects, by number, the reads that may be behind their session."""

    def __init__(self, sessions: int, keys: int, stale: Callable[[int], bool], seed: int = 1) -> None:
        self.random = Random(seed).random
        self.stale = stale
        self.length = 0
        self.written: list[list[tuple[int, int | None]]] = [[(0, None)] for _ in range(keys)]
        self.known = [0] * sessions

    def apply(self, one: Running) -> None:
        """Apply an operation. A read lags by up to LAG entries, and a stale read by up to 20 times as many."""
        of_key = self.written[int(one.op.key)]
        session = int(one.op.process)
        one.done = True
        if one.op.f == "write":
            self.length += 1
            one.place, one.value = self.length, one.op.value
            of_key.append((self.length, one.value))
        elif self.stale(one.number):
            far = max(0, self.length - int(self.random() * 20 * LAG))
            one.value = of_key[bisect_left(of_key, (far + 1,)) - 1][1]
        else:
            one.place = max(self.known[session], self.length - int(self.random() * LAG))
            self.known[session] = one.place
            one.value = of_key[bisect_left(of_key, (one.place + 1,)) - 1][1]

    def events(self, operations: int) -> Iterator[Op]:
        """Yield a history with up to eight concurrent operations."""
        random = self.random
        free = list(range(len(self.known)))
        running = list[Running]()
        index = number = written = 0
        while number < operations or running:
            if number < operations and free and len(running) < 8 and random() < 0.5:
                session = free.pop(int(random() * len(free)))
                key = int(random() * len(self.written))
                f = "read"
                value = None
                if random() < WRITES:
                    f = "write"
                    value = written + 1
                    written = written + 1
                running.append(Running(Op(index, index * 1000, session, "invoke", f, key, value), number))
                number += 1
                yield running[-1].op
                index += 1
            elif running:
                at = int(random() * len(running))
                if not running[at].done:
                    self.apply(running[at])
                    continue
                one = running.pop(at)
                session = int(one.op.process)
                self.known[session] = max(self.known[session], one.place)
                free.append(session)
                yield msgspec.structs.replace(one.op, index=index, time=index * 1000, type="ok", value=one.value)
                index += 1


def grid(operations: int) -> None:
    """Print each checker's operations per second without versions, and the time to re-check `causal`."""
    checkers: tuple[Any, ...] = (OWN, Sessions(), Pram(), CausalConvergent(), Causal())
    print(f"| {operations:,} operations, by values | " + " | ".join(map(named, checkers)) + " | re-check s |")
    print("|---|" + "---:|" * (len(checkers) + 1))
    for sessions, keys in SHAPES:
        for name, stale in stale_reads():
            history = History(HEADER, list(Log(sessions, keys, stale).events(operations)))
            print(f"| {sessions} sessions, {keys} keys, {name} | {cells(history, checkers)} |", flush=True)


def stale_reads() -> Iterator[tuple[str, Callable[[int], bool]]]:
    """Yield named rules that select the reads that may be behind their session."""
    random = Random(2).random
    yield "valid", lambda _: False
    yield "1 in 50 stale", lambda _: random() < 0.02


def cells(history: History, checkers: Sequence[Any]) -> str:
    """Format each checker's operations per second (a star means invalid), and the re-check of the last one."""
    operations = len(history.operations)
    rates = []
    for checker in checkers:
        verdict, check_s = timed(partial(checker.check, history, Budget(600)))
        rates.append(f"{operations / check_s:,.0f}{'*' if verdict.answer == 'invalid' else ''}")
    return " | ".join([*rates, time_recheck(history, verdict, checker)])


def apart(sessions: int, keys: int, operations: int) -> Iterator[Op]:
    """Yield a history of replicas that each apply the writes in a different causal order."""
    random = Random(1).random
    written: list[list[tuple[int, int, list[int]]]] = [[] for _ in range(sessions)]
    took = [[0] * sessions for _ in range(sessions)]
    holds: list[dict[int, int]] = [{} for _ in range(sessions)]
    for number in range(operations):
        mine = int(random() * sessions)
        for other in (int(random() * sessions) for _ in range(3)):
            if took[mine][other] < len(written[other]):
                key, value, needs = written[other][took[mine][other]]
                if all(needs[at] <= took[mine][at] for at in range(sessions) if at != other):
                    took[mine][other] += 1
                    holds[mine][key] = value
        key = int(random() * keys)
        f = "read"
        argument = None
        if random() < WRITES:
            f = "write"
            argument = number
            written[mine].append((key, number, list(took[mine])))
            took[mine][mine] += 1
            holds[mine][key] = number
        begun = Op(2 * number, 2000 * number, mine, "invoke", f, key, argument)
        yield begun
        yield msgspec.structs.replace(begun, index=begun.index + 1, type="ok", value=holds[mine].get(key))


def without_order(operations: int) -> None:
    """Print the speed of the causal checker when no single order of writes explains the history."""
    print(f"{operations:,} operations, no order of writes: causal, operations/s; re-check, seconds")
    for sessions, keys in SHAPES:
        history = History(HEADER, list(apart(sessions, keys, operations)))
        print(f"| {sessions} sessions, {keys} keys | {cells(history, [Causal()])} |", flush=True)


def table(operations: int) -> None:
    """Write a history to a temporary file and print the main table."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "history.jsonl"
        write_file(path, operations)
        _table(path, operations)


def _table(path: Path, operations: int) -> None:
    """Print the main table. The file must remain, because events are loaded from it on demand."""
    history, read_s = timed(lambda: read_history(path))
    assert len(history.operations) == operations
    print(f"{operations:,} operations: reading and pairing {read_s:.2f} s, {operations / read_s:,.0f}/s")
    print(f"{'checker':<58}{'s':>8}{'ops/s':>12}{'re-check':>10}")
    for checker in (ReadYourWrites(), OWN, Sessions(), Pram(), CausalConvergent()):
        row(f"{named(checker)}, by versions", history, checker)
    row("staleness, by versions", history, Staleness())
    few = operations // 10
    broken = History(HEADER, list(generate(operations, stale=0.001)))
    _ = broken.operations
    row("staleness, one read in 1,000 behind its session", broken, Staleness(k_max=2))
    broken = History(HEADER, list(generate(operations, stale=0.05)))
    _ = broken.operations
    for checker in (ReadYourWrites(), OWN, Sessions(), Pram()):
        row(f"{named(checker)}, one read in 20 behind"[:57], broken, checker)
    plain = History(HEADER, without_versions(list(generate(few))))
    _ = plain.operations
    for checker in (OWN, Sessions(), Causal()):
        row(f"{named(checker)}, by values, {few:,} operations"[:57], plain, checker)
    row(f"staleness, by values, {few:,} operations", plain, Staleness())
    row(
        f"sequential, {few // 10:,} operations",
        History(HEADER, without_versions(list(generate(few // 10)))),
        Sequential(),
    )
    for streaming in (StreamingSessions(HEADER), StreamingRegister(Header(1, "register"))):
        events = history.events if streaming.info.name == "sessions" else linearizable(operations)
        _, stream_s = timed(lambda streaming=streaming, events=events: [streaming.event(op) for op in events])  # type: ignore[misc]  # bound by defaults
        answers = {verdict.answer for verdict in streaming.verdicts()}
        name = f"streaming {streaming.info.name}, {streaming.held():,} entries in memory"
        print(f"{name:<58}{stream_s:>8.2f}{operations / stream_s:>12,.0f}{'':>10}  {', '.join(answers)}", flush=True)


def linearizable(operations: int) -> list[Op]:
    """Return a history in which every read sees the latest write."""
    state: dict[Any, Any] = {}
    events = []
    for op in generate(operations):
        if op.type == "ok" and op.f == "write":
            state[op.key] = op.value
        if op.type == "ok" and op.f == "read":
            op = msgspec.structs.replace(op, value=state.get(op.key))
        events.append(op)
    return events


def stream(path: Path) -> None:
    """Check a file as a stream and print the time, peak memory and verdicts."""
    result, seconds = timed(lambda: check_stream(path))
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    operations = result.counts.operations
    print(f"{operations:,} operations in {seconds:.1f} s CPU, {operations / seconds:,.0f}/s, peak {peak:,.0f} MiB")
    for verdict in result.verdicts:
        print(f"  {verdict.checker}: {verdict.answer}. {verdict.summary} {verdict.reason}")


def main(words: Sequence[str]) -> None:
    """Run the measurement that the command line selects."""
    if words[:1] == ["write"]:
        write_file(Path(words[1]), int(words[2]))
    elif words[:1] == ["stream"]:
        stream(Path(words[1]))
    elif words[:1] == ["apart"]:
        without_order(int(words[1]) if len(words) > 1 else 100_000)
    elif words[:1] == ["values"]:
        grid(int(words[1]) if len(words) > 1 else 100_000)
    else:
        table(int(words[0]) if words else RECHECK_LENGTH)


if __name__ == "__main__":
    main(sys.argv[1:])
