"""Decides whether a grow-only set or an append-only list, read as a whole, is linearizable.

    append 7 → ok, then read → [3]            7 is lost, or the read is stale
    read → [3, 7], read → [7]                 the two lists disagree

The checker first compares each read with the inserts (appends or adds), and the reads with each other. In a valid
history, each read is contained in the next larger one, so the sizes of the reads order all calls. The last rule checks
that order against real time; see `ranks`. Each rule has a small witness:

    grown-told       an add reports that it did, or did not, change the set, and that is impossible
    grown-garbage    a read shows an element that was never inserted
    grown-early      a read shows an element before any client began to insert it
    grown-twice      a read shows an element more often than it was inserted
    grown-missing    an element was acknowledged, or seen, and is missing from a later read
    grown-reads      two reads disagree: neither is a subset (for lists: a prefix) of the other
    grown-order      an element was acknowledged before another one began, and a read shows the other without it

The rules are exact, and take O(n log n) plus the total size of the reads. The search decides the remaining cases:
objects that do not start empty, and some lists to which an element is appended twice.

Adding an element again does not change a set. The add that inserted it is the one that returned true, or else the
first to begin that did not return false. The other adds may come anywhere after it.

A missing element is *lost* if it is also missing from the last read; otherwise the earlier read was *stale*. If an
acknowledged element was never read afterwards, the result is "unknown". A read of null shows an empty object, since
some products return null if the key does not exist.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, pairwise
from operator import attrgetter, itemgetter
from types import NoneType
from typing import Any, Final

from splitbrain.base.deadline import DeadlineExceeded, check_deadline
from splitbrain.base.memory import gc_paused
from splitbrain.base.words import format_count
from splitbrain.checkers.certificates.objects import verify_objects
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import parse_reported_change, thawed, to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.wording import add_retry_note, format_name, format_times, format_value
from splitbrain.checkers.datatypes.ranks import RankedCall, find_inversions, order_by_rank
from splitbrain.checkers.linearizability.by_object import check_keys
from splitbrain.checkers.linearizability.tally import PerKeyChecker, choose_summary
from splitbrain.checkers.models.collections import LIST, SET_FULL
from splitbrain.checkers.models.decision import Decision
from splitbrain.checkers.models.declaration import Model
from splitbrain.history import History
from splitbrain.history.operations import FAIL, NEVER
from splitbrain.verdicts.verdict import Anomaly, Answer, Verdict

GUARANTEE: Final = "linearizability"

_LISTED_MAX: Final = 8
"""A message shows a read in full if it has at most this many elements."""
_TAIL_LENGTH: Final = 6
"""Of a longer read, it shows this many elements at the end."""


@dataclass(frozen=True)
class AppendOnly(PerKeyChecker):
    """Checks append-only lists: no lost or duplicate elements, and an order consistent with reads and real time."""

    info = CheckerInfo(
        name="append-only",
        polls_budget=True,
        checks_prefixes=True,
        models=("list", "log"),
        cost="O(size of reads + n log n)",
        source="nested reads and a sweep by rank",
    )
    verify = staticmethod(partial(verify_objects, declared=LIST))

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        return _check_objects(self.info.name, history, budget, f="append", model=LIST)

    def summarize(self, answer: Answer, counts: Mapping[str, int]) -> str:
        """Return the verdict's summary, given its counts."""
        return _summarize(answer, counts)


@dataclass(frozen=True)
class SetFull(PerKeyChecker):
    """Checks grow-only sets: no element is lost, and every read is complete."""

    info = CheckerInfo(
        name="set-full",
        polls_budget=True,
        models=("grow-set", "set", "set-final", "set-full"),
        unsupported=("remove", "contains"),
        cost="O(size of reads)",
        source="the set-full test of Jepsen, also counts duplicates",
    )
    verify = staticmethod(partial(verify_objects, declared=SET_FULL))

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        return _check_objects(self.info.name, history, budget, f="add", model=SET_FULL)

    def summarize(self, answer: Answer, counts: Mapping[str, int]) -> str:
        """Return the verdict's summary, given its counts."""
        return _summarize(answer, counts)


def _check_objects(checker: str, history: History, budget: Budget, *, f: str, model: Model) -> Verdict:
    counts = {"acknowledged_elements": 0, "lost": 0, "stale": 0, "never_read": 0, "duplicated": 0}

    def apply_rules(calls: Sequence[Call]) -> Decision:
        target = GrowOnlyObject(calls, f, history.header.initial)
        decision = target.check()
        totals = target.count_elements()
        totals["stale"] = sum(anomaly.name == "stale-read" for anomaly in decision.anomalies)
        for label, number in totals.items():
            counts[label] += number
        unread = totals["never_read"]
        if not unread:
            return decision
        elements = "an acknowledged element" if unread == 1 else f"{unread:,} acknowledged elements"
        return decision._replace(unknowable=f"{target.name} was not read after {elements}")

    tally = check_keys(history, model, apply_rules, budget)
    all_counts = {**tally.counts, **counts}
    return tally.build_verdict(checker, _summarize(tally.answer, all_counts), all_counts, budget)


def _summarize(answer: Answer, counts: Mapping[str, int]) -> str:
    acknowledged = f"{counts['acknowledged_elements']:,} acknowledged elements"
    findings = []
    if counts["lost"]:
        findings.append(f"{counts['lost']:,} of {acknowledged} were lost")
    if counts["stale"]:
        findings.append(f"{format_count(counts['stale'], 'element was', 'elements were')} missing from some reads")
    if counts["duplicated"]:
        findings.append(f"{format_count(counts['duplicated'], 'element was', 'elements were')} duplicated")
    if not findings:
        findings.append(f"{counts['anomalies']:,} inconsistencies between adds and reads")
    return choose_summary(
        answer, invalid="; ".join(findings) + ".", valid=f"All {acknowledged} are present exactly once."
    )


def decide_list(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Check one list, as the model's fast rule."""
    return GrowOnlyObject(calls, "append", initial).check() if calls else Decision()


def decide_set(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Check one set, as the model's fast rule."""
    return GrowOnlyObject(calls, "add", initial).check() if calls else Decision()


class _IndexedRead:
    """A successful read. `positions` maps the token of each of its elements to its first position."""

    def __init__(self, call: Call) -> None:
        self.call = call
        self.elements = list(call.result or ())
        positions: dict[Hashable, int] = {}
        for position, element in enumerate(self.elements):
            positions.setdefault(to_token(element), position)
        self.positions = positions


class GrowOnlyObject:
    """The calls on one list or set, and the rules for them.

    Args:
        calls: All calls on the object, in order of invocation.
        f: The function that inserts elements: "append" for a list, "add" for a set.
        initial: The elements before the first call. The rules apply only if there are none.

    Attributes:
        name: The object's name for a message, such as "list k3".
        reads: The successful reads, in order of invocation.
        inserts: By token, as are the following: the first call that may have inserted the element.
        repeats: All other calls that may have.
        failed: The first call that failed to insert it.
        acknowledged: The insert that was acknowledged first.
        reporting_adds: The first add that reports whether it changed the set.
        inapplicable: Why the rules do not apply, or "".
    """

    def __init__(self, calls: Sequence[Call], f: str, initial: Any) -> None:
        self.key = calls[0].key
        self.is_list = f == "append"
        noun = "list" if self.is_list else "set"
        self.name = f"{noun}{format_name(self.key)}"
        self.reads: list[_IndexedRead] = []
        self.inserts: dict[Hashable, Call] = {}
        self.repeats: dict[Hashable, list[Call]] = {}
        self.failed: dict[Hashable, Call] = {}
        self.acknowledged: dict[Hashable, Call] = {}
        self.reporting_adds: dict[Hashable, Call] = {}
        self.inapplicable = f"{self.name} does not start empty" if initial else ""
        for call in calls:
            check_deadline()
            if call.f == f:
                self._record_insert(call)
            elif call.f == "read" and call.ok:
                self._record_read(call)

    def _record_insert(self, call: Call) -> None:
        token = to_token(call.argument)
        if call.status == FAIL:
            self.failed.setdefault(token, call)
            return
        if call.ok:
            earliest = self.acknowledged.get(token)
            if earliest is None or call.response < earliest.response:
                self.acknowledged[token] = call
            if self._get_reported_change(call) is not None:
                self.reporting_adds.setdefault(token, call)
        if token in self.inserts:
            self.repeats.setdefault(token, []).append(call)
        else:
            self.inserts[token] = call

    def _record_read(self, call: Call) -> None:
        if type(call.result) in (list, tuple, NoneType):
            self.reads.append(_IndexedRead(call))
        else:
            self.inapplicable = f"a read of {self.name} is not a list"

    def _get_reported_change(self, insert: Call) -> bool | None:
        """Whether an add reports that it changed the set; None if it does not report that."""
        if self.is_list or not insert.ok:
            return None
        return parse_reported_change(insert.argument, insert.result)

    def check(self) -> Decision:
        """Apply all rules."""
        if self.inapplicable:
            return Decision(inapplicable=self.inapplicable)
        anomalies: list[Anomaly] = []
        rules = (self._find_wrong_results, self._find_unexpected, self._find_missing, self._find_incomparable_reads)
        try:
            for rule in rules:
                anomalies.extend(rule())  # retains anomalies yielded before a timeout
        except DeadlineExceeded:
            if not anomalies:
                raise
        if anomalies:
            return Decision(anomalies=anomalies)
        return self._check_order()

    def count_elements(self) -> dict[str, int]:
        """Count the acknowledged elements, and those that were lost, never read or duplicated."""
        due: set[Hashable] = set()  # the elements that the last read had to show
        lost: set[Hashable] = set()
        if self.reads:
            last_read = self.reads[-1]
            due = {token for token, call in self.acknowledged.items() if call.response < last_read.call.invoke}
            lost = due - last_read.positions.keys()
        seen = {token for read in self.reads for token in read.positions}
        duplicated = {token for read in self.reads for token in self._find_duplicates(read)}
        return {
            "acknowledged_elements": len(self.acknowledged),
            "lost": len(lost),
            "never_read": len(self.acknowledged.keys() - due - seen),
            "duplicated": len(duplicated),
        }

    # ── rules for single elements ────────────────────────────────────────────────────────────────────────────────────

    def _find_wrong_results(self) -> Iterator[Anomaly]:
        """Report elements whose adds returned impossible results. For the others, record which add inserted them."""
        if not self.reporting_adds:
            return
        first_proofs = self._find_first_proofs()
        for token, reporting_add in self.reporting_adds.items():
            adds = [self.inserts[token], *self.repeats.get(token, ())]
            claiming = [add for add in adds if self._get_reported_change(add)]
            silent = [add for add in adds if self._get_reported_change(add) is None]
            candidates = claiming or silent
            proof = first_proofs[token]
            if len(claiming) > 1 or not candidates or proof.response < candidates[0].invoke:
                yield self._describe_wrong_result(proof, claiming, reporting_add)
            else:
                self.inserts[token] = candidates[0]
                self.repeats[token] = [add for add in adds if add is not candidates[0]]

    def _find_unexpected(self) -> Iterator[Anomaly]:
        """Find elements that a read should not show, or not yet, or not twice. Each is reported once."""
        reported_unexpected: set[Hashable] = set()
        reported_duplicates: set[Hashable] = set()
        for read in self.reads:
            check_deadline()
            for token, position in read.positions.items():
                insert = self.inserts.get(token)
                is_unexpected = insert is None or insert.invoke > read.call.response
                if is_unexpected and token not in reported_unexpected:
                    reported_unexpected.add(token)
                    yield self._describe_unexpected(read.call, read.elements[position])
            for token, times in self._find_duplicates(read).items():
                if token not in reported_duplicates:
                    reported_duplicates.add(token)
                    yield self._describe_duplicate(read.call, read.elements[read.positions[token]], times)

    def _find_duplicates(self, read: _IndexedRead) -> dict[Hashable, int]:
        """Find the elements that a read shows more often than they can be there, and how often it shows them."""
        if len(read.positions) == len(read.elements):
            return {}
        times_shown = Counter(map(to_token, read.elements))
        return {token: times for token, times in times_shown.items() if times > 1 and times > self._count_copies(token)}

    def _count_copies(self, token: Hashable) -> int:
        """Count how often the object can hold an element."""
        if not self.is_list:
            return 1
        if token not in self.inserts:
            return 0
        return 1 + len(self.repeats.get(token, ()))

    def _find_missing(self) -> Iterator[Anomaly]:
        """Report each element that is missing from a read that had to show it, at the first such read."""
        reads = self.reads
        read_starts = [read.call.invoke for read in reads]
        for token, proof in self._find_first_proofs().items():
            check_deadline()
            if token not in self.inserts:
                continue  # what was never inserted is unexpected, and cannot be lost
            first_later_read = bisect_left(read_starts, proof.response)
            for index in range(first_later_read, len(reads)):
                if token not in reads[index].positions:
                    yield self._describe_missing(token, proof, reads[index].call)
                    break

    def _find_first_proofs(self) -> dict[Hashable, Call]:
        """For each element, find the first call to end that proves it present: an acknowledged insert, or a read."""
        proofs = dict(self.acknowledged)
        for read in self.reads:
            for token in read.positions:
                if token not in proofs or read.call.response < proofs[token].response:
                    proofs[token] = read.call
        return proofs

    # ── the order of all calls ───────────────────────────────────────────────────────────────────────────────────────

    def _find_incomparable_reads(self) -> Iterator[Anomaly]:
        """Check that each read is contained in the next larger one."""
        for smaller, larger in pairwise(sorted(self.reads, key=self._measure_read)):
            check_deadline()
            if not self._is_part(smaller, larger):
                sentence = (
                    f"Two reads saw {self.name} in conflicting versions: p{smaller.call.process} read "
                    f"{_format_tail(smaller.elements)}, p{larger.call.process} read {_format_tail(larger.elements)}. "
                    "One should contain the other."
                )
                yield self._build_anomaly("incomparable-reads", "grown-reads", (smaller.call, larger.call), sentence)

    def _measure_read(self, read: _IndexedRead) -> int:
        return len(read.elements) if self.is_list else len(read.positions)

    def _is_part(self, smaller: _IndexedRead, larger: _IndexedRead) -> bool:
        if self.is_list:
            return all(to_token(a) == to_token(b) for a, b in zip(smaller.elements, larger.elements, strict=False))
        return smaller.positions.keys() <= larger.positions.keys()

    def _check_order(self) -> Decision:
        """Rank all calls, and check the ranks against real time. The other rules must have passed.

        A read of n elements has rank 2n, and inserts have the odd ranks in between. For a list that is read as [a] and
        as [a, b], the ranks are: append a 1, read [a] 2, append b 3, read [a, b] 4, and 5 for appends that no read saw.
        """
        ranked = [RankedCall(2 * len(read.elements), read.call) for read in self.reads]
        if self.is_list:
            ranked += self._rank_appends(ranked)
        else:
            ranked += self._rank_adds(ranked)
        inversions = [(higher.call, lower.call) for higher, lower in find_inversions(ranked)]

        if inversions and self.is_list and self.repeats:
            # An inversion proves nothing if it may come from how equal elements were matched with their appends.
            inversions = [pair for pair in inversions if not any(map(self._has_ambiguous_rank, pair))]
            if not inversions:
                return Decision(inapplicable=f"an element was appended to {self.name} more than once")
        if inversions:
            return Decision(anomalies=[self._describe_inversion(higher, lower) for higher, lower in inversions])
        if self.reporting_adds:
            return Decision(order=self._order_inserting_adds_first(ranked))
        return Decision(order=order_by_rank(ranked))

    def _has_ambiguous_rank(self, call: Call) -> bool:
        return call.f == "read" or to_token(call.argument) in self.repeats

    def _order_inserting_adds_first(self, ranked: Sequence[RankedCall]) -> list[int]:
        """Like `order_by_rank`, but the add that inserted an element precedes the adds that found it present."""

        def sort_key(entry: RankedCall) -> tuple[int, int, bool, int]:
            rank, call = entry
            insert = call if call.f == "read" else self.inserts[to_token(call.argument)]
            earliest_effect = max(call.invoke, insert.invoke)
            is_repeat = call is not insert
            return rank, earliest_effect, is_repeat, call.invoke

        return [entry.call.invoke for entry in sorted(ranked, key=sort_key)]

    def _rank_adds(self, ranked_reads: Sequence[RankedCall]) -> list[RankedCall]:
        """Rank the adds that happened. An element ranks just below the smallest read that shows it."""
        rank_of: dict[Hashable, int] = {}
        for read in sorted(self.reads, key=self._measure_read):
            rank = 2 * len(read.elements) - 1
            for token in read.positions:
                rank_of.setdefault(token, rank)
        unseen_rank = 2 * len(rank_of) + 1

        ranked = []
        for token, add in self.inserts.items():
            if add.ok or token in rank_of or token in self.reporting_adds:
                ranked.append(RankedCall(rank_of.get(token, unseen_rank), add))

        repeated_adds = [add for adds in self.repeats.values() for add in adds if add.ok]
        if not repeated_adds:
            return ranked
        repeated_adds.sort(key=attrgetter("invoke"))
        repeats = [RankedCall(rank_of.get(to_token(add.argument), unseen_rank), add) for add in repeated_adds]
        return ranked + _postpone_repeated_adds(repeats, others=[*ranked_reads, *ranked])

    def _rank_appends(self, ranked_reads: Sequence[RankedCall]) -> list[RankedCall]:
        """Rank the appends that happened. The element at position i of the longest read has rank 2i + 1."""
        longest = max((read.elements for read in self.reads), key=len, default=[])
        ranks_of: dict[Hashable, list[int]] = {}
        for position, element in enumerate(longest):
            ranks_of.setdefault(to_token(element), []).append(2 * position + 1)
        unseen_rank = 2 * len(longest) + 1

        ranked = []
        for token, append in self.inserts.items():
            if token in self.repeats:
                continue
            if token in ranks_of:
                ranked.append(RankedCall(ranks_of[token][0], append))
            elif append.ok:
                ranked.append(RankedCall(unseen_rank, append))
        if self.repeats:
            ranked += self._match_repeated_appends([*ranked_reads, *ranked], ranks_of, unseen_rank)
        return ranked

    def _match_repeated_appends(
        self, others: Sequence[RankedCall], ranks_of: dict[Hashable, list[int]], unseen_rank: int
    ) -> list[RankedCall]:
        """Give each of several equal elements of a list to one of the appends that can have put it there.

        The other calls leave each element a time window, and both of its ends grow along the list. So giving each
        element the fitting append with the earliest response finds a matching if one exists. Different values are
        matched independently, so a failure proves nothing.
        """
        by_rank = sorted(others, key=itemgetter(0))
        ranks = [entry.rank for entry in by_rank]
        # An append that ranks between by_rank[i - 1] and by_rank[i] takes effect from window_starts[i], the latest
        # start below it, to window_ends[i], the earliest end above it.
        window_starts = list(accumulate((entry.call.invoke for entry in by_rank), max, initial=-1))
        window_ends = list(accumulate((entry.call.response for entry in reversed(by_rank)), min, initial=NEVER))
        window_ends.reverse()

        ranked = []
        for token, repeats in self.repeats.items():
            unmatched = sorted([self.inserts[token], *repeats], key=attrgetter("response"))
            for rank in ranks_of.get(token, ()):
                index = bisect_left(ranks, rank)
                start = window_starts[index]
                end = window_ends[index]
                fitting = (append for append in unmatched if start < append.response and append.invoke < end)
                chosen = next(fitting, unmatched[0])
                unmatched.remove(chosen)
                ranked.append(RankedCall(rank, chosen))
            ranked += [RankedCall(unseen_rank, append) for append in unmatched if append.ok]
        return ranked

    # ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _build_anomaly(self, name: str, rule: str, calls: Sequence[Call], sentence: str, **values: Any) -> Anomaly:
        """The decisive op is the last read, or else the last insert. `values` go into the certificate."""
        invocations = [call.invoke for call in calls]
        decisive_op = max(calls, key=lambda call: (call.f == "read", call.invoke))
        json_values = {field: thawed(value) for field, value in values.items()}
        return Anomaly(
            name=name,
            guarantee=GUARANTEE,
            sentence=sentence,
            key=self.key,
            ops=tuple(sorted(set(invocations))),
            decisive_op=decisive_op.invoke,
            rule=rule,
            certificate={"ops": invocations, "ordered": self.is_list, **json_values},
        )

    def _describe_unexpected(self, read: Call, element: Any) -> Anomaly:
        insert = self.inserts.get(to_token(element))
        failed = self.failed.get(to_token(element))
        opening = f"p{read.process} read {format_value(element)} in {self.name}"
        if insert is not None:
            sentence = f"{opening} before p{insert.process} began to insert it."
            return self._build_anomaly("read-from-the-future", "grown-early", (insert, read), sentence, element=element)
        if failed is not None and failed.invoke < read.response:
            sentence = f"{opening}, although p{failed.process} had failed to insert it."
            return self._build_anomaly("aborted-read", "grown-garbage", (failed, read), sentence, element=element)
        sentence = f"{opening}, a value that was never inserted."
        return self._build_anomaly("garbage-read", "grown-garbage", (read,), sentence, element=element)

    def _describe_wrong_result(self, proof: Call, claiming: Sequence[Call], reporting_add: Call) -> Anomaly:
        """Describe adds whose results are impossible.

        Args:
            proof: The first call that proved the element present.
            claiming: The adds that claim to have changed the set.
            reporting_add: If there are none, an add that claims not to have changed it.
        """
        element = reporting_add.argument
        if len(claiming) > 1:
            calls = [claiming[0], claiming[1]]
            sentence = (
                f"Two adds of {format_value(element)} both reported it as new in {self.name}, which never loses "
                "elements."
            )
        elif claiming:
            calls = [claiming[0], proof]
            verb = "read" if proof.f == "read" else "added"
            sentence = (
                f"p{claiming[0].process}'s add reported {format_value(element)} as new in {self.name}, but "
                f"p{proof.process} had {verb} it before."
            )
        else:
            calls = [reporting_add, proof]
            sentence = (
                f"p{proof.process} found {format_value(element)} in {self.name}, but every earlier add reported that "
                "it was already there."
            )
        return self._build_anomaly("wrong-answer", "grown-told", calls, sentence, element=element)

    def _describe_duplicate(self, read: Call, element: Any, times: int) -> Anomaly:
        token = to_token(element)
        sentence = (
            f"p{read.process} read {format_value(element)} {format_times(times)} in {self.name}, where it can be "
            f"{format_times(self._count_copies(token))} at most."
        )
        calls = [self.inserts[token], read] if token in self.inserts else [read]
        return add_retry_note(self._build_anomaly("duplicate-element", "grown-twice", calls, sentence, element=element))

    def _describe_missing(self, token: Hashable, proof: Call, read: Call) -> Anomaly:
        if proof.f == "read":
            element = next(element for element in proof.result if to_token(element) == token)
            opening = f"p{proof.process} read {format_value(element)} from {self.name}"
        else:
            element = proof.argument
            opening = f"p{proof.process} put {format_value(element)} into {self.name}"
        if token in self.reads[-1].positions:
            name = "stale-read"
            ending = "though a later read shows it again"
        else:
            name = "lost-element"
            ending = "and the last read does not show it either"
        sentence = f"{opening}, but p{read.process}'s later read did not find it, {ending}."
        return self._build_anomaly(name, "grown-missing", (proof, read), sentence, element=element)

    def _describe_inversion(self, earlier: Call, later: Call) -> Anomaly:
        """`earlier` ended before `later` began, yet some read shows the later element without the earlier one."""
        first = to_token(earlier.argument)
        second = to_token(later.argument)

        def shows_inversion(read: _IndexedRead) -> bool:
            if second not in read.positions:
                return False
            if first not in read.positions:
                return True
            return self.is_list and read.positions[first] > read.positions[second]

        read = next(filter(shows_inversion, self.reads)).call
        where = "before it" if self.is_list else "in it"
        sentence = (
            f"p{earlier.process} put {format_value(earlier.argument)} into {self.name} before p{later.process} began "
            f"to insert {format_value(later.argument)}, but p{read.process} read the second without the first {where}."
        )
        return self._build_anomaly("reordered", "grown-order", (earlier, later, read), sentence)


def _postpone_repeated_adds(repeats: Sequence[RankedCall], others: Sequence[RankedCall]) -> list[RankedCall]:
    """Raise the rank of each repeated add to the highest rank of the calls that ended before it began.

    A repeated add changes nothing, so it fits anywhere after the insert of its element.
    """
    by_end = sorted((entry.call.response, entry.rank) for entry in (*others, *repeats))
    ends = [end for end, _ in by_end]
    highest_ranks = list(accumulate((rank for _, rank in by_end), max, initial=0))  # among the first i calls to end
    postponed = []
    for rank, add in repeats:
        ended_count = bisect_left(ends, add.invoke)
        postponed.append(RankedCall(max(rank, highest_ranks[ended_count]), add))
    return postponed


def _format_tail(elements: Sequence[Any]) -> str:
    """Format a list for a message. The last elements of a long one matter most."""
    if len(elements) <= _LISTED_MAX:
        return format_value(elements)
    tail = format_value(elements[-_TAIL_LENGTH:]).removeprefix("[")
    return f"[… {len(elements) - _TAIL_LENGTH} more, {tail}"
