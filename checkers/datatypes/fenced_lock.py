"""Decides whether a fenced lock is linearizable: it has one holder at a time, and its tokens increase.

Increasing tokens let a guarded resource reject former holders. They also order the critical sections, each from an
acquire to the release of its token. So the checker sorts acquires and releases into one *chain* by token, checks the
chain against real time (see `ranks`), and then fits the rejections into it. That takes O(n log n). Each rule has a
small witness:

    lock-token       two acquires got the same token
    lock-order       the order of tokens contradicts real time: a token decreased, or the next holder got the lock
                     before the release of the previous one began
    lock-unreleased  a later token was issued, and the previous one was never released
    lock-twice       a token was released twice, or one was released that was never issued
    lock-refused     an acquire found the lock held when it was free, or its holder could not release it

    acquire → 4 by p1; acquire → 9 by p2; release 4                two concurrent holders
    acquire → 9, then acquire → 4                                  a token decreased

An indeterminate acquire may hold the lock forever, as no client knows its token, so it comes last. An indeterminate
release happened if a later token was issued, at any time after it began.

Limitations: the result is "unknown" if a token is released that only an indeterminate acquire can have received, or if
rejections can be explained individually but not together. Locks that expire are not supported: their critical sections
overlap by design.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from operator import attrgetter
from typing import Final

import numpy as np

from splitbrain.base.memory import gc_paused
from splitbrain.checkers.certificates.objects import verify_objects
from splitbrain.checkers.core.calls import Call, find_earliest_ends
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.wording import format_name
from splitbrain.checkers.datatypes.ranks import RankedCall, find_inversions, order_by_rank
from splitbrain.checkers.linearizability.by_object import check_keys
from splitbrain.checkers.linearizability.double_holders import find_double_holders
from splitbrain.checkers.linearizability.tally import PerKeyChecker, choose_summary
from splitbrain.checkers.models.decision import Decision
from splitbrain.checkers.models.locks import LOCK
from splitbrain.history import History
from splitbrain.history.functions import FUNCTIONS
from splitbrain.history.operations import FAIL
from splitbrain.verdicts.verdict import Anomaly, Answer, Verdict

EXCLUSION: Final = "mutual-exclusion"
FENCING: Final = "fencing"


@dataclass(frozen=True)
class FencedLock(PerKeyChecker):
    """Checks that each lock has at most one holder at a time, and that its tokens increase."""

    info = CheckerInfo(
        name="fenced-lock",
        models=("lock", "fenced-lock"),
        polls_budget=True,
        cost="O(n log n)",
        source="increasing fencing tokens, disjoint critical sections",
    )
    verify = staticmethod(partial(verify_objects, declared=LOCK))
    find_symptoms = staticmethod(find_double_holders)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        tally = check_keys(history, LOCK, _apply_rules, budget)
        acquired = sum(call.ok and call.f == "acquire" for lock in tally.objects for call in lock.calls)
        counts = {**tally.counts, "acquired": acquired}
        return tally.build_verdict(self.info.name, self.summarize(tally.answer, counts), counts, budget)

    def summarize(self, answer: Answer, counts: Mapping[str, int]) -> str:
        """Return the verdict's summary, given its counts."""
        return choose_summary(
            answer,
            invalid=f"{counts['anomalies']:,} operations violated mutual exclusion or got an invalid token.",
            valid=f"Locks were acquired {counts['acquired']:,} times, with mutual exclusion and increasing tokens.",
        )


def _apply_rules(calls: Sequence[Call]) -> Decision:
    return _LockCalls(calls).check()


class _LockCalls:
    """The calls on one lock, and the rules for them.

    The steps of the chain are numbered from 1, and step n has rank 2n. A rejection's *position* is the number of steps
    before it, and it has the odd rank after them. So the lock is held exactly at odd positions:

        call       acquire → 4   rejection   release 4   acquire → 9
        step       1                       2           3
        rank       2             3         4           6

    Attributes:
        acquires: The acknowledged acquires. `analyze` sorts them by token.
        indeterminate_acquires: In order of invocation.
        releases: The releases that may have happened, by token.
        rejections: Acquires that failed with "held", and releases that failed with "not-holder".
        unknowable: Why the lock cannot be decided, or "".
    """

    def __init__(self, calls: Sequence[Call]) -> None:
        self.key = calls[0].key
        self.name = f"lock{format_name(self.key)}"
        self.acquires: list[Call] = []
        self.indeterminate_acquires: list[Call] = []
        self.releases: dict[int, list[Call]] = {}
        self.rejections: list[Call] = []
        self.unknowable = ""
        for call in calls:
            if call.status == FAIL:
                if call.error in FUNCTIONS[call.f].rejections:
                    self.rejections.append(call)
            elif call.f == "release":
                self.releases.setdefault(to_token(call.argument), []).append(call)
            elif call.ok:
                self.acquires.append(call)
            else:
                self.indeterminate_acquires.append(call)

    def check(self) -> Decision:
        """Apply all rules."""
        tokens = [*(call.result for call in self.acquires), *self.releases]
        if any(type(token) is not int for token in tokens):
            return Decision(unknowable=f"a token of {self.name} is not an integer")
        self.acquires.sort(key=attrgetter("result", "invoke"))
        anomalies = [*self._find_repeated_tokens(), *self._find_bad_releases()]

        # The remaining rules need one acquire for each token.
        first_by_token = {call.result: call for call in reversed(self.acquires)}
        self.acquires = [call for call in self.acquires if first_by_token[call.result] is call]
        anomalies += self._find_unreleased()
        chain = self._build_chain()
        anomalies += [self._describe_inversion(higher.call, lower.call) for higher, lower in find_inversions(chain)]
        if anomalies or self.unknowable:
            return Decision(anomalies=anomalies, unknowable=self.unknowable)
        return self._place_rejections(chain)

    # ── the order of tokens ──────────────────────────────────────────────────────────────────────────────────────────

    def _find_release(self, acquire: Call) -> Call | None:
        """Find the acknowledged release of an acquire's token, or else the first indeterminate one."""
        releases = self.releases.get(acquire.result)
        if not releases:
            return None
        return next((call for call in releases if call.ok), releases[0])

    def _build_chain(self) -> list[RankedCall]:
        chain = []
        step = 1
        ends_free = True
        for acquire in self.acquires:
            chain.append(RankedCall(2 * step, acquire))
            release = self._find_release(acquire)
            if release is not None:
                chain.append(RankedCall(2 * (step + 1), release))
            ends_free = release is not None
            step += 2
        if self.indeterminate_acquires and ends_free:
            chain.append(RankedCall(2 * step, self.indeterminate_acquires[0]))  # it may explain rejections at the end
        return chain

    def _find_repeated_tokens(self) -> Iterator[Anomaly]:
        for first, second in pairwise(self.acquires):
            if first.result == second.result:
                sentence = (
                    f"Lock{format_name(self.key)} issued token {first.result} twice: to p{first.process} and to "
                    f"p{second.process}."
                )
                yield self._build_anomaly("token-repeated", FENCING, "lock-token", (first, second), sentence)

    def _find_unreleased(self) -> Iterator[Anomaly]:
        for first, second in pairwise(self.acquires):
            if self._find_release(first) is None:
                sentence = (
                    f"Lock{format_name(self.key)} had two holders: p{first.process} with token {first.result} and "
                    f"p{second.process} with token {second.result}. The first token was never released."
                )
                calls = sorted((first, second), key=attrgetter("response"))
                yield self._build_anomaly("two-holders", EXCLUSION, "lock-unreleased", calls, sentence)

    def _find_bad_releases(self) -> Iterator[Anomaly]:
        issued = {call.result for call in self.acquires}
        for token, releases in self.releases.items():
            acknowledged = [call for call in releases if call.ok]
            if token in issued:
                for repeat in acknowledged[1:]:
                    first = acknowledged[0]
                    sentence = (
                        f"Token {token} of {self.name} was released by p{first.process} and again by "
                        f"p{repeat.process}, when it was no longer the holder's."
                    )
                    yield self._build_anomaly("released-twice", EXCLUSION, "lock-twice", (first, repeat), sentence)
            elif self.indeterminate_acquires:
                self.unknowable = f"an indeterminate acquire of {self.name} may have received token {token}"
            elif acknowledged:
                release = acknowledged[0]
                sentence = f"p{release.process} released {self.name} with token {token}, which was never issued."
                yield self._build_anomaly("released-by-stranger", EXCLUSION, "lock-twice", (release,), sentence)

    # ── rejections ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _place_rejections(self, chain: Sequence[RankedCall]) -> Decision:
        """Put every rejection at the earliest position that explains it, and report those that have none."""
        steps = [entry.call for entry in chain]
        rejections = sorted(self.rejections, key=attrgetter("response"))
        starts = [call.invoke for call in rejections]
        ends = [call.response for call in rejections]

        # Step i had happened by happened_by[i], and cannot have happened before not_before[i]. Both are ascending.
        happened_by = [call.response for call in find_earliest_ends(steps)]
        not_before = np.maximum.accumulate([call.invoke for call in steps])
        # For each rejection: the range of positions that real time allows, and how many rejections ended before it
        # began.
        lowest_positions = np.searchsorted(happened_by, starts).tolist()
        highest_positions = np.searchsorted(not_before, ends).tolist()
        predecessor_counts = np.searchsorted(ends, starts).tolist()

        anomalies = []
        ranked = list(chain)
        # Invariant: reached[n] is the highest position of the first n rejections. No later rejection can be below it.
        reached = [0]
        for rejection, lowest, highest, predecessors in zip(
            rejections, lowest_positions, highest_positions, predecessor_counts, strict=True
        ):
            position = self._find_position(rejection, lowest, highest)
            if position is None:
                anomalies.append(self._describe_rejection(rejection, lowest, steps))
            elif position < reached[predecessors]:
                position = self._find_position(rejection, reached[predecessors], highest)
                if position is None:
                    self.unknowable = f"rejections of {self.name} cannot be explained together"

            if position is None:
                reached.append(reached[-1])
            else:
                ranked.append(RankedCall(2 * position + 1, rejection))
                reached.append(max(position, reached[-1]))

        if anomalies or self.unknowable:
            return Decision(anomalies=anomalies, unknowable=self.unknowable)
        return Decision(order=order_by_rank(ranked))

    def _find_position(self, rejection: Call, lowest: int, highest: int) -> int | None:
        """Find the first position from `lowest` to `highest` at which the call would be rejected."""
        if rejection.f == "acquire":
            first_held = lowest if lowest % 2 == 1 else lowest + 1
            return first_held if first_held <= highest else None
        for position in range(lowest, highest + 1):
            section, is_held = divmod(position, 2)
            holder_token = None  # also for the indeterminate acquire at the end of the chain
            if is_held and section < len(self.acquires):
                holder_token = self.acquires[section].result
            if holder_token != rejection.argument:
                return position
        return None

    # ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _build_anomaly(self, name: str, guarantee: str, rule: str, calls: Sequence[Call], sentence: str) -> Anomaly:
        """The last of the calls is the decisive operation."""
        invocations = [call.invoke for call in calls]
        return Anomaly(
            name=name,
            guarantee=guarantee,
            sentence=sentence,
            key=self.key,
            ops=tuple(sorted(set(invocations))),
            decisive_op=invocations[-1],
            rule=rule,
            certificate={"ops": invocations},
        )

    def _describe_inversion(self, higher: Call, lower: Call) -> Anomaly:
        if higher.f == "acquire" and lower.f == "acquire":
            sentence = (
                f"Lock{format_name(self.key)} issued token {lower.result} to p{lower.process} after token "
                f"{higher.result} to p{higher.process}: tokens must increase."
            )
            return self._build_anomaly("token-went-back", FENCING, "lock-order", (higher, lower), sentence)
        if higher.f == "acquire":
            sentence = (
                f"Lock{format_name(self.key)} had two holders: p{higher.process} got it with token {higher.result} "
                f"before token {lower.argument} was released."
            )
            return self._build_anomaly("two-holders", EXCLUSION, "lock-order", (lower, higher), sentence)
        token = lower.argument if lower.f == "release" else lower.result
        sentence = (
            f"p{higher.process} released token {higher.argument} of {self.name} before p{lower.process} began to "
            f"{lower.f} token {token}, which is not greater."
        )
        return self._build_anomaly("token-went-back", FENCING, "lock-order", (higher, lower), sentence)

    def _describe_rejection(self, rejection: Call, position: int, steps: Sequence[Call]) -> Anomaly:
        """The witness shows the steps just before and just after the rejection's position."""
        neighbours = steps[max(position - 1, 0) : position + 1]
        if rejection.f == "acquire":
            name = "refused-a-free-lock"
            sentence = f"p{rejection.process} found {self.name} held, but no client can have held it."
        else:
            name = "refused-its-holder"
            sentence = (
                f"p{rejection.process} could not release token {rejection.argument} of {self.name}, although it held "
                "the lock."
            )
        return self._build_anomaly(name, EXCLUSION, "lock-refused", (*neighbours, rejection), sentence)
