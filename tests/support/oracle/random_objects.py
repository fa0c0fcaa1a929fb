"""Faulty fake counters, queues, locks, lists and sets, each with its checker and its oracle.

maker = Maker(seed)
maker.part(FakeQueue(), 8)        events of one key, with its own processes
"""

from random import Random

from splitbrain.checkers.datatypes.counter import LinearizableCounter
from splitbrain.checkers.datatypes.fenced_lock import FencedLock
from splitbrain.checkers.datatypes.grow_only import AppendOnly, SetFull
from splitbrain.checkers.datatypes.total_queue import AtLeastOnce, ExactlyOnce
from splitbrain.history.op import Op
from tests.support.oracle import objects as oracle


class Maker:
    """Generates interleaved operations on one key at a time, served by a faulty object."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.events = []
        self.key = 0
        self.free_process = 0
        self.drains = seed % 8 != 0

    def below(self, number):
        return int(self.random.random() * number)

    def one_of(self, *choices):
        return choices[self.below(len(choices))]

    def emit(self, process, type_, f, value, error=None):
        op = Op(index=len(self.events), process=process, type=type_, f=f, key=self.key, value=value, error=error)
        self.events.append(op)

    def part(self, fake, operations):
        """Up to three processes; an operation takes effect when it begins or when it ends."""
        processes = [self.free_process + number for number in range(self.one_of(1, 2, 2, 3))]
        self.free_process += 10
        running = {}
        start = len(self.events)
        while (operations and processes) or running:
            candidates = processes if operations else running
            process = self.one_of(*candidates)
            if process not in running:
                operations -= 1
                f, argument = fake.ask(self)
                self.emit(process, "invoke", f, argument)
                early_answer = fake.answer(self, f, argument) if self.random.random() < 0.5 else None
                running[process] = f, argument, early_answer
            else:
                f, argument, early_answer = running.pop(process)
                if not self._complete(fake, process, f, argument, early_answer):
                    processes.remove(process)
        fake.finish(self)
        return self.events[start:]

    def _complete(self, fake, process, f, argument, early_answer):
        """Record the completion. Return whether the process can continue, which it cannot after a timeout."""
        if self.random.random() < 0.15:
            if early_answer is None and self.random.random() < 0.5:
                fake.answer(self, f, argument)
            self.emit(process, "info", f, argument, "timeout")
            return False
        if early_answer is None and self.random.random() < 0.06:
            self.emit(process, "fail", f, argument, "no-leader")
            return True
        answer = early_answer or fake.answer(self, f, argument)
        self.emit(process, *answer)
        return True


class FakeCounter:
    def __init__(self):
        self.number = 0

    def finish(self, maker):
        """No final operation is needed."""

    def ask(self, maker):
        return maker.one_of(("increment", 1), ("increment", 1), ("read", None))

    def answer(self, maker, f, argument):
        self.number += argument or 0
        error = maker.one_of(-1, 1) if maker.random.random() < 0.08 else 0
        return "ok", f, max(self.number + error, 0)


class FakeCounterByAmounts(FakeCounter):
    """Changed by any amount; increments return the new number, adds return what they were given."""

    def ask(self, maker):
        f = maker.one_of("increment", "increment", "add")
        amount = maker.one_of(1, 2, 2, 3, -1, -2)
        return maker.one_of((f, amount), (f, amount), ("read", None))

    def answer(self, maker, f, argument):
        answer = super().answer(maker, f, argument)
        return answer if f != "add" else ("ok", f, argument)


class FakeQueue:
    def __init__(self):
        self.elements = []
        self.next = 0

    def finish(self, maker):
        """A last process dequeues up to two remaining elements, and then finds the queue empty."""
        if not maker.drains:
            return
        answers = [("ok", "dequeue", element) for element in self.elements[:2]]
        answers.append(("fail", "dequeue", None, "empty"))
        for answer in answers:
            maker.emit(maker.free_process - 1, "invoke", "dequeue", None)
            maker.emit(maker.free_process - 1, *answer)

    def ask(self, maker):
        self.next += 1
        return maker.one_of(("enqueue", self.next), ("dequeue", None))

    def answer(self, maker, f, argument):
        chance = maker.random.random()
        if f == "enqueue":
            if chance > 0.1:
                self.elements.append(argument)
            return "ok", f, argument
        if not self.elements or chance < 0.1:
            return "fail", f, None, "empty"
        if chance > 0.9:
            return "ok", f, self.elements[0]  # it stays in the queue, and comes out again
        return "ok", f, self.elements.pop(0)


class FakeLock:
    def __init__(self):
        self.held = None
        self.given = 0

    def finish(self, maker):
        """No final operation is needed."""

    def ask(self, maker):
        tokens = [op.value for op in maker.events[-20:] if op.key == maker.key and (op.type, op.f) == ("ok", "acquire")]
        if not tokens or maker.random.random() < 0.5:
            return "acquire", "somebody"
        if maker.below(4) == 0:
            return "release", maker.one_of(*tokens)
        return "release", tokens[-1]

    def answer(self, maker, f, argument):
        misbehaves = maker.random.random() < 0.06
        if f == "acquire":
            if (self.held is not None) != misbehaves:
                return "fail", f, argument, "held"
            self.given += maker.one_of(1, 1, 0) if misbehaves else 1
            self.held = self.given
            return "ok", f, self.held
        if (self.held != argument) != misbehaves:
            return "fail", f, argument, "not-holder"
        self.held = None
        return "ok", f, argument


class FakeList:
    f = "append"

    def __init__(self):
        self.elements = []
        self.next = 0

    def finish(self, maker):
        """One more process reads it, so that it is known what became of each element."""
        maker.emit(maker.free_process - 1, "invoke", "read", None)
        maker.emit(maker.free_process - 1, *self.answer(maker, "read", None))

    def ask(self, maker):
        self.next += 1
        return maker.one_of((self.f, self.next), ("read", None))

    def answer(self, maker, f, argument):
        chance = maker.random.random()
        if f != "read":
            if chance > 0.05:
                overtaken = maker.one_of(0, 0, 0, 1)
                self.elements.insert(max(0, len(self.elements) - overtaken), argument)
            return "ok", f, argument
        visible = list(self.elements)
        if chance < 0.05:
            visible = visible[: maker.below(len(visible) + 1)]
        elif chance < 0.08:
            visible.insert(maker.below(len(visible) + 1), maker.below(self.next + 2))
        if self.f == "add":
            visible.sort()
        return "ok", f, visible


class FakeListWithRepeats(FakeList):
    """A list of few different elements."""

    def ask(self, maker):
        return maker.one_of((self.f, 1 + maker.below(3)), (self.f, 1 + maker.below(3)), ("read", None))


class FakeSet(FakeList):
    f = "add"


class FakeSetWithRetries(FakeSet):
    """A set to which every other element is added again now and then."""

    def ask(self, maker):
        self.next += 1
        element = self.next if maker.below(2) else 1 + maker.below(self.next)
        return maker.one_of(("add", element), ("read", None))

    def answer(self, maker, f, argument):
        if argument in self.elements:
            return "ok", f, argument
        return super().answer(maker, f, argument)


# Checker, fake, oracle, maximum number of operations, and the fraction of histories that may stay undecided.
CASES = {
    "list": (AppendOnly(), FakeList, oracle.grown_holds, 8, 0.0001),
    "set": (SetFull(), FakeSet, oracle.grown_holds, 8, 0.0001),
    "counter": (LinearizableCounter(), FakeCounter, oracle.counter_holds, 7, 0.0001),
    "queue": (ExactlyOnce(), FakeQueue, oracle.queue_holds, 8, 0.2),
    "queue that redelivers": (AtLeastOnce(), FakeQueue, oracle.redelivering_queue_holds, 8, 0.2),
    "lock": (FencedLock(), FakeLock, oracle.lock_holds, 8, 0.03),
}
# Cases that the fast rules cannot decide, so the checkers must search.
SEARCHED = {
    "list of few elements": (AppendOnly(), FakeListWithRepeats, oracle.grown_holds, 8, 0.0001),
    "counter by amounts": (LinearizableCounter(), FakeCounterByAmounts, oracle.counter_holds, 7, 0.0001),
}
