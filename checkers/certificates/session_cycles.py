"""Verifies the cycles that refute session guarantees. `session_guarantees` has the definition (Terry et al., 1994).

No order of writes exists if the writes form a cycle of steps. A step says that the write `before` must precede the
write `after`, by one of these rules. None stands for the write of the initial value.

    initial      `before` is None
    sees         `read` returned `after`, although `path` shows that it sees `before`, a write of the same key
    version      both write one key, and `before` has the lower version
    real-time    `before` ended before `after` began; only if the history has real time, and the order must respect it
    session      a hop `earlier-write` leads from `after` to `before`
    read-before  a hop `read-before` leads from `after` to `before`, via `read`
    causal       `path` shows that `after` had seen `before`; only for the level `causal`

A path is a list of hops, [rule, write] or [rule, write, via]. Each hop leads from an operation to a write that it sees:

    rule           starts at  leads to                                              needs
    returned       a read     the write that it returned
    own-write      a read     an earlier write of its session                       read-your-writes
    earlier-read   a read     the write that `via`, an earlier read of its session, monotonic-reads
                              returned
    earlier-write  a write    an earlier write of its session                       monotonic-writes
    read-before    a write    the same as `earlier-read`                            writes-follow-reads

Some variants allow fewer cycles:

1. If each session has its own order, the `sees` steps must all be about the reads of one session.
2. The level `causal` has no order of writes, so its cycle must show one overwritten value: a single `sees` step, and
   otherwise only `initial` and `causal` steps. Or it shows that a write is its own cause, by `session` and
   `read-before` steps alone.
3. With `per_key`, a step or hop must stay on one key.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, NamedTuple

from splitbrain.checkers.certificates.accesses import Accesses, TracedAccess
from splitbrain.checkers.certificates.session_guarantees import (
    MONOTONIC_READS,
    MONOTONIC_WRITES,
    READ_YOUR_WRITES,
    WRITES_FOLLOW_READS,
    SessionVariant,
)


class _ClaimedHop(NamedTuple):
    rule: str
    write: int
    via: int | None = None


class _ClaimedStep(NamedTuple):
    rule: str
    before: int | None
    after: int | None
    read: int | None
    path: Sequence[_ClaimedHop]


def _parse_step(step: Mapping[str, Any]) -> _ClaimedStep:
    path = [_ClaimedHop(*hop) for hop in step.get("path", ())]
    return _ClaimedStep(rule=step["rule"], before=step["before"], after=step["after"], read=step.get("read"), path=path)


def check_write_cycle(
    accesses: Accesses, variant: SessionVariant, encoded_steps: Sequence[Mapping[str, Any]], *, is_causal: bool
) -> str:
    """Describe why the steps of a certificate are not a cycle that the variant forbids, or return ""."""
    steps = [_parse_step(step) for step in encoded_steps]
    if not steps:
        return "there is no step."
    rules = _StepRules(ops=accesses.by_index, variant=variant, is_causal=is_causal, is_timed=accesses.timed)
    for step, following in pairwise([*steps, steps[0]]):
        if step.after != following.before:
            return f"a step ends at {step.after}, but the next starts at {following.before}."
    for step in steps:
        is_about_itself = step.before == step.after and step.rule != "read-before"
        if is_about_itself or not rules.holds(step):
            return f"write {step.before} need not come before write {step.after}."

    # 1. An order of one session has to explain only that session's reads.
    reads = [accesses.by_index[step.read] for step in steps if step.rule == "sees" and step.read is not None]
    if variant.order == "weak" and len({read.operation.session for read in reads}) > 1:
        return "it uses the reads of several sessions, each of which has its own order."

    # 2. Causal consistency is violated only by a read of an overwritten value, or by a causal cycle.
    is_overwritten_value = len(reads) == 1 and all(step.rule in ("sees", "initial", "causal") for step in steps)
    is_own_cause = all(step.rule in ("session", "read-before") for step in steps)
    if is_causal and not is_overwritten_value and not is_own_cause:
        return "it needs an order of writes, which causal consistency does not guarantee."
    return ""


@dataclass(frozen=True)
class _StepRules:
    """The two tables of the module docstring. `ops` has all accesses by invocation."""

    ops: Mapping[int, TracedAccess]
    variant: SessionVariant
    is_causal: bool
    is_timed: bool

    def holds(self, step: _ClaimedStep) -> bool:
        """Whether a step follows from the history."""
        if step.before is None:
            return step.rule == "initial" and step.after is not None and self.ops[step.after].wrote
        before = self.ops[step.before]
        after = None if step.after is None else self.ops[step.after]
        if step.rule == "sees":
            return step.read is not None and self._sees_but_returned(self.ops[step.read], step.path, before, after)
        if after is None or not self._are_related(before, after):
            return False

        match step.rule:
            case "version":
                return _has_lower_version(before, after)
            case "real-time":
                is_guaranteed = self.is_timed and self.variant.order == "real-time"
                return is_guaranteed and before.wrote and after.wrote and before.response < after.invoke
            case "session":
                return self._hop_holds(after, _ClaimedHop(rule="earlier-write", write=step.before))
            case "read-before":
                return self._hop_holds(after, _ClaimedHop(rule="read-before", write=step.before, via=step.read))
            case "causal":
                return self.is_causal and self._path_leads(after, step.path, before)
        return False

    def _sees_but_returned(
        self, read: TracedAccess, path: Sequence[_ClaimedHop], seen: TracedAccess, returned: TracedAccess | None
    ) -> bool:
        has_returned = read.traced and read.source is returned
        return has_returned and read.key == seen.key and self._path_leads(read, path, seen)

    def _path_leads(self, start: TracedAccess, path: Sequence[_ClaimedHop], end: TracedAccess) -> bool:
        """Whether a path of one or more hops holds, and leads from `start` to `end`."""
        here = start
        for hop in path:
            if not self._hop_holds(here, hop):
                return False
            here = self.ops[hop.write]
        return len(path) > 0 and here is end

    def _hop_holds(self, start: TracedAccess, hop: _ClaimedHop) -> bool:
        write = self.ops[hop.write]
        via = None if hop.via is None else self.ops[hop.via]
        guarantees = self.variant.guarantees
        starts_at_read = not start.wrote
        match hop.rule:
            case "returned":
                return starts_at_read and via is start and start.source is write
            case "own-write":
                return starts_at_read and READ_YOUR_WRITES in guarantees and self._wrote_earlier(start, write, via)
            case "earlier-read":
                return starts_at_read and MONOTONIC_READS in guarantees and self._read_earlier(start, write, via)
            case "earlier-write":
                return start.wrote and MONOTONIC_WRITES in guarantees and self._wrote_earlier(start, write, via)
            case "read-before":
                return start.wrote and WRITES_FOLLOW_READS in guarantees and self._read_earlier(start, write, via)
        return False

    def _wrote_earlier(self, start: TracedAccess, write: TracedAccess, via: TracedAccess | None) -> bool:
        """Whether `write` is an earlier write of the session of `start`. Such a hop has no `via`."""
        return via is None and write.wrote and self._is_earlier_in_session(write, start)

    def _read_earlier(self, start: TracedAccess, write: TracedAccess, via: TracedAccess | None) -> bool:
        """Whether `via` is an earlier read of the session of `start`, and returned `write`."""
        return via is not None and via.source is write and self._is_earlier_in_session(via, start)

    def _is_earlier_in_session(self, first: TracedAccess, then: TracedAccess) -> bool:
        is_same_session = first.operation.session == then.operation.session
        return is_same_session and first.response < then.invoke and self._are_related(first, then)

    def _are_related(self, first: TracedAccess, second: TracedAccess) -> bool:
        # 3. With `per_key`, operations on different keys are unrelated.
        return not self.variant.per_key or first.key == second.key


def _has_lower_version(write: TracedAccess, other: TracedAccess) -> bool:
    if write.version is None or other.version is None:
        return False
    return write.key == other.key and write.version < other.version
