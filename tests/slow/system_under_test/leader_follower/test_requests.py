"""Any JSON frame is either rejected with a short message or can be applied safely.

Valid frames are mutated: a part is replaced, removed, duplicated or nested. The state machine must be able to apply
every frame that passes validation.
"""

import json
from copy import deepcopy
from random import Random

from splitbrain.system_under_test.leader_follower.core.commands import ARGUMENTS, CHANGES, BadRequest
from splitbrain.system_under_test.leader_follower.core.messages import AppendRequest, Entry, Forward, Request
from splitbrain.system_under_test.leader_follower.core.requests import parse_request
from splitbrain.system_under_test.leader_follower.core.store import StateMachine
from splitbrain.system_under_test.leader_follower.core.writes import build_request_command
from splitbrain.system_under_test.leader_follower.server.wire import BadFrame, decode_message
from tests.support.torture import some_and_many

SEEDS = some_and_many(6_000, least=2_000)
SCALARS = (None, True, 0, 1, -1, 1 << 63, 1.5, 1e999, "", "x", "write", "once", "x" * 9000)
COMMANDS = (
    ["write", "x", 5],
    ["cas", "x", 5, 6],
    ["delete", "x"],
    ["increment", "n", 1],
    ["append", "l", 1],
    ["add", "s", 1],
    ["enqueue", "q", 1],
    ["dequeue", "q"],
    ["acquire", "k", "alice"],
    ["release", "k", 5],
    ["txn", None, [["r", "x", None], ["w", "x", 5], ["append", "l", 6]]],
    ["open", None],
    ["once", 1, 1, ["increment", "n", 1]],
    ["add-node", "n4"],
)


def make_request(f, key, *arguments):
    """Return the frame in which a client sends a command."""
    if f == "cas":
        value = list(arguments)
    elif arguments:
        value = arguments[0]
    else:
        value = None
    return {"id": 1, "f": f, "key": key, "value": value}


CLIENT_COMMANDS = [command for command in COMMANDS if command[0] not in ("once", *CHANGES)]
REQUESTS = (
    *(make_request(*command) for command in CLIENT_COMMANDS),
    {"id": 1, "f": "read", "key": "x", "mode": "session", "token": [1, 1]},
    {"id": 1, "f": "increment", "key": "n", "value": 1, "session": [1, 1]},
    {"id": 1, "f": "status"},
)
MESSAGES = (
    *(["n1", "append?", 1, 0, 0, [[1, 1, command]], 0, 0, 0] for command in COMMANDS),
    *(["n1", "forward?", 1, 77, command] for command in COMMANDS),
    ["n1", "forward!", 77, {"status": "ok"}],
    ["n1", "vote?", 1, 0, 0, True, 0],
    ["n1", "vote!", 1, True, False],
    ["n1", "append!", 1, True, 5, 1],
)


def mutate(random, value):
    """Return a copy with one part changed, at any depth."""
    value = deepcopy(value)
    container = value
    while True:
        if not isinstance(container, (list, dict)) or not container:
            return random.choice(SCALARS)
        if isinstance(container, dict):
            place = random.choice(list(container))
        else:
            place = random.choice(range(len(container)))
        if isinstance(container[place], (list, dict)) and container[place] and random.random() < 0.7:
            container = container[place]
            continue
        chance = random.random()
        if chance < 0.6:
            container[place] = random.choice([*SCALARS, [], {}, [container[place]], {"x": container[place]}])
        elif chance < 0.8:
            del container[place]
        elif isinstance(container, list):
            container.insert(place, deepcopy(container[place]))
        return value


def json_round_trip(value):
    """Encode and decode a value. Infinity is written as 1e999."""
    return json.loads(json.dumps(value).replace("Infinity", "1e999"))


def store_with_every_kind_of_object():
    store = StateMachine()
    for command in (["open", None], *COMMANDS[:9]):
        store.apply(Entry(1, store.applied[1] + 1, command))
    return store


def apply(store, command):
    outcome = store.apply(Entry(1, store.applied[1] + 1, command))
    assert outcome.error is None or isinstance(outcome.error, str)
    json.dumps(outcome.value, allow_nan=False)


@SEEDS
def test_a_mutated_request_is_rejected_or_can_be_applied(seeds):
    refused = applied = 0
    store = store_with_every_kind_of_object()
    for seed in seeds:
        random = Random(seed)
        frame = json_round_trip(mutate(random, random.choice(REQUESTS)))
        if not isinstance(frame, dict):
            continue
        try:
            request = parse_request(1, frame)
        except BadRequest as error:
            assert 0 < len(str(error)) < 400
            refused += 1
            continue
        assert isinstance(request, Request)
        if request.f in ARGUMENTS:
            applied += 1
            apply(store, build_request_command(request))
    seeds.note(refused)
    assert min(refused, applied) > len(seeds) // 10
    json.dumps(store.dump(), allow_nan=False)


@SEEDS
def test_a_mutated_message_is_rejected_or_can_be_applied(seeds):
    refused = applied = 0
    store = store_with_every_kind_of_object()
    for seed in seeds:
        random = Random(seed)
        value = json_round_trip(mutate(random, random.choice(MESSAGES)))
        if not isinstance(value, list):
            continue
        try:
            _, message = decode_message(value)
        except BadFrame as error:
            assert 0 < len(str(error)) < 400
            refused += 1
            continue
        if isinstance(message, Forward):
            commands = [message.command]
        elif isinstance(message, AppendRequest):
            commands = [entry.command for entry in message.entries]
        else:
            commands = []
        for command in commands:
            applied += 1
            apply(store, command)
    seeds.note(refused)
    assert min(refused, applied) > len(seeds) // 20
    json.dumps(store.dump(), allow_nan=False)
