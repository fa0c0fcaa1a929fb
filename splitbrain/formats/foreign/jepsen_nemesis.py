"""Jepsen's nemesis, which logs each action as two `info` events: the request and the result.

    theirs                                                      ours
    start-partition, stop-partition, and any start-X, stop-X    the same
    kill, start                                                 start-kill, stop-kill
    pause, resume                                               start-pause, stop-pause
    bump-clock or strobe-clock, reset-clock                     start-clock-skew, stop-clock-skew
    start, stop                                                 whichever fault the result of the start shows

One stop heals all faults of its type. No fault is verified, since Jepsen does not probe. Other actions stay as they
are.

Sources: jepsen.nemesis, jepsen.nemesis.combined and jepsen.nemesis.time.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from splitbrain.formats.validate import WrittenEvent, quote_value
from splitbrain.verdicts.fault_facts import FaultFacts

_ACTIONS: Final = {
    "kill": "start-kill",
    "restart": "stop-kill",
    "pause": "start-pause",
    "resume": "stop-pause",
    "partition": "start-partition",
    "heal": "stop-partition",
    "bump-clock": "start-clock-skew",
    "strobe-clock": "start-clock-skew",
    "reset-clock": "stop-clock-skew",
}
_KINDS_BY_RESULT: Final = {"isolated": "partition", "Cut off": "partition", "killed": "kill", "paused": "pause"}
_FACTS: Final = {
    "partition": FaultFacts(effect="partitions", noun="partition"),
    "kill": FaultFacts(effect="kills", noun="kill"),
    "pause": FaultFacts(effect="pauses", noun="pause"),
    "clock-skew": FaultFacts(effect="shifts clocks", noun="clock skew"),
}
"""The properties of the faults of Jepsen's built-in nemeses."""
_OLD_PARTITION: Final = "Cut off "
"""The prefix of the result in older versions, which is a string."""


def translate(events: list[WrittenEvent]) -> list[WrittenEvent]:
    """Return the events with their faults in our form. If the nemesis is not Jepsen's, they are unchanged."""
    rows = [row for row, event in enumerate(events) if not event.is_client()]
    if not rows or not all(_is_in_jepsens_form(events[row]) for row in rows):
        return events
    translated = list(events)
    translator = _ActionTranslator({events[row].f for row in rows})
    for request_row, completion_row in _pair(events, rows):
        completion = events[completion_row]
        f = translator.translate(completion)
        if not f:
            continue
        if request_row is not None:
            translated[request_row] = replace(events[request_row], type="invoke", f=f)
        outcome: Any = "info" if completion.error else "ok"
        translated[completion_row] = replace(completion, type=outcome, f=f, value=_build_value(f, completion))
    return translated


def list_facts(events: Sequence[WrittenEvent]) -> dict[str, FaultFacts]:
    """Return the facts of Jepsen's fault types that occur in these translated events."""
    functions = {event.f for event in events if not event.is_client()}
    return {kind: facts for kind, facts in _FACTS.items() if f"start-{kind}" in functions}


def _is_in_jepsens_form(event: WrittenEvent) -> bool:
    has_our_fields = isinstance(event.value, dict) and ("fault" in event.value or "proven" in event.value)
    return event.type == "info" and not has_our_fields


def _pair(events: Sequence[WrittenEvent], rows: Sequence[int]) -> Iterator[tuple[int | None, int]]:
    """Yield the rows of each invocation and its completion. An unpaired event counts as a completion."""
    waiting = None
    for row in rows:
        if waiting is not None and events[waiting].f == events[row].f:
            yield waiting, row
            waiting = None
            continue
        if waiting is not None:
            yield None, waiting
        waiting = row
    if waiting is not None:
        yield None, waiting


class _ActionTranslator:
    """Translates the functions of a nemesis. What `start` and `stop` mean depends on the others."""

    def __init__(self, functions: set[str]) -> None:
        self._functions = functions
        self._started_kind = ""

    def translate(self, completion: WrittenEvent) -> str:
        """Return `start-<kind>` or `stop-<kind>`; "" if the action is unknown."""
        verb, _, target = completion.f.partition("-")
        if completion.f in _ACTIONS:
            return _ACTIONS[completion.f]
        if completion.f == "start":
            kind = _find_kind(completion.value)
            if kind:
                self._started_kind = kind
                return f"start-{kind}"
        if completion.f == "stop":
            return f"stop-{self._started_kind}" if self._started_kind else ""
        matching_kill = f"kill-{target}".rstrip("-")  # `start` undoes `kill`, and `start-pd` undoes `kill-pd`
        if verb == "start" and matching_kill in self._functions:
            return "stop-kill"
        if verb in ("kill", "pause", "resume"):  # as in kill-pd, which names a program
            return _ACTIONS[verb]
        if verb in ("start", "stop") and target:
            return f"{verb}-partition" if target.startswith("partition") else completion.f
        return ""


def _find_kind(value: Any) -> str:
    """Find the fault type that the result of a bare `start` shows; "" if it shows none."""
    if value is msgspec.UNSET:
        return ""
    text = msgspec.json.encode(value).decode()
    for word, kind in _KINDS_BY_RESULT.items():
        if word in text:
            return kind
    return ""


def _build_value(f: str, completion: WrittenEvent) -> dict[str, Any]:
    """Build the value of a completion; see `splitbrain.observations.faults`."""
    value = None if completion.value is msgspec.UNSET else completion.value
    quoted = completion.error or quote_value(value)
    fields: dict[str, Any] = {"evidence": f"Jepsen's nemesis completed {completion.f} with {quoted}."}
    if f.startswith("stop-"):
        fields["all"] = True
    elif f == "start-partition":
        fields |= _describe_partition(_find_grudge(value))
    elif isinstance(value, dict) and f in ("start-kill", "start-pause", "start-clock-skew"):
        fields["nodes"] = sorted(value)
    return fields


def _find_grudge(value: Any) -> dict[str, set[str]]:
    """Find Jepsen's "grudge": for each node, the nodes whose packets it drops. Empty if the result has none."""
    if isinstance(value, str) and value.startswith(_OLD_PARTITION):
        from splitbrain.formats.foreign.edn import EdnError, read_edn

        try:
            value = read_edn(value.removeprefix(_OLD_PARTITION)).values
        except EdnError:
            return {}
    grudge = value[-1] if isinstance(value, list) and value else None
    if not isinstance(grudge, dict):
        return {}
    return {node: set(map(str, dropped)) for node, dropped in grudge.items() if isinstance(dropped, list)}


def _describe_partition(grudge: dict[str, set[str]]) -> dict[str, Any]:
    """Return the fields "nodes" and "detail" of a partition. A complete one has sides, the smallest first."""
    if not any(grudge.values()):
        return {"detail": "its shape was not recorded"}
    nodes = set(grudge).union(*grudge.values())
    # The partition is complete if the groups that the nodes can still hear do not overlap.
    heard = {tuple(sorted(nodes - grudge.get(node, set()))) for node in nodes}
    if sum(map(len, heard)) == len(nodes):
        sides = sorted(heard, key=lambda side: (len(side), side))
        return {"nodes": list(sides[0]), "detail": " | ".join(" ".join(side) for side in sides)}
    deaf = sorted(node for node in grudge if grudge[node])
    links = [f"{node} does not hear {' '.join(sorted(grudge[node]))}" for node in deaf]
    return {"nodes": deaf, "detail": "; ".join(links)}
