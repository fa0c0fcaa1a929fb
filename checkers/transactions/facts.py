"""Finds the writer of each read, the reads that are wrong in any order, and the known order of versions.

    facts.findings           reads that no order of transactions explains
    facts.order, .starts     the known order of the versions of each key
    facts.reads              the version that each read saw

A version is identified by the micro-op that wrote it, and a list has the version of its last element. "Write" means
an append too, unless the text says otherwise.

A transaction's own appends are first stripped from its reads. Every read of a list must then be a prefix of the longest
read, which gives the order of versions. If several longest reads differ, only their common prefix is ordered.
An indeterminate transaction happened, as a whole, if any of its writes was read.

Cost: O(n log n) for n micro-operations and list elements, in vectorized operations. Millions of transactions take
seconds. Source: Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations", VLDB 2020.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.transactions.table import (
    APPEND,
    INLINE_LIMIT,
    NO_LIST,
    NULL,
    READ,
    WRITE,
    Ints,
    Mask,
    TransactionTable,
    concat_ranges,
    find_offsets,
    mark_run_starts,
)
from splitbrain.history.header import get_initial
from splitbrain.history.operations import FAIL, INFO, OK
from splitbrain.history.scans import select_rows
from splitbrain.verdicts.hierarchy import ATOMIC, COMMITTED, PARALLEL, UNCOMMITTED

FINDINGS_MAX: Final = 100
"""At most this many findings of each rule are kept in detail."""
ELEMENTS_PER_BATCH: Final = 1 << 16
"""How many list elements are compared at a time. It bounds the memory."""
UNSEEN: Final = 1 << 60
"""The position of a version that was never read: after all others."""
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


class MicroOpAnomaly(NamedTuple):
    """An anomaly that a few micro-ops show. The last of `micro_ops` is the reader's."""

    rule: str
    micro_ops: tuple[int, ...]
    value: Any = None

    @property
    def strength(self) -> int:
        """The strength of the weakest level that certainly forbids it. `uncommitted` checks lists more closely."""
        return STRENGTHS[self.rule]


class ExternalReads(NamedTuple):
    """Reads of other transactions' writes, as int64 columns of shape (reads,).

    If micro-op 9 read the list [4, 5], and micro-op 2 appended the 5, its row is (9, 2, 2).

    Attributes:
        micro_op: The micro-op that read.
        version: The micro-op that wrote the value; -1 for the initial state.
        depth: How many elements the list had; -1 for a register.
    """

    micro_op: Ints
    version: Ints
    depth: Ints


class _LongestLists(NamedTuple):
    """The longest list that was read from each key, without the reader's own appends.

    If micro-op 7 read x = [4, 5], y was never read, and micro-op 3 read z = [6]:

        read     [7, -1, 3]      elements  [4, 5, 6]
        lengths  [2, 0, 1]       keys      [0, 0, 2]
        starts   [0, 2, 2]
    """

    read: Ints
    lengths: Ints
    starts: Ints
    elements: Ints
    keys: NDArray[np.int32]


class WriteIndex:
    """All writes, sorted by key and value, to look up the writer of a value.

    Args:
        is_failed: bool (micro_ops,), whether the micro-op's transaction failed. Among equal writes, failed ones come
            last.
    """

    def __init__(self, table: TransactionTable, is_failed: Mask) -> None:
        self._table = table
        self._is_failed = is_failed
        writes = np.flatnonzero(table.micro_op_f != READ)
        values = table.micro_op_value[writes]

        # A key and a value become one number: key * span + (value - lowest). If that could overflow, the rank of the
        # value among all written ones takes the place of the difference.
        self._lowest = 0
        self._span = 1
        if len(values):
            self._lowest = int(values.min())
            self._span = int(values.max()) - self._lowest + 1
        self._distinct_values: Ints | None = None
        if self._span * max(1, len(table.keys)) >= INLINE_LIMIT:
            self._distinct_values = np.unique(values)
            self._span = len(self._distinct_values)

        codes, _ = self.encode(table.micro_op_key[writes], values)
        if is_failed[writes].any():
            by_code = np.lexsort((is_failed[writes], codes))
        else:
            by_code = np.argsort(codes, kind="stable")  # the same, but faster
        self._codes = codes[by_code]
        self._writes = writes[by_code]

    def encode(self, keys: NDArray[np.int32], values: Ints) -> tuple[Ints, Mask]:
        """Combine each key and value into one number. Also return which are valid; the others were never written."""
        if self._distinct_values is None:
            is_valid = (values >= self._lowest) & (values - self._lowest < self._span)
            offsets = np.where(is_valid, values - self._lowest, 0)
        else:
            offsets = np.minimum(np.searchsorted(self._distinct_values, values), self._span - 1)
            is_valid = self._distinct_values[offsets] == values
        return keys.astype(np.int64) * self._span + offsets, is_valid

    def find_writes(self, keys: NDArray[np.int32], values: Ints) -> Ints:
        """Return the micro-op that wrote each value to its key, or -1. Prefer a micro-op that did not fail."""
        if not len(self._codes) or not len(values):
            return np.full(len(values), -1)
        codes, is_valid = self.encode(keys, values)
        places = np.minimum(np.searchsorted(self._codes, codes), len(self._codes) - 1)
        return np.where(is_valid & (self._codes[places] == codes), self._writes[places], -1)

    def find_only_writes(self, keys: NDArray[np.int32], values: Ints) -> Ints:
        """Like `find_writes`, but return -1 if several transactions wrote the value, counting failed ones."""
        txn = self._table.micro_op_txn
        first = self.find_writes(keys, values)
        written = np.flatnonzero(first >= 0)
        codes, _ = self.encode(keys[written], values[written])
        last = self._writes[np.searchsorted(self._codes, codes, side="right") - 1]
        first[written[txn[last] != txn[first[written]]]] = -1
        return first

    def find_repeats(self) -> tuple[Ints, Ints]:
        """Return pairs of micro-ops that wrote the same value to the same key, and did not fail, as two columns."""
        same = np.flatnonzero(self._codes[1:] == self._codes[:-1])
        same = same[~self._is_failed[self._writes[same + 1]]]
        return self._writes[same], self._writes[same + 1]


class Facts:
    """The analysis of one table. Arrays without a stated dtype are int64.

    Attributes:
        table: The micro-ops, without the initial elements of lists. `original_table` still has them.
        initial: The initial state, as in the header.
        findings: Up to FINDINGS_MAX anomalies of each rule. `counts` has the number for each rule.
        unlisted: By rule, the invocation index of the reader of each further anomaly.
        has_repeated_values: Whether some read of a register may have several possible writers.
        has_invalid_initial: Whether a key that is appended to starts as neither a list nor null.
        initial_code: (keys,), the code of each key's initial value.
        is_list: bool (keys,). All other keys are registers.
        micro_op_status: uint8 (micro_ops,), the outcome of each micro-op's transaction.
        was_read: bool (micro_ops,), whether some read shows what the micro-op wrote.
        happened: bool (transactions,), whether it was acknowledged, or is indeterminate and was read from.
        reads: The reads whose version is known.
        intact_list_reads: The reads of lists that begin with the initial elements and end with the reader's own
            appends.
        order: (versions,), the micro-ops that wrote the known versions of lists, key after key.
        starts, lengths: (keys,), each key's slice of `order`.
        place: (micro_ops,), the position of each write in its key's slice; UNSEEN for all other micro-ops.
        unseen: One micro-op for each transaction and key with unread appends.

    The micro-ops of one transaction on one key form a *group*. For a history of one transaction:

        micro-op            r x   w y   w x   r x
        group                0     1     0     0      (micro_ops,)
        own_writes_before    0     0     0     1      (micro_ops,), the writes of the group before the micro-op

        grouped_writes      [2, 1]                    (writes,), all writing micro-ops, group after group
        group_starts        [0, 1]                    (groups,), where each group begins in `grouped_writes`
        has_write           [True, True]              (groups,)
        last_write          [2, 1]                    (groups,), undefined for a group without a write
    """

    def __init__(self, table: TransactionTable, initial: Any = None, *, has_real_time: bool = False) -> None:
        self.table = table
        self.original_table = table
        self.initial = initial
        self._has_real_time = has_real_time
        self.findings: list[MicroOpAnomaly] = []
        self.counts: dict[str, int] = {}
        self.unlisted: dict[str, list[int]] = {}
        self.why_inconclusive = table.why_inconclusive
        self.has_repeated_values = bool(table.scans)  # an absent key may have been deleted, or never written
        self.key_count = len(table.keys)
        self.micro_op_status = table.status[table.micro_op_txn]
        self.was_read = np.zeros(len(table.micro_op_f), bool)

        self._encode_initial_state()
        self._classify_keys()
        self._strip_initial_elements()
        self._group_micro_ops()
        self.write_index = WriteIndex(table, is_failed=self.micro_op_status == FAIL)
        self._detect_ambiguous_reads()

        list_reads = self._check_lists()
        register_reads = self._check_registers()
        self.reads = ExternalReads._make(map(np.concatenate, zip(list_reads, register_reads, strict=True)))
        self.happened = table.status == OK
        self.happened[table.micro_op_txn[self.was_read & (self.micro_op_status == INFO)]] = True
        self.unseen = self._find_unseen()
        self._check_lost_updates()
        self._check_scanned_rows()

    def list_last_writes(self) -> Ints:
        """Return the last write of each transaction to each key."""
        return self.last_write[self.has_write]

    def list_register_reads(self) -> Ints:
        """Return the reads of registers that the reader had not written before."""
        table = self.table
        return np.flatnonzero(
            (table.micro_op_f == READ) & ~self.is_list[table.micro_op_key] & (self.own_writes_before == 0)
        )

    def _report(self, rule: str, *micro_op_columns: Ints, values: Ints | None = None) -> None:
        """Report one finding for each row of the columns. `values` has the code of the value that each is about."""
        for row in range(self._count_findings(rule, micro_op_columns[-1])):
            micro_ops = tuple(int(column[row]) for column in micro_op_columns)
            value = None if values is None else self.table.decode(int(values[row]))
            self.findings.append(MicroOpAnomaly(rule, micro_ops, value))

    def _count_findings(self, rule: str, reads: Ints) -> int:
        """Count a new finding of a rule for each of these micro-ops, and return how many of them are to be kept."""
        count = len(reads)
        if not count:
            return 0
        earlier_count = self.counts.get(rule, 0)
        self.counts[rule] = earlier_count + count
        kept = min(count, max(0, FINDINGS_MAX - earlier_count))
        self.unlisted.setdefault(rule, []).extend(self.table.invoke[self.table.micro_op_txn[reads[kept:]]].tolist())
        return kept

    def _is_aborted(self, writes: Ints) -> Mask:
        """Whether each write belongs to a failed transaction. -1 stands for no write."""
        is_aborted: Mask = (writes >= 0) & (self.micro_op_status[writes] == FAIL)
        return is_aborted

    # ── keys and writes ──────────────────────────────────────────────────────────────────────────────────────────────

    def _encode_initial_state(self) -> None:
        """Key k starts as `_initials[_initial_of[k]]`. A value that all keys share is stored, and encoded, once."""
        if isinstance(self.initial, dict):
            self._initials = [get_initial(self.initial, key) for key in self.table.keys]
            self._initial_of = np.arange(self.key_count)
        else:
            self._initials = [self.initial]
            self._initial_of = np.zeros(self.key_count, np.int64)
        codes = np.array([self.table.encode(value) for value in self._initials], np.int64)
        self.initial_code = codes[self._initial_of]

    def _classify_keys(self) -> None:
        """Find out which keys hold lists."""
        table = self.table
        is_appended = self._mark_keys(table.micro_op_f == APPEND)
        is_written = self._mark_keys(table.micro_op_f == WRITE)
        shows_list = self._mark_keys((table.micro_op_f == READ) & (table.micro_op_len > 0))
        starts_as_list = np.array([isinstance(value, list) for value in self._initials], bool)[self._initial_of]
        self.is_list = (starts_as_list | is_appended | shows_list) & ~is_written

        mixed = np.flatnonzero((is_appended | shows_list) & is_written)
        if len(mixed) and not self.why_inconclusive:
            self.why_inconclusive = f"key {self._format_key(int(mixed[0]))} is both written and appended to"
        invalid = np.flatnonzero(is_appended & ~starts_as_list & (self.initial_code != NULL))
        self.has_invalid_initial = bool(len(invalid))
        if self.has_invalid_initial and not self.why_inconclusive:
            self.why_inconclusive = f"a list cannot start as {get_initial(self.initial, table.keys[invalid[0]])!r}"

    def _mark_keys(self, is_chosen: Mask) -> Mask:
        """Return, for each key, whether any of the chosen micro-ops uses it."""
        is_used = np.zeros(self.key_count, bool)
        is_used[self.table.micro_op_key[is_chosen]] = True
        return is_used

    def _format_key(self, key: int) -> str:
        name = self.table.keys[key]
        return name if isinstance(name, str) else repr(name)

    def _strip_initial_elements(self) -> None:
        """Strip the initial elements from all reads of lists, and report the reads that lack them."""
        table = self.table
        initial_lists = [value if isinstance(value, list) else [] for value in self._initials]
        if not any(initial_lists):
            return
        codes = np.array([table.encode(item, in_list=True) for items in initial_lists for item in items], np.int64)
        sizes = np.array([len(items) for items in initial_lists])
        # For each micro-op, the slice of `codes` with which its list must begin.
        initial_of_micro_op = self._initial_of[table.micro_op_key]
        offset = find_offsets(sizes)[initial_of_micro_op]
        size = sizes[initial_of_micro_op]

        reads = np.flatnonzero(
            (table.micro_op_f == READ) & self.is_list[table.micro_op_key] & (table.micro_op_len >= 0)
        )
        long_enough = reads[table.micro_op_len[reads] >= size[reads]]
        actual = table.elements[concat_ranges(table.micro_op_from[long_enough], size[long_enough])]
        expected = codes[concat_ranges(offset[long_enough], size[long_enough])]
        different = np.repeat(long_enough, size[long_enough])[actual != expected]
        intact = np.setdiff1d(long_enough, different)
        damaged = np.setdiff1d(reads, intact)
        self._report("lost-start", damaged)

        micro_op_from = table.micro_op_from.copy()
        micro_op_len = table.micro_op_len.copy()
        micro_op_from[intact] += size[intact]
        micro_op_len[intact] -= size[intact]
        micro_op_len[damaged] = NO_LIST  # all later checks skip these reads
        self.table = replace(table, micro_op_from=micro_op_from, micro_op_len=micro_op_len)

    def _group_micro_ops(self) -> None:
        """Group the micro-ops by transaction and key. The class has an example."""
        table = self.table
        txn_and_key = table.micro_op_txn.astype(np.int64) * max(1, self.key_count) + table.micro_op_key
        by_group = np.argsort(txn_and_key, kind="stable")
        # These four are in the order of `by_group`.
        is_first = mark_run_starts(txn_and_key[by_group])
        group = np.cumsum(is_first) - 1
        is_write = (table.micro_op_f != READ)[by_group]
        writes_before = np.cumsum(is_write) - is_write

        self.grouped_writes = by_group[is_write]
        self.group_starts = writes_before[is_first]
        self.group_count = len(self.group_starts)
        self.group = np.empty(len(by_group), np.int64)
        self.group[by_group] = group
        self.own_writes_before = np.empty(len(by_group), np.int64)
        self.own_writes_before[by_group] = writes_before - self.group_starts[group]
        self.has_write = np.zeros(self.group_count, bool)
        self.has_write[group[is_write]] = True
        self.last_write = np.empty(self.group_count, np.int64)
        self.last_write[group[is_write]] = self.grouped_writes  # of several assignments to one place, the last stays

    def _detect_ambiguous_reads(self) -> None:
        """Set `has_repeated_values` if a read returned a value that was written twice, counting the initial value.

        `possible_writers` handles that for registers. A history with lists cannot be checked then.
        """
        table = self.table
        has_lists = self.is_list.any()
        if self.has_repeated_values and not has_lists:
            return
        first, second = self.write_index.find_repeats()
        # It does no harm if one transaction writes the same value to a register twice.
        repeated = first[
            (table.micro_op_txn[first] != table.micro_op_txn[second]) | self.is_list[table.micro_op_key[first]]
        ]
        is_initial = table.micro_op_value == self.initial_code[table.micro_op_key]
        rewritten = np.flatnonzero(is_initial & (table.micro_op_f != READ) & (self.micro_op_status != FAIL))
        if not len(repeated) and not len(rewritten):
            return

        read_codes = self._encode_values_read()
        for writes, template in (
            (rewritten, "key {key} was set to its initial value"),
            (repeated, "{value!r} was written to key {key} more than once"),
        ):
            codes, _ = self.write_index.encode(table.micro_op_key[writes], table.micro_op_value[writes])
            ambiguous = writes[np.isin(codes, read_codes, kind="sort")]
            if not len(ambiguous):
                continue
            self.has_repeated_values = True
            if has_lists and not self.why_inconclusive:
                key = self._format_key(int(table.micro_op_key[ambiguous[0]]))
                value = table.decode(int(table.micro_op_value[ambiguous[0]]))
                reason = template.format(value=value, key=key)
                self.why_inconclusive = f"{reason}; values may repeat only in a history without lists"

    def _encode_values_read(self) -> Ints:
        """Return the register values and list elements that were read, each with its key, as codes of `write_index`."""
        table = self.table
        register_reads = self.list_register_reads()
        list_reads = np.flatnonzero(
            (table.micro_op_f == READ) & self.is_list[table.micro_op_key] & (table.micro_op_len > 0)
        )
        element_reads, elements = table.list_elements(list_reads)
        keys = table.micro_op_key[np.concatenate([register_reads, element_reads])]
        values = np.concatenate([table.micro_op_value[register_reads], elements])
        codes, is_valid = self.write_index.encode(keys, values)
        return codes[is_valid]

    # ── lists ────────────────────────────────────────────────────────────────────────────────────────────────────────

    def _check_lists(self) -> ExternalReads:
        """Check all reads of lists, and order the versions of each list. Return the reads whose version is known."""
        table = self.table
        if not self.is_list.any():
            nothing = np.zeros(0, np.int64)
            self._order_versions(nothing, table.micro_op_key[:0])
            self.intact_list_reads = nothing
            return ExternalReads(nothing, nothing, nothing)

        reads = np.flatnonzero((table.micro_op_f == READ) & self.is_list[table.micro_op_key])
        not_lists = reads[(table.micro_op_len[reads] < 0) & (table.micro_op_value[reads] != NULL)]
        self._report("garbage-read", not_lists, values=table.micro_op_value[not_lists])
        # From here on, `depth` is the number of elements of a read that precede the reader's own appends.
        reads, depth, missing_own = self._strip_own_appends(reads[table.micro_op_len[reads] >= 0])
        self.intact_list_reads = reads
        keys = table.micro_op_key[reads]

        # Every read must be a prefix of the longest one.
        longest = self._find_longest_lists(reads, depth)
        diverges = self._find_diverging(reads, depth, longest)
        diverging = reads[diverges]
        self._report("incompatible-order", longest.read[keys[diverges]], diverging)
        self._find_element_writes(*table.list_elements(diverging))

        # The longest reads give the order of versions.
        versions, with_duplicates = self._find_versions(longest)
        self._truncate_to_common_prefix(
            versions, longest, equally_long_reads=reads[diverges & (depth == longest.lengths[keys])]
        )
        self._order_versions(versions, longest.keys)

        # The version of a read is known if it is a prefix, and each of its elements has a place in that order.
        ordered_before = np.concatenate([np.zeros(1, np.int64), np.cumsum(versions >= 0)])
        start = longest.starts[keys]
        is_known = ~diverges & (ordered_before[start + depth] - ordered_before[start] == depth)
        external = self._look_up_versions(reads[is_known], depth[is_known])
        future = self._check_future_reads(external)
        self._check_intermediate(external.micro_op, external.version)
        self._check_repeatable(external.micro_op, external.depth)

        # A prefix repeats an element only if the longest read does. So only the other reads need a closer look, and
        # those whose own appends may also be among the elements before them.
        unknown_with_own = reads[~diverges & ~is_known & (self.own_writes_before[reads] > 0)]
        suspects = np.concatenate([with_duplicates, diverging, missing_own, future, unknown_with_own])
        self._check_duplicates(np.unique(suspects))
        return external

    def _strip_own_appends(self, reads: Ints) -> tuple[Ints, Ints, Ints]:
        """Return the reads that end with their own appends, their lengths without these, and the other reads."""
        table = self.table
        own_count = self.own_writes_before[reads]
        depth = table.micro_op_len[reads].astype(np.int64) - own_count
        is_correct = depth >= 0

        with_own = np.flatnonzero(is_correct & (own_count > 0))  # indices into `reads`
        counts = own_count[with_own]
        tails = table.elements[concat_ranges(table.micro_op_from[reads[with_own]] + depth[with_own], counts)]
        own_appends = self.grouped_writes[concat_ranges(self.group_starts[self.group[reads[with_own]]], counts)]
        is_correct[np.repeat(with_own, counts)[tails != table.micro_op_value[own_appends]]] = False

        self._report("internal", reads[~is_correct])
        return reads[is_correct], depth[is_correct], reads[~is_correct]

    def _find_longest_lists(self, reads: Ints, depth: Ints) -> _LongestLists:
        """Find the longest read of each key. Among equally long ones, the first wins."""
        table = self.table
        keys = table.micro_op_key[reads]
        lengths = np.zeros(self.key_count, np.int64)
        np.maximum.at(lengths, keys, depth)
        is_longest = depth == lengths[keys]
        read = np.full(self.key_count, -1)
        read[keys[is_longest][::-1]] = reads[is_longest][::-1]  # backwards, because the last assignment stays
        was_read = read >= 0
        return _LongestLists(
            read=read,
            lengths=lengths,
            starts=find_offsets(lengths),
            elements=table.elements[concat_ranges(table.micro_op_from[read[was_read]], lengths[was_read])],
            keys=np.repeat(np.arange(self.key_count, dtype=np.int32), lengths),
        )

    def _find_diverging(self, reads: Ints, depth: Ints, longest: _LongestLists) -> Mask:
        """Return which reads are not a prefix of the longest read of their key."""
        table = self.table
        diverges = np.zeros(len(reads), bool)
        ends = np.cumsum(depth)  # where each read ends, if all are laid end to end
        first = 0
        # Invariant: the reads before `first` are compared. A batch has at least one read, however long that is.
        while first < len(reads):
            compared = ends[first - 1] if first else 0
            stop = max(first + 1, int(np.searchsorted(ends, compared + ELEMENTS_PER_BATCH, side="right")))
            batch = slice(first, stop)
            actual = table.elements[concat_ranges(table.micro_op_from[reads[batch]], depth[batch])]
            expected = longest.elements[concat_ranges(longest.starts[table.micro_op_key[reads[batch]]], depth[batch])]
            differences = compared + np.flatnonzero(actual != expected)
            diverges[np.searchsorted(ends, differences, side="right")] = True
            first = stop
        return diverges

    def _find_element_writes(self, reads: Ints, values: Ints) -> Ints:
        """Return the micro-op that wrote each value, or -1. Report garbage and aborted reads.

        Args:
            reads, values: For each value, the micro-op that read it, and its code.
        """
        writes = self.write_index.find_writes(self.table.micro_op_key[reads], values)
        self.was_read[writes[writes >= 0]] = True
        self._report("garbage-read", reads[writes < 0], values=values[writes < 0])
        is_aborted = self._is_aborted(writes)
        if is_aborted.any():
            # A shorter list may have shown the same element earlier.
            key_of = self.table.micro_op_key
            related = self.intact_list_reads[np.isin(key_of[self.intact_list_reads], key_of[reads[is_aborted]])]
            self._report_aborted(writes[is_aborted], reads[is_aborted], *self.table.list_elements(related))
        return writes

    def _report_aborted(self, writes: Ints, reads: Ints, all_reads: Ints, all_values: Ints) -> None:
        """Report the reads of failed writes.

        A value that was read before its writer began has another origin. Then that read is reported instead, as a
        garbage read, which violates every level.

        Args:
            writes, reads: Each failed write, and a read that shows its value.
            all_reads, all_values: The micro-ops and the values among which to look for such an early read.
        """
        table = self.table
        sources = self.write_index.find_writes(table.micro_op_key[all_reads], all_values)
        is_early = table.response[table.micro_op_txn[all_reads]] < table.invoke[table.micro_op_txn[sources]]
        is_early &= np.isin(sources, writes) & self._has_real_time
        self._report("garbage-read", all_reads[is_early], values=all_values[is_early])
        is_source = ~np.isin(writes, sources[is_early])
        self._report("G1a", writes[is_source], reads[is_source])

    def _find_versions(self, longest: _LongestLists) -> tuple[Ints, Ints]:
        """Return the micro-op that appended each element of the longest lists, and those reads that repeat an element.

        The micro-op is -1 for duplicate, garbage and aborted elements.
        """
        reads = longest.read[longest.keys]
        writes = self._find_element_writes(reads, longest.elements)
        is_aborted = self._is_aborted(writes)
        is_committed = (writes >= 0) & ~is_aborted
        dirty = np.flatnonzero(is_aborted[:-1] & is_committed[1:] & (longest.keys[1:] == longest.keys[:-1]))
        self._report("dirty-update", writes[dirty], writes[dirty + 1], reads[dirty])

        positions = np.arange(len(writes))
        first_position = np.full(len(self.micro_op_status) + 1, -1)  # by micro-op; the extra entry takes the index -1
        first_position[writes[::-1]] = positions[::-1]
        is_duplicate = (writes >= 0) & (first_position[writes] != positions)
        return np.where(is_aborted | is_duplicate, -1, writes), reads[is_duplicate]

    def _truncate_to_common_prefix(self, versions: Ints, longest: _LongestLists, equally_long_reads: Ints) -> None:
        """Truncate each longest list to the prefix that it shares with equally long reads, ignoring aborted elements.

        It sets the rest of `versions` to -1, in place.
        """
        table = self.table
        for other_read in equally_long_reads.tolist():
            key = int(table.micro_op_key[other_read])
            start = longest.starts[key]
            length = int(longest.lengths[key])
            positions = start + np.flatnonzero(versions[start : start + length] >= 0)

            elements = table.elements[table.micro_op_from[other_read] :][:length]
            writes = self.write_index.find_writes(np.full(len(elements), key, np.int32), elements)
            other_versions = dict.fromkeys(writes[(writes >= 0) & ~self._is_aborted(writes)].tolist())
            common = 0
            for version, other_version in zip(versions[positions].tolist(), other_versions, strict=False):
                if version != other_version:
                    break
                common += 1
            versions[positions[common:]] = -1

    def _order_versions(self, versions: Ints, keys: NDArray[np.int32]) -> None:
        """Store the order of versions, and the position of each. Entries of -1 are skipped."""
        micro_op_key = self.table.micro_op_key
        self.order = versions[versions >= 0]
        self.lengths = np.bincount(keys[versions >= 0], minlength=self.key_count).astype(np.int64)
        self.starts = find_offsets(self.lengths)
        self.place = np.full(len(micro_op_key), UNSEEN)
        self.place[self.order] = np.arange(len(self.order)) - self.starts[micro_op_key[self.order]]

        # The appends of one transaction must stay in order. Unread ones count as last.
        appends = self.grouped_writes[self.is_list[micro_op_key[self.grouped_writes]]]
        appends = appends[self.micro_op_status[appends] != FAIL]
        earlier = appends[:-1]
        later = appends[1:]
        is_reordered = (
            (self.group[earlier] == self.group[later])
            & (self.place[earlier] >= self.place[later])
            & (self.place[later] < UNSEEN)
        )
        self._report("write-order", earlier[is_reordered], later[is_reordered])

    def _look_up_versions(self, reads: Ints, depth: Ints) -> ExternalReads:
        """Find the version of each read: its last element's version, or the initial state if it has none."""
        version = np.full(len(reads), -1)
        has_elements = depth > 0
        starts = self.starts[self.table.micro_op_key[reads[has_elements]]]
        version[has_elements] = self.order[starts + depth[has_elements] - 1]
        return ExternalReads(micro_op=reads, version=version, depth=depth)

    def _check_future_reads(self, reads: ExternalReads) -> Ints:
        """Report and return the reads that show an append of their own transaction among the appends of others."""
        first_own_place = np.full(self.group_count, UNSEEN)
        np.minimum.at(first_own_place, self.group[self.grouped_writes], self.place[self.grouped_writes])
        future: Ints = reads.micro_op[first_own_place[self.group[reads.micro_op]] < reads.depth]
        self._report("future-read", future)
        return future

    def _check_duplicates(self, reads: Ints) -> None:
        """Report the elements that occur twice in one of these reads."""
        element_reads, elements = self.table.list_elements(reads)
        writes = self.write_index.find_writes(self.table.micro_op_key[element_reads], elements)
        by_read = np.lexsort((writes, element_reads))  # equal elements of one read become neighbours
        left = by_read[:-1]
        right = by_read[1:]
        is_same = (writes[right] >= 0) & (writes[left] == writes[right]) & (element_reads[left] == element_reads[right])
        duplicates = right[is_same]
        self._report("duplicate-elements", element_reads[duplicates], values=elements[duplicates])

    def _find_unseen(self) -> Ints:
        """Return the first unread append, for each key of each transaction that happened."""
        table = self.table
        writes = self.grouped_writes
        appends = writes[self.is_list[table.micro_op_key[writes]] & (self.place[writes] == UNSEEN)]
        appends = appends[self.happened[table.micro_op_txn[appends]]]
        unseen: Ints = appends[mark_run_starts(self.group[appends])]
        return unseen

    # ── registers ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _check_registers(self) -> ExternalReads:
        """Check all reads of registers, and return those that saw another transaction or the initial state."""
        table = self.table
        reads = np.flatnonzero((table.micro_op_f == READ) & ~self.is_list[table.micro_op_key])
        is_internal = self.own_writes_before[reads] > 0
        self._check_internal_reads(reads[is_internal])

        reads = reads[~is_internal]
        keys = table.micro_op_key[reads]
        values = table.micro_op_value[reads]
        self._check_repeatable(reads, values)
        writes = self.write_index.find_writes(keys, values)
        is_initial = values == self.initial_code[keys]
        # Reading the initial value is no aborted read, even if a failed transaction wrote the same value.
        writes[is_initial & self._is_aborted(writes)] = -1
        is_garbage = (writes < 0) & ~is_initial
        self._report("garbage-read", reads[is_garbage], values=values[is_garbage])

        # From here on, a write of -1 is the initial state.
        reads = reads[~is_garbage]
        writes = writes[~is_garbage]
        self.was_read[writes[writes >= 0]] = True
        is_aborted = self._is_aborted(writes)
        aborted_reads = reads[is_aborted]
        self._report_aborted(writes[is_aborted], aborted_reads, aborted_reads, table.micro_op_value[aborted_reads])
        is_future = (writes >= 0) & (table.micro_op_txn[writes] == table.micro_op_txn[reads])
        self._report("future-read", reads[is_future])
        self._check_intermediate(reads, writes)

        is_external = ~is_aborted & ~is_future
        no_depth = np.full(np.count_nonzero(is_external), -1)
        return ExternalReads(micro_op=reads[is_external], version=writes[is_external], depth=no_depth)

    def _check_internal_reads(self, reads: Ints) -> None:
        """Report the reads that follow a write of their own transaction, and don't return the latest one."""
        values = self.table.micro_op_value
        latest = self.grouped_writes[self.group_starts[self.group[reads]] + self.own_writes_before[reads] - 1]
        self._report("internal", reads[values[latest] != values[reads]])

    def _check_scanned_rows(self) -> None:
        """Report the scans that returned a row outside their range, or one that fails their predicate."""
        table = self.table
        findings = []
        for (txn, place), scan in table.scans.items():
            _, _, rows = scan
            if table.status[txn] != OK or not rows:
                continue
            strays = {key for key in rows if rows[key] is not None} - select_rows(scan, rows).keys()
            if not strays:
                continue
            key = min(strays, key=str)
            first, stop = np.searchsorted(table.micro_op_txn, np.array([txn, txn + 1], np.int32))
            txn_micro_ops = np.arange(first, stop)
            scan_micro_ops = txn_micro_ops[table.places(txn_micro_ops) == place].tolist()
            micro_op = next(micro_op for micro_op in scan_micro_ops if table.keys[table.micro_op_key[micro_op]] == key)
            findings.append(MicroOpAnomaly("stray-row", (micro_op,), rows[key]))
        reads = np.array([finding.micro_ops[-1] for finding in findings], np.int64)
        self.findings += findings[: self._count_findings("stray-row", reads)]

    # ── rules for both lists and registers ───────────────────────────────────────────────────────────────────────────

    def _check_intermediate(self, reads: Ints, versions: Ints) -> None:
        """Report reads of a version that its own transaction overwrote (G1b)."""
        table = self.table
        writes = versions[versions >= 0]
        reads = reads[versions >= 0]
        is_intermediate = (
            (table.micro_op_value[self.last_write[self.group[writes]]] != table.micro_op_value[writes])
            & (table.micro_op_txn[writes] != table.micro_op_txn[reads])
            & (self.micro_op_status[writes] != FAIL)
        )
        self._report("G1b", writes[is_intermediate], reads[is_intermediate])

    def _check_repeatable(self, reads: Ints, versions: Ints) -> None:
        """Report transactions that read two versions of a key. `versions` has any numbers that distinguish them."""
        table = self.table
        group = self.group[reads]
        by_group = np.argsort(group, kind="stable")
        left = by_group[:-1]
        right = by_group[1:]
        differs = (group[left] == group[right]) & (versions[left] != versions[right])
        earlier = reads[left[differs]]
        later = reads[right[differs]]
        if table.scans:
            # All keys that appear or disappear within one transaction are one phantom, so keep its first such pair
            # only.
            pairs = zip(earlier.tolist(), later.tolist(), strict=True)
            is_phantom = np.array([any(map(table.is_absence, pair)) for pair in pairs], bool)
            phantoms = np.flatnonzero(is_phantom)
            _, first_of_txn = np.unique(table.micro_op_txn[later[phantoms]], return_index=True)
            kept = np.concatenate([phantoms[first_of_txn], np.flatnonzero(~is_phantom)])
            earlier = earlier[kept]
            later = later[kept]
        self._report("non-repeatable-read", earlier, later)

    def _check_lost_updates(self) -> None:
        """Report pairs of transactions that read the same version of a key and both changed it."""
        is_update = self.has_write[self.group[self.reads.micro_op]]
        reads = self.reads.micro_op[is_update]
        # One number for each key and version. The initial state is -1 for every key, so the version would not do.
        span = len(self.micro_op_status) + 1
        key_and_version = self.table.micro_op_key[reads].astype(np.int64) * span + self.reads.version[is_update] + 1
        by_version = np.lexsort((reads, key_and_version))
        reads = reads[by_version]
        key_and_version = key_and_version[by_version]
        group = self.group[reads]
        is_lost = (key_and_version[:-1] == key_and_version[1:]) & (group[:-1] != group[1:])
        self._report("lost-update", reads[:-1][is_lost], reads[1:][is_lost])
