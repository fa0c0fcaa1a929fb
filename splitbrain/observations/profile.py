"""Measurements of a system: its election and recovery times, and how its leader is identified.

>>> slow = Profile(elections_s=(4.0, 6.0), leader_known_by="traffic")
>>> slow.merge(Profile(elections_s=(5.0,))).election_s
5.0
"""

from __future__ import annotations

import math
import statistics
from collections.abc import Iterable, Mapping, Sequence
from itertools import zip_longest
from typing import Any, Final

import msgspec

from splitbrain.history.functions import may_write
from splitbrain.history.op import FINAL_READS, LEADER_SEEN, NEMESIS, Op
from splitbrain.observations.circumstances import LEADER
from splitbrain.observations.faults import FaultWindow, fault_windows

GUESS_S: Final = 0.5
"""The time of an election or a recovery that has not been measured."""
SAMPLES_MAX: Final = 200
KNOWN_BY: Final = {
    "status": "The servers reported the leader.",
    "log": "The leader was identified from the server logs.",
    "traffic": "The leader was inferred from the traffic between the nodes.",
    "answers": "The leader was inferred from which node acknowledges writes.",
    "turns": "No leader was identified, so faults targeted the nodes in turn.",
}
INFERRED: Final = ("traffic", "answers")
"""The keys of `KNOWN_BY` that are guesses."""


def is_guess(sighting: Mapping[str, Any]) -> bool:
    """Whether the value of a `LEADER_SEEN` event rests on anything but the system's own reports."""
    return sighting.get("known_by") in (*INFERRED, "turns") and not sighting.get("all_lead")


class Profile(msgspec.Struct, frozen=True, kw_only=True):
    """Measurements of one system. Times are in seconds, the newest last.

    Attributes:
        elections_s: From a fault on the leader until a successor was seen.
        recoveries_s: From the end of all faults until a write that began afterwards was acknowledged.
        leader_known_by: A key of `KNOWN_BY`; "" if no leader was looked for.
        shard_count: The number of concurrent leaders; 0 if there were never several.
        hit_shards: The shards whose leader a fault has targeted. Each is named by its first leader.
    """

    elections_s: tuple[float, ...] = ()
    recoveries_s: tuple[float, ...] = ()
    leader_known_by: str = ""
    shard_count: int = 0
    hit_shards: tuple[str, ...] = ()

    @property
    def election_s(self) -> float:
        """The median, or a guess."""
        return statistics.median(self.elections_s or (GUESS_S,))

    @property
    def recovery_s(self) -> float:
        """The median, or a guess."""
        return statistics.median(self.recoveries_s or (GUESS_S,))

    def merge(self, newer: Profile) -> Profile:
        """Combine the measurements. Only the newest `SAMPLES_MAX` times stay, so a long hunt's profile is bounded."""
        return Profile(
            elections_s=(*self.elections_s, *newer.elections_s)[-SAMPLES_MAX:],
            recoveries_s=(*self.recoveries_s, *newer.recoveries_s)[-SAMPLES_MAX:],
            leader_known_by=newer.leader_known_by or self.leader_known_by,
            shard_count=max(self.shard_count, newer.shard_count),
            hit_shards=tuple(sorted({*self.hit_shards, *newer.hit_shards})),
        )

    def describe(self) -> str:
        """Describe the measurements, in sentences; "" if no leader was looked for."""
        if self.leader_known_by not in KNOWN_BY:
            return ""
        sentences = [KNOWN_BY[self.leader_known_by]]
        if self.shard_count:
            hit_count = min(
                len(self.hit_shards), self.shard_count
            )  # other nodes may be the first leaders in another run
            sentences.append(f"Faults targeted the leaders of {hit_count} of {self.shard_count} shards.")
        if self.elections_s and self.recoveries_s:
            sentences.append(f"An election took about {self.election_s:.1f} s, a recovery {self.recovery_s:.2f} s.")
        elif self.elections_s:
            sentences.append(f"An election took about {self.election_s:.1f} s.")
        elif self.recoveries_s:
            sentences.append(f"A recovery took about {self.recovery_s:.2f} s.")
        return " ".join(sentences)


def list_leader_observations(events: Iterable[Op]) -> list[Op]:
    """List the events that identify a leader, without retracted guesses."""
    observations: list[Op] = []
    for op in events:
        if op.process != NEMESIS or op.f != LEADER_SEEN or not isinstance(op.value, dict):
            continue
        if op.value.get("node") is None:
            observations = [earlier for earlier in observations if earlier.value.get("known_by") not in INFERRED]
        observations.append(op)
    return observations


def read_shard_leaders(observation: Op) -> dict[str, int]:
    """Return the shard of each leader, according to one event; {} if there is only one leader."""
    leaders = observation.value.get("leaders")
    if not isinstance(leaders, dict):
        return {}
    return {node: shard for node, shard in leaders.items() if isinstance(shard, int)}


def learn_profile(events: Sequence[Op]) -> Profile:
    """Measure a system in the whole history of a run."""
    windows = fault_windows(events)
    observations = list_leader_observations(events)
    leader_known_by = ""
    if observations:
        leader_known_by = str(observations[-1].value.get("known_by", ""))
    return Profile(
        elections_s=tuple(_measure_elections(windows, observations[-SAMPLES_MAX:])),
        recoveries_s=tuple(_measure_recoveries(events)[-SAMPLES_MAX:]),
        leader_known_by=leader_known_by,
        shard_count=max((len(read_shard_leaders(observation)) for observation in observations), default=0),
        hit_shards=_find_hit_shards(windows, observations),
    )


def _find_hit_shards(windows: Sequence[FaultWindow], observations: Sequence[Op]) -> tuple[str, ...]:
    names: dict[int, str] = {}  # by shard
    hit = set()
    observations = [observation for observation in observations if read_shard_leaders(observation)]
    for observation, following in zip_longest(observations, observations[1:]):
        until = math.inf if following is None else following.index
        meanwhile = [window for window in windows if observation.index < window.start_index < until]
        for leader, shard in read_shard_leaders(observation).items():
            name = names.setdefault(shard, leader)
            if any(window.had_effect and leader in window.nodes for window in meanwhile):
                hit.add(name)
    return tuple(sorted(hit))


def _measure_elections(windows: Sequence[FaultWindow], observations: Iterable[Op]) -> list[float]:
    """Time each new leader from the first fault that targeted its predecessor and was still in force.

    An election does not count if other nodes were down or partitioned, since it may have had to wait for them.
    """
    times_s = []
    previous_index = 0
    for observation in observations:
        for window in windows:
            is_cause = LEADER in window.roles and previous_index < window.start_index
            if is_cause and window.overlaps(observation.index, observation.index):
                if len(_find_absent_nodes(windows, window.start_index, observation.index)) <= 1:
                    times_s.append(((observation.time or 0) - window.start_ns) / 1e9)
                break
        previous_index = observation.index
    return times_s


def _find_absent_nodes(windows: Iterable[FaultWindow], first_index: int, last_index: int) -> set[str]:
    active = (window for window in windows if window.overlaps(first_index, last_index))
    outages = (window for window in active if window.facts.silences or window.facts.effect == "partitions")
    return {node for window in outages for node in window.nodes}


def _measure_recoveries(events: Iterable[Op]) -> list[float]:
    """Time each recovery, from the end of all faults until a write that began afterwards is acknowledged."""
    times_s = []
    in_force: set[str] = set()
    healed_ns: int | None = None
    writers: set[int | str] = set()  # the processes that have begun a write since `healed_ns`
    for op in events:
        if op.f == FINAL_READS:
            break
        if op.process == NEMESIS and op.type == "ok" and isinstance(op.value, dict):
            if op.starts:
                in_force.add(str(op.value.get("fault")))
            else:
                in_force.discard(str(op.value.get("fault")))
            healed_ns = None if in_force else op.time
            writers.clear()
        elif healed_ns is not None and may_write(op):
            if op.type == "invoke":
                writers.add(op.process)
            elif op.type == "ok" and op.process in writers:
                times_s.append(((op.time or 0) - healed_ns) / 1e9)
                healed_ns = None
    return times_s
