"""Counters that grow by one, judged event by event. Exact, whether or not increments return the new number.

Increments that return nothing. Some increments are certain to have been counted. If a read shows more, some open ones
must have been counted, too. Each of these is a credit, stamped with the event of that read. The next increment to end
uses up the smallest credit that is younger than its beginning. If there is none, one more increment is certain.

    read → v      wrong if more than v were certain when it began (one was lost), or if fewer can have happened

Increments that return the new number. Each number belongs to one increment. An operation is wrong if it shows less than
one that had ended before it began, and so are two increments with the same number. Numbers that no increment returned
must belong to increments that are open or indeterminate, and that had begun when the number was first needed.

Source: earliest deadline first; exact by an exchange argument.
Limits: other amounts than one make a counter undecided. Indeterminate increments are remembered forever.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Any, Final

from splitbrain.checkers.json_values import Token, token_of
from splitbrain.checkers.protocol import CheckerInfo
from splitbrain.checkers.wording import format_key, maybe_retried
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.verdict import Anomaly, Verdict

ANOMALIES_MAX: Final = 100
INCREMENTS: Final = ("increment", "add")
MORE: Final = "got a number that is higher than all increments can have made it"


class StreamingCounter:
    """Judges all counters of a history, event by event."""

    info = CheckerInfo("counter")

    def __init__(self, header: Header) -> None:
        self.initial = header.initial or 0
        self.anomalies: list[Anomaly] = []
        self._keys: dict[Token, _StreamedCounter] = {}
        self._running: dict[int | str, tuple[Op, Any]] = {}

    def event(self, op: Op) -> Sequence[Anomaly]:
        if op.process == NEMESIS:
            return ()
        if op.type == "invoke":
            token = token_of(op.key)
            counter = self._keys.setdefault(token, _StreamedCounter(op.key, self.initial))
            self._running[op.process] = op, counter.begin(op)
            return ()
        if op.process not in self._running:
            return ()
        begun, before = self._running.pop(op.process)
        counter = self._keys[token_of(begun.key)]
        if counter.broken or counter.undecided:
            return ()
        problem = counter.end(begun, op, before)
        if not problem:
            return ()
        counter.broken = True
        where = f"At {format_key(begun.key)}, " if begun.key is not None else ""
        sentence = f"{where}p{begun.process} {problem}."
        sentence = sentence[0].upper() + sentence[1:]
        anomaly = Anomaly("non-linearizable", "linearizability", sentence, begun.key, (begun.index,), begun.index)
        if problem == MORE:
            anomaly = maybe_retried(anomaly)
        self.anomalies = [*self.anomalies, anomaly][:ANOMALIES_MAX]
        return (anomaly,)

    def verdicts(self) -> Sequence[Verdict]:
        broken = sum(counter.broken for counter in self._keys.values())
        undecided = [c for c in self._keys.values() if c.undecided and not c.broken]
        counts = {"anomalies": broken, "keys": len(self._keys), "keys_decided": len(self._keys) - len(undecided)}
        if broken:
            summary = f"{broken} of {len(self._keys)} counters returned impossible numbers."
            return (Verdict(self.info.name, "invalid", summary, tuple(self.anomalies), counts),)
        if undecided:
            reason = f"{undecided[0].undecided}; counters decided: {counts['keys_decided']} of {len(self._keys)}."
            return (
                Verdict(self.info.name, "unknown", "Not every counter could be decided.", counts=counts, reason=reason),
            )
        return (Verdict(self.info.name, "valid", "Every increment was counted once.", counts=counts),)

    def held(self) -> int:
        """Count credits, numbers, and increments that are open or indeterminate."""
        return len(self._running) + sum(counter.held() for counter in self._keys.values())


class _StreamedCounter:
    """One counter. Its first increment shows whether increments return nothing (`silent`); until then, track both."""

    def __init__(self, key: Any, initial: int) -> None:
        self.key = key
        self.initial = initial
        self.broken = False
        self.undecided = "" if type(initial) is int else "counters do not start with a whole number"
        self.silent: bool | None = None
        self._open: list[int] = []  # open or indeterminate increments, by invocation
        self._unnumbered, self._numbered = (
            _UnnumberedIncrements(initial, self._open),
            _NumberedIncrements(initial, self._open),
        )

    def held(self) -> int:
        """See `StreamingCounter.held`."""
        return len(self._open) + len(self._unnumbered.credits) + self._numbered.held()

    def begin(self, op: Op) -> tuple[int, int]:
        """Process an invocation. Returns the certain count and the highest rank at this moment."""
        if op.f not in INCREMENTS and op.f != "read":
            self.undecided = f"{op.f!r} is not an operation of a counter"
        if op.f in INCREMENTS:
            if op.value not in (1, None):
                self.undecided = f"counter {format_key(self.key)} has increments by more or less than one"
            elif isinstance(op.value, bool | float):  # Python calls 1.0 and true equal to 1
                self.undecided = f"a value of counter {format_key(self.key)} is not a whole number"
            self._open.append(op.index)
            self._numbered.begin(op.index)
        return self._unnumbered.certain, self._numbered.top

    def end(self, begun: Op, ended: Op, before: tuple[int, int]) -> str:
        """Process a completion. Returns what is wrong with it, or ""."""
        if ended.type == "ok" and begun.f == "read":
            return self._read(ended, before)
        self._numbered.ended(begun.index)
        if ended.type == "info" or begun.f == "read":
            return ""
        del self._open[bisect_left(self._open, begun.index)]
        if ended.type == "ok":
            return self._increment(begun, ended, before)
        return self._unnumbered.check_supply() if self.silent else self._numbered.check_supply()

    def _increment(self, begun: Op, ended: Op, before: tuple[int, int]) -> str:
        silent = ended.value is None or begun.f == "add"  # an add only echoes its amount
        self.silent = silent if self.silent is None else self.silent
        if silent != self.silent or not (silent or type(ended.value) is int):
            self.undecided = f"an increment of counter {format_key(self.key)} returns a number, and others do not"
            return ""
        if silent:
            return self._unnumbered.increment(begun.index)
        return self._numbered.increment(ended.index, ended.value, before[1])

    def _read(self, ended: Op, before: tuple[int, int]) -> str:
        number = self.initial if ended.value is None else ended.value
        if type(number) is not int:
            self.undecided = f"a result of counter {format_key(self.key)} is not a whole number"
            return ""
        problem = "" if self.silent else self._numbered.read(ended.index, number, before[1])
        silent_problem = "" if self.silent is False else self._unnumbered.read(ended.index, number, before[0])
        return silent_problem if self.silent else problem


def _can_match(needed: Sequence[int], begun: Sequence[int]) -> bool:
    """Whether each event in `needed` can be matched with a distinct earlier one in `begun`. Both are sorted."""
    if not needed or bisect_left(begun, needed[0]) >= len(needed):
        return True
    return all(bisect_left(begun, event) >= count for count, event in enumerate(needed, 1))


class _UnnumberedIncrements:
    """Increments that return nothing."""

    def __init__(self, initial: int, begun: list[int]) -> None:
        self.certain = initial
        self.credits: list[int] = []
        self._open = begun

    def increment(self, begun: int) -> str:
        """Process a completed increment: it uses up a credit, or raises the certain count."""
        index = bisect_right(self.credits, begun)
        if index < len(self.credits):
            del self.credits[index]
        else:
            self.certain += 1
        return self.check_supply()

    def read(self, now: int, number: int, certain: int) -> str:
        """A read showed a number."""
        if certain > number:
            return f"read {number}, although the counter was at least {certain} when the read began"
        need = min(number - self.certain, len(self._open) + 1)
        if need > 0:
            self.credits += [now] * need
            self.certain = number
        return self.check_supply()

    def check_supply(self) -> str:
        """Return MORE if the open increments cannot cover the credits, and otherwise ""."""
        return "" if _can_match(self.credits, self._open) else MORE


class _NumberedIncrements:
    """Increments that return the new number. Increment n has rank 2n, a read of n has rank 2n + 1."""

    def __init__(self, initial: int, begun: list[int]) -> None:
        self.top = 2 * initial + 1
        self._initial = initial
        self._open = begun
        self._returned: set[int] = set()
        self._missing: dict[int, int] = {}  # numbers that no increment returned → the event that first needed them
        self._tops: dict[int, int] = {}  # the highest rank when each increment under way began, in their order

    def held(self) -> int:
        """Numbers, and increments under way."""
        return len(self._tops) + len(self._returned) + len(self._missing)

    def begin(self, begun: int) -> None:
        """An increment begins."""
        self._tops[begun] = self.top

    def ended(self, begun: int) -> None:
        """Process the end of an increment. Numbers that the rank check already rules out are forgotten."""
        self._tops.pop(begun, None)
        if len(self._returned) > 64 + 2 * len(self._tops):
            least = next(iter(self._tops.values()), self.top)
            self._returned = {number for number in self._returned if 2 * number > least}

    def increment(self, now: int, number: int, before: int) -> str:
        """An increment returned its number."""
        if number <= self._initial:
            return f"got {number}, which is not above the initial number"
        if number in self._returned:
            return f"got {number}, like another increment"
        if before >= 2 * number:
            return f"got {number} after {before // 2} had been returned"
        self._returned.add(number)
        self._missing.pop(number, None)
        self._advance(2 * number, now)
        return self.check_supply()

    def read(self, now: int, number: int, before: int) -> str:
        """A read showed a number."""
        if before > 2 * number + 1:
            return f"read {number} after {before // 2} had been returned"
        self._advance(2 * number + 1, now)
        return self.check_supply()

    def _advance(self, rank: int, now: int) -> None:
        """Raise the highest rank, and note the skipped numbers that other increments must account for."""
        for number in range(self.top // 2 + 1, rank // 2 + 1):
            if number not in self._returned:
                self._missing[number] = now
            if len(self._missing) > len(self._open):
                break
        self.top = max(self.top, rank)

    def check_supply(self) -> str:
        """Return MORE if the open increments cannot cover the missing numbers, and otherwise ""."""
        return "" if not self._missing or _can_match(sorted(self._missing.values()), self._open) else MORE
