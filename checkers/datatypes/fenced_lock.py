"""Fenced locks: one holder at a time, and growing tokens, so that a guarded resource can reject former holders.

Tokens order the sections of a lock, each from an acquire to the release of its token. Rules, each shown by few
operations:

    lock-token       two acquires got the same token
    lock-order       the order of tokens contradicts real time: a token went back, or the next holder got the lock
                     before the release of the previous one began
    lock-unreleased  a later token was issued, and the previous one was never released
    lock-twice       a token was released twice, or one was released that was never issued
    lock-refused     an acquire found the lock held when it was free, or its holder could not release it

    acquire → 4 by p1; acquire → 9 by p2; release 4                two holders at once
    acquire → 9, then acquire → 4                                  a token went back

An indeterminate acquire may hold the lock forever, as no client knows its token, so it comes last. An indeterminate
release happened if a later token was issued, at any time after it began.

Limits: the answer is "unknown" if a token is released that only an indeterminate acquire can have got, or if refusals
can be explained one by one but not together. Locks that time out are not supported: their sections overlap by design.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from operator import attrgetter
from typing import Any, Final

import numpy as np

from splitbrain.checkers.certificates.objects import verify_objects
from splitbrain.checkers.datatypes.by_object import Objects, Ruling
from splitbrain.checkers.datatypes.calls import Call, first_to_end
from splitbrain.checkers.datatypes.ranks import Placed, inversions, order
from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_name
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict

EXCLUSION: Final = "mutual-exclusion"
FENCING: Final = "fencing"


@dataclass(frozen=True)
class FencedLock:
    """At most one holder at a time, and tokens that increase."""

    info = CheckerInfo(
        name="fenced-lock",
        polls_budget=True,
        cost="O(n log n)",
        source="tokens that grow, sections that do not overlap",
    )
    verify = staticmethod(partial(verify_objects, declared="fenced-lock"))

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every lock."""
        objects = Objects.of(history, {"acquire", "release"}, apply_rules, "fenced-lock", budget)
        sections = sum(call.ok and call.f == "acquire" for calls in objects.keys.values() for call in calls)
        wrong = f"{len(objects.anomalies):,} operations broke mutual exclusion or got a wrong token."
        right = f"Locks were acquired {sections:,} times, by one holder at a time and with growing tokens."
        return objects.verdict(self.info.name, history.header, {"acquired": sections}, wrong, right)


def apply_rules(calls: Sequence[Call]) -> Ruling:
    """Judge one lock."""
    lock = OneLock.of(calls)
    return Ruling(lock.judge(), lock.order, unknowable=lock.why_not)


@dataclass
class OneLock:
    """One lock.

    Attributes:
        acquires: Acknowledged acquires, sorted by token.
        releases: Releases that may have happened, by token.
        indeterminate: Indeterminate acquires.
        refused: Acquires that failed with "held", and releases that failed with "not-holder".
        order, why_not: Set by `judge`: a legal order, or why the lock is undecided.
    """

    key: Any
    acquires: list[Call]
    releases: dict[int, list[Call]]
    indeterminate: list[Call]
    refused: list[Call]
    order: list[int] = field(default_factory=list)
    why_not: str = ""

    @classmethod
    def of(cls, calls: Sequence[Call]) -> OneLock:
        """Classify the calls on one lock."""
        lock = cls(calls[0].key, [], {}, [], [])
        for call in calls:
            if call.refused("held" if call.f == "acquire" else "not-holder"):
                lock.refused.append(call)
            elif call.f == "acquire" and (call.ok or call.indeterminate):
                (lock.acquires if call.ok else lock.indeterminate).append(call)
            elif call.f == "release" and (call.ok or call.indeterminate):
                lock.releases.setdefault(token_of(call.argument), []).append(call)
        tokens = [call.result for call in lock.acquires]
        if all(type(token) is int for token in (*tokens, *lock.releases)):
            lock.acquires.sort(key=lambda call: (call.result, call.invoke))
        else:
            lock.why_not = f"a token of lock{format_name(lock.key)} is not a whole number"
        return lock

    def judge(self) -> list[Anomaly]:
        """List the anomalies. If there are none, set `order` or `why_not`."""
        if self.why_not:
            return []
        anomalies = [*self._find_repeated_tokens(), *self._find_bad_releases()]
        first = {call.result: call for call in reversed(self.acquires)}
        self.acquires = [call for call in self.acquires if first[call.result] is call]
        anomalies += self._find_unreleased()
        chain = self._rank_sections()
        anomalies += [self._describe_inversion(higher.call, lower.call) for higher, lower in inversions(chain)]
        if not anomalies and not self.why_not:
            anomalies += self._place_refusals(chain)
        return anomalies

    # ── the order of tokens ──────────────────────────────────────────────────────────────────────────────────────────

    def _release_of(self, acquire: Call) -> Call | None:
        """The acknowledged release of a token, or else the first indeterminate one."""
        releases = self.releases.get(acquire.result, ())
        return next((call for call in releases if call.ok), releases[0] if releases else None)

    def _rank_sections(self) -> list[Placed]:
        """Rank acquires and releases by token: 2, 4 for one section, 6, 8 for the next. Odd ranks are refusals."""
        chain = []
        for number, acquire in enumerate(self.acquires):
            chain.append(Placed(2 * (2 * number + 1), acquire))
            release = self._release_of(acquire)
            if release is not None:
                chain.append(Placed(2 * (2 * number + 2), release))
        if self.indeterminate and (not self.acquires or self._release_of(self.acquires[-1]) is not None):
            chain.append(Placed(2 * (2 * len(self.acquires) + 1), self.indeterminate[0]))
        return chain

    def _find_repeated_tokens(self) -> Iterator[Anomaly]:
        for first, second in pairwise(self.acquires):
            if first.result == second.result:
                sentence = (
                    f"Lock{format_name(self.key)} issued token {first.result} twice: to p{first.process} and to "
                    f"p{second.process}."
                )
                yield self._anomaly("token-repeated", FENCING, "lock-token", (first, second), sentence)

    def _find_unreleased(self) -> Iterator[Anomaly]:
        for first, second in pairwise(self.acquires):
            if self._release_of(first) is None:
                sentence = (
                    f"Lock{format_name(self.key)} had two holders: p{first.process} with token {first.result} and "
                    f"p{second.process} with token {second.result}. The first token was never released."
                )
                ops = sorted((first, second), key=lambda call: call.response)
                yield self._anomaly("two-holders", EXCLUSION, "lock-unreleased", ops, sentence)

    def _find_bad_releases(self) -> Iterator[Anomaly]:
        issued = {call.result for call in self.acquires}
        for token, releases in self.releases.items():
            acknowledged = [call for call in releases if call.ok]
            if token not in issued and self.indeterminate:
                self.why_not = f"an indeterminate acquire of lock{format_name(self.key)} may have got token {token}"
            elif token not in issued and acknowledged:
                sentence = (
                    f"p{acknowledged[0].process} released lock{format_name(self.key)} with token {token}, which was "
                    "never issued."
                )
                yield self._anomaly("released-by-stranger", EXCLUSION, "lock-twice", acknowledged[:1], sentence)
            for call in acknowledged[1:] if token in issued else ():
                sentence = (
                    f"Token {token} of lock{format_name(self.key)} was released by p{acknowledged[0].process} and "
                    f"again by p{call.process}, when it was no longer the holder's."
                )
                yield self._anomaly("released-twice", EXCLUSION, "lock-twice", (acknowledged[0], call), sentence)

    # ── refusals ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _place_refusals(self, chain: Sequence[Placed]) -> list[Anomaly]:
        """Put every refusal at the earliest position that explains it, and report those that have none."""
        anomalies = []
        placed = list(chain)
        refused = sorted(self.refused, key=attrgetter("response"))
        invokes = [call.invoke for call in refused]
        responses = [call.response for call in refused]
        # A position is the number of steps of the chain that have happened. Real time bounds it for each refusal.
        lowest = np.searchsorted([call.response for call in first_to_end([call for _, call in chain])], invokes)
        highest = np.searchsorted(np.maximum.accumulate([call.invoke for _, call in chain]), responses)
        windows = zip(
            refused, lowest.tolist(), highest.tolist(), np.searchsorted(responses, invokes).tolist(), strict=True
        )
        reached = [0]  # reached[n]: the position that the first n refusals prove
        for call, least, most, ended_before in windows:
            position = self._first_position(call, least, most)
            if position is None:
                anomalies.append(self._describe_refusal(call, least, chain))
            elif position < reached[ended_before]:
                position = self._first_position(call, reached[ended_before], most)
                if position is None:
                    self.why_not = f"refusals of lock{format_name(self.key)} cannot be explained together"
            if position is None:
                reached.append(reached[-1])
                continue
            placed.append(Placed(2 * position + 1, call))
            reached.append(max(position, reached[-1]))
        if not anomalies and not self.why_not:
            self.order = order(placed)
        return anomalies

    def _first_position(self, call: Call, least: int, most: int) -> int | None:
        """The first number of steps of the chain after which the call would be refused."""
        steps = least
        acquires = self.acquires
        if call.f == "acquire":
            steps |= 1  # it is held after an odd number of steps
            return steps if steps <= most else None
        while steps <= most:
            held = steps & 1 and steps >> 1 < len(acquires)
            if (acquires[steps >> 1].result if held else None) != call.argument:
                return steps
            steps += 1
        return None

    # ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _anomaly(self, name: str, guarantee: str, rule: str, ops: Sequence[Call], sentence: str) -> Anomaly:
        indices = tuple(sorted({call.invoke for call in ops}))
        certificate = {"ops": [call.invoke for call in ops]}
        return Anomaly(name, guarantee, sentence, self.key, indices, ops[-1].invoke, "", rule, certificate)

    def _describe_inversion(self, higher: Call, lower: Call) -> Anomaly:
        of_lock = f"lock{format_name(self.key)}"
        if higher.f == lower.f == "acquire":
            sentence = (
                f"Lock{format_name(self.key)} issued token {lower.result} to p{lower.process} after token "
                f"{higher.result} to p{higher.process}: tokens must grow."
            )
            return self._anomaly("token-went-back", FENCING, "lock-order", (higher, lower), sentence)
        if higher.f == "acquire":
            sentence = (
                f"Lock{format_name(self.key)} had two holders: p{higher.process} got it with token {higher.result} "
                f"before token {lower.argument} was released."
            )
            return self._anomaly("two-holders", EXCLUSION, "lock-order", (lower, higher), sentence)
        token = lower.argument if lower.f == "release" else lower.result
        sentence = (
            f"p{higher.process} released token {higher.argument} of {of_lock} before p{lower.process} began to "
            f"{lower.f} token {token}, which is not greater."
        )
        return self._anomaly("token-went-back", FENCING, "lock-order", (higher, lower), sentence)

    def _describe_refusal(self, call: Call, least: int, chain: Sequence[Placed]) -> Anomaly:
        calls = {entry.rank // 2: entry.call for entry in chain}
        ops = [calls[steps] for steps in (least, least + 1) if steps in calls]
        if call.f == "acquire":
            sentence = (
                f"p{call.process} was refused lock{format_name(self.key)} because it was held, but no client can have "
                "held it."
            )
            return self._anomaly("refused-a-free-lock", EXCLUSION, "lock-refused", (*ops, call), sentence)
        sentence = (
            f"p{call.process} could not release token {call.argument} of lock{format_name(self.key)}, although it held "
            "the lock."
        )
        return self._anomaly("refused-its-holder", EXCLUSION, "lock-refused", (*ops, call), sentence)
