"""Compares what replicas hold, key by key or by digests, and distinguishes divergence from lag.

Replicas that agree cost one read of each key. If they differ, the comparison writes a *mark*: a dedicated key, which
the history does not have. A replica that shows the mark has caught up with all that any replica had before.

    read        n1: 17   n2: none   n3: none
    write the mark
    read again  n1: 17   n2: none   n3: none
    mark shown  n1: yes  n2: yes    n3: no          n2 has diverged from n1, and n3 is behind

A key that clients are changing cannot be compared. So a mark is compared in its place. A product may read it with its
version, and a replica that has applied a write twice numbers all later ones differently.

This needs no expected values, so it holds for any workload, and for writes whose outcome is unknown. A digest comes
with the replica's position in its log, which takes the place of the mark.
"""

from __future__ import annotations

import asyncio
import zlib
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final, NamedTuple, Protocol

from splitbrain.base import system_files
from splitbrain.base.blocking_calls import call
from splitbrain.harness.runs.unrecorded import UnrecordedClients
from splitbrain.history.functions import list_micro_ops, may_write
from splitbrain.history.op import Op, encode_canonical
from splitbrain.history.scans import WRITES
from splitbrain.interfaces.clients import ClientFactory
from splitbrain.interfaces.product_protocol import Digest, Members
from splitbrain.observations.audits import Difference

READ_REPLICA: Final = "read-replica"
"""The operation by which a client program reads a node's own copy of a key."""
LEAD: Final = "lead"
"""The operation by which a client program makes a node the leader."""
LEAD_S: Final = 10.0
LEAD_PAUSE_S: Final = 0.2
BATCH_S: Final = 3.0
"""How long a product may take to read one batch of keys."""
FIRST_MARK: Final = 900_000_000
"""Marks are named like the keys of a workload, with numbers that no run reaches."""
MARK_RETRY_S: Final = 3.0
"""How often an additional mark is written, because some followers apply a write only when the next one arrives."""
TEXT_MAX: Final = 60

Responses = dict[str, str | None]
"""By node, the value of one item as a short string; None if the node has none."""


class Item(NamedTuple):
    """The subject of one read: a key, or one element of the set at that key."""

    key: str
    element: int | str | None = None


# ── what clients have changed ────────────────────────────────────────────────────────────────────────────────────────


class Changes:
    """Follows the history, and knows which items were changed, and when.

    Args:
        by_element: Whether sets can only be read element by element.

    Attributes:
        changed_by: By item, the index of the invocation that last tried to change it. The latest comes last.
        example: The latest change that was acknowledged; None before the first.
        written: An item of that change.
    """

    def __init__(self, *, by_element: bool) -> None:
        self.changed_by: dict[Item, int] = {}
        self.example: Op | None = None
        self.written: Item | None = None
        self._by_element = by_element
        self._running: dict[int | str, list[Item]] = {}  # by process
        self._touched_at: dict[Item, int] = {}
        self.event_count = 0

    def on_event(self, event: Op) -> None:
        self.event_count = event.index + 1
        if event.type == "invoke":
            items = self._list_items(event)
            self._running[event.process] = items
            for item in items:
                self.changed_by.pop(item, None)
                self.changed_by[item] = event.index
            return
        items = self._running.pop(event.process, [])
        self._touched_at.update(dict.fromkeys(items, event.index))
        if items and event.type == "ok":
            self.example = event
            self.written = items[0]

    def select_untouched(self, items: Collection[Item], since: int) -> list[Item]:
        """Select the items that no client has been changing from the event with the index `since` on."""
        busy = {item for running in self._running.values() for item in running}
        return [item for item in items if item not in busy and self._touched_at.get(item, -1) < since]

    def build_mark(self, key: str) -> tuple[Op, Item]:
        """Build a change of a new key, of a kind that has succeeded, and the item that shows it."""
        assert self.example is not None
        f = self.example.f
        if f == "txn":
            step_f = next(step[0] for step in list_micro_ops(self.example.value) if step[0] in WRITES)
            return Op(f=f, value=[[step_f, key, 1]]), Item(key)
        f = {"cas": "write", "delete": "write", "remove": "add"}.get(f, f)
        return Op(f=f, key=key, value=1), Item(key, 1 if self._by_element else None)

    def _list_items(self, invocation: Op) -> list[Item]:
        if not may_write(invocation):
            return []
        if invocation.f == "txn":
            items = [Item(step[1]) for step in list_micro_ops(invocation.value) if step[0] in WRITES]
        else:
            items = [Item(invocation.key, invocation.value if self._by_element else None)]
        return [item for item in items if isinstance(item.key, str)]


# ── reading one replica ──────────────────────────────────────────────────────────────────────────────────────────────


class Reader(Protocol):
    """Reads items from the copy that one node has."""

    batch_size: ClassVar[int]

    async def read(self, node: str, items: Sequence[Item]) -> list[str | None] | None:
        """Return their values as short strings; None if the node does not respond."""


@dataclass(frozen=True)
class ProductReader:
    """Implements `Reader` with `ClientFactory.read_replica`. `prefix` is what clients put before each key."""

    batch_size: ClassVar[int] = 100

    factory: ClientFactory
    members: Members
    options: Mapping[str, Any]
    prefix: str

    async def read(self, node: str, items: Sequence[Item]) -> list[str | None] | None:
        keys = [self.prefix + item.key for item in items]
        values = await call_product(self.factory.read_replica, self.members[node], keys, self.options)
        if values is None:
            return None
        return [shorten(values.get(key)) for key in keys]


@dataclass(frozen=True)
class ClientReader:
    """Implements `Reader` with a client at the node. A response that another node gave does not count.

    Attributes:
        f: The operation that reads: "read", "contains", "txn" or READ_REPLICA.
        model: The model of the history.
    """

    batch_size: ClassVar[int] = 20

    clients: UnrecordedClients
    f: str
    model: str

    async def read(self, node: str, items: Sequence[Item]) -> list[str | None] | None:
        values = []
        for item in items:
            read = Op(f=self.f, key=item.key, value=item.element, node=node)
            if self.f == "txn":
                read = Op(f=self.f, value=[["r", item.key, None]], node=node)
            completion = await self.clients.send(node, read)
            if completion.type != "ok" or completion.node not in (node, None):
                return None
            values.append(shorten(self._normalize(completion.value)))
        return values

    def _normalize(self, value: Any) -> Any:
        """Remove what equal replicas may differ in: the order of a set, and how they say that a key is empty."""
        if self.f == "txn":
            value = next((step[-1] for step in list_micro_ops(value)), None)
        if isinstance(value, list) and self.model.endswith("set"):
            value = sorted(value, key=encode_canonical)
        if value == 0 and self.model.endswith("register"):
            return value
        return value or None


@dataclass
class LeaderReader:
    """Implements `Reader` for a system that shows only its leader's copy: it makes each node the leader in turn.

    Attributes:
        reader: Reads from the leader.
        make_leader: Transfers leadership to a node, and returns whether that succeeded.
    """

    batch_size: ClassVar[int] = 1000

    reader: Reader
    make_leader: Callable[[str], Awaitable[bool]]
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def read(self, node: str, items: Sequence[Item]) -> list[str | None] | None:
        loop = asyncio.get_running_loop()
        async with self._turn:
            end_s = loop.time() + LEAD_S
            while loop.time() < end_s:
                if await self.make_leader(node) and (values := await self._read_all(node, items)) is not None:
                    return values
                await asyncio.sleep(LEAD_PAUSE_S)
        return None

    async def _read_all(self, node: str, items: Sequence[Item]) -> list[str | None] | None:
        values = []
        for batch in _split(items, self.reader.batch_size):
            batch_values = await self.reader.read(node, batch)
            if batch_values is None:
                return None
            values += batch_values
        return values


def _split(items: Sequence[Item], size: int) -> list[Sequence[Item]]:
    return [items[start : start + size] for start in range(0, len(items), size)]


def shorten(value: Any) -> str | None:
    """Turn a value into a short string that differs wherever the values do.

    >>> shorten([1, 2]), shorten(None), shorten("x" * 1000)
    ('[1,2]', None, 'xxxxxxxxxxxxxxxxxxxx… (1,000 characters, checksum 3b41c9e6)')
    """
    if value is None:
        return None
    text = value if isinstance(value, str) else encode_canonical(value).decode()
    if len(text) <= TEXT_MAX:
        return text
    checksum = zlib.crc32(text.encode(errors="replace"))
    return f"{text[: TEXT_MAX // 3]}… ({len(text):,} characters, checksum {checksum:08x})"


async def call_product(method: Callable[..., Any], *arguments: Any) -> Any:
    """Call a method of a system; None if it fails or takes too long."""
    try:
        async with asyncio.timeout(BATCH_S):
            return await call(method, *arguments)
    except Exception as error:  # a client library may raise anything when a node is down
        system_files.report_bug_in_file(error)
        return None


# ── comparing replicas ───────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True)
class Comparison:
    """The result of one comparison of the replicas.

    Attributes:
        nodes: Those that responded.
        differences: The items on which they differ.
        diverged: The differences between replicas that have caught up, each under a name that stays the same for as
            long as it does. None if this comparison says nothing about that.
        behind: The replicas that have not caught up.
        distance: A number that falls while they do.
    """

    nodes: tuple[str, ...] = ()
    differences: Sequence[Difference] = ()
    diverged: Mapping[Hashable, Difference] | None = None
    behind: tuple[str, ...] = ()
    distance: int = 0


class Comparer(Protocol):
    """Compares the replicas once, and then follows what differed.

    Attributes:
        keys, unread: How many keys `begin` has read, and how many it had no time for.
        replicas: The nodes that are known to hold a copy of the data.
    """

    keys: int
    unread: int
    replicas: set[str]

    async def begin(self, nodes: Sequence[str], budget_s: float) -> Comparison:
        """Compare these nodes. No further batch of keys is begun after `budget_s`."""

    async def repeat(self) -> Comparison:
        """Compare again what differed."""


@dataclass
class Marks:
    """Writes marks through the nodes in turn, until one takes it."""

    changes: Changes
    clients: UnrecordedClients
    count: int = 0
    written_s: float = 0.0

    def build_next(self) -> tuple[Op, Item]:
        self.count += 1
        return self.changes.build_mark(f"k{FIRST_MARK + self.count}")

    async def write(self, change: Op, nodes: Sequence[str]) -> bool:
        """Return whether the mark was acknowledged."""
        self.written_s = asyncio.get_running_loop().time()
        first = self.count % len(nodes)
        for node in (*nodes[first:], *nodes[:first]):
            if (await self.clients.send(node, change)).type == "ok":
                return True
        return False

    async def retry_if_due(self, nodes: Sequence[str]) -> None:
        if asyncio.get_running_loop().time() >= self.written_s + MARK_RETRY_S:
            change, _ = self.build_next()
            await self.write(change, nodes)


@dataclass
class KeyComparer:
    """Implements `Comparer` by reading keys.

    Attributes:
        replicas: It starts with those that the system declares. A node joins once it has the same value as another.
        compares_mark: Whether a mark stands in for the keys that clients are changing.
    """

    reader: Reader
    changes: Changes
    marks: Marks
    replicas: set[str]
    compares_mark: bool = False
    keys: int = 0
    unread: int = 0
    _nodes: Sequence[str] = ()
    _since: int = 0
    _differing: dict[Item, Responses] = field(default_factory=dict)
    _agreed_at: dict[Item, int] = field(default_factory=dict)
    _mark: Item | None = None
    _before_mark: dict[Item, Responses] = field(default_factory=dict)

    async def begin(self, nodes: Sequence[str], budget_s: float) -> Comparison:
        loop = asyncio.get_running_loop()
        end_s = loop.time() + budget_s
        self._since = self.changes.event_count
        self._nodes = nodes
        self._mark = None
        items = sorted(self.changes.changed_by, key=self._rank)
        answers: dict[Item, Responses] = {}
        for batch in _split(items, self.reader.batch_size):
            batch_responses, self._nodes = await self._read(batch, self._nodes)
            answers |= batch_responses
            if len(self._nodes) < 2 or loop.time() >= end_s:
                break
        self.keys = len(answers)
        self.unread = len(items) - len(answers)
        are_some_changing = len(self.changes.select_untouched(answers, self._since)) < len(answers)
        if self.compares_mark and are_some_changing and len(self._nodes) > 1:
            answers |= await self._read_new_mark()
        self._note(answers)
        return self._describe(self._nodes)

    async def repeat(self) -> Comparison:
        if self._mark is None:
            # Most differences disappear quickly, so look once more before anything is written.
            answers, nodes = await self._read(list(self._differing), self._nodes)
            self._note(answers)
            if self._differing and nodes:
                await self._write_mark(nodes)
            return self._describe(nodes)

        # The mark is read last, too: a server that restarts in between may be back at an earlier state.
        mark = self._mark
        shown_before, nodes = await self._read([mark], self._nodes)
        answers, nodes = await self._read(list(self._differing), nodes)
        shown_after, nodes = await self._read([mark], nodes)
        self._note(answers)
        caught_up = [node for node in nodes if shown_before[mark][node] and shown_after[mark][node]]
        if not caught_up:
            if asyncio.get_running_loop().time() >= self.marks.written_s + MARK_RETRY_S:
                self._mark = None  # a leader change may have taken it
            return self._describe(nodes)
        diverged = self._find_diverged(caught_up)
        behind = self._find_behind(caught_up, nodes)
        if behind:
            await self.marks.retry_if_due(caught_up)
        return self._describe(nodes, diverged if len(caught_up) > 1 else None, behind)

    async def _read_new_mark(self) -> dict[Item, Responses]:
        """Write a mark, and return what each node has for it; nothing if the cluster does not take it."""
        change, mark = self.marks.build_next()
        if not await self.marks.write(change, self._nodes):
            return {}
        answers, _ = await self._read([mark], self._nodes)
        return answers

    def _rank(self, item: Item) -> tuple[bool, int, int]:
        """Sort first what differed, then what has changed since it was compared, then what was compared long ago."""
        agreed_at = self._agreed_at.get(item, -1)
        is_changed = agreed_at <= self.changes.changed_by[item]
        spread = zlib.crc32(repr(item).encode())  # if the time is short, the items are a sample of the whole run
        return item not in self._differing, -1 if is_changed else agreed_at, spread

    async def _read(self, items: Sequence[Item], nodes: Sequence[str]) -> tuple[dict[Item, Responses], Sequence[str]]:
        """Return the responses for each item, and the nodes that responded for all of them."""
        answers: dict[Item, Responses] = {item: {} for item in items}
        for batch in _split(items, self.reader.batch_size):
            results = await asyncio.gather(*(self.reader.read(node, batch) for node in nodes))
            by_node = {node: values for node, values in zip(nodes, results, strict=True) if values is not None}
            for node, values in by_node.items():
                for item, value in zip(batch, values, strict=True):
                    answers[item][node] = value
            nodes = list(by_node)
        return answers, nodes

    def _note(self, answers: Mapping[Item, Responses]) -> None:
        """Keep the items on which replicas differ. One that a client has changed meanwhile is inconclusive."""
        for values in answers.values():
            counts = Counter(values.values())
            self.replicas.update(node for node, value in values.items() if value is not None and counts[value] > 1)
        differing = {}
        for item in self.changes.select_untouched(answers, self._since):
            values = {node: value for node, value in answers[item].items() if node in self.replicas}
            earlier = self._differing.get(item, {})
            if len(set(values.values())) > 1:
                differing[item] = values
            elif earlier.keys() - values.keys() and len({*(earlier | values).values()}) > 1:
                differing[item] = earlier | values  # silence does not settle a difference
            else:
                self._agreed_at[item] = self._since
        self._differing = differing

    async def _write_mark(self, nodes: Sequence[str]) -> None:
        change, mark = self.marks.build_next()
        found, answering = await self._read([mark], nodes)
        if not answering or any(found[mark].values()):
            return  # the client does not tell keys apart, so a mark would change the workload's data
        if await self.marks.write(change, nodes):
            self._mark = mark
            self._before_mark = self._differing

    def _find_diverged(self, caught_up: Sequence[str]) -> dict[Hashable, Difference]:
        diverged: dict[Hashable, Difference] = {}
        for item, answers in self._differing.items():
            values = {node: answers[node] for node in caught_up if node in answers}
            if len(set(values.values())) < 2:
                continue
            if values.items() <= self._before_mark[item].items():
                diverged[item, frozenset(values.values())] = self._build_difference(item, values)
            else:
                self._mark = None  # a write with an unknown outcome has arrived, perhaps after the mark
        return diverged

    def _find_behind(self, caught_up: Sequence[str], nodes: Sequence[str]) -> tuple[str, ...]:
        behind: set[str] = set()
        for answers in self._differing.values():
            current = {answers[node] for node in caught_up if node in answers}
            behind.update(node for node in nodes if node in answers and answers[node] not in current)
        return tuple(sorted(behind))

    def _describe(
        self, nodes: Sequence[str], diverged: Mapping[Hashable, Difference] | None = None, behind: tuple[str, ...] = ()
    ) -> Comparison:
        differences = [self._build_difference(item, answers) for item, answers in self._differing.items()]
        replicas = tuple(node for node in nodes if node in self.replicas)
        return Comparison(replicas, differences, diverged, behind, distance=len(differences))

    def _build_difference(self, item: Item, answers: Responses) -> Difference:
        return Difference(
            key=item.key, element=item.element, answers=answers, changed_by=self.changes.changed_by.get(item)
        )


@dataclass
class DigestComparer:
    """Implements `Comparer` with `ClientFactory.digest_replica`.

    Only digests at the newest position are compared. A replica that catches up may skip what was overwritten later, so
    its earlier positions need not match anything. While clients write, each replica is there only now and then.
    """

    factory: ClientFactory
    members: Members
    marks: Marks
    replicas: set[str]
    keys: int = 0
    unread: int = 0
    _nodes: Sequence[str] = ()
    _agreed: set[str] = field(default_factory=set)
    _marks_left: int = 0

    async def begin(self, nodes: Sequence[str], budget_s: float) -> Comparison:
        self._nodes = nodes
        self._agreed = set()
        self._marks_left = 2  # a replica with a constant delay would never reach the newest of many marks
        self.marks.written_s = asyncio.get_running_loop().time()
        return await self.repeat()

    async def repeat(self) -> Comparison:
        asking = [call_product(self.factory.digest_replica, self.members[node]) for node in self._nodes]
        answers = zip(self._nodes, await asyncio.gather(*asking), strict=True)
        digests: dict[str, Digest] = {node: digest for node, digest in answers if digest is not None}
        newest = max((digest.position for digest in digests.values()), default=0)
        caught_up = {node: digest for node, digest in digests.items() if digest.position == newest}
        counts = Counter(caught_up.values())
        self._agreed.update(node for node, digest in caught_up.items() if 2 * counts[digest] > len(digests))
        if self._agreed >= digests.keys():
            return Comparison(nodes=tuple(digests))

        diverged: dict[Hashable, Difference] | None = None
        if len(counts) > 1:
            diverged = {"digests": _describe_digests(caught_up)}
        behind = tuple(sorted(digests.keys() - caught_up.keys() - self._agreed))
        if behind and self._marks_left:
            count = self.marks.count
            await self.marks.retry_if_due(list(caught_up))
            self._marks_left -= self.marks.count - count
        distance = -sum(digests[node].position for node in behind)
        return Comparison(tuple(digests), [_describe_digests(digests)], diverged, behind, distance)


def _describe_digests(digests: Mapping[str, Digest]) -> Difference:
    return Difference(
        answers={node: f"{digest.text} at position {digest.position}" for node, digest in digests.items()}
    )
