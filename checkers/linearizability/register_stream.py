"""Checks linearizability of registers event by event. Exact if all written values are different.

This applies the theorem of `checkers.linearizability.zones` while the history grows. For each value, it tracks when
the first operation on it ended (`finished`) and the last one began (`starting`). Values that compare-and-sets replaced
one by another form a chain, which is judged as one value. Inside a chain, no operation may end before one on an earlier
value began. Two chains conflict if an operation on each began after one on the other had ended:

    read 1 ends ... read 2 begins and ends ... read 1 begins      1 and 2 conflict as soon as the last read ends

A chain is dead once another one was begun after an operation on it had ended: any later read of it is wrong. It can be
forgotten when all open reads and compare-and-sets began after that, and every other chain either ended later than the
last operation on it began or is dead as well. The front of a chain is forgotten in the same way. A later operation that
sees a forgotten value is reported as seeing an unknown one, which is wrong either way.

Limits: keeps open operations, indeterminate writes that were never seen, and one or two chains of each key. A key
becomes undecided if a value is written twice while it is remembered, or if a refused compare-and-set does not return
the state. Repetitions of forgotten values count as new values.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from splitbrain.checkers.json_values import Token, token_of
from splitbrain.checkers.protocol import CheckerInfo
from splitbrain.checkers.wording import format_key, format_plain
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.verdict import Anomaly, Verdict

NEVER: Final = 1 << 62
ANOMALIES_MAX: Final = 100
SWEEP_EVERY: Final = 16
"""The number of completions on a key between two sweeps for values to forget."""


@dataclass(eq=False)
class Write:
    """An open or indeterminate write or cas. `seen`: it is known to have happened. `linking` detects cas cycles."""

    op: Op
    old: Token | None
    new: Token
    is_cas: bool
    seen: bool = False
    linking: bool = False


@dataclass(eq=False)
class Block:
    """One value, with the first operation on it to finish, and the compare-and-set that replaced it."""

    token: Token
    value: Any
    chain: Chain
    finished: int = NEVER
    finished_by: int = -1
    next: Block | None = None
    linked_by: int = -1


@dataclass(eq=False)
class Chain:
    """Values linked by compare-and-sets. No operation that begins after the event `dead` may see them."""

    blocks: list[Block] = field(default_factory=list)
    finished: int = NEVER
    finished_by: int = -1
    starting: int = -2
    dead: int = NEVER


class _BrokenError(Exception):
    """A violation: the operations that show it, and a sentence."""

    def __init__(self, ops: Sequence[int], sentence: str) -> None:
        super().__init__(sentence)
        self.ops = ops


class StreamingRegister:
    """Judges all registers of a history, event by event."""

    info = CheckerInfo("linearizability", per_key=True)

    def __init__(self, header: Header) -> None:
        self.header = header
        self.anomalies: list[Anomaly] = []
        self._keys: dict[Token, _Key] = {}
        self._running: dict[int | str, Op] = {}

    def event(self, op: Op) -> Sequence[Anomaly]:
        if op.process == NEMESIS:
            return ()
        if op.type == "invoke":
            self._running[op.process] = op
            self._key(op).begin(op)
            return ()
        begun = self._running.pop(op.process, None)
        if begun is None:
            return ()
        key = self._key(begun)
        if key.broken or key.undecided:
            return ()
        try:
            key.end(begun, op)
        except _BrokenError as broken:
            key.broken = True
            anomaly = _anomaly(begun, broken)
            if len(self.anomalies) < ANOMALIES_MAX:
                self.anomalies.append(anomaly)
            return (anomaly,)
        return ()

    def verdicts(self) -> Sequence[Verdict]:
        broken = sum(key.broken for key in self._keys.values())
        undecided = [key for key in self._keys.values() if key.undecided and not key.broken]
        counts = {"anomalies": broken, "keys": len(self._keys), "keys_decided": len(self._keys) - len(undecided)}
        if broken:
            summary = f"{broken} of {len(self._keys)} keys are not linearizable."
            return (Verdict(self.info.name, "invalid", summary, tuple(self.anomalies), counts),)
        if undecided:
            examples = "; ".join(f"{format_key(key.key)}: {key.undecided}" for key in undecided[:3])
            reason = f"{examples}; keys decided: {counts['keys_decided']} of {len(self._keys)}."
            return (
                Verdict(self.info.name, "unknown", "Not every key could be decided.", counts=counts, reason=reason),
            )
        return (Verdict(self.info.name, "valid", f"All {len(self._keys)} keys are linearizable.", counts=counts),)

    def held(self) -> int:
        """Count blocks, and open or indeterminate operations."""
        return len(self._running) + sum(len(key.blocks) + len(key.writes) for key in self._keys.values())

    def _key(self, op: Op) -> _Key:
        token = token_of(op.key)
        key = self._keys.get(token)
        if key is None:
            key = self._keys[token] = _Key(op.key, self.header)
        return key


class _Key:
    """One register."""

    def __init__(self, key: Any, header: Header) -> None:
        self.key, self.header = key, header
        self.broken = False
        self.undecided = ""
        self.blocks: dict[Token, Block] = {}
        self.chains: list[Chain] = []
        self.writes: dict[Token, Write] = {}
        self.observers: dict[int, Op] = {}  # reads and compare-and-sets under way, by invocation
        self._since_sweep = 0
        first = self._new_chain(token_of(header.initial), header.initial)
        first.blocks[0].finished = first.finished = -1

    # ── events ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def begin(self, op: Op) -> None:
        """An operation begins."""
        if self.broken or self.undecided:
            return
        if op.f in ("read", "cas"):
            self.observers[op.index] = op
        if op.f == "read":
            return
        is_cas = op.f == "cas"
        if op.f != "write" and not (is_cas and isinstance(op.value, list) and len(op.value) == 2):
            self.undecided = f"{op.f!r} is not an operation of a register"
            return
        new = op.value[1] if is_cas else op.value
        token = token_of(new)
        if token in self.writes or token in self.blocks:
            self.undecided = f"the value {format_plain(new)} was written twice or is the initial one"
            return
        self.writes[token] = Write(op, token_of(op.value[0]) if is_cas else None, token, is_cas)

    def end(self, begun: Op, ended: Op) -> None:
        """Process a completion. Raises `_BrokenError` at a violation."""
        self.observers.pop(begun.index, None)
        if begun.f == "read":
            if ended.type == "ok":
                self._observe(token_of(ended.value), ended.value, begun, ended.index)
        else:
            self._end_write(begun, ended)
        self._since_sweep += 1
        if self._since_sweep >= SWEEP_EVERY:
            self._since_sweep = 0
            self._sweep()

    def _end_write(self, begun: Op, ended: Op) -> None:
        new = begun.value[1] if begun.f == "cas" else begun.value
        token = token_of(new)
        write = self.writes.get(token)
        if write is None or ended.type == "info":
            return
        del self.writes[token]
        is_refused = begun.f == "cas" and ended.value is False  # the other way to say that it found another value
        if ended.type == "ok" and not is_refused:
            if write.seen and token not in self.blocks:
                return  # it was seen and forgotten before it was over
            block = self.blocks.get(token) or self._apply_write(write, begun)
            self._touch(block, begun, ended.index)
            return
        if write.seen:
            text = f"a client saw {format_plain(new)}, although p{begun.process}'s {begun.f} of it failed"
            raise _BrokenError([begun.index], text)
        if begun.f == "cas":
            self._on_refusal(begun, ended)

    def _on_refusal(self, begun: Op, ended: Op) -> None:
        """Interpret a failed compare-and-set as the header says."""
        if not self.header.is_mismatch(ended.error):
            return
        if self.header.fail_cas != "returned" or not isinstance(ended.value, list) or len(ended.value) != 3:
            self.undecided = "a compare-and-set was refused without returning the state"
            return
        current = token_of(ended.value[2])
        if current == token_of(begun.value[0]):
            text = f"p{begun.process} was refused because of {format_plain(ended.value[2])}, which it had expected"
            raise _BrokenError([begun.index], text)
        self._observe(current, ended.value[2], begun, ended.index)

    # ── what happens to values ───────────────────────────────────────────────────────────────────────────────────────

    def _observe(self, token: Token, value: Any, begun: Op, now: int) -> None:
        """An operation saw a value."""
        block = self.blocks.get(token)
        if block is None:
            write = self.writes.get(token)
            if write is None or write.seen:
                text = f"p{begun.process} found {format_plain(value)}, which was never written"
                raise _BrokenError([begun.index], f"{text} or which was overwritten long before")
            block = self._apply_write(write, begun)
        self._touch(block, begun, now)

    def _apply_write(self, write: Write, by: Op) -> Block:
        """A write took effect: its value gets a block, behind the one that it replaced if it is a compare-and-set."""
        op, new = write.op, write.op.value[1] if write.is_cas else write.op.value
        block = self._link_cas(write, new, by) if write.is_cas else self._new_chain(write.new, new).blocks[0]
        write.seen = True
        block.chain.starting = max(block.chain.starting, op.index)
        return block

    def _link_cas(self, write: Write, new: Any, by: Op) -> Block:
        if write.linking:
            raise _BrokenError([write.op.index, by.index], "compare-and-sets replace each other in a cycle")
        write.linking = True
        old, parent = write.op.value[0], self.blocks.get(write.old)
        if parent is None:
            before = self.writes.get(write.old)
            if before is None or before.seen:
                text = f"p{write.op.process} replaced {format_plain(old)}, which was never written"
                raise _BrokenError([write.op.index], f"{text} or which was overwritten long before")
            parent = self._apply_write(before, write.op)
        if parent.next is not None or parent.linked_by >= 0:
            text = f"two compare-and-sets replaced {format_plain(old)}, which was there once"
            raise _BrokenError([parent.linked_by, write.op.index], text)
        parent.linked_by = write.op.index
        block = self.blocks[write.new] = Block(write.new, new, parent.chain)
        parent.next = block
        parent.chain.blocks.append(block)
        return block

    def _touch(self, block: Block, op: Op, now: int) -> None:
        """Update the zones for a completed operation on a value, and raise if they now conflict."""
        later = block.next
        while later is not None:
            if later.finished < op.index:
                text = f"p{op.process} found {format_plain(block.value)} after it had been replaced"
                raise _BrokenError([op.index, later.finished_by], text)
            later = later.next
        chain = block.chain
        if now < block.finished:
            block.finished, block.finished_by = now, op.index
        if now < chain.finished:
            chain.finished, chain.finished_by = now, op.index
        chain.starting = max(chain.starting, op.index)
        for other in self.chains:
            if other is not chain and other.finished < chain.starting:
                if chain.finished < other.starting:
                    ops = [chain.finished_by, other.starting, other.finished_by, chain.starting]
                    text = f"p{op.process} found {format_plain(block.value)} after something newer had been found"
                    raise _BrokenError(ops, text)
                other.dead = min(other.dead, now)
            if other is not chain and chain.finished < other.starting:
                chain.dead = min(chain.dead, now)

    def _new_chain(self, token: Token, value: Any) -> Chain:
        chain = Chain()
        block = self.blocks[token] = Block(token, value, chain)
        chain.blocks.append(block)
        self.chains.append(chain)
        return chain

    # ── forgetting ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _sweep(self) -> None:
        """Forget dead chains that are settled, and the fronts of the others."""
        oldest = min(self.observers, default=NEVER)
        settled = [chain for chain in self.chains if chain.dead < oldest]
        earliest_live = min((chain.finished for chain in self.chains if chain.dead >= oldest), default=NEVER)
        for chain in settled:
            if chain.starting < earliest_live:
                self.chains.remove(chain)
                for block in chain.blocks:
                    del self.blocks[block.token]
        for chain in self.chains:
            if len(chain.blocks) > 1:
                self._shorten(chain, oldest)

    def _shorten(self, chain: Chain, oldest: int) -> None:
        """Forget the values whose successor had finished before the oldest running observer began."""
        soonest = NEVER
        for index in range(len(chain.blocks) - 1, 0, -1):
            soonest = min(soonest, chain.blocks[index].finished)
            if soonest < oldest:
                for block in chain.blocks[:index]:
                    del self.blocks[block.token]
                del chain.blocks[:index]
                return


def _anomaly(begun: Op, broken: _BrokenError) -> Anomaly:
    where = f"At {format_key(begun.key)}, " if begun.key is not None else ""
    sentence = f"{where}{broken}."
    ops = tuple(sorted({begun.index, *(index for index in broken.ops if index >= 0)}))
    sentence = sentence[0].upper() + sentence[1:]
    return Anomaly("non-linearizable", "linearizability", sentence, begun.key, ops, begun.index)
