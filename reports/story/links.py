"""Names the transactions of an example, and says why one comes before another.

No order fits: p0 ran T1 before T2, but T2 missed what T1 wrote to k43.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from splitbrain.reports.rows import find_forcing_readers, list_dependencies
from splitbrain.reports.story.examples import AnomalyExample
from splitbrain.reports.story.structure import CycleLink
from splitbrain.reports.text import format_key

LINKS_MAX: Final = 12
_REASONS: Final = {
    "wr": "{target} read what {source} wrote to {key}",
    "ww": "{target} wrote to {key} after {source}",
    "rw": "{source} missed what {target} wrote to {key}",
    "so": "{client} ran {source} before {target}",
    "rt": "{source} had ended before {target} began",
    "cm": "{reader} had to see {source} and yet read {key} from {target}",
}
_SUSPECTS: Final = ("rt", "so", "wr", "ww", "cm", "rw")
"""The kinds of links, from those that clients saw for themselves to those that the system chose."""


def name_transactions(example: AnomalyExample) -> dict[int, str]:
    """Map the invocation indices of an example's transactions to "T1", "T2", ..., in order of time."""
    if example.anomaly and example.anomaly.guarantee in ("log-consistency", "offset-consistency", "watch-consistency"):
        return {}  # their sentences name the clients
    shown = sorted(call.index for call in example.calls if call.f == "txn")
    # The checker's sentence also counts the transactions that the example leaves out.
    counted = sorted(example.anomaly.ops) if example.anomaly and example.anomaly.rule.startswith("txn-") else shown
    return {index: f"T{number}" for number, index in enumerate(counted, 1) if index in shown}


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
    """Say why no order fits. The sentence ends with the link that is most likely to be the mistake."""
    last = max(range(len(links)), key=lambda place: (_SUSPECTS.index(links[place].kind), place))
    reasons = [link.text for link in (*links[last + 1 :], *links[:last])]
    conjunction = "and" if len({link.kind for link in links}) == 1 else "but"
    return f"No order fits: {', '.join(reasons)}, {conjunction} {links[last].text}."
