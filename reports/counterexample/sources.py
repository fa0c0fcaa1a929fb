"""The inputs of a counterexample."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from splitbrain.history import History
from splitbrain.history.op import Version
from splitbrain.observations.servers import Overrun, ServerExit
from splitbrain.reports.counterexample.structure import LogLine

CheckPrefix = Callable[[int], Collection[str]]
"""Takes the index of an event. Returns the names of the anomalies that the events before it show by themselves."""


@dataclass(frozen=True)
class LogEvent:
    """One event in a node's log. `logs.py` lists the kinds, and the groups that fill the fields.

    Attributes:
        log: None for an election that the harness saw itself.
        log_end: The (generation, index) of the last entry in the node's replicated log.
        is_inferred: Whether the harness guessed the leader, because the system does not name it.
        shard: In a sharded system, the number of the shard that the event is about; else 0.
    """

    time_ns: int
    node: str
    kind: str
    log: LogLine | None
    generation: int = 0
    leader: str = ""
    count: int = 0
    after: int | None = None
    log_end: Version | None = None
    is_inferred: bool = False
    shard: int = 0

    @property
    def is_time_ambiguous(self) -> bool:
        """Whether a skewed clock makes its time ambiguous."""
        return self.log is not None and self.log.is_time_ambiguous


@dataclass(frozen=True)
class CounterexampleSources:
    """The inputs of a counterexample, besides the result. Every field is optional.

    Attributes:
        history: None if it cannot be read.
        events: The events in the nodes' logs, by time.
        tried: What experiments showed about the cause, as sentences.
        slow_stops: The stops that ended with a kill.
        exits: The programs that exited by themselves.
        check_prefix: Checks the history before an event again, and returns the names of its anomalies.
    """

    history: History | None = None
    events: Sequence[LogEvent] = ()
    tried: Sequence[str] = ()
    slow_stops: Sequence[Overrun] = ()
    exits: Sequence[ServerExit] = ()
    check_prefix: CheckPrefix = lambda _index: ()
