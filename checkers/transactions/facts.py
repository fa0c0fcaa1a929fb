"""Finds the writer of each read, the reads that are wrong in any order, and the known order of versions.

Everything is a NumPy column, so millions of transactions take seconds. A version is identified by the step that wrote
it; the version of a list is that of its last element. A transaction's own appends are first stripped from its reads.
Every read of a list must then be a prefix of the longest read, which gives the order of versions. If several longest
reads differ, only their common prefix is ordered.

    facts.findings           reads that no order of transactions explains
    facts.order, .starts     the known order of the versions of each key
    facts.reads              the version that each read saw

An indeterminate transaction happened, as a whole, if any of its writes was read (Elle, VLDB 2020).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from itertools import takewhile
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.transactions.scans import get_initial
from splitbrain.checkers.transactions.table import APPEND, NO_LIST, NULL, READ, WRITE, Ints, TransactionTable
from splitbrain.harness.history.levels import ATOMIC, COMMITTED, PARALLEL, UNCOMMITTED
from splitbrain.harness.history.operations import FAIL, INFO, OK
from splitbrain.harness.history.scans import select_rows

FOUND_MAX: Final = 100
"""At most this many findings of each rule are kept; `counts` has the totals."""
BLOCK: Final = 1 << 22
"""Elements compared at a time."""
UNSEEN: Final = 1 << 60
"""The position of a version that was never read."""
_TWICE: Final = "{value!r} was written to key {key} more than once"
STRENGTHS: Final = {
    "garbage-read": UNCOMMITTED,
    "stray-row": UNCOMMITTED,
    "lost-start": COMMITTED,
    "duplicate-elements": UNCOMMITTED,
    "internal": COMMITTED,
    "future-read": COMMITTED,
    "G1a": COMMITTED,
    "G1b": COMMITTED,
    "dirty-update": COMMITTED,
    "incompatible-order": COMMITTED,
    "write-order": COMMITTED,
    "non-repeatable-read": ATOMIC,
    "lost-update": PARALLEL,
}


class StepAnomaly(NamedTuple):
    """An anomaly that a few steps show. The last of `steps` is the reader's."""

    rule: str
    steps: tuple[int, ...]
    value: Any = None

    @property
    def strength(self) -> int:
        """The strength of the weakest level that certainly forbids it. `uncommitted` judges lists more closely."""
        return STRENGTHS[self.rule]


class ExternalReads(NamedTuple):
    """The reads of what other transactions wrote, as columns.

    Attributes:
        step: The step that read.
        version: The step that wrote the value; -1 for the initial state.
        depth: How many elements the list had; -1 for a register.
    """

    step: Ints
    version: Ints
    depth: Ints


def concat_ranges(starts: Ints, lengths: Ints) -> Ints:
    """Concatenate ranges: starts [10, 20] with lengths [2, 3] give [10, 11, 20, 21, 22]."""
    ends = np.cumsum(lengths)
    return np.repeat(starts - (ends - lengths), lengths) + np.arange(ends[-1] if len(ends) else 0)


@dataclass
class Facts:
    """The analysis of one table.

    Attributes:
        table: The steps, without the initial elements of lists. `as_read` still has them.
        initial: The initial state, as in the header. `state` has the code of each key's initial value.
        happened: For each transaction, whether it was acknowledged, or is indeterminate and was read from.
        order: The steps that wrote list versions, key after key. `starts` and `lengths` give each key's slice.
        unseen: One step for each transaction and key with appends that nobody read.
        whole_list_reads: The reads of lists that begin with the initial elements and end with the reader's own appends.
        counts: The number of findings of each rule.
        why_not: Why the history cannot be judged, or "".
        repeats: Whether some read of a register may have several possible writers.
    """

    table: TransactionTable
    initial: Any = None
    findings: list[StepAnomaly] = field(default_factory=list)
    counts: dict[str, int] = field(default_factory=dict)
    why_not: str = ""
    repeats: bool = False

    def __post_init__(self) -> None:
        table = self.as_read = self.table
        self.why_not = self.why_not or table.why_not
        self.n, self.n_keys = len(table), len(table.keys)
        self.status = table.status[table.step_txn]
        # The initial values, and which of them each key has.
        self._initials, self._initial_of = [self.initial], np.zeros(self.n_keys, np.int64)
        if isinstance(self.initial, dict):
            self._initials = [get_initial(self.initial, key) for key in table.keys]
            self._initial_of = np.arange(self.n_keys)
        self.state = np.array([table.code(value) for value in self._initials], np.int64)[self._initial_of]
        self.repeats = bool(table.scans)  # an absent key may have been deleted, or never written
        self._classify_keys()
        self._strip_initial_elements()
        table = self.table
        self._group_steps()
        self._index_writes()
        self.observed = np.zeros(len(table.step_f), bool)
        self._check_lists()
        registers = self._check_registers()
        seen = self.observed & (self.status == INFO)
        self.happened = table.status == OK
        self.happened[table.step_txn[seen]] = True
        self._find_unseen()
        self.reads = ExternalReads(*(np.concatenate(both) for both in zip(self.list_reads, registers, strict=True)))
        self._check_lost_updates()
        self._check_rows()

    # ── keys and writes ──────────────────────────────────────────────────────────────────────────────────────────────

    def _classify_keys(self) -> None:
        """Find out which keys hold lists."""
        table = self.table
        appended = np.zeros(self.n_keys, bool)
        appended[table.step_key[(table.step_f == APPEND)]] = True
        written = np.zeros(self.n_keys, bool)
        written[table.step_key[(table.step_f == WRITE)]] = True
        shows_list = (table.step_f == READ) & (table.step_len > 0)
        shown = np.zeros(self.n_keys, bool)
        shown[table.step_key[shows_list]] = True
        both = np.flatnonzero((appended & written) | (shown & written))
        if len(both) and not self.why_not:
            self.why_not = f"key {self._format_key(int(both[0]))} is both written and appended to"
        starts_as_list = np.array([isinstance(value, list) for value in self._initials], bool)[self._initial_of]
        self.is_list = (starts_as_list | appended | shown) & ~written
        odd = np.flatnonzero(appended & ~starts_as_list & (self.state != NULL))
        self.has_invalid_initial = bool(len(odd))
        if self.has_invalid_initial:
            self.why_not = self.why_not or f"a list cannot start as {get_initial(self.initial, table.keys[odd[0]])!r}"

    def _strip_initial_elements(self) -> None:
        """Strip the initial elements from all reads of lists, and report the reads that lack them."""
        starts = [value if isinstance(value, list) else [] for value in self._initials]
        table = self.table
        if not any(starts):
            return
        codes = np.array([table.code(element, in_list=True) for start in starts for element in start], np.int64)
        sizes = np.array([len(start) for start in starts])
        steps = np.flatnonzero((table.step_f == READ) & self.is_list[table.step_key] & (table.step_len >= 0))
        initial = self._initial_of[table.step_key]
        size, offset = sizes[initial], (np.cumsum(sizes) - sizes)[initial]  # for each step, its slice of `codes`
        long = steps[table.step_len[steps] >= size[steps]]
        begins = table.elements[concat_ranges(table.step_from[long], size[long])]
        differs = begins != codes[concat_ranges(offset[long], size[long])]
        whole = np.setdiff1d(long, np.repeat(long, size[long])[differs])
        short = np.setdiff1d(steps, whole)
        self._report("lost-start", len(short), (StepAnomaly("lost-start", (int(step),)) for step in short))
        since = table.step_from.copy()
        length = table.step_len.copy()
        since[whole] += size[whole]
        length[whole] -= size[whole]
        length[short] = NO_LIST  # all later checks skip these reads
        self.table = replace(table, step_from=since, step_len=length)

    def _format_key(self, key: int) -> str:
        name = self.table.keys[key]
        return name if isinstance(name, str) else repr(name)

    def _group_steps(self) -> None:
        """Group the steps by transaction and key.

        For one transaction:

            step          r x   w y   w x   r x
            group          0     1     0     0
            own_before     0     0     0     1      writes of the group before the step

        `grouped_changes` is [2, 1], the writes by group, and `own_from` is [0, 1], where each group begins in it.
        """
        table = self.table
        code = table.step_txn.astype(np.int64) * max(1, self.n_keys) + table.step_key
        grouped = np.argsort(code, kind="stable")
        code = code[grouped]
        first = np.ones(len(code), bool)
        first[1:] = code[1:] != code[:-1]
        number = np.cumsum(first) - 1
        changes = (table.step_f != READ)[grouped]
        before = np.cumsum(changes) - changes
        self.group_starts = np.flatnonzero(first)
        self.group = np.empty(len(code), np.int64)
        self.group[grouped] = number
        # changes of the same group before a step, and where those of the group begin among all grouped changes
        self.own_before = np.empty(len(code), np.int64)
        self.own_before[grouped] = before - before[self.group_starts][number] if len(code) else before
        self.own_from = before[self.group_starts] if len(code) else before
        self.grouped_changes = grouped[changes]
        last_of_group = np.empty(len(self.group_starts), np.int64)
        last_of_group[self.group[self.grouped_changes]] = self.grouped_changes
        self.last_change = last_of_group
        self.has_change = np.zeros(len(self.group_starts), bool)
        self.has_change[self.group[self.grouped_changes]] = True

    def _index_writes(self) -> None:
        """Sort all writes by key and value, to look up who wrote what."""
        table = self.table
        steps = np.flatnonzero(table.step_f != READ)
        values = table.step_value[steps]
        self._low = int(values.min()) if len(values) else 0
        self._span = (int(values.max()) if len(values) else 0) - self._low + 1
        self._compress: Ints | None = None
        if self._span * max(1, self.n_keys) >= 1 << 62:
            self._compress = np.unique(values)
            self._low, self._span = 0, len(self._compress)
        codes, _ = self._encode(table.step_key[steps], values)
        failed = self.status[steps] == FAIL
        order = np.lexsort((failed, codes)) if failed.any() else np.argsort(codes, kind="stable")
        self._sorted_codes = codes[order]
        self._sorted_steps = steps[order]
        same = np.flatnonzero(self._sorted_codes[1:] == self._sorted_codes[:-1])
        same = same[self.status[self._sorted_steps[same + 1]] != FAIL]
        one = self._sorted_steps[same]
        other = self._sorted_steps[same + 1]
        repeated = same[(table.step_txn[one] != table.step_txn[other]) | self.is_list[table.step_key[one]]]
        again = steps[(values == self.state[table.step_key[steps]]) & ~failed]
        if (len(repeated) or len(again)) and (self.is_list.any() or not self.repeats):
            self._detect_ambiguous_reads(self._sorted_steps[repeated], again)

    def _detect_ambiguous_reads(self, repeated: Ints, rewritten: Ints) -> None:
        """Set `repeats` if a read returned a value that was written twice, or an initial value that was written again.

        `possible_writers` handles that for registers. A history with lists cannot be judged then.
        """
        table = self.table
        reads = np.flatnonzero((table.step_f == READ) & ~self.is_list[table.step_key] & (self.own_before == 0))
        lists = np.flatnonzero((table.step_f == READ) & self.is_list[table.step_key] & (table.step_len > 0))
        lengths = table.step_len[lists].astype(np.int64)
        shown = table.elements[concat_ranges(table.step_from[lists], lengths)]
        keys = np.concatenate([table.step_key[reads], np.repeat(table.step_key[lists], lengths)])
        read, known = self._encode(keys, np.concatenate([table.step_value[reads], shown]))
        for steps, reason in ((rewritten, "key {key} was set to its initial value"), (repeated, _TWICE)):
            codes, _ = self._encode(table.step_key[steps], table.step_value[steps])
            ambiguous = steps[np.isin(codes, read[known], kind="sort")]
            self.repeats |= bool(len(ambiguous))
            # Lists and registers together are judged only where every value is written once.
            for step in ambiguous[self.is_list[table.step_key[ambiguous]] | self.is_list.any()].tolist()[:1]:
                key = self._format_key(int(table.step_key[step]))
                repeat = reason.format(value=self._get_value(step), key=key)
                self.why_not = self.why_not or f"{repeat}; values may repeat only in a history without lists"

    def _encode(self, keys: NDArray[np.int32], values: Ints) -> tuple[Ints, NDArray[np.bool_]]:
        """Combine key and value into one number. Also return whether the value is in the range of written ones."""
        if self._compress is not None:
            places = np.searchsorted(self._compress, values)
            places = np.minimum(places, len(self._compress) - 1)
            known = self._compress[places] == values
        else:
            known = (values >= self._low) & (values - self._low < self._span)
            places = np.where(known, values - self._low, 0)
        return keys.astype(np.int64) * self._span + places, known

    def writers(self, keys: NDArray[np.int32], values: Ints) -> Ints:
        """Return the step that wrote each value, or -1. Prefer a step that did not fail."""
        if not len(self._sorted_codes) or not len(values):
            return np.full(len(values), -1)
        codes, known = self._encode(keys, values)
        places = np.minimum(np.searchsorted(self._sorted_codes, codes), len(self._sorted_codes) - 1)
        return np.where(known & (self._sorted_codes[places] == codes), self._sorted_steps[places], -1)

    def only_writers(self, keys: NDArray[np.int32], values: Ints) -> Ints:
        """Return the step that wrote each value; -1 unless exactly one transaction did, counting failed ones."""
        first = self.writers(keys, values)
        found = np.flatnonzero(first >= 0)
        codes, _ = self._encode(keys[found], values[found])
        last = self._sorted_steps[np.searchsorted(self._sorted_codes, codes, side="right") - 1]
        first[found[self.table.step_txn[last] != self.table.step_txn[first[found]]]] = -1
        return first

    def _report(self, rule: str, number: int, findings: Iterator[StepAnomaly]) -> None:
        """Count the findings of a rule, and keep up to FOUND_MAX."""
        if number:
            self.counts[rule] = self.counts.get(rule, 0) + number
            room = FOUND_MAX - sum(finding.rule == rule for finding in self.findings)
            self.findings += [finding for _, finding in zip(range(room), findings, strict=False)]

    # ── lists ────────────────────────────────────────────────────────────────────────────────────────────────────────

    def _check_lists(self) -> None:
        """Check all reads of lists, and order the versions of each list by its longest read."""
        table = self.table
        if not self.is_list.any():
            none = np.zeros(0, np.int64)
            self._order_versions(none, table.step_key[:0])
            self.list_reads = ExternalReads(none, none, none)
            self.whole_list_reads = none
            return
        of_list = self.is_list[table.step_key]
        steps = np.flatnonzero((table.step_f == READ) & of_list)
        odd = steps[(table.step_len[steps] < 0) & (table.step_value[steps] != NULL)]
        self._report(
            "garbage-read", len(odd), (StepAnomaly("garbage-read", (int(s),), self._get_value(int(s))) for s in odd)
        )
        steps = steps[table.step_len[steps] >= 0]
        steps, base, torn = self._strip_own_appends(steps)
        self.whole_list_reads = steps
        keys = table.step_key[steps]
        longest_len = np.zeros(self.n_keys, np.int64)
        np.maximum.at(longest_len, keys, base)
        longest = np.full(self.n_keys, -1)
        longest[keys[base == longest_len[keys]][::-1]] = steps[base == longest_len[keys]][::-1]
        has = np.flatnonzero(longest >= 0)
        lengths = np.zeros(self.n_keys, np.int64)
        lengths[has] = longest_len[has]
        starts = np.cumsum(lengths) - lengths
        flat = table.elements[concat_ranges(table.step_from[longest[has]], lengths[has])]
        flat_keys = np.repeat(np.arange(self.n_keys, dtype=np.int32), lengths)
        diverges = self._find_diverging(steps, base, starts, flat)
        wrong = steps[diverges]
        self._report("incompatible-order", len(wrong), self._pair_with_longest(wrong, longest))
        self._check_diverging(wrong)
        kept, twice = self._find_versions(self.writers(flat_keys, flat), flat_keys, flat, longest)
        self._cut_to_common_prefix(kept, starts, lengths, steps[diverges & (base == longest_len[keys])])
        self._order_versions(kept, flat_keys)
        depth = np.concatenate([np.zeros(1, np.int64), np.cumsum(kept >= 0)])
        is_prefix = ~diverges
        steps = steps[is_prefix]
        keys = keys[is_prefix]
        base = base[is_prefix]
        read_depth = depth[starts[keys] + base] - depth[starts[keys]]
        # Skip reads that contain a garbage, aborted or duplicate element: their version is unknown.
        whole = read_depth == base
        future = self._check_list_reads(steps[whole], keys[whole], read_depth[whole])
        own = steps[~whole & (self.own_before[steps] > 0)]
        self._check_duplicates(np.unique(np.concatenate([longest[flat_keys[twice]], wrong, torn, future, own])))

    def _check_duplicates(self, steps: Ints) -> None:
        """Report the elements that occur twice in one of these reads."""
        table = self.table
        length = table.step_len[steps].astype(np.int64)
        values = table.elements[concat_ranges(table.step_from[steps], length)]
        readers = np.repeat(steps, length)
        writes = self.writers(table.step_key[readers], values)
        together = np.lexsort((writes, readers))
        left = together[:-1]
        right = together[1:]
        again = right[(writes[right] >= 0) & (writes[left] == writes[right]) & (readers[left] == readers[right])]
        shown = ((int(readers[i]), table.value(int(values[i]))) for i in again.tolist())
        self._report(
            "duplicate-elements", len(again), (StepAnomaly("duplicate-elements", (step,), v) for step, v in shown)
        )

    def _get_value(self, step: int) -> Any:
        return self.table.value(int(self.table.step_value[step]))

    def _strip_own_appends(self, steps: Ints) -> tuple[Ints, Ints, Ints]:
        """Return the reads that end with their own appends, their lengths without these, and the other reads."""
        table = self.table
        own = self.own_before[steps]
        base = table.step_len[steps].astype(np.int64) - own
        good = base >= 0
        mixed = np.flatnonzero(good & (own > 0))
        count = own[mixed]
        shown = table.elements[concat_ranges(table.step_from[steps[mixed]] + base[mixed], count)]
        writes = table.step_value[self.grouped_changes[concat_ranges(self.own_from[self.group[steps[mixed]]], count)]]
        differs = np.repeat(mixed, count)[shown != writes]
        good[differs] = False
        bad = steps[~good]
        self._report("internal", len(bad), (StepAnomaly("internal", (int(step),)) for step in bad))
        return steps[good], base[good], bad

    def _find_diverging(self, steps: Ints, base: Ints, starts: Ints, flat: Ints) -> NDArray[np.bool_]:
        """Return which reads are not a prefix of the longest read of their key."""
        table = self.table
        diverges = np.zeros(len(steps), bool)
        ends = np.cumsum(base)
        first = 0
        while first < len(steps):
            done = ends[first - 1] if first else 0
            last = max(first + 1, int(np.searchsorted(ends, done + BLOCK, side="right")))
            part = slice(first, last)
            shown = table.elements[concat_ranges(table.step_from[steps[part]], base[part])]
            wanted = flat[concat_ranges(starts[table.step_key[steps[part]]], base[part])]
            differs = np.flatnonzero(shown != wanted)
            if len(differs):
                diverges[first + np.searchsorted(ends[part] - done, differs, side="right")] = True
            first = last
        return diverges

    def _pair_with_longest(self, wrong: Ints, longest: Ints) -> Iterator[StepAnomaly]:
        for step in wrong.tolist():
            yield StepAnomaly("incompatible-order", (int(longest[self.table.step_key[step]]), step))

    def _check_diverging(self, wrong: Ints) -> None:
        """Check the elements of diverging reads, and mark their writers as observed."""
        table = self.table
        length = table.step_len[wrong].astype(np.int64)
        keys = np.repeat(table.step_key[wrong], length)
        values = table.elements[concat_ranges(table.step_from[wrong], length)]
        writes = self.writers(keys, values)
        readers = np.repeat(wrong, length)
        self.observed[writes[writes >= 0]] = True
        self._check_writers(writes, readers, values)

    def _check_writers(self, writes: Ints, readers: Ints, values: Ints) -> None:
        """Report the values that nobody wrote, or only a failed transaction."""
        none = np.flatnonzero(writes < 0)
        shown = ((int(readers[i]), self.table.value(int(values[i]))) for i in none.tolist())
        self._report("garbage-read", len(none), (StepAnomaly("garbage-read", (step,), value) for step, value in shown))
        failed = np.flatnonzero((writes >= 0) & (self.status[writes] == FAIL))
        pairs = ((int(writes[i]), int(readers[i])) for i in failed.tolist())
        self._report("G1a", len(failed), (StepAnomaly("G1a", pair) for pair in pairs))

    def _find_versions(self, writes: Ints, keys: NDArray[np.int32], flat: Ints, longest: Ints) -> tuple[Ints, Ints]:
        """Return the step that appended each element of the longest lists, and the positions of duplicates.

        The step is -1 for duplicate, garbage and aborted elements.
        """
        self.observed[writes[writes >= 0]] = True
        self._check_writers(writes, longest[keys], flat)
        failed = (writes >= 0) & (self.status[writes] == FAIL)
        if failed.any():
            at = np.flatnonzero(failed[:-1] & (writes[1:] >= 0) & ~failed[1:] & (keys[1:] == keys[:-1]))
            findings = (
                StepAnomaly("dirty-update", (int(writes[i]), int(writes[i + 1]), int(longest[keys[i]]))) for i in at
            )
            self._report("dirty-update", len(at), findings)
        places = np.full(len(self.status) + 1, -1)
        places[writes[::-1]] = np.arange(len(writes))[::-1]
        twice = (writes >= 0) & (places[writes] != np.arange(len(writes)))
        return np.where(failed | twice, -1, writes), np.flatnonzero(twice)

    def _cut_to_common_prefix(self, kept: Ints, starts: Ints, lengths: Ints, rivals: Ints) -> None:
        """Cut each longest list to the prefix that it shares with equally long reads, ignoring aborted elements."""
        table = self.table
        for step in rivals.tolist():
            key = int(table.step_key[step])
            positions = starts[key] + np.flatnonzero(kept[starts[key] : starts[key] + lengths[key]] >= 0)
            begin = int(table.step_from[step])
            shown = table.elements[begin : begin + int(lengths[key])]
            writes = self.writers(np.full(len(shown), key, np.int32), shown)
            committed = writes[(writes >= 0) & (self.status[writes] != FAIL)].tolist()
            pairs = zip(kept[positions].tolist(), dict.fromkeys(committed), strict=False)
            same = sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], pairs))
            kept[positions[same:]] = -1

    def _order_versions(self, kept: Ints, keys: NDArray[np.int32]) -> None:
        """Store the order of versions, and the position of each."""
        good = kept >= 0
        self.order = kept[good]
        self.lengths = np.bincount(keys[good], minlength=self.n_keys).astype(np.int64)
        self.starts = np.cumsum(self.lengths) - self.lengths
        self.place = np.full(len(self.status), UNSEEN)
        self.place[self.order] = np.arange(len(self.order)) - self.starts[self.table.step_key[self.order]]
        writes = self.grouped_changes[self.is_list[self.table.step_key[self.grouped_changes]]]
        writes = writes[self.status[writes] != FAIL]
        earlier = writes[:-1]
        later = writes[1:]
        # The appends of one transaction must keep their order. Unread ones count as last.
        back = np.flatnonzero(
            (self.group[earlier] == self.group[later])
            & (self.place[earlier] >= self.place[later])
            & (self.place[later] < UNSEEN)
        )
        pairs = ((int(earlier[i]), int(later[i])) for i in back.tolist())
        self._report("write-order", len(back), (StepAnomaly("write-order", pair) for pair in pairs))

    def _check_list_reads(self, steps: Ints, keys: NDArray[np.int32], depth: Ints) -> Ints:
        """Report future, intermediate and non-repeatable reads of lists. Return the future reads."""
        group = self.group[steps]
        first_own = np.full(len(self.group_starts), UNSEEN)
        np.minimum.at(first_own, self.group[self.grouped_changes], self.place[self.grouped_changes])
        future = first_own[group] < depth
        self._report("future-read", int(future.sum()), (StepAnomaly("future-read", (int(s),)) for s in steps[future]))
        version = np.where(depth > 0, self.order[self.starts[keys] + depth - 1] if len(self.order) else -1, -1)
        self._check_intermediate(steps, version)
        self._check_repeatable(steps, depth)
        self.list_reads = ExternalReads(steps, version, depth)
        return steps[future]

    def _check_intermediate(self, steps: Ints, version: Ints) -> None:
        """Report reads of a version that its own transaction overwrote (G1b)."""
        real = version >= 0
        halfway = np.zeros(len(steps), bool)
        last = self.last_change[self.group[version[real]]]
        halfway[real] = self.table.step_value[last] != self.table.step_value[version[real]]
        halfway[real] &= self.table.step_txn[version[real]] != self.table.step_txn[steps[real]]
        halfway[real] &= self.status[version[real]] != FAIL
        at = np.flatnonzero(halfway)
        self._report("G1b", len(at), (StepAnomaly("G1b", (int(version[i]), int(steps[i]))) for i in at.tolist()))

    def _check_repeatable(self, steps: Ints, versions: Ints) -> None:
        """Report transactions that read two versions of a key."""
        group = self.group[steps]
        in_group = np.argsort(group, kind="stable")
        earlier = in_group[:-1]
        later = in_group[1:]
        at = np.flatnonzero((group[earlier] == group[later]) & (versions[earlier] != versions[later]))
        if self.table.scans:  # keys that come and go within one transaction are one phantom
            is_phantom = np.array([any(map(self.table.is_absence, steps[in_group[i : i + 2]])) for i in at], bool)
            _, first = np.unique(self.table.step_txn[steps[later[at[is_phantom]]]], return_index=True)
            at = np.concatenate([at[is_phantom][first], at[~is_phantom]])
        pairs = ((int(steps[earlier[i]]), int(steps[later[i]])) for i in at.tolist())
        self._report("non-repeatable-read", len(at), (StepAnomaly("non-repeatable-read", pair) for pair in pairs))

    # ── registers ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _check_registers(self) -> ExternalReads:
        """Check all reads of registers, and return those that saw another transaction or the initial state."""
        table = self.table
        steps = np.flatnonzero((table.step_f == READ) & ~self.is_list[table.step_key])
        own = self.own_before[steps] > 0
        internal = steps[own]
        last = self.grouped_changes[self.own_from[self.group[internal]] + self.own_before[internal] - 1]
        bad = internal[table.step_value[last] != table.step_value[internal]]
        self._report("internal", len(bad), (StepAnomaly("internal", (int(step),)) for step in bad))
        steps = steps[~own]
        values = table.step_value[steps]
        writes = self.writers(table.step_key[steps], values)
        is_initial = values == self.state[table.step_key[steps]]
        # Reading the initial value is no aborted read, even if a failed transaction wrote the same value.
        writes[is_initial & (writes >= 0) & (self.status[writes] == FAIL)] = -1
        start = is_initial & (writes < 0)
        self._check_repeatable(steps, values)
        bad = np.flatnonzero(~start & (writes < 0))
        shown = ((int(steps[i]), table.value(int(values[i]))) for i in bad.tolist())
        self._report("garbage-read", len(bad), (StepAnomaly("garbage-read", (step,), value) for step, value in shown))
        good = start | (writes >= 0)
        steps = steps[good]
        writes = writes[good]
        self.observed[writes[writes >= 0]] = True
        failed = np.flatnonzero((writes >= 0) & (self.status[writes] == FAIL))
        pairs = ((int(writes[i]), int(steps[i])) for i in failed.tolist())
        self._report("G1a", len(failed), (StepAnomaly("G1a", pair) for pair in pairs))
        future = np.flatnonzero((writes >= 0) & (table.step_txn[writes] == table.step_txn[steps]))
        self._report("future-read", len(future), (StepAnomaly("future-read", (int(steps[i]),)) for i in future))
        self._check_intermediate(steps, writes)
        fine = np.ones(len(steps), bool)
        fine[failed] = False
        fine[future] = False
        return ExternalReads(steps[fine], writes[fine], np.full(int(fine.sum()), -1))

    def _check_rows(self) -> None:
        """Report the scans that returned a row outside their range, or one that fails their predicate."""
        table = self.table
        findings = []
        for (txn, place), scan in table.scans.items():
            rows = scan[2] if table.status[txn] == OK and scan[2] else {}
            if strays := {key for key in rows if rows[key] is not None} - select_rows(scan, rows).keys():
                steps = np.arange(*np.searchsorted(table.step_txn, np.array([txn, txn + 1], np.int32)))
                steps = steps[table.places(steps) == place]
                key = min(strays, key=str)
                step = next(step for step in steps.tolist() if table.keys[table.step_key[step]] == key)
                findings.append(StepAnomaly("stray-row", (step,), rows[key]))
        self._report("stray-row", len(findings), iter(findings))

    # ── updates that were lost ───────────────────────────────────────────────────────────────────────────────────────

    def _check_lost_updates(self) -> None:
        """Report pairs of transactions that read the same version of a key and both changed it."""
        step, version, _ = self.reads
        group = self.group[step]
        changes = self.has_change[group]
        step = step[changes]
        version = version[changes]
        group = group[changes]
        code = self.table.step_key[step].astype(np.int64) * (len(self.status) + 1) + version + 1
        order = np.lexsort((step, code))
        left = order[:-1]
        right = order[1:]
        at = np.flatnonzero((code[left] == code[right]) & (group[left] != group[right]))
        pairs = ((int(step[left[i]]), int(step[right[i]])) for i in at.tolist())
        self._report("lost-update", len(at), (StepAnomaly("lost-update", pair) for pair in pairs))

    def _find_unseen(self) -> None:
        """Keep one step for each transaction and key with appends that nobody read."""
        table = self.table
        steps = self.grouped_changes
        steps = steps[self.is_list[table.step_key[steps]] & (self.place[steps] == UNSEEN)]
        steps = steps[self.happened[table.step_txn[steps]]]
        first = np.ones(len(steps), bool)
        first[1:] = self.group[steps[1:]] != self.group[steps[:-1]]
        self.unseen = steps[first]
