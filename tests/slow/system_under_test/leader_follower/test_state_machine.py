"""Random commands on the state machine, compared with a reference model that shares no code with it.

There are few keys and values, so that every operation meets every type of object. Some commands are repeated, as a
client's retry would be. At a random point, the state passes through a dump and JSON into a new store.
"""

import json
from collections import Counter
from copy import deepcopy
from random import Random

from splitbrain.system_under_test.leader_follower.core.commands import build_command, is_command, wrap_in_session
from splitbrain.system_under_test.leader_follower.core.messages import Entry
from splitbrain.system_under_test.leader_follower.core.store import StateMachine
from tests.support.torture import some_and_many

SEEDS = some_and_many(120, least=120)
LENGTH = 120
KEYS = ("a", "b", 1, None)
VALUES = (0, 1, 2, "1", True, None, 1.0)
KIND_OF = {
    "append": "list",
    "add": "set",
    "enqueue": "queue",
    "acquire": "lock",
    "write": "scalar",
    "cas": "scalar",
    "increment": "scalar",
    "dequeue": "queue",
    "release": "lock",
}
"""The type of object that each operation works on. The order determines what a seed generates."""


class RefusedError(Exception):
    """The model rejects a command. The arguments are its response: (error, value)."""


class ReferenceModel:
    """A minimal reference implementation, which stores (kind, content) by key."""

    def __init__(self):
        self.objects = {}
        self.answers = {}

    def read(self, key):
        kind, content = self.objects.get(key, ("scalar", None))
        if kind in ("list", "queue"):
            return list(content)
        if kind == "set":
            return in_order(content)
        return content

    def apply(self, index, session, f, key, value):
        """Return (error, value). `session` is the request's number in the only session, or None."""
        if session is not None and session in self.answers:
            return self.answers[session]
        before = deepcopy(self.objects)
        try:
            if f == "txn":
                answer = (None, self.transact(value))
            else:
                answer = (None, self.do(index, f, key, value))
        except RefusedError as error:
            self.objects = before
            answer = error.args
        if session is not None:
            self.answers[session] = answer
        return answer

    def transact(self, steps):
        results = []
        for f, key, value in steps:
            if f == "r":
                results.append([f, key, self.read(key)])
            else:
                self.do(0, {"w": "write", "append": "append"}[f], key, value)
                results.append([f, key, value])
        return results

    def do(self, index, f, key, value):
        if f == "delete":
            self.objects.pop(key, None)
            return None
        kind, content = self.objects.get(key, ("scalar", None))
        if (kind, content) == ("scalar", None):
            kind = KIND_OF[f]
            content = {"list": [], "queue": [], "set": []}.get(KIND_OF[f])
        if kind != KIND_OF[f]:
            raise RefusedError("wrong-type", None)
        content, answer = getattr(self, f)(content, value, index)
        self.objects[key] = (kind, content)
        return answer

    # One method for each operation. Each returns the new content and the response.

    def write(self, content, value, index):
        return value, value

    def cas(self, content, value, index):
        old, new = value
        if json.dumps(content) != json.dumps(old):  # as JSON, 1, 1.0 and true differ
            raise RefusedError("mismatch", content)
        return new, new

    def increment(self, content, value, index):
        if content is not None and type(content) is not int:
            raise RefusedError("wrong-type", None)
        total = (content or 0) + value
        return total, total

    def append(self, content, value, index):
        return [*content, value], None

    enqueue = append

    def add(self, content, value, index):
        if json.dumps(value) in map(json.dumps, content):
            return content, None
        return [*content, value], None

    def dequeue(self, content, value, index):
        if not content:
            raise RefusedError("empty", None)
        return content[1:], content[0]

    def acquire(self, content, value, index):
        if content is not None:
            raise RefusedError("held", None)
        return [value, index], index

    def release(self, content, value, index):
        if content is None or content[1] != value:
            raise RefusedError("not-holder", None)
        return None, None


def in_order(elements):
    """Sort by type name, then by value."""
    return sorted(elements, key=lambda element: (type(element).__name__, 0 if element is None else element))


def random_command(random, index, model):
    """Return the function, key and value of a random operation."""
    held_locks = []
    for key, (kind, content) in model.objects.items():
        if kind == "lock" and content:
            _holder, token = content
            held_locks.append((key, token))
    # A random token is rarely the right one, so sometimes release a lock on purpose.
    if held_locks and random.random() < 0.05:
        key, token = random.choice(held_locks)
        return "release", key, token

    f = random.choice([*KIND_OF, "dequeue", "release", "delete", "txn", "txn"])
    if f == "txn":
        return f, None, random_steps(random)
    value = random.choice(VALUES)
    special_values = {
        "cas": [value, random.choice(VALUES)],
        "increment": random.randrange(-3, 4),
        "acquire": random.choice("xy"),
        "release": max(0, index - random.randrange(1, 12)),
        "delete": None,
        "dequeue": None,
    }
    return f, random.choice(KEYS), special_values.get(f, value)


def random_steps(random):
    functions = [random.choice(["r", "w", "append", "append"]) for _ in range(random.randrange(1, 5))]
    steps = []
    for f in functions:
        key = random.choice(KEYS)
        value = None if f == "r" else random.choice(VALUES)
        steps.append([f, key, value])
    return steps


def run(seed):
    """Apply random commands, assert that store and model agree, and return the outcomes."""
    random = Random(seed)
    store = StateMachine()
    model = ReferenceModel()
    outcomes = []
    numbered_requests = []
    session = store.apply(Entry(1, 1, ["open", None])).value
    reload_at = random.randrange(2, LENGTH)
    for index in range(2, LENGTH):
        if index == reload_at:
            dump = store.dump()
            store = StateMachine()
            store.load(json.loads(json.dumps(dump)))
            assert store.dump() == dump

        if numbered_requests and random.random() < 0.1:
            number = len(numbered_requests)  # retry the latest
            f, key, value = numbered_requests[-1]
        else:
            is_numbered = random.random() < 0.5
            f, key, value = random_command(random, index, model)
            number = None
            if is_numbered:
                numbered_requests.append((f, key, value))
                number = len(numbered_requests)
        session_and_number = (session, number) if number else None
        command = wrap_in_session(session_and_number, build_command(f, key, value))
        assert is_command(json.loads(json.dumps(command)))
        outcome = store.apply(Entry(1, index, command))
        expected = model.apply(index, number, f, key, value)
        assert json.dumps([outcome.error, outcome.value]) == json.dumps(expected), (seed, index, command)
        assert outcome.version <= (1, index)
        outcomes.append(f"{f} {outcome.error}")
        for key in KEYS:
            assert json.dumps(store.read(key)[0]) == json.dumps(model.read(key)), (seed, index, command)
    return outcomes


@SEEDS
def test_the_state_machine_matches_the_reference_model(seeds):
    seen = Counter()
    for seed in seeds:
        seen.update(run(seed))
    for f in KIND_OF:
        assert seen[f"{f} None"] > 50, f
        assert seen[f"{f} wrong-type"] > 50, f
    for error in ("cas mismatch", "dequeue empty", "acquire held", "release not-holder", "txn None", "txn wrong-type"):
        assert seen[error] > 50, error
