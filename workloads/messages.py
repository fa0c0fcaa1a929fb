"""The messages of the built-in workloads, as examples with the expected responses (`workloads/client_examples.py`).

Where the check sends them, a workload's first example is one write and one read that shows it, if it has such a pair.
"""

from __future__ import annotations

from typing import Any, Final

from splitbrain.history.functions import OPENING_BALANCE
from splitbrain.workloads.client_examples import KEY, Example, Exchange


def transaction(micro_ops: list[Any], result: list[Any] | None = None, *also: list[Any]) -> Exchange:
    """Declare a `txn`. Its response repeats the micro-operations, unless another is given."""
    return Exchange("txn", value=micro_ops, result=result or micro_ops, also=also, has_key=False)


def _without_key(f: str, value: Any = None, **result: Any) -> Exchange:
    return Exchange(f, value=value, has_key=False, **result)


READ_AND_WRITE: Final = (
    Example(
        "A read returns the value that was written, with its type.",
        Exchange("write", value=41),
        Exchange("read", result=41),
    ),
    Example("A key that was never written reads as null.", Exchange("read", result=None), must_succeed=True),
)
REGISTER: Final = (
    *READ_AND_WRITE,
    Example(
        "A cas of [old, new] writes the new value if the key has the old one.",
        Exchange("write", value=41),
        Exchange("cas", value=[41, 42]),
        Exchange("read", result=42),
    ),
    Example(
        "A cas changes nothing if the key has another value, and fails with a mismatch.",
        Exchange("write", value=41),
        Exchange("cas", value=[77, 42], error="mismatch", result=41),
    ),
    Example(
        'A cas from null means "if the key is absent".',
        Exchange("cas", value=[None, 41]),
        Exchange("cas", value=[None, 42], error="mismatch", result=41),
    ),
    Example(
        "A deleted key reads as null.",
        Exchange("write", value=41),
        Exchange("delete"),
        Exchange("read", result=None),
    ),
)
COUNTER: Final = (
    Example(
        "An increment adds its value and returns the new number, which a read returns as well.",
        Exchange("increment", value=1, result=1, also=(None,)),
        Exchange("read", result=1),
    ),
    Example("A new counter reads as 0.", Exchange("read", result=0, also=(None,)), must_succeed=True),
)
IDS: Final = (
    Example(
        "An increment returns a number that no other has returned.",
        Exchange("increment", value=1, result=17, may_vary=True),
    ),
)
LIST: Final = (
    Example(
        "A read returns the elements as a list, with their types.",
        Exchange("append", value=41),
        Exchange("read", result=[41]),
    ),
    Example(
        "An append keeps the earlier elements, and puts its own last.",
        Exchange("append", value=42),
        Exchange("append", value=41),
        Exchange("read", result=[42, 41]),
    ),
    Example("A new list is empty.", Exchange("read", result=[], also=(None,)), must_succeed=True),
)
SET: Final = (
    Example(
        "A read returns the elements as a list, with their types.",
        Exchange("add", value=41),
        Exchange("read", result=[41]),
    ),
    Example(
        "An add keeps the earlier elements. Their order does not matter.",
        Exchange("add", value=41),
        Exchange("add", value=42),
        Exchange("read", result=[41, 42], also=([42, 41],)),
    ),
    Example("A new set is empty.", Exchange("read", result=[], also=(None,)), must_succeed=True),
)
SET_REMOVE: Final = (
    Example(
        "A set contains what was added, until it is removed.",
        Exchange("add", value=4),
        Exchange("contains", value=4, result=True),
        Exchange("remove", value=4),
        Exchange("contains", value=4, result=False),
    ),
    Example("A new set is empty.", Exchange("contains", value=4, result=False), must_succeed=True),
)
QUEUE: Final = (
    Example(
        "A dequeue removes an element and returns it, with its type. The key names the queue.",
        Exchange("enqueue", value=41),
        Exchange("dequeue", result=41),
    ),
    Example("An empty queue returns null.", Exchange("dequeue", result=None)),
)
LOCK: Final = (
    Example(
        "An acquire names the owner, and returns a fencing token: a whole number that grows.",
        Exchange("acquire", value="0", result=7, may_vary=True),
    ),
    Example(
        "A lock has one holder, and only the holder's token releases it.",
        Exchange("acquire", value="0", result=7),
        Exchange("acquire", value="1", error="held"),
        Exchange("release", value=6, error="not-holder"),
        Exchange("release", value=7),
        is_sent=False,
    ),
)
WRITES_IN_TRANSACTIONS: Final = (
    Example(
        'A txn runs its steps atomically and repeats them. A step "w" writes, and "r" gets what the key holds.',
        transaction([["w", KEY, 41]]),
        transaction([["r", KEY, None]], [["r", KEY, 41]]),
    ),
    Example(
        "A key that was never written reads as null.",
        transaction([["r", KEY, None]], None, [["r", KEY, []]]),
        must_succeed=True,
    ),
)
APPENDS_IN_TRANSACTIONS: Final[tuple[Example, ...]] = (
    Example(
        'A txn runs its steps atomically and repeats them. A step "append" extends a list, and "r" gets that list.',
        transaction([["append", KEY, 41]]),
        transaction([["r", KEY, None]], [["r", KEY, [41]]]),
        unless="values",
    ),
    WRITES_IN_TRANSACTIONS[1],
    Example(
        'With --writes or --values, a step "w" replaces the value of a key.',
        transaction([["w", KEY, 41], ["r", KEY, None]], [["w", KEY, 41], ["r", KEY, 41]]),
        is_sent=False,
    ),
)
BANK: Final = (
    Example(
        f"A read returns a consistent snapshot of its accounts' balances. A new account holds {OPENING_BALANCE}.",
        Exchange("read", value=["a1", "a2"], result={"a1": OPENING_BALANCE, "a2": OPENING_BALANCE}),
    ),
    Example(
        "A transfer moves money in one transaction, and fails if it would overdraw. The key names the bank.",
        Exchange("transfer", value={"from": "a1", "to": "a2", "amount": 7}),
        Exchange("transfer", value={"from": "a1", "to": "a2", "amount": OPENING_BALANCE}, error="insufficient"),
        is_sent=False,  # a program may keep only one bank
    ),
)
RANGES: Final = (
    Example(
        'A step "w" writes, or deletes if its value is null. "rr" reads the keys of a range, both ends included.'
        ' "rp" finds the keys whose value passes a comparison.',
        transaction([["w", "k03", 4]]),
        transaction([["rr", ["k02", "k05"], None]], [["rr", ["k02", "k05"], {"k03": 4}]]),
        transaction([["rp", [">", 3], None], ["w", "k03", None]], [["rp", [">", 3], {"k03": 4}], ["w", "k03", None]]),
        is_sent=False,
    ),
)
LOGS: Final = (
    Example(
        "A send appends a message to a log, and returns its offset. A poll returns what follows the reader's position.",
        _without_key("send", [["send", KEY, 41]], result=[["send", KEY, [0, 41]]]),
        _without_key("assign", {KEY: 0}),
        _without_key("poll", [["poll"]], result=[["poll", {KEY: [[0, 41]]}]]),
        _without_key("drain", [KEY], result={KEY: [[0, 41]]}),
        is_sent=False,
    ),
    Example(
        "With --transactions, several messages are sent atomically.",
        transaction([["send", KEY, 42]], [["send", KEY, [1, 42]]]),
        is_sent=False,
    ),
    Example(
        "With --consumer-group, readers share the logs, and commit the offset that the group reads next.",
        _without_key("subscribe", {KEY: 0}),
        _without_key("commit", {KEY: 1}),
        _without_key("committed", [KEY], result={KEY: 1}),
        is_sent=False,
    ),
)
WATCH: Final = (
    Example(
        "Each change has a revision, the second number of `version`. `events` returns a watch's new changes.",
        _without_key("watch", {"prefix": "k"}, version=(0, 4)),
        Exchange("put", value=41, version=(0, 5)),
        Exchange("delete", result=True, version=(0, 6)),
        _without_key("events", result=[[["put", KEY, 41, 5]], [["delete", KEY, None, 6]]]),
        is_sent=False,
    ),
    Example(
        "A txn changes several keys in one revision. A compact drops the revisions before its own.",
        _without_key("txn", [["put", KEY, 42]], result=[["put", KEY, 42]], version=(0, 7)),
        _without_key("compact", 7),
        is_sent=False,
    ),
)
POD_NETWORKS: Final = (
    Example(
        "A generate creates the Node that its key names, unless it exists, and returns its network.",
        Exchange("generate", result="10.0.6.0/24"),
        is_sent=False,
    ),
)
