"""Measure the session and staleness checkers.

    python benchmarks/checkers/sessions.py                     each checker on 100,000 operations
    python benchmarks/checkers/sessions.py 1000000             another length; no verification above 100,000
    python benchmarks/checkers/sessions.py values 100000       a grid of histories without versions
    python benchmarks/checkers/sessions.py apart 100000        replicas that apply writes in different orders
    python benchmarks/checkers/sessions.py models 100000       each model beside registers; takes several lengths

By default 50 sessions use 200 keys in one log. A read goes to a replica that lags by at most 20 entries and is never
behind the session. Values are unique, and a version is a position in the log. In the grid, writes take effect in a
different order than they complete. Times are CPU seconds and exclude generating the history.
"""

from __future__ import annotations

import gc
import resource
import sys
import tempfile
import time
from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from itertools import count
from multiprocessing import get_context
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.sessions import Causal, CausalConvergent, Pram, ReadYourWrites, Sequential, Sessions
from splitbrain.checkers.staleness import Staleness
from splitbrain.formats.reader import read_history
from splitbrain.history import Header, History
from splitbrain.history.op import Op

SESSIONS = 50
KEYS = 200
NODES = 5
LAG = 20
"""The number of log entries by which a replica can be behind."""
WRITE_SHARE = 0.4
CONCURRENCY = 8
EVENT_NS = 1000
"""The time from one event to the next."""
SHAPES = ((5, 1), (50, 1), (50, 100))
"""The numbers of sessions and keys in the grids."""
HEADER = Header(splitbrain=1, model="session")
TWO_GUARANTEES = Sessions(("read-your-writes", "monotonic-reads"))
"""These two are often checked together."""
DEFAULT_LENGTH = 100_000
RECHECK_LENGTH = 100_000
"""Longer histories are not verified, because that would take minutes."""
BUDGET_S = 600
NAME_WIDTH = 58
FUNCTIONS = {
    "register": ("write", "read"),
    "kv": ("put", "get"),
    "list": ("append", "read"),
    "set": ("add", "read"),
    "counter": ("add", "read"),
    "rw-register": ("w", "r"),
    "list-append": ("append", "r"),
}
WRITES_PER_KEY = 32
"""As in Elle's workloads, a key is replaced after this many writes. Otherwise a file of lists would be quadratic."""


class LogEntry(NamedTuple):
    """A write to one key. Positions count the writes to all keys, from 1."""

    position: int
    value: int | None


UNWRITTEN = LogEntry(position=0, value=None)


def make_invocation(index: int, session: int, key: Any, value: int | None) -> Op:
    """Return the invocation of a write of `value`, or of a read if that is None."""
    f = "read" if value is None else "write"
    return Op(index=index, time=index * EVENT_NS, process=session, type="invoke", f=f, key=key, value=value)


def make_completion(invocation: Op, index: int, **fields: Any) -> Op:
    """Return the event that completes an operation successfully."""
    return msgspec.structs.replace(invocation, index=index, time=index * EVENT_NS, type="ok", **fields)


# ── histories with versions ──────────────────────────────────────────────────────────────────────────────────────────


class VersionedStore:
    """A log whose responses carry versions. An operation takes effect when it completes."""

    def __init__(self, stale_share: float) -> None:
        self.random = Random(1).random
        self.stale_share = stale_share
        self.length = 0
        self.newest: dict[str, LogEntry] = {}
        # For each of the last LAG writes, oldest first: its key, and the entry that it replaced.
        self.replaced: deque[tuple[str, LogEntry]] = deque(maxlen=LAG)
        self.seen = [0] * SESSIONS  # by session: the newest position that it has seen

    def answer(self, invocation: Op, index: int) -> Op:
        """Apply an operation, and return its completion."""
        session = int(invocation.process)
        if invocation.f == "write":
            entry = self._write(session, invocation.key, invocation.value)
        else:
            entry = self._read(session, invocation.key)
        node = f"n{1 + session % NODES}"
        return make_completion(invocation, index, value=entry.value, node=node, version=(1, entry.position))

    def _write(self, session: int, key: str, value: int) -> LogEntry:
        self.length += 1
        self.replaced.append((key, self.newest.get(key, UNWRITTEN)))
        self.newest[key] = LogEntry(position=self.length, value=value)
        self.seen[session] = self.length
        return self.newest[key]

    def _read(self, session: int, key: str) -> LogEntry:
        """Read from a replica that is up to LAG entries behind."""
        may_be_stale = self.random() < self.stale_share
        required = 0 if may_be_stale else self.seen[session]
        applied = max(required, self.length - int(self.random() * LAG))
        self.seen[session] = max(self.seen[session], applied)

        # Undo the writes to the key that the replica has not applied yet, newest first.
        entry = self.newest.get(key, UNWRITTEN)
        for written_key, previous in reversed(self.replaced):
            if entry.position <= applied:
                break
            if written_key == key:
                entry = previous
        return entry


def generate(operations: int, stale_share: float = 0.0, writes_per_key: int = sys.maxsize) -> Iterator[Op]:
    """Yield a history with versions. `stale_share` is the fraction of reads that may be behind their session."""
    store = VersionedStore(stale_share)
    random = store.random
    indices = count()
    values = count(1)
    free_sessions = list(range(SESSIONS))
    running: list[Op] = []
    write_counts = [0] * KEYS
    for _ in range(operations):
        session = free_sessions.pop(int(random() * len(free_sessions)))
        slot = int(random() * KEYS)
        key = f"k{slot + write_counts[slot] // writes_per_key * KEYS}"
        value = next(values) if random() < WRITE_SHARE else None
        write_counts[slot] += value is not None
        running.append(make_invocation(next(indices), session, key, value))
        yield running[-1]

        while running and (len(running) > CONCURRENCY or random() < 0.5):
            invocation = running.pop(int(random() * len(running)))
            free_sessions.append(int(invocation.process))
            yield store.answer(invocation, next(indices))
    for invocation in running:
        yield store.answer(invocation, next(indices))


def generate_without_versions(operations: int) -> Iterator[Op]:
    """Yield the history of `generate`, without its versions."""
    for op in generate(operations):
        yield msgspec.structs.replace(op, version=None)


def write_file(path: Path, events: Iterable[Op]) -> None:
    """Write a history without keeping it in memory."""
    encode = msgspec.json.Encoder().encode
    with path.open("wb") as file:
        file.write(encode(HEADER) + b"\n")
        for op in events:
            file.write(encode(op) + b"\n")


# ── histories without versions ───────────────────────────────────────────────────────────────────────────────────────


@dataclass
class OpenOperation:
    """An operation that has not completed. `position` (in the log) and `value` are set when it takes effect."""

    invocation: Op
    has_taken_effect: bool = False
    position: int = 0
    value: int | None = None


class UnversionedStore:
    """A log whose responses carry no versions. An operation takes effect at some time between its two events."""

    def __init__(self, sessions: int, keys: int, stale_share: float) -> None:
        self.random = Random(1).random
        self.stale_random = Random(2).random
        self.stale_share = stale_share
        self.length = 0
        self.entries = [[UNWRITTEN] for _ in range(keys)]  # by key, oldest first
        self.seen = [0] * sessions  # by session: the newest position that it has seen

    def generate(self, operations: int) -> Iterator[Op]:
        """Yield a history with up to CONCURRENCY pending operations."""
        random = self.random
        indices = count()
        values = count(1)
        free_sessions = list(range(len(self.seen)))
        running: list[OpenOperation] = []
        unstarted = operations
        while unstarted or running:
            can_invoke = unstarted and free_sessions and len(running) < CONCURRENCY
            if can_invoke and random() < 0.5:
                unstarted -= 1
                session = free_sessions.pop(int(random() * len(free_sessions)))
                key = int(random() * len(self.entries))
                value = next(values) if random() < WRITE_SHARE else None
                invocation = make_invocation(next(indices), session, key, value)
                running.append(OpenOperation(invocation))
                yield invocation
            elif running:
                chosen = int(random() * len(running))
                if not running[chosen].has_taken_effect:
                    self._apply(running[chosen])
                    continue
                operation = running.pop(chosen)
                session = int(operation.invocation.process)
                self.seen[session] = max(self.seen[session], operation.position)
                free_sessions.append(session)
                yield make_completion(operation.invocation, next(indices), value=operation.value)

    def _apply(self, operation: OpenOperation) -> None:
        """A read lags by up to LAG entries, and a stale read by up to 20 times as many."""
        invocation = operation.invocation
        session = int(invocation.process)
        operation.has_taken_effect = True
        if invocation.f == "write":
            self.length += 1
            operation.position = self.length
            operation.value = invocation.value
            self.entries[invocation.key].append(LogEntry(position=self.length, value=invocation.value))
        elif self.stale_random() < self.stale_share:
            stale_position = max(0, self.length - int(self.random() * 20 * LAG))
            operation.value = self._read_at(invocation.key, stale_position)
        else:
            operation.position = max(self.seen[session], self.length - int(self.random() * LAG))
            self.seen[session] = operation.position
            operation.value = self._read_at(invocation.key, operation.position)

    def _read_at(self, key: int, position: int) -> int | None:
        """Return the value that the key had when the log was `position` entries long."""
        entries = self.entries[key]
        applied = bisect_right(entries, position, key=lambda entry: entry.position)
        return entries[applied - 1].value


class CausalWrite(NamedTuple):
    """A write, with the vector clock that its replica had just before it."""

    key: int
    value: int
    dependencies: list[int]


class CausalReplica:
    """A replica that applies the writes of the others in any order that respects causality."""

    def __init__(self, number: int, replicas: int) -> None:
        self.number = number
        self.own_writes: list[CausalWrite] = []
        self.clock = [0] * replicas  # by replica: how many of its writes this one has applied
        self.values: dict[int, int] = {}

    def write(self, key: int, value: int) -> None:
        """Apply a write here. The others pull it later."""
        self.own_writes.append(CausalWrite(key=key, value=value, dependencies=list(self.clock)))
        self.clock[self.number] += 1
        self.values[key] = value

    def pull(self, source: CausalReplica) -> None:
        """Apply the next write of `source`, if there is one and all its dependencies are applied."""
        applied = self.clock[source.number]
        if applied == len(source.own_writes):
            return
        write = source.own_writes[applied]
        if all(needed <= present for needed, present in zip(write.dependencies, self.clock, strict=True)):
            self.clock[source.number] += 1
            self.values[write.key] = write.value


def generate_causal(sessions: int, keys: int, operations: int) -> Iterator[Op]:
    """Yield a history in which each session has its own replica, which applies the writes in its own order."""
    random = Random(1).random
    replicas = [CausalReplica(session, sessions) for session in range(sessions)]
    for number in range(operations):
        session = int(random() * sessions)
        replica = replicas[session]
        for _ in range(3):
            replica.pull(replicas[int(random() * sessions)])

        key = int(random() * keys)
        value = None
        if random() < WRITE_SHARE:
            value = number
            replica.write(key, value)
        invocation = make_invocation(2 * number, session, key, value)
        yield invocation
        yield msgspec.structs.replace(invocation, index=invocation.index + 1, type="ok", value=replica.values.get(key))


# ── other models ─────────────────────────────────────────────────────────────────────────────────────────────────────


def translate(events: Iterable[Op], model: str) -> Iterator[Op]:
    """Turn the history of `generate` into one of another model, without versions. Each operation has one access."""
    write_f, read_f = FUNCTIONS[model]
    logs: dict[str, list[int]] = defaultdict(list)
    for op in events:
        f = write_f if op.f == "write" else read_f
        value = op.value
        if op.f == "write" and op.type == "ok":
            logs[op.key].append(value)
        elif op.type == "ok" and write_f in ("append", "add"):
            elements = logs[op.key][: logs[op.key].index(value) + 1] if value else []
            value = sum(elements) if model == "counter" else elements
        if read_f == "r":
            yield msgspec.structs.replace(op, f="txn", key=None, value=[[f, op.key, value]], version=None)
        else:
            yield msgspec.structs.replace(op, f=f, value=value, version=None)


def measure_model(model: str, path: Path) -> tuple[float, float, float, float]:
    """Return the seconds to read a history and to check two and four guarantees, and the peak memory in MiB."""
    history, read_s = time_call(read_history, path, {"model": model})
    _, pair_s = time_call(lambda: history.operations)
    times_s = []
    for checker in (TWO_GUARANTEES, Sessions()):
        results = [time_call(lambda one: one.check(history, Budget(BUDGET_S)).answer, checker) for _ in range(3)]
        assert all(answer == "valid" for answer, _ in results)
        times_s.append(min(seconds for _, seconds in results))
    return read_s + pair_s, times_s[0], times_s[1], resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def print_models(path: Path, operations: int) -> None:
    """Measure each model in a fresh process, and print its figures with their ratios to those of registers."""
    print(f"| {operations:,} operations | reading, s | two guarantees, s | all four, s | memory, MiB |")
    print("|---|---:|---:|---:|---:|")
    rows = []
    for model in FUNCTIONS:
        write_file(path, translate(generate(operations, writes_per_key=WRITES_PER_KEY), model))
        with ProcessPoolExecutor(1, get_context("forkserver")) as pool:
            rows.append(pool.submit(measure_model, model, path).result())
        cells = [f"{own:,.2f} ({own / register:.1f})" for own, register in zip(rows[-1], rows[0], strict=True)]
        print(f"| {model} | {' | '.join(cells)} |", flush=True)


# ── measuring ────────────────────────────────────────────────────────────────────────────────────────────────────────


def time_call(function: Callable[..., Any], *arguments: Any) -> tuple[Any, float]:
    """Call a function, and return its result and the CPU seconds."""
    gc.collect()
    began_s = time.process_time()
    result = function(*arguments)
    return result, time.process_time() - began_s


def build_history(events: Iterable[Op]) -> History:
    """Collect the events and pair them now, so that the first checker's time does not include that."""
    history = History(HEADER, list(events))
    _ = history.operations
    return history


def format_name(checker: Any) -> str:
    """Return the checker's name, with the number of guarantees for `sessions`."""
    if type(checker) is Sessions:
        return f"{checker.info.name} ({len(checker.guarantees)})"
    return str(checker.info.name)


def time_recheck(history: History, verdict: Any, checker: Any) -> str:
    """Verify a verdict and return the seconds as a table cell, which is empty for a long history."""
    if len(history.operations) > RECHECK_LENGTH:
        return ""
    problems, seconds = time_call(verify, history, verdict, checker)
    assert problems == [], problems
    return f"{seconds:.2f}"


def print_row(name: str, history: History, checker: Any) -> None:
    """Measure one checker and print its row of the main table."""
    verdict, check_s = time_call(checker.check, history, Budget(BUDGET_S))
    rate = len(history.operations) / check_s
    recheck = time_recheck(history, verdict, checker)
    name = name[: NAME_WIDTH - 1]
    print(f"{name:<{NAME_WIDTH}}{check_s:>8.2f}{rate:>12,.0f}{recheck:>10}  {verdict.answer}", flush=True)


def print_main_table(path: Path, operations: int) -> None:
    """Write a history to `path` and measure every checker. Events are loaded from that file on demand."""
    write_file(path, generate(operations))
    history, read_s = time_call(read_history, path)
    assert len(history.operations) == operations
    print(f"{operations:,} operations: reading and pairing {read_s:.2f} s, {operations / read_s:,.0f}/s")
    print(f"{'checker':<{NAME_WIDTH}}{'s':>8}{'ops/s':>12}{'re-check':>10}")
    for checker in (ReadYourWrites(), TWO_GUARANTEES, Sessions(), Pram(), CausalConvergent()):
        print_row(f"{format_name(checker)}, by versions", history, checker)
    print_row("staleness, by versions", history, Staleness())

    # Histories with violations.
    stale = build_history(generate(operations, stale_share=1 / 1000))
    print_row("staleness, one read in 1,000 behind its session", stale, Staleness())
    stale = build_history(generate(operations, stale_share=1 / 20))
    for checker in (ReadYourWrites(), TWO_GUARANTEES, Sessions(), Pram()):
        print_row(f"{format_name(checker)}, one read in 20 behind", stale, checker)

    # Without versions the checkers are slower, so these histories are shorter.
    tenth = operations // 10
    unversioned = build_history(generate_without_versions(tenth))
    for checker in (TWO_GUARANTEES, Sessions(), Causal()):
        print_row(f"{format_name(checker)}, by values, {tenth:,} operations", unversioned, checker)
    print_row(f"staleness, by values, {tenth:,} operations", unversioned, Staleness())
    hundredth = operations // 100
    shortest = History(HEADER, list(generate_without_versions(hundredth)))
    print_row(f"sequential, {hundredth:,} operations", shortest, Sequential())


def measure_cells(history: History, checkers: Sequence[Any]) -> str:
    """Format each checker's operations per second (a star means invalid), and the verification of the last one."""
    operations = len(history.operations)
    cells = []
    for checker in checkers:
        verdict, check_s = time_call(checker.check, history, Budget(BUDGET_S))
        star = "*" if verdict.answer == "invalid" else ""
        cells.append(f"{operations / check_s:,.0f}{star}")
    cells.append(time_recheck(history, verdict, checkers[-1]))
    return " | ".join(cells)


def print_unversioned_grid(operations: int) -> None:
    """Print each checker's operations per second without versions, and the time to verify `causal`."""
    checkers = (TWO_GUARANTEES, Sessions(), Pram(), CausalConvergent(), Causal())
    names = " | ".join(format_name(checker) for checker in checkers)
    print(f"| {operations:,} operations, by values | {names} | re-check s |")
    print("|---|" + "---:|" * (len(checkers) + 1))
    for sessions, keys in SHAPES:
        for name, stale_share in (("valid", 0.0), ("1 in 50 stale", 1 / 50)):
            store = UnversionedStore(sessions, keys, stale_share)
            history = History(HEADER, list(store.generate(operations)))
            print(f"| {sessions} sessions, {keys} keys, {name} | {measure_cells(history, checkers)} |", flush=True)


def print_causal_grid(operations: int) -> None:
    """Print the speed of the causal checker when no single order of writes explains the history."""
    print(f"{operations:,} operations, no order of writes: causal, operations/s; re-check, seconds")
    for sessions, keys in SHAPES:
        history = History(HEADER, list(generate_causal(sessions, keys, operations)))
        print(f"| {sessions} sessions, {keys} keys | {measure_cells(history, [Causal()])} |", flush=True)


def parse_length(words: Sequence[str]) -> int:
    """Return the number of operations from the first argument, or the default."""
    return int(words[0]) if words else DEFAULT_LENGTH


def main(words: Sequence[str]) -> None:
    """Run the measurement that the command line selects."""
    match words:
        case ["apart", *rest]:
            print_causal_grid(parse_length(rest))
        case ["values", *rest]:
            print_unversioned_grid(parse_length(rest))
        case ["models", *lengths]:
            with tempfile.TemporaryDirectory() as directory:
                for length in lengths or [str(DEFAULT_LENGTH)]:
                    print_models(Path(directory) / "history.jsonl", int(length))
        case _:
            with tempfile.TemporaryDirectory() as directory:
                print_main_table(Path(directory) / "history.jsonl", parse_length(words))


if __name__ == "__main__":
    main(sys.argv[1:])
