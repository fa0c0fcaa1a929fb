"""Finds reads that returned the value of another key, as when a pool hands out a connection with an unread response.

Such a read also lacks its own key's writes, so it would otherwise be reported as a loss.
"""

from __future__ import annotations

from collections.abc import Hashable
from itertools import islice
from typing import Final

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.core.calls import Call, iterate_calls
from splitbrain.checkers.core.json_values import to_token
from splitbrain.history import History
from splitbrain.verdicts.verdict import AnomalyKind, Symptom, SymptomCase, Verdict

OTHER_KEY: Final = AnomalyKind(
    name="other-keys-value",
    headline="Reads returned another key's value",
    single="A read returned another key's value",
    one="read returned another key's value",
    many="reads returned another key's value",
    severity=100,
)
NEARBY_CALLS: Final = 200
MODELS: Final = ("register", "cas-register", "kv", "session", "list", "set")


def find_other_keys_values(history: History, verdict: Verdict, rows_max: int) -> list[Symptom]:
    """Find the reads of which every element was written before, and only to one other key."""
    if history.header.model not in MODELS or not history.header.plan or not verdict.anomalies:
        return []  # only our own workloads are known to start empty
    calls = list(islice(iterate_calls(history), rows_max))
    writes: dict[Hashable, list[Call]] = {}
    for call in with_deadline_checks(calls):
        if call.f in ("write", "append", "add", "cas"):
            writes.setdefault(to_token(call.argument[1] if call.f == "cas" else call.argument), []).append(call)

    cases = []
    for position, read in enumerate(with_deadline_checks(calls)):
        if read.f != "read" or not read.ok or not read.result:
            continue
        elements = read.result if isinstance(read.result, list | tuple) else [read.result]
        last_writes = writes.get(to_token(elements[-1]), ())
        if len(last_writes) != 1 or last_writes[0].key == read.key or last_writes[0].invoke > read.response:
            continue
        [last] = last_writes
        nearby = calls[max(0, position - NEARBY_CALLS) : position + NEARBY_CALLS]
        if len(elements) == 1 and all(call.key != last.key for call in nearby):
            continue  # a corrupted number is likely to equal some old value
        if all([write.key for write in writes.get(to_token(element), ())] == [last.key] for element in elements):
            cases.append(SymptomCase(decisive_op=read.invoke, earlier=last.invoke, key=last.key))
    if not cases:
        return []
    symptom = Symptom(
        kind=OTHER_KEY,
        relation="explains",
        cases=tuple(cases),
        guarantee=verdict.anomalies[0].guarantee,
        summary="$client read one key and got $answer, which is the value of $key.",
        ending=": $answer. That is the value of $key.",
    )
    return [symptom]
