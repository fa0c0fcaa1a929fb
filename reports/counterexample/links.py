"""Names the transactions of an example, and says why one comes before another.

Dependency cycle: p0 ran T1 before T2, but T2 missed what T1 wrote to k43.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from splitbrain.reports.counterexample.examples import AnomalyExample
from splitbrain.reports.counterexample.structure import CycleLink
from splitbrain.reports.rows import find_forcing_readers, list_dependencies
from splitbrain.reports.text import format_key

LINKS_MAX: Final = 12
_REASONS: Final = {
    "wr": "{target} read what {source} wrote to {key}",
    "ww": "{target} wrote to {key} after {source}",
    "rw": "{source} missed what {target} wrote to {key}",
    "so": "{client} ran {source} before {target}",
    "rt": "{source} completed before {target} began",
    "cm": "{reader} had to see {source} and yet read {key} from {target}",
}
_BY_SUSPICION: Final = ("rt", "so", "wr", "ww", "cm", "rw")
"""The edge types, from those that clients saw for themselves to those that the system chose."""
_NAMED_BY_CLIENT: Final = ("log-consistency", "offset-consistency", "watch-consistency")
"""The guarantees whose checkers name clients in their sentences, and not transactions."""


def name_transactions(example: AnomalyExample) -> dict[int, str]:
    """Map the invocation indices of an example's transactions to "T1", "T2", ..., in order of time."""
    anomaly = example.anomaly
    if anomaly is not None and anomaly.guarantee in _NAMED_BY_CLIENT:
        return {}
    shown = [call.index for call in example.calls if call.f == "txn"]
    numbered: Sequence[int] = shown
    if anomaly is not None and anomaly.rule.startswith("txn-"):
        numbered = anomaly.ops  # the checker's sentence also counts the transactions that the example leaves out
    return {index: f"T{number}" for number, index in enumerate(sorted(numbered), 1) if index in shown}


def build_links(example: AnomalyExample, names: Mapping[int, str]) -> tuple[CycleLink, ...]:
    """Return the edges of an example's cycle; empty if one of its transactions is not shown."""
    links = []
    clients = {call.index: call.client for call in example.calls}
    readers = find_forcing_readers(example.anomaly)
    for source, target, kind, key in list_dependencies(example.anomaly)[:LINKS_MAX]:
        if source not in names or target not in names or kind not in _REASONS:
            return ()
        key_name = "one object" if key is None else format_key(key)
        reader = readers.get((source, target), -1)
        text = _REASONS[kind].format(
            source=names[source],
            target=names[target],
            key=key_name,
            client=clients[source],
            reader=names.get(reader) or clients.get(reader, "a third transaction"),
        )
        links.append(CycleLink(source=names[source], target=names[target], kind=kind, text=text, key=key))
    return tuple(links)


def describe_cycle(links: Sequence[CycleLink]) -> str:
    """Describe a dependency cycle. The sentence ends with the edge that most likely reveals the bug."""
    last = max(range(len(links)), key=lambda place: (_BY_SUSPICION.index(links[place].kind), place))
    others = [*links[last + 1 :], *links[:last]]  # once around the cycle
    reasons = ", ".join(link.text for link in others)
    conjunction = "and" if len({link.kind for link in links}) == 1 else "but"
    return f"Dependency cycle: {reasons}, {conjunction} {links[last].text}."
