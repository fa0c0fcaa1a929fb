"""Small random changes to a history or a verdict.

Histories have fillers between their events. So an event can move, appear or vanish, while certificates still name the
other operations by the same indexes.
"""

from __future__ import annotations

import copy
from random import Random
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.formats.responses import ResponseCheck
from splitbrain.history import Header, History
from splitbrain.history.functions import is_read_only
from splitbrain.history.op import NEMESIS, OBSERVATIONS, Op
from splitbrain.verdicts.verdict import Verdict
from tests.support.oracle.corrupt_certificates import places
from tests.support.oracle.small_cases import Case

FILLER = Op(process=NEMESIS, type="info", f=min(OBSERVATIONS))
FIXED_FIELDS = ("level", "asked", "bounds", "model", "total")
"""These say what a certificate claims. With other values, the claim might be true."""


def add_fillers(events: list[Op]) -> list[Op]:
    return [FILLER, *(event for op in events for event in (op, FILLER))]


def edit_history(random: Random, case: Case, events: list[Op]) -> list[Op]:
    """Return a well-formed copy in which one operation is changed, removed or repeated."""
    edited = list(events)
    start = random.choice([index for index, op in enumerate(events) if op.type == "invoke"])
    invocation = events[start]
    own = [-1, *(index for index, op in enumerate(events) if op.process == invocation.process), len(events)]
    if start == own[-2]:  # it has no completion
        return edited
    previous, _, end, following = own[own.index(start) - 1 :][:4]
    completion = events[end]
    free = [index for index, op in enumerate(events) if op is FILLER]
    new_process = 1 + max(op.process for op in events if op.process != NEMESIS)
    new_client = {"process": new_process, "session": None if invocation.session is None else f"new{new_process}"}
    timeouts = sum(op.type == "info" for op in events) - len(free)  # each one multiplies the work of an oracle
    is_stateless = case.header.model not in ("kafka", "watch")
    may_repeat = case.may_repeat or invocation.value is None or invocation.f == "increment"

    match random.choice(("move", "move", "outcome", "result", "result", "result", "process", "repeat", "remove")):
        case "move":
            index, low, high = random.choice(((start, previous, end), (end, start, following), (end, start, following)))
            edited[index] = FILLER
            edited[random.choice([slot for slot in free if low < slot < high] or [index])] = events[index]
        case "outcome":
            outcomes = [invocation.fail("refused")]
            if following == len(events) and timeouts < 3:
                outcomes.append(invocation.info("timeout"))
            if invocation.f in ("write", "add", "append", "enqueue", "release") and completion.type != "ok":
                outcomes.append(invocation.ok())
            edited[end] = random.choice(outcomes)
        case "result" if completion.type == "ok":
            edited[end] = edit_result(random, case.header, events, invocation, completion)
        case "process" if is_stateless:
            edited[start] = replace(invocation, **new_client)
            edited[end] = replace(completion, **new_client)
        case "repeat" if is_stateless and may_repeat and len(free) >= len(case.events) and timeouts < 3:
            first, second = sorted(random.sample(free, 2))
            edited[first] = replace(invocation, **new_client)
            edited[second] = edited[first].info("timeout")
        case "remove" if len(events) - len(free) > 4:
            edited[start] = edited[end] = FILLER
    return edited


def edit_result(random: Random, header: Header, events: list[Op], invocation: Op, completion: Op) -> Op:
    if completion.value == invocation.value and not is_read_only(invocation):
        return completion
    similar = [op.value for op in events if op.type == "ok" and op.f == completion.f]
    changed = replace(completion, value=edit_value(random, completion.value, similar))
    is_set = "set" in header.model or any(op.f == "add" for op in events)
    if is_set and isinstance(changed.value, list):  # as the oracles expect it
        changed = replace(changed, value=sorted(set(changed.value)))
    return changed if ResponseCheck(header).sanitize(invocation, changed) is changed else completion


def edit_value(random: Random, value: Any, similar: list[Any]) -> Any:
    """Return a similar operation's result, or change one number or one list of like elements."""
    copied = [copy.deepcopy(value)]
    container, at = random.choice(list(places(copied)))
    part = container[at]
    if type(part) is int:
        container[at] = max(0, part + random.choice((-1, 1)))
    elif isinstance(part, list) and len(set(map(type, part))) == 1:
        container[at] = random.choice((part[1:], part[:-1], part[::-1], part + part[-1:]))
    else:
        return random.choice(similar)
    return copied[0]


class Forger:
    """Changes verdicts, with the words of the true ones that it has seen: rules, types of edges, and keys."""

    def __init__(self) -> None:
        self.words: dict[str, set[str]] = {}

    def learn(self, claim: Verdict) -> None:
        for container, at in places(extract_proof(claim)):
            if isinstance(container[at], str):
                self.words.setdefault(str(at), set()).add(container[at])

    def forge(self, random: Random, claim: Verdict, history: History) -> Verdict:
        """Return the same claim with a slightly different proof."""
        proof = extract_proof(claim)
        invocations = [op.index for op in history.events if op.type == "invoke"]
        for _ in range(random.choice((1, 1, 2, 3))):
            self._change(random, proof, invocations)
        original = claim.anomalies[0] if claim.anomalies else claim
        proof["certificate"] = original.certificate | proof["certificate"]
        forged = replace(original, **proof)
        return replace(claim, anomalies=(forged,)) if claim.anomalies else forged

    def _change(self, random: Random, proof: Any, invocations: list[int]) -> None:
        all_places = list(places(proof))
        container, at = random.choice(all_places)
        old = container[at]
        if isinstance(old, bool):
            container[at] = not old
        elif isinstance(old, str):
            container[at] = random.choice(sorted(self.words.get(str(at), [old])))
        elif isinstance(old, int) and random.random() < 0.5:
            container[at] = random.choice((old - 1, old + 1, *random.choices(invocations, k=2)))
        elif isinstance(old, int):  # two operations exchange their roles everywhere
            new = random.choice(invocations)
            for container, at in all_places:
                if type(container[at]) is int:
                    container[at] = {old: new, new: old}.get(container[at], container[at])
        elif isinstance(old, list) and old:  # an element is dropped, moved or repeated, or gets a neighbor
            element = old.pop(random.randrange(len(old)))
            other = random.choice(invocations) if isinstance(element, int) else copy.deepcopy(element)
            for inserted in random.choice(([], [element], [element, other])):
                old.insert(random.randint(0, len(old)), inserted)


def extract_proof(claim: Verdict) -> dict[str, Any]:
    """Copy the fields that a forger may change, of a valid verdict or of the only anomaly."""
    source = claim.anomalies[0] if claim.anomalies else claim
    proof = {name: getattr(source, name) for name in ("rule", "ops", "decisive_op") if claim.anomalies}
    proof["certificate"] = {name: value for name, value in source.certificate.items() if name not in FIXED_FIELDS}
    return msgspec.json.decode(msgspec.json.encode(proof))
