"""Checks linearizability of registers event by event. Exact if all written values are different.

This applies the theorem of `zones` (Gibbons and Korach, SIAM J. Comput. 1997) while the history grows. For each value,
it tracks when the first operation on it ended (`finished`) and the last one began (`starting`). Values that
compare-and-sets replaced one by another form a chain, which is judged as one value. Inside a chain, no operation may
end before one on an earlier value began. Two chains conflict if an operation on each began after one on the other had
ended:

    read 1 ends ... read 2 begins and ends ... read 1 begins      1 and 2 conflict as soon as the last read ends

A chain is dead once another one was begun after an operation on it had ended: any later read of it is wrong. It can be
forgotten when all open reads and compare-and-sets began after that, and every other chain either ended later than the
last operation on it began or is dead as well. The front of a chain is forgotten in the same way. A later operation that
sees a forgotten value is reported as seeing an unknown one, which is wrong either way.

Cost: each completion takes time linear in the number of values that its key still remembers.

Limits: keeps open operations, indeterminate writes that were never seen, and one or two chains of each key. A key
becomes undecided if a value is written twice while it is remembered, or if a refused compare-and-set does not return
the state. Repetitions of forgotten values count as new values.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.wording import format_key, format_plain
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.verdicts.verdict import Anomaly, Answer, Verdict

NEVER: Final = 1 << 62
ANOMALIES_MAX: Final = 100
SWEEP_EVERY: Final = 16
"""The number of completions on a key between two sweeps for values to forget."""


@dataclass(eq=False)
class _PendingWrite:
    """An open or indeterminate write or cas. `seen`: it is known to have happened. `linking` detects cas cycles."""

    op: Op
    old: Token | None
    new: Token
    is_cas: bool
    seen: bool = False
    linking: bool = False


@dataclass(eq=False)
class _LiveValue:
    """One value that is still remembered.

    Attributes:
        finished, finished_by: The earliest completion of an operation on it, and the invocation of that operation.
        next, linked_by: The value that replaced it, and the invocation of the compare-and-set that did so.
    """

    token: Token
    value: Any
    chain: _LiveChain
    finished: int = NEVER
    finished_by: int = -1
    next: _LiveValue | None = None
    linked_by: int = -1


@dataclass(eq=False)
class _LiveChain:
    """Values linked by compare-and-sets.

    Attributes:
        blocks: The values, oldest first.
        finished, finished_by: The earliest completion of an operation on them, and the invocation of that operation.
        starting: The latest invocation of an operation on them. At first it is before the initial write ends, at -1.
        dead: No operation that begins after this event may see them.
    """

    blocks: list[_LiveValue] = field(default_factory=list)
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
        self._keys: dict[Token, _LiveRegister] = {}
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
        if key.broken or key.why_undecided:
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
        total = len(self._keys)
        broken = sum(key.broken for key in self._keys.values())
        undecided = [key for key in self._keys.values() if key.why_undecided and not key.broken]
        decided = total - len(undecided)
        answer: Answer
        reason = ""
        if broken:
            answer = "invalid"
            summary = f"{broken} of {total} keys are not linearizable."
        elif undecided:
            answer = "unknown"
            summary = "Not every key could be decided."
            examples = "; ".join(f"{format_key(key.key)}: {key.why_undecided}" for key in undecided[:3])
            reason = f"{examples}; keys decided: {decided} of {total}."
        else:
            answer = "valid"
            summary = f"All {total} keys are linearizable."
        verdict = Verdict(
            checker=self.info.name,
            answer=answer,
            summary=summary,
            anomalies=tuple(self.anomalies),
            counts={"anomalies": broken, "keys": total, "keys_decided": decided},
            reason=reason,
        )
        return (verdict,)

    def held(self) -> int:
        """Count blocks, and open or indeterminate operations."""
        return len(self._running) + sum(len(key.blocks) + len(key.writes) for key in self._keys.values())

    def _key(self, op: Op) -> _LiveRegister:
        token = to_token(op.key)
        key = self._keys.get(token)
        if key is None:
            key = _LiveRegister(op.key, self.header)
            self._keys[token] = key
        return key


class _LiveRegister:
    """One register."""

    def __init__(self, key: Any, header: Header) -> None:
        self.key = key
        self.header = header
        self.broken = False
        self.why_undecided = ""
        self.blocks: dict[Token, _LiveValue] = {}
        self.chains: list[_LiveChain] = []
        self.writes: dict[Token, _PendingWrite] = {}
        self.observers: dict[int, Op] = {}  # reads and compare-and-sets under way, by invocation
        self._since_sweep = 0
        first = self._new_chain(to_token(header.initial), header.initial)
        first.finished = -1  # the initial value was written before the first event
        first.blocks[0].finished = -1

    # ── events ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def begin(self, op: Op) -> None:
        """An operation begins."""
        if self.broken or self.why_undecided:
            return
        if op.f in ("read", "cas"):
            self.observers[op.index] = op
        if op.f == "read":
            return
        is_cas = op.f == "cas"
        if op.f != "write" and not (is_cas and isinstance(op.value, list) and len(op.value) == 2):
            self.why_undecided = f"{op.f!r} is not an operation of a register"
            return
        new = _written_value(op)
        token = to_token(new)
        if token in self.writes or token in self.blocks:
            self.why_undecided = f"the value {format_plain(new)} was written twice or is the initial one"
            return
        old = to_token(op.value[0]) if is_cas else None
        self.writes[token] = _PendingWrite(op=op, old=old, new=token, is_cas=is_cas)

    def end(self, begun: Op, ended: Op) -> None:
        """Process a completion. Raises `_BrokenError` at a violation."""
        self.observers.pop(begun.index, None)
        if begun.f == "read":
            if ended.type == "ok":
                self._observe(to_token(ended.value), ended.value, begun, ended.index)
        else:
            self._end_write(begun, ended)
        self._since_sweep += 1
        if self._since_sweep >= SWEEP_EVERY:
            self._since_sweep = 0
            self._sweep()

    def _end_write(self, begun: Op, ended: Op) -> None:
        new = _written_value(begun)
        token = to_token(new)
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
            self.why_undecided = "a compare-and-set was refused without returning the state"
            return
        current = to_token(ended.value[2])
        if current == to_token(begun.value[0]):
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

    def _apply_write(self, write: _PendingWrite, by: Op) -> _LiveValue:
        """A write took effect: its value gets a block, behind the one that it replaced if it is a compare-and-set."""
        op = write.op
        new = _written_value(op)
        if write.is_cas:
            block = self._link_cas(write, new, by)
        else:
            chain = self._new_chain(write.new, new)
            block = chain.blocks[0]
        write.seen = True
        block.chain.starting = max(block.chain.starting, op.index)
        return block

    def _link_cas(self, write: _PendingWrite, new: Any, by: Op) -> _LiveValue:
        """Append the new value to the chain of the old one. The write of the old one has then taken effect, too."""
        if write.linking:
            raise _BrokenError([write.op.index, by.index], "compare-and-sets replace each other in a cycle")
        write.linking = True
        old = write.op.value[0]
        parent = self.blocks.get(write.old)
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
        block = _LiveValue(token=write.new, value=new, chain=parent.chain)
        self.blocks[write.new] = block
        parent.next = block
        parent.chain.blocks.append(block)
        return block

    def _touch(self, block: _LiveValue, op: Op, now: int) -> None:
        """Update the zones for a completed operation on a value, and raise if they now conflict."""
        later = block.next
        while later is not None:
            if later.finished < op.index:
                text = f"p{op.process} found {format_plain(block.value)} after it had been replaced"
                raise _BrokenError([op.index, later.finished_by], text)
            later = later.next
        chain = block.chain
        if now < block.finished:
            block.finished = now
            block.finished_by = op.index
        if now < chain.finished:
            chain.finished = now
            chain.finished_by = op.index
        chain.starting = max(chain.starting, op.index)
        # Invariant: no two chains conflict. Only this chain has changed, so only its pairs need checking.
        for other in self.chains:
            if other is chain:
                continue
            other_came_first = other.finished < chain.starting
            this_came_first = chain.finished < other.starting
            if other_came_first and this_came_first:
                ops = [chain.finished_by, other.starting, other.finished_by, chain.starting]
                text = f"p{op.process} found {format_plain(block.value)} after something newer had been found"
                raise _BrokenError(ops, text)
            if other_came_first:
                other.dead = min(other.dead, now)
            if this_came_first:
                chain.dead = min(chain.dead, now)

    def _new_chain(self, token: Token, value: Any) -> _LiveChain:
        chain = _LiveChain()
        block = _LiveValue(token=token, value=value, chain=chain)
        self.blocks[token] = block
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

    def _shorten(self, chain: _LiveChain, oldest: int) -> None:
        """Forget the values whose successor had finished before the oldest running observer began."""
        soonest = NEVER
        # Invariant: `soonest` is the earliest completion on the values from `index` to the end of the chain.
        for index in range(len(chain.blocks) - 1, 0, -1):
            soonest = min(soonest, chain.blocks[index].finished)
            if soonest < oldest:
                for block in chain.blocks[:index]:
                    del self.blocks[block.token]
                del chain.blocks[:index]
                return


def _written_value(op: Op) -> Any:
    """The value that a write or a compare-and-set asks for."""
    return op.value[1] if op.f == "cas" else op.value


def _anomaly(begun: Op, broken: _BrokenError) -> Anomaly:
    where = f"At {format_key(begun.key)}, " if begun.key is not None else ""
    sentence = f"{where}{broken}."
    ops = {begun.index, *(index for index in broken.ops if index >= 0)}  # the initial write has no event
    return Anomaly(
        name="non-linearizable",
        guarantee="linearizability",
        sentence=sentence[0].upper() + sentence[1:],
        key=begun.key,
        ops=tuple(sorted(ops)),
        culprit=begun.index,
    )
