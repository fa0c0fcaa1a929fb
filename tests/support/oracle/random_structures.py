"""Small random histories of fake objects that sometimes misbehave.

Per history: 2 to 11 operations, 1 to 6 processes, a wrong response with probability 0, 0.05, 0.2 or 0.4 per operation,
a timeout with probability 0 or 0.2.
"""

from random import Random

from splitbrain.history.op import Op


def made(seed, fake):
    """Return the events of one history of a fake object. An operation takes effect when it begins or when it ends."""
    random = Random(seed)
    left = random.randint(2, 11)
    processes = list(range(random.randint(1, 6)))
    error_rate = random.choice((0, 0.05, 0.2, 0.4))
    timeout_rate = random.choice((0, 0.2))
    events = []
    running = {}
    next_process = len(processes)

    def emit(process, type_, f, value, error=None):
        events.append(Op(index=len(events), process=process, type=type_, f=f, value=value, error=error))

    def execute(f, argument):
        misbehaves = random.random() < error_rate
        return fake.answer(random, f, argument, misbehaves)

    while left or running:
        idle = [process for process in processes if process not in running] if left else []
        process = random.choice(idle + list(running))
        if process not in running:
            left -= 1
            f, argument = fake.ask(random)
            emit(process, "invoke", f, argument)
            early_answer = execute(f, argument) if random.random() < 0.5 else None
            running[process] = f, argument, early_answer
            continue
        f, argument, early_answer = running.pop(process)
        if random.random() < timeout_rate:
            if early_answer is None and random.random() < 0.5:
                execute(f, argument)
            emit(process, "info", f, argument, "timeout")
            processes[processes.index(process)] = next_process
            next_process += 1
            continue
        answer = early_answer or execute(f, argument)
        emit(process, *answer)
    return events


class FakePool:
    """A queue or a stack. `puts` is the fraction of operations that insert."""

    def __init__(self, put, take, newest, puts):
        self.put = put
        self.take = take
        self.newest = newest
        self.puts = puts
        self.held = []
        self.next = 0

    def ask(self, random):
        if random.random() < self.puts:
            self.next += 1
            return self.put, self.next
        return self.take, None

    def answer(self, random, f, argument, misbehaves):
        if f == self.put:
            if not misbehaves:
                self.held.append(argument)
            elif random.random() < 0.7:  # otherwise the element is lost
                self.held.insert(random.randrange(len(self.held) + 1), argument)
            return "ok", f, argument
        if not self.held or (misbehaves and random.random() < 0.3):
            if random.random() < 0.7:
                return "ok", f, None
            return "fail", f, None, "empty"
        if not misbehaves:
            return "ok", f, self.held.pop(-1 if self.newest else 0)
        place = random.randrange(len(self.held))
        if random.random() < 0.3:
            return "ok", f, self.held[place]  # it stays inside, and can come out again
        return "ok", f, self.held.pop(place)


class FakeMembers:
    """A set of few elements, each added and removed once at most."""

    def __init__(self):
        self.held = set()
        self.next = 0
        self.removed = set()

    def ask(self, random):
        kind = random.random()
        if kind < 0.3 and self.next < 3:
            self.next += 1
            return "add", self.next
        element = random.randint(1, max(self.next, 1))
        if kind < 0.5 and element not in self.removed:
            self.removed.add(element)
            return "remove", element
        return "contains", element

    def answer(self, random, f, argument, misbehaves):
        if f == "contains":
            return "ok", f, (argument in self.held) != misbehaves
        is_member = argument in self.held
        if f == "add":
            if not misbehaves:
                self.held.add(argument)
            return "ok", f, argument
        if not misbehaves:
            self.held.discard(argument)
        was_removed = is_member != misbehaves
        return "ok", f, random.choice((was_removed, argument))


class FakeMutex:
    """A lock that anybody may release."""

    def __init__(self, tries=True, held=False):
        self.held = held
        self.tries = tries

    def ask(self, random):
        return random.choice(("acquire", "release")), None

    def answer(self, random, f, argument, misbehaves):
        is_acquire = f == "acquire"
        error = "held" if is_acquire and self.tries else "refused"
        if self.held == is_acquire and not misbehaves:
            return "fail", f, argument, error
        if misbehaves and random.random() < 0.3 and self.tries:
            return "fail", f, argument, error
        self.held = is_acquire
        return "ok", f, argument


class FakeCounter:
    """A counter whose adds return nothing."""

    def __init__(self, amount=1, start=0):
        self.number = start
        self.amount = amount

    def ask(self, random):
        return ("add", self.amount) if random.random() < 0.55 else ("read", None)

    def answer(self, random, f, argument, misbehaves):
        if f == "add":
            if not misbehaves:
                self.number += argument
            return "ok", f, argument
        error = random.choice((-1, 1)) if misbehaves else 0
        return "ok", f, self.number + error * self.amount


class FakeReturningCounter(FakeCounter):
    """A counter whose increments return the number."""

    def ask(self, random):
        return ("increment", 1) if random.random() < 0.6 else ("read", None)

    def answer(self, random, f, argument, misbehaves):
        if f == "increment":
            self.number += 1
        error = random.choice((-1, 1)) if misbehaves else 0
        return "ok", f, max(self.number + error, 0)


class FakeGrowOnly:
    """A log, or a set that only grows, read as a whole."""

    def __init__(self, f):
        self.f = f
        self.held = []
        self.next = 0

    def ask(self, random):
        self.next += 1
        return (self.f, self.next) if random.random() < 0.55 else ("read", None)

    def answer(self, random, f, argument, misbehaves):
        if f == self.f:
            if not misbehaves:
                self.held.append(argument)
            return "ok", f, argument
        elements = list(self.held)
        if misbehaves and elements:
            elements.pop(random.randrange(len(elements)))
        if self.f != "append":
            elements.sort()
        return "ok", f, elements


class FakeReportingSet(FakeGrowOnly):
    """A set of few elements, whose adds mostly say whether they changed it."""

    def __init__(self):
        super().__init__("add")

    def ask(self, random):
        return ("add", random.randint(1, 4)) if random.random() < 0.7 else ("read", None)

    def answer(self, random, f, argument, misbehaves):
        if f == "read":
            return super().answer(random, f, argument, misbehaves)
        is_new = argument not in self.held
        if is_new:
            self.held.append(argument)
        if random.random() < 0.7:
            return "ok", f, is_new != misbehaves
        return "ok", f, argument


class FakeFencedLock:
    """A lock that gives out tokens."""

    def __init__(self):
        self.held = None
        self.given = 0
        self.tokens = []

    def ask(self, random):
        if not self.tokens or random.random() < 0.5:
            return "acquire", "somebody"
        token = self.tokens[-1] if random.random() < 0.8 else random.choice(self.tokens)
        return "release", token

    def answer(self, random, f, argument, misbehaves):
        if f == "acquire":
            if (self.held is not None) != misbehaves:
                return "fail", f, argument, "held"
            self.given += random.choice((1, 1, 0)) if misbehaves else 1
            self.held = self.given
            self.tokens.append(self.held)
            return "ok", f, self.held
        if (self.held != argument) != misbehaves:
            return "fail", f, argument, "not-holder"
        self.held = None
        return "ok", f, argument
