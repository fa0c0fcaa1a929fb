"""Measure the checkers of queues, sets, locks and counters, from the file to the verdict.

    python benchmarks/checkers/objects.py [--operations 200000] [--clients 10] [--only queue]

Concurrent clients call a correct object, and their history is written to a file. A new process then measures "read"
(parsing the file), "check" (the checker) and "verify" (the verification of the certificate), in CPU seconds. "ops/s"
covers reading and checking, and "MB" is the peak memory. In a "wrong" history, two late operations have swapped their
results. The "staleness" rows use the registers with versions from `benchmarks/checkers/sessions.py`.
"""

from __future__ import annotations

import argparse
import resource
import subprocess
import sys
import tempfile
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Literal, NamedTuple

import msgspec
import sessions

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.datatypes.counter import LinearizableCounter
from splitbrain.checkers.datatypes.fenced_lock import FencedLock
from splitbrain.checkers.datatypes.grow_only import SetFull
from splitbrain.checkers.datatypes.total_queue import ExactlyOnce
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.staleness import Staleness
from splitbrain.formats.reader import read_history
from splitbrain.history import Header
from splitbrain.history.op import Op

STALENESS = "staleness"
UPDATES = ("enqueue", "push", "add", "remove")
"""The functions whose results are never swapped."""
SWAP_DISTANCE_MIN = 400
"""Swapped results are more than this many events apart, so that concurrency is unlikely to explain the swap."""


class Request(NamedTuple):
    """A client's request to an object."""

    f: str
    argument: Any = None


class Response(NamedTuple):
    """An object's response. A failure repeats the argument as its value."""

    type: Literal["ok", "fail"]
    value: Any
    error: str | None = None


class ReferenceObject(ABC):
    """A correct object, together with the mix of requests that its clients send."""

    @abstractmethod
    def draw_request(self, random: Random) -> Request:
        """Choose the next request."""

    @abstractmethod
    def apply(self, request: Request) -> Response:
        """Let a request take effect."""


class ReferenceQueue(ReferenceObject):
    """A queue of unique numbers. It keeps growing if `put_share` is above one half."""

    put = "enqueue"
    take = "dequeue"

    def __init__(self, put_share: float) -> None:
        self.put_share = put_share
        self.numbers = count()
        self.elements: deque[int] = deque()

    def draw_request(self, random: Random) -> Request:
        if random.random() < self.put_share:
            return Request(self.put, next(self.numbers))
        return Request(self.take)

    def apply(self, request: Request) -> Response:
        if request.f == self.put:
            self.elements.append(request.argument)
            return Response("ok", request.argument)
        if not self.elements:
            return Response("ok", None)
        return Response("ok", self.elements.popleft())


class SetByElement(ReferenceObject):
    """A set whose clients add new elements, look recent ones up, and remove each at most once."""

    def __init__(self) -> None:
        self.numbers = count(1)
        self.elements: set[int] = set()
        self.recent = deque([0], maxlen=50)
        self.removed: set[int] = set()

    def draw_request(self, random: Random) -> Request:
        draw = random.random()
        if draw < 0.25:
            self.recent.append(next(self.numbers))
            return Request("add", self.recent[-1])
        element = random.choice(self.recent)
        if draw < 0.4 and element not in self.removed:
            self.removed.add(element)
            return Request("remove", element)
        return Request("contains", element)

    def apply(self, request: Request) -> Response:
        element = request.argument
        if request.f == "contains":
            return Response("ok", element in self.elements)
        if request.f == "add":
            self.elements.add(element)
            return Response("ok", element)
        if element not in self.elements:
            return Response("ok", False)
        self.elements.remove(element)
        return Response("ok", element)


class GrowingSet(ReferenceObject):
    """A set that only grows. One request in 200 reads all of it."""

    def __init__(self) -> None:
        self.numbers = count()
        self.elements: list[int] = []

    def draw_request(self, random: Random) -> Request:
        if random.random() < 0.995:
            return Request("add", next(self.numbers))
        return Request("read")

    def apply(self, request: Request) -> Response:
        if request.f == "add":
            self.elements.append(request.argument)
            return Response("ok", request.argument)
        return Response("ok", list(self.elements))


class ReferenceMutex(ReferenceObject):
    """A lock. An acquire fails while it is held, and a release fails while it is free."""

    def __init__(self) -> None:
        self.is_held = False

    def draw_request(self, random: Random) -> Request:
        return Request(random.choice(("acquire", "release")))

    def apply(self, request: Request) -> Response:
        if request.f == "acquire" and self.is_held:
            return Response("fail", None, error="held")
        if request.f == "release" and not self.is_held:
            return Response("fail", None, error="refused")
        self.is_held = request.f == "acquire"
        return Response("ok", None)


class ReferenceFencedLock(ReferenceObject):
    """A lock that gives each holder a higher token. A release must name the holder's token."""

    def __init__(self) -> None:
        self.is_held = False
        self.token = 0

    def draw_request(self, random: Random) -> Request:
        if self.is_held and random.random() < 0.6:
            return Request("release", self.token)
        return Request("acquire", "c")

    def apply(self, request: Request) -> Response:
        if request.f == "acquire":
            if self.is_held:
                return Response("fail", request.argument, error="held")
            self.is_held = True
            self.token += 1
            return Response("ok", self.token)
        if not self.is_held or request.argument != self.token:
            return Response("fail", request.argument, error="refused")
        self.is_held = False
        return Response("ok", request.argument)


class ReferenceCounter(ReferenceObject):
    """A counter. Its `update` is "increment", which returns the new total, or "add", which does not."""

    def __init__(self, update: str) -> None:
        self.update = update
        self.total = 0

    def draw_request(self, random: Random) -> Request:
        if random.random() < 0.6:
            return Request(self.update, 1)
        return Request("read")

    def apply(self, request: Request) -> Response:
        if request.f != "read":
            self.total += 1
        if request.f == "add":
            return Response("ok", request.argument)
        return Response("ok", self.total)


class Recording:
    """The events of the calls to one object. A call takes effect when it completes."""

    def __init__(self, reference: ReferenceObject) -> None:
        self.reference = reference
        self.events: list[Op] = []
        self.running: dict[int, Request] = {}  # by process

    def run_clients(self, operations: int, clients: int) -> None:
        """Record twice as many events as `operations`. A few calls are still pending at the end."""
        random = Random(1)
        for step in range(2 * operations):
            # At first every client invokes a call, and then they take turns at random.
            process = step if step < clients else random.randrange(clients)
            if process in self.running:
                self._complete(process)
            else:
                self._invoke(process, self.reference.draw_request(random))

    def drain(self, process: int) -> None:
        """Dequeue until the queue is empty."""
        while True:
            self._invoke(process, Request("dequeue"))
            if self._complete(process).value is None:
                return

    def read_once(self, process: int) -> None:
        """Read the whole object. Without that, the last adds to a set cannot be checked."""
        self._invoke(process, Request("read"))
        self._complete(process)

    def _invoke(self, process: int, request: Request) -> None:
        self.running[process] = request
        self._record(process=process, type="invoke", f=request.f, value=request.argument)

    def _complete(self, process: int) -> Response:
        request = self.running.pop(process)
        response = self.reference.apply(request)
        self._record(process=process, type=response.type, f=request.f, value=response.value, error=response.error)
        return response

    def _record(self, **fields: Any) -> None:
        self.events.append(Op(index=len(self.events), **fields))


@dataclass(frozen=True, kw_only=True)
class Case:
    """How to generate and check one history.

    Attributes:
        share: The history's length, as a fraction of `--operations`.
        finish: The final operations of one more process, after the clients have stopped.
    """

    model: str
    checker: Any
    make_object: Callable[[], ReferenceObject]
    share: float = 1.0
    finish: Callable[[Recording, int], None] | None = None

    def generate(self, operations: int, clients: int) -> list[Op]:
        """Return the events of a valid history."""
        recording = Recording(self.make_object())
        recording.run_clients(int(operations * self.share), clients)
        if self.finish:
            unused_process = clients
            self.finish(recording, unused_process)
        return recording.events


CASES = {
    "queue": Case(model="queue", checker=Linearizability("queue"), make_object=lambda: ReferenceQueue(0.5)),
    "queue, long": Case(model="queue", checker=Linearizability("queue"), make_object=lambda: ReferenceQueue(0.6)),
    "total queue": Case(
        model="total-queue", checker=ExactlyOnce(), make_object=lambda: ReferenceQueue(0.5), finish=Recording.drain
    ),
    "set by element": Case(model="set", checker=Linearizability("set"), make_object=SetByElement),
    "set, whole reads": Case(
        model="set", checker=SetFull(), make_object=GrowingSet, share=0.02, finish=Recording.read_once
    ),
    "mutex": Case(model="mutex", checker=Linearizability("mutex"), make_object=ReferenceMutex),
    "fenced lock": Case(model="fenced-lock", checker=FencedLock(), make_object=ReferenceFencedLock),
    "counter, adds": Case(model="counter", checker=LinearizableCounter(), make_object=lambda: ReferenceCounter("add")),
    "counter, numbers": Case(
        model="counter", checker=LinearizableCounter(), make_object=lambda: ReferenceCounter("increment")
    ),
}


def swap_two_results(events: list[Op]) -> list[Op]:
    """Return a copy in which two calls of one function have swapped results, if the last quarter has such a pair."""
    swapped = list(events)
    first = None
    for op in events[len(events) * 3 // 4 :]:
        if op.type != "ok" or op.value is None or op.f in UPDATES:
            continue
        if first is None:
            first = op
        elif op.f == first.f and op.value != first.value and op.index > first.index + SWAP_DISTANCE_MIN:
            swapped[first.index] = msgspec.structs.replace(first, value=op.value)
            swapped[op.index] = msgspec.structs.replace(op, value=first.value)
            break
    return swapped


def write_history(path: Path, model: str, events: Iterable[Op]) -> None:
    """Write a history file, with the times that a recorder would add."""
    encode = msgspec.json.Encoder().encode
    with path.open("wb") as file:
        file.write(encode(Header(splitbrain=1, model=model)) + b"\n")
        for op in events:
            file.write(encode(msgspec.structs.replace(op, time=op.index * 1000)) + b"\n")


def measure(checker: Any, path: Path) -> str:
    """Check one file, and return the figures of its row."""
    began_s = time.process_time()
    history = read_history(path)
    operations = len(history.operations)
    read_s = time.process_time() - began_s

    verdict = checker.check(history, Budget(600))
    total_s = time.process_time() - began_s

    problems = verify(history, verdict, checker)
    assert not problems, problems[:3]
    verify_s = time.process_time() - began_s - total_s
    peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
    return (
        f"{operations:>11,}{verdict.answer:>9}{read_s:>8.2f}{total_s - read_s:>9.2f}"
        f"{operations / total_s:>11,.0f}{verify_s:>10.2f}{peak_mb:>7,}"
    )


def print_rows(name: str, model: str, valid_events: list[Op]) -> None:
    """Print the rows of a history and of its wrong copy. Each is measured in a new process."""
    for label, events in (("", valid_events), ("wrong", swap_two_results(valid_events))):
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "history.jsonl"
            write_history(path, model, events)
            command = [sys.executable, __file__, "--file", str(path), "--only", name]
            figures = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
            print(f"{name:18}{label:7}{figures}", end="", flush=True)


def main() -> None:
    """Print two lines for each case."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--operations", type=int, default=200_000)
    parser.add_argument("--clients", type=int, default=10)
    parser.add_argument("--only", default="")
    parser.add_argument("--file", type=Path, help="measure one history")
    options = parser.parse_args()
    if options.file:
        checker = Staleness() if options.only == STALENESS else CASES[options.only].checker
        print(measure(checker, options.file))
        return

    figures = f"{'read s':>8}{'check s':>9}{'ops/s':>11}{'verify s':>10}{'MB':>7}"
    print(f"{'object':25}{'operations':>11}{'answer':>9}{figures}")
    for name, case in CASES.items():
        if options.only in name:
            print_rows(name, case.model, case.generate(options.operations, options.clients))
    if options.only in STALENESS:
        print_rows(STALENESS, "register", list(sessions.generate(options.operations)))


if __name__ == "__main__":
    main()
