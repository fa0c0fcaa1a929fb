"""Lists and sets that only grow and are read as a whole: appends to lists, adds to sets.

A read shows which elements were there, and for a list also their order. Rules, each with a small witness:

    grown-garbage    a read shows an element that was never put in
    grown-twice      a read shows an element more often than it was put in
    grown-missing    an element was acknowledged, or seen, and a later read lacks it: it is lost, or the read is stale
    grown-early      a read shows an element before any client began to put it in
    grown-reads      two reads disagree: neither is a subset (for lists: a prefix) of the other
    grown-told       an add says that it did, or did not, change the set, and that is impossible
    grown-order      an element was acknowledged before another one began, and a read shows the other without it

    append 7 → ok, then read → [3]            7 is lost, or the read is stale
    read → [3, 7], read → [7]                 the lists disagree

Exact for linearizability. What the rules cannot decide is searched: some lists to which an element is appended twice,
and objects that do not start empty.

Adding an element again does not change the set. The add that inserted it is the one that returned true, or else the
first to begin that did not return false. The other adds may come anywhere after it.

An element is lost if the last read that had to show it does not; if a later read shows it again, the first one was
stale. If an acknowledged element was never read afterwards, the answer is "unknown". A read of null shows an empty
object, as some products return it if the key is gone.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate, pairwise
from operator import attrgetter, itemgetter
from typing import Any, Final

from splitbrain.checkers.certificates.objects import verify_objects
from splitbrain.checkers.datatypes.by_object import Objects, Ruling
from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.ranks import Placed, inversions, order
from splitbrain.checkers.json_values import changed, thawed, token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_name, format_times, format_value, maybe_retried
from splitbrain.harness.base.deadline import TimeIsUp, checkpoint
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.operations import NEVER
from splitbrain.harness.history.verdict import Anomaly, Verdict

GUARANTEE: Final = "linearizability"


@dataclass(frozen=True)
class AppendOnly:
    """Lists: what was appended stays, once, in an order that agrees with real time and that all reads agree on."""

    info = CheckerInfo(
        name="append-only",
        polls_budget=True,
        models=("list", "log"),
        cost="O(size of reads + n log n)",
        source="nested reads and a sweep by rank",
    )
    verify = staticmethod(partial(verify_objects, declared="log"))

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every list."""
        return _check(self.info.name, "append", history, budget)


@dataclass(frozen=True)
class SetFull:
    """Sets: what was added stays, and every read shows all that was there."""

    info = CheckerInfo(
        name="set-full",
        polls_budget=True,
        models=("grow-set", "set", "set-final", "set-full"),
        unsupported=("remove",),
        cost="O(size of reads)",
        source="the set-full test of Jepsen, duplicates counted as they are",
    )
    verify = staticmethod(partial(verify_objects, declared="grow-set"))

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every set."""
        return _check(self.info.name, "add", history, budget)


def _check(name: str, f: str, history: History, budget: Budget) -> Verdict:
    counts = {"acknowledged_elements": 0, "lost": 0, "stale": 0, "never_read": 0, "duplicated": 0}

    def rules(calls: Sequence[Call]) -> Ruling:
        grown = GrowOnlyObject.of(calls, f, history.header.initial)
        ruling = grown.ruling()
        totals = grown.totals() | {"stale": sum(anomaly.name == "stale-read" for anomaly in ruling.anomalies)}
        for label, number in totals.items():
            counts[label] += number
        unread = totals["never_read"]
        elements = "an acknowledged element" if unread == 1 else f"{unread:,} acknowledged elements"
        return ruling._replace(unknowable=f"{grown.name} was not read after {elements}" if unread else "")

    objects = Objects.of(history, {f, "read"}, rules, "log" if f == "append" else "grow-set", budget)
    total = f"{counts['acknowledged_elements']:,} acknowledged elements"
    damage = [f"{counts['lost']:,} of {total} were lost"] if counts["lost"] else []
    damage += [f"{counts['stale']:,} were missing from some reads"] if counts["stale"] else []
    damage += [f"{counts['duplicated']:,} were duplicated"] if counts["duplicated"] else []
    wrong = "; ".join(damage) or f"{len(objects.anomalies):,} contradictions between what was added and what was read"
    return objects.verdict(name, history.header, counts, f"{wrong}.", f"All of {total} stayed, each once.")


@dataclass
class _IndexedRead:
    """A read, with the first position of each element's token."""

    call: Call
    elements: list[Any]
    positions: dict[Hashable, int]


def _first_positions(elements: Sequence[Any]) -> dict[Hashable, int]:
    positions: dict[Hashable, int] = {}
    for position, element in enumerate(elements):
        positions.setdefault(token_of(element), position)
    return positions


@dataclass
class GrowOnlyObject:
    """One list or set.

    Attributes:
        ordered: True for a list, False for a set.
        reads: The successful reads, in order of invocation.
        inserts: For each element, the first call that may have inserted it.
        repeats: For each element, all other calls that may have.
        failed: For each element, a call that failed to insert it.
        acknowledged: For each element, the insert that was acknowledged first.
        answers: For each element, the first add that reports whether it changed the set.
        order, why_not: A legal order, or why the rules do not apply.
    """

    key: Any
    ordered: bool
    reads: list[_IndexedRead] = field(default_factory=list)
    inserts: dict[Hashable, Call] = field(default_factory=dict)
    failed: dict[Hashable, Call] = field(default_factory=dict)
    acknowledged: dict[Hashable, Call] = field(default_factory=dict)
    repeats: dict[Hashable, list[Call]] = field(default_factory=dict)
    answers: dict[Hashable, Call] = field(default_factory=dict)
    order: list[int] = field(default_factory=list)
    why_not: str = ""

    @classmethod
    def of(cls, calls: Sequence[Call], f: str, initial: Any) -> GrowOnlyObject:
        """Group the calls of one list or set into reads, inserts and failed inserts.

        Args:
            calls: All calls on the object, in order of invocation.
            f: The function that puts elements in: "append" for a list, "add" for a set.
            initial: The elements before the first call; the rules need an empty object.
        """
        grown = cls(calls[0].key, f == "append")
        if initial:
            grown.why_not = f"{grown.name} does not start empty"
        for call in calls:
            checkpoint()
            if call.f == "read" and call.ok:
                grown._add_read(call)
            elif call.f == f and (call.ok or call.indeterminate):
                grown._add_insert(call)
            elif call.f == f:
                grown.failed[token_of(call.argument)] = call
        return grown

    def _add_insert(self, call: Call) -> None:
        token = token_of(call.argument)
        if call.ok:
            first = self.acknowledged.setdefault(token, call)
            if call.response < first.response:
                self.acknowledged[token] = call
            if self._reports_change(call) is not None:
                self.answers.setdefault(token, call)
        if self.inserts.setdefault(token, call) is not call:
            self.repeats.setdefault(token, []).append(call)

    def _add_read(self, call: Call) -> None:
        if type(call.result) not in (list, tuple, type(None)):
            self.why_not = f"a read of {self.name} is not a list"
            return
        elements = list(call.result or ())
        self.reads.append(_IndexedRead(call, elements, _first_positions(elements)))

    def ruling(self) -> Ruling:
        """Judge it, unless the rules do not apply."""
        anomalies = [] if self.why_not else self.judge()
        return Ruling(anomalies, self.order, self.why_not)

    def judge(self) -> list[Anomaly]:
        """List the anomalies. If there are none, set `order` or `why_not`."""
        anomalies: list[Anomaly] = []
        rules = (self._find_wrong_answers, self._find_unexpected, self._find_missing, self._find_incomparable_reads)
        try:
            for rule in rules:
                anomalies.extend(rule())  # keeps what came before a timeout
        except TimeIsUp:
            if not anomalies:
                raise
        if not anomalies:
            placed = self._rank_calls()
            inverted = list(inversions(placed))
            if self.ordered and self.repeats:
                sure = [pair for pair in inverted if not any(self._is_ambiguous(entry.call) for entry in pair)]
                if inverted and not sure:
                    self.why_not = f"an element was appended to {self.name} more than once"
                    return []
                inverted = sure
            anomalies = [self._describe_inversion(higher.call, lower.call) for higher, lower in inverted]
            self.order = [] if anomalies else self._order_by_answers(placed) if self.answers else order(placed)
        return anomalies

    def _order_by_answers(self, placed: Sequence[Placed]) -> list[int]:
        """Like `order`, but the add that inserted an element precedes the adds that found it present."""

        def sort_key(entry: Placed) -> tuple[int, int, bool, int]:
            rank, call = entry
            insert = call if call.f == "read" else self.inserts[token_of(call.argument)]
            return rank, max(call.invoke, insert.invoke), call is not insert, call.invoke

        return [entry.call.invoke for entry in sorted(placed, key=sort_key)]

    def _reports_change(self, call: Call) -> bool | None:
        """Whether an add says that it changed the set; None if it says nothing."""
        return None if self.ordered or not call.ok else changed(call.argument, call.result)

    def _is_ambiguous(self, call: Call) -> bool:
        """Whether a call's rank depends on how equal elements are matched with their appends."""
        return call.f == "read" or token_of(call.argument) in self.repeats

    def totals(self) -> dict[str, int]:
        """Count the acknowledged elements, and those that were lost, never read or duplicated."""
        begun = self.reads[-1].call.invoke if self.reads else -1
        last = self.reads[-1].positions if self.reads else {}
        shown = {token for read in self.reads for token in read.positions}
        due = {token for token, call in self.acknowledged.items() if call.response < begun}
        return {
            "acknowledged_elements": len(self.acknowledged),
            "lost": sum(token not in last for token in due),
            "never_read": len(self.acknowledged.keys() - due - shown),
            "duplicated": len({token for read in self.reads for token in self._repeated(read)}),
        }

    # ── element by element ───────────────────────────────────────────────────────────────────────────────────────────

    def _find_wrong_answers(self) -> Iterator[Anomaly]:
        """Report elements whose adds gave impossible answers. For the others, record which add inserted them."""
        known = self._first_witnesses() if self.answers else {}
        for token in self.answers:
            calls = [self.inserts[token], *self.repeats.get(token, ())]
            new = [call for call in calls if self._reports_change(call)]
            inserts = new or [call for call in calls if self._reports_change(call) is None]
            if len(new) > 1 or not inserts or known[token].response < inserts[0].invoke:
                yield self._describe_wrong_answer(known[token], new, self.answers[token])
            else:
                self.inserts[token] = inserts[0]
                self.repeats[token] = [call for call in calls if call is not inserts[0]]

    def _find_unexpected(self) -> Iterator[Anomaly]:
        """Find elements that a read should not show, or not yet, or not twice. Each is reported once."""
        reported: set[Hashable] = set()
        for read in self.reads:
            checkpoint()
            for token, position in read.positions.items():
                insert = self.inserts.get(token)
                element = read.elements[position]
                if token not in reported and (insert is None or insert.invoke > read.call.response):
                    reported.add(token)
                    yield self._describe_unexpected(read.call, element, insert, self.failed.get(token))
            for token, times in self._repeated(read).items():
                if (token, 2) not in reported:
                    reported.add((token, 2))
                    yield self._describe_duplicate(read.call, read.elements[read.positions[token]], times)

    def _repeated(self, read: _IndexedRead) -> dict[Hashable, int]:
        """Elements that a read shows more often than they can be there, and how often."""
        if len(read.positions) == len(read.elements):
            return {}
        counts = Counter(map(token_of, read.elements)).items()
        return {token: n for token, n in counts if n > (max(1, self._times_put(token)) if self.ordered else 1)}

    def _times_put(self, token: Hashable) -> int:
        return (token in self.inserts) + len(self.repeats.get(token, ()))

    def _find_missing(self) -> Iterator[Anomaly]:
        """Report each element that is missing from a read that had to show it, at the first such read."""
        known = self._first_witnesses()
        reads = self.reads
        begun = [read.call.invoke for read in reads]
        for token, witness in known.items():
            checkpoint()
            for position in range(bisect_left(begun, witness.response), len(reads)):
                if token not in reads[position].positions:
                    yield self._describe_missing(
                        token, witness, reads[position].call, lost=token not in reads[-1].positions
                    )
                    break

    def _first_witnesses(self) -> dict[Hashable, Call]:
        """For each element, the first operation to complete that proves its presence."""
        known = dict(self.acknowledged)
        for read in self.reads:
            for token in read.positions:
                if token not in known or read.call.response < known[token].response:
                    known[token] = read.call
        return known

    # ── the order of all operations ───────────────────────────────────────────────────────────────────────────────────

    def _find_incomparable_reads(self) -> Iterator[Anomaly]:
        by_size = sorted(self.reads, key=lambda read: len(read.elements) if self.ordered else len(read.positions))
        for small, large in pairwise(by_size):
            checkpoint()
            if not self._is_part(small, large):
                sentence = (
                    f"Two reads saw {self.name} in conflicting versions: p{small.call.process} read "
                    f"{_format_tail(small.elements)}, "
                    f"p{large.call.process} read {_format_tail(large.elements)}. One should be a part of the other."
                )
                yield self._anomaly("incomparable-reads", "grown-reads", (small.call, large.call), sentence)

    def _is_part(self, small: _IndexedRead, large: _IndexedRead) -> bool:
        if not self.ordered:
            return small.positions.keys() <= large.positions.keys()
        return all(token_of(a) == token_of(b) for a, b in zip(small.elements, large.elements, strict=False))

    def _rank_calls(self) -> list[Placed]:
        """Rank all calls. A read of n elements has rank 2n, and inserts have the odd ranks between.

        In a list, the element at position i has rank 2i + 1. In a set, it ranks just below the smallest read with it.
        """
        by_size = sorted(self.reads, key=lambda read: len(read.elements))
        placed = [Placed(2 * len(read.elements), read.call) for read in self.reads]
        last = 2 * (len(by_size[-1].elements) if by_size else 0) + 1
        first: dict[Hashable, int] = {}
        for read in by_size[-1:] if self.ordered else by_size:
            for token, position in read.positions.items():
                first.setdefault(token, 2 * position + 1 if self.ordered else 2 * len(read.elements) - 1)
        for token, call in self.inserts.items():
            if (call.ok or token in first or token in self.answers) and not (self.ordered and token in self.repeats):
                placed.append(Placed(first.get(token, last), call))
        if self.ordered:
            return placed + self._rank_repeated_appends(placed, by_size[-1].elements if by_size else (), last)
        return placed + self._rank_repeated_adds(placed, first, last)

    def _rank_repeated_adds(self, placed: Sequence[Placed], first: dict[Hashable, int], last: int) -> list[Placed]:
        """Rank each repeated add after the element's insert, and after all calls that ended before it began."""
        calls = sorted((call for calls in self.repeats.values() for call in calls if call.ok), key=attrgetter("invoke"))
        repeats = [Placed(first.get(token_of(call.argument), last), call) for call in calls]
        by_end = sorted((entry.call.response, entry.rank) for entry in (*placed, *repeats)) if repeats else []
        ends = [end for end, _ in by_end]
        highest = list(accumulate((rank for _, rank in by_end), max))
        ranked = []
        for rank, call in repeats:
            before = bisect_left(ends, call.invoke)
            ranked.append(Placed(max(rank, highest[before - 1]) if before else rank, call))
        return ranked

    def _rank_repeated_appends(self, placed: Sequence[Placed], longest: Sequence[Any], last: int) -> list[Placed]:
        """Give each of several equal elements of a list to one of the appends that can have put it there.

        The appends with a known rank leave each element a time window, and both of its ends grow along the list. So
        giving each element the fitting append with the earliest response finds a matching if one exists. Different
        values are matched independently, so a failure proves nothing.
        """
        if not self.repeats:
            return []
        by_rank = sorted(placed, key=itemgetter(0))
        ranks = [rank for rank, _ in by_rank]
        begun = list(accumulate((call.invoke for _, call in by_rank), max, initial=-1))
        ended = list(accumulate((call.response for _, call in reversed(by_rank)), min, initial=NEVER))[::-1]
        positions: dict[Hashable, list[int]] = {}
        for position, element in enumerate(longest):
            positions.setdefault(token_of(element), []).append(2 * position + 1)
        ranked = []
        for token, others in self.repeats.items():
            appends = sorted([self.inserts[token], *others], key=attrgetter("response"))
            for rank in positions.get(token, ()):
                at = bisect_left(ranks, rank)
                fits = (call for call in appends if call.invoke < ended[at] and call.response > begun[at])
                call = next(fits, appends[0])
                appends.remove(call)
                ranked.append(Placed(rank, call))
            ranked += [Placed(last, call) for call in appends if call.ok]
        return ranked

    # ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def name(self) -> str:
        """The object's name for a sentence, such as "list k3"."""
        return f"{'list' if self.ordered else 'set'}{format_name(self.key)}"

    def _anomaly(self, name: str, rule: str, ops: Sequence[Call], sentence: str, **more: Any) -> Anomaly:
        elements = {label: thawed(element) for label, element in more.items()}
        certificate = {"ops": [call.invoke for call in ops], "ordered": self.ordered, **elements}
        indices = tuple(sorted({call.invoke for call in ops}))
        culprit = max(ops, key=lambda call: (call.f == "read", call.invoke)).invoke
        return Anomaly(name, GUARANTEE, sentence, self.key, indices, culprit, "", rule, certificate)

    def _describe_unexpected(self, read: Call, element: Any, insert: Call | None, failed: Call | None) -> Anomaly:
        subject = f"p{read.process} read {format_value(element)} in {self.name}"
        if insert is not None:
            sentence = f"{subject} before p{insert.process} began to put it in."
            return self._anomaly("read-from-the-future", "grown-early", (insert, read), sentence, element=element)
        if failed is not None:
            sentence = f"{subject}, although p{failed.process} had failed to put it in."
            return self._anomaly("aborted-read", "grown-garbage", (failed, read), sentence, element=element)
        sentence = f"{subject}, a value that was never put in."
        return self._anomaly("garbage-read", "grown-garbage", (read,), sentence, element=element)

    def _describe_wrong_answer(self, witness: Call, new: Sequence[Call], answered: Call) -> Anomaly:
        """Describe adds whose answers cannot be right.

        Args:
            witness: The operation that first showed the element.
            new: The adds that changed the set, by their answers.
            answered: If there are none, an add that did not change it, by its answer.
        """
        element = answered.argument
        if len(new) > 1:
            ops = list(new[:2])
            sentence = (
                f"Two adds of {format_value(element)} both reported it as new in {self.name}, which never loses "
                "elements."
            )
        elif new:
            ops = [new[0], witness]
            sentence = (
                f"p{new[0].process}'s add reported {format_value(element)} as new in {self.name}, but "
                f"p{witness.process} had {'read' if witness.f == 'read' else 'added'} it before."
            )
        else:
            ops = [answered, witness]
            sentence = (
                f"p{witness.process} found {format_value(element)} in {self.name}, but every earlier add reported that "
                "it was already there."
            )
        return self._anomaly("wrong-answer", "grown-told", ops, sentence, element=element)

    def _describe_duplicate(self, read: Call, element: Any, times: int) -> Anomaly:
        insert = self.inserts.get(token_of(element))
        put = self._times_put(token_of(element)) if self.ordered else 1
        shown = f"p{read.process} read {format_value(element)} {format_times(times)} in {self.name}"
        sentence = f"{shown}, where it can be {format_times(put)} at most."
        ops = (read,) if insert is None else (insert, read)
        return maybe_retried(self._anomaly("duplicate-element", "grown-twice", ops, sentence, element=element))

    def _describe_missing(self, token: Hashable, witness: Call, read: Call, lost: bool) -> Anomaly:
        element = self._element(token, witness)
        how = "read" if witness.f == "read" else "put"
        end = "and the last read does not show it either" if lost else "though a later read shows it again"
        sentence = (
            f"p{witness.process} {how} {format_value(element)} {'from' if how == 'read' else 'into'} {self.name}, but "
            f"p{read.process}'s later read did not find it, {end}."
        )
        name = "lost-element" if lost else "stale-read"
        return self._anomaly(name, "grown-missing", (witness, read), sentence, element=element)

    def _element(self, token: Hashable, witness: Call) -> Any:
        if witness.f != "read":
            return witness.argument
        return next(element for element in witness.result if token_of(element) == token)

    def _describe_inversion(self, higher: Call, lower: Call) -> Anomaly:
        """`higher` was over before `lower` began, yet some read shows `lower` without `higher` before it."""
        first = token_of(higher.argument)
        second = token_of(lower.argument)
        showing = (read for read in self.reads if second in read.positions)
        read = next(
            read.call
            for read in showing
            if first not in read.positions or (self.ordered and read.positions[first] > read.positions[second])
        )
        sentence = (
            f"p{higher.process} put {format_value(higher.argument)} into {self.name} before p{lower.process} began to "
            f"put in {format_value(lower.argument)}, but p{read.process} read the second without the first "
            f"{'before it' if self.ordered else 'in it'}."
        )
        return self._anomaly("reordered", "grown-order", (higher, lower, read), sentence)


def _format_tail(elements: Sequence[Any]) -> str:
    """Format a list for a sentence. The last elements of a long one matter most."""
    if len(elements) <= 8:
        return format_value(elements)
    return f"[… {len(elements) - 6} more, {format_value(elements[-6:])[1:-1]}]"
