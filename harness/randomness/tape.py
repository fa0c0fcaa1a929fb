"""The choice tape: every random choice of a run, in order, for replaying and editing.

A seed determines a run but cannot be simplified. A tape can: it is a list of (stream, label, bound, value), and a
shrinker can truncate it or set values to 0. Each stream reads its own choices in order, so editing one link's delays
does not shift the faults.

    streams = Streams(7, record=True)
    streams.stream("network/n1>n2").randrange(10)
    tape = streams.recorded()            # Tape((Choice("network/n1>n2", "below", 10, 4),))
    Streams(7, tape=tape)                # draws the same again
    Streams(7, tape=tape.first(0))       # nothing on it: draws 0, the mildest

A value lies in 0 ... bound - 1, and 0 is the mildest: first come first served, no fault, least delay, nothing lost.
After the end of the tape, every choice is 0. The program under test and the workload have no mildest value (nodes that
all draw the same election timeout never elect a leader), so the streams in SEEDED continue from the seed instead.

Limits: `gammavariate`, `betavariate` and `vonmisesvariate` are refused. A tape works only with the versions that
recorded it. A choice with an unexpected label is read as 0, and a value that is too large is clamped.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random  # noqa: TID251 - only as a base class; streams.py imports this module
from typing import Any, Final, NamedTuple

from splitbrain.harness.base.errors import SplitbrainError, UsageError

CHOICES_MAX: Final = 20_000_000
FLOAT_CHOICES: Final = 1 << 53

SEEDED: Final = ("node/", "client/", "generator")
"""Name prefixes of the streams that continue from the seed after the end of the tape."""


class Choice(NamedTuple):
    """One draw, with 0 <= value < bound. The label says what it decides."""

    stream: str
    label: str
    bound: int
    value: int


@dataclass(frozen=True)
class Tape:
    """All choices of a run in the order in which they were made.

    Attributes:
        seeded: Prefixes of the streams that continue from the seed after the tape ends; () for none, ("",) for all.
    """

    choices: tuple[Choice, ...] = ()
    seeded: tuple[str, ...] = SEEDED

    def first(self, count: int) -> Tape:
        """Keep only the first `count` choices."""
        return replace(self, choices=self.choices[:count])

    def without(self, stream: str) -> Tape:
        """Drop the choices of all streams whose names start with `stream`."""
        return replace(self, choices=tuple(choice for choice in self.choices if not choice.stream.startswith(stream)))

    def to_json(self) -> str:
        """One line for each choice; equal tapes give equal text."""
        lines = [json.dumps({"seeded": list(self.seeded)}), *(json.dumps(list(choice)) for choice in self.choices)]
        return "".join(f"{line}\n" for line in lines)

    @classmethod
    def from_json(cls, text: str) -> Tape:
        """Parse the output of `to_json`; raises UsageError with the line number."""
        lines = text.splitlines()
        try:
            seeded = tuple(str(prefix) for prefix in json.loads(lines[0])["seeded"])
        except (ValueError, KeyError, TypeError, IndexError):
            raise UsageError('Line 1 of the tape: wanted {"seeded": [...]}.') from None
        return cls(tuple(_parse_choice(number, line) for number, line in enumerate(lines[1:], 2)), seeded)


def _parse_choice(number: int, line: str) -> Choice:
    try:
        stream, label, bound, value = json.loads(line)
    except (ValueError, TypeError):
        raise UsageError(f"Line {number} of the tape: wanted [stream, label, bound, value], found {line!r}.") from None
    named = isinstance(stream, str) and isinstance(label, str)
    if not named or not all(type(part) is int for part in (bound, value)) or not 0 <= value < bound:
        raise UsageError(f"Line {number} of the tape: wanted two names and 0 <= value < bound, found {line!r}.")
    return Choice(stream, label, bound, value)


class Deck:
    """Replays and records the choices of all streams of one run."""

    def __init__(self, tape: Tape | None) -> None:
        self._made: list[Choice] = []
        self._seeded = SEEDED if tape is None else tape.seeded
        self._given: dict[str, list[Choice]] | None = None if tape is None else {}
        for choice in () if tape is None else tape.choices:
            assert self._given is not None
            self._given.setdefault(choice.stream, []).append(choice)

    def random(self, name: str, source: Random) -> TapedRandom:
        """Wrap `source` so that it replays and records the stream `name`."""
        given = None if self._given is None else self._given.get(name, [])
        return TapedRandom(name, source, given, self._made, seeded=name.startswith(self._seeded))

    def recorded(self) -> Tape:
        """The tape of all choices so far."""
        return Tape(tuple(self._made), self._seeded)


class TapedRandom(Random):
    """Replays the given choices or draws from `source`, and records every result.

    The source advances even during replay, so that at the end of the tape it has the same state as in the recorded run.
    """

    def __init__(self, name: str, source: Random, given: list[Choice] | None, made: list[Choice], seeded: bool) -> None:
        super().__init__(0)
        self._source = source
        self._name = name
        self._given = given
        self._position = 0
        self._made = made
        self._seeded = seeded

    def seed(self, a: Any = None, version: int = 2) -> None:
        """Reseed the source. Replayed choices are not affected."""
        self.gauss_next = None
        if hasattr(self, "_source"):  # Random.__init__ calls this before there is a source
            self._source.seed(a, version)

    def take(self, label: str, bound: int, drawn: int) -> int:
        """Record and return the next choice.

        Args:
            label: What the choice decides.
            bound: The exclusive upper bound of the value.
            drawn: The source's value, which is used unless the tape overrides it.
        """
        value = drawn
        if self._given is not None:
            if self._position < len(self._given):
                choice = self._given[self._position]
                self._position += 1
                value = min(choice.value, bound - 1) if choice.label == label else 0
            elif not self._seeded:
                value = 0
        if len(self._made) >= CHOICES_MAX:
            raise SplitbrainError(f"The tape is full: a run of more than {CHOICES_MAX} choices was to be recorded.")
        self._made.append(Choice(self._name, label, bound, value))
        return value

    def decide(self, label: str, bound: int, draw: Callable[[Random], int]) -> int:
        """See the function `decide`, which describes `label`, `bound` and `draw`."""
        return self.take(label, bound, draw(self._source))

    def random(self) -> float:
        return self.take("random", FLOAT_CHOICES, int(self._source.random() * FLOAT_CHOICES)) / FLOAT_CHOICES

    def getrandbits(self, k: int, /) -> int:
        return self.take("bits", 1 << k, self._source.getrandbits(k))

    def _randbelow(self, n: int) -> int:
        """Record one choice per index of `randrange`, `choice`, `sample` or `shuffle`, without rejected samples."""
        return self.take("below", n, self._source._randbelow(n))  # type: ignore[attr-defined]  # made to be overridden

    def normalvariate(self, mu: float = 0.0, sigma: float = 1.0) -> float:
        """One choice: the bits of the standard normal number, so that 0 stands for the mean.

        The standard method uses rejection sampling, and would never end on a tape of zeros.
        """
        drawn = int.from_bytes(struct.pack(">d", self._source.normalvariate()), "big")
        number: float = struct.unpack(">d", self.take("normal", 1 << 64, drawn).to_bytes(8, "big"))[0]
        return mu + number * sigma

    def gammavariate(self, alpha: float, beta: float) -> float:
        raise _unsupported("gammavariate")

    def betavariate(self, alpha: float, beta: float) -> float:
        raise _unsupported("betavariate")

    def vonmisesvariate(self, mu: float, kappa: float) -> float:
        raise _unsupported("vonmisesvariate")


def _unsupported(name: str) -> SplitbrainError:
    return SplitbrainError(f"Random.{name} uses rejection sampling, which cannot be recorded on a tape.")


def decide(stream: Random, label: str, bound: int, draw: Callable[[Random], int]) -> int:
    """Make a choice that takes one entry on a tape, however many random numbers it needs.

    Args:
        stream: A plain or taped stream.
        label: What the choice decides.
        bound: The exclusive upper bound of the result.
        draw: Computes the result from a plain generator. 0 must be the mildest result.
    """
    if isinstance(stream, TapedRandom):
        return stream.decide(label, bound, draw)
    return draw(stream)


def uniform_below(stream: Random, label: str, bound: int) -> int:
    """Like `stream.randrange(bound)`, but a tape records the choice under `label`."""
    return decide(stream, label, bound, lambda source: source.randrange(bound))


def happens(stream: Random, label: str, share: float) -> bool:
    """Draw True from `stream` with probability `share`. A tape records the choice under `label`."""
    return bool(decide(stream, label, 2, lambda source: int(source.random() < share)))
