"""Describes a witness in a sentence, and builds its certificate.

T3 read x = 1. Only T1 wrote 1, and T2 overwrote it with 2 before T3 began.
T2 found no b from a to d. T1 had written b = 1 before T2 began.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

import numpy as np

from splitbrain.base.words import join_words
from splitbrain.checkers.transactions.cycles import NAMES, SUFFIXES
from splitbrain.checkers.transactions.table import WRITE
from splitbrain.checkers.transactions.witness import Witness
from splitbrain.checkers.transactions.wording import (
    MISSED_OWN_WRITE,
    NON_MONOTONIC_READ,
    PHANTOM,
    WEAK_NAMES,
    AnomalyWriter,
    format_json,
    format_key,
    name_transactions,
)
from splitbrain.verdicts.hierarchy import (
    ATOMIC,
    CAUSAL,
    COMMITTED,
    NO_ORDER,
    PARALLEL,
    REAL_TIME,
    SERIAL,
    SESSION,
    SNAPSHOT,
    Level,
)
from splitbrain.verdicts.verdict import Anomaly

DESCRIBED_MAX: Final = 100
"""A larger witness, as is left when time runs out, is only counted in the sentence."""
_NO_ORDER_PHRASES: Final = {
    NO_ORDER: "No order",
    SESSION: "No order consistent with session order",
    REAL_TIME: "No order consistent with real time",
}


class WitnessWriter:
    """Turns a witness into an anomaly. Transactions and reads are indices into the witness's problem."""

    def __init__(self, writer: AnomalyWriter, witness: Witness) -> None:
        self._writer = writer
        self._table = writer.table
        self._witness = witness
        self._problem = witness.problem
        self._names = name_transactions(witness.txns.tolist())
        self._key_codes = {key: code for code, key in enumerate(self._table.keys) if isinstance(key, str | int)}

    def report(self, weakest: Level) -> Anomaly:
        """Build the anomaly, given the weakest level that the witness violates."""
        problem = self._problem
        reads = self._witness.reads.tolist()
        invocations = sorted(problem.invoke[self._witness.txns].tolist())
        readers = problem.read_txn[self._witness.reads]
        last_reader = readers[np.argmax(problem.response[readers])]
        subject, _ = self._table.subject_of(self._get_key(reads[0]))
        return Anomaly(
            name=self._name_anomaly(weakest),
            guarantee=weakest.name,
            sentence=self._describe(weakest),
            key=subject,
            ops=tuple(invocations),
            decisive_op=int(problem.invoke[last_reader]),
            rule="txn-witness",
            certificate={"level": weakest.name, "ops": invocations, "reads": list(map(self._encode_read, reads))},
        )

    def _encode_read(self, read: int) -> list[Any]:
        """Return [invocation, position of the micro-op, key, value]."""
        problem = self._problem
        invocation = int(problem.invoke[problem.read_txn[read]])
        value = self._table.decode(int(problem.read_value[read]))
        return [invocation, int(problem.read_place[read]), self._get_key(read), value]

    def _get_key(self, read: int) -> Any:
        return self._table.keys[int(self._problem.read_key[read])]

    def _get_subject(self, key: int) -> int:
        """Return the key that a virtual key belongs to. Any other key is its own subject."""
        name, predicate = self._table.subject_of(self._table.keys[key])
        if predicate is None:
            return key
        return self._key_codes.get(name, key)  # a key that is only in the initial state has no code

    def _is_absence(self, read: int) -> bool:
        return self._table.is_absence(int(self._problem.read_micro_op[read]))

    # ── the name ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _name_anomaly(self, level: Level) -> str:
        """Choose among the names that anomalies have where values are unique."""
        reads = self._witness.reads.tolist()
        if any(map(self._is_absence, reads)):
            return PHANTOM
        if level.strength == COMMITTED and len(reads) == 1:
            return "G1b" if self._is_intermediate(reads[0]) else "future-read"
        if level.strength == COMMITTED:
            return NAMES[COMMITTED] + SUFFIXES[level.order]
        if level.strength == ATOMIC and level.order == SESSION and len(reads) == 1:
            return MISSED_OWN_WRITE
        if level.strength == CAUSAL and level.order == SESSION and self._is_nonmonotonic_read():
            return NON_MONOTONIC_READ
        if level.strength <= CAUSAL:
            return WEAK_NAMES[level.strength]
        if level.strength < SERIAL and self._is_lost_update():
            return "lost-update"
        if level.strength == SNAPSHOT and level.order == REAL_TIME:
            # No weaker level makes a read respect real time. So a stale read, with its one rw edge, is found only here.
            return NAMES[PARALLEL] + SUFFIXES[REAL_TIME]
        return NAMES[level.strength] + SUFFIXES[level.order]

    def _is_intermediate(self, read: int) -> bool:
        """Whether another transaction wrote the value of a read, but none left it."""
        problem = self._problem
        table = self._table
        is_same = (table.micro_op_key == problem.read_key[read]) & (table.micro_op_value == problem.read_value[read])
        writer_rows = table.micro_op_txn[is_same & (table.micro_op_f == WRITE)]
        reader_row = problem.rows[problem.read_txn[read]]
        return bool((writer_rows != reader_row).any()) and not len(problem.find_writers(read))

    def _is_nonmonotonic_read(self) -> bool:
        """Whether the witness is about two transactions of one session that read one key."""
        if len(self._witness.reads) != 2:
            return False
        first_key, second_key = self._problem.read_key[self._witness.reads].tolist()
        first_reader, second_reader = self._problem.read_txn[self._witness.reads].tolist()
        is_one_session = bool(self._problem.session[first_reader] == self._problem.session[second_reader])
        return first_key == second_key and first_reader != second_reader and is_one_session

    def _is_lost_update(self) -> bool:
        """Whether the witness is about several transactions that read one value of one key and then wrote that key."""
        problem = self._problem
        reads = self._witness.reads
        versions = set(zip(problem.read_key[reads], problem.read_value[reads], strict=True))
        writers = problem.write_txn[problem.write_key == problem.read_key[reads[0]]]
        return len(reads) > 1 and len(versions) == 1 and bool(np.isin(problem.read_txn[reads], writers).all())

    # ── the sentence ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _format_value(self, code: int) -> str:
        return format_json(self._table.decode(int(code)))

    def _describe_read(self, read: int) -> str:
        return self._writer.describe_micro_op(int(self._problem.read_micro_op[read]))

    def _describe(self, level: Level) -> str:
        reads = self._witness.reads.tolist()
        if len(self._names) > DESCRIBED_MAX:
            return f"No order of {len(self._names):,} transactions explains {len(reads):,} of their reads."
        legend = self._writer.format_legend({int(self._problem.rows[txn]): name for txn, name in self._names.items()})
        if len(reads) == 1:
            explanation = self._explain_single_read(reads[0])
            if explanation:
                reader = self._names[int(self._problem.read_txn[reads[0]])]
                return f"{reader} {self._describe_read(reads[0])}. {explanation} ({legend})"
        return f"{self._describe_transactions(level)} ({legend})"

    def _explain_single_read(self, read: int) -> str:
        """Describe why the read cannot have seen any writer of its value. Return "" if one sentence is not enough."""
        problem = self._problem
        reader = int(problem.read_txn[read])
        key = int(problem.read_key[read])
        value = int(problem.read_value[read])
        is_initial = value == problem.initial[key]
        all_writers = problem.find_writers(read)
        if not is_initial and not len(all_writers):
            if self._is_absence(read):
                return "No transaction wrote that state."
            return f"No transaction left {self._format_value(value)} there."
        if self._witness.level.order != REAL_TIME:
            return ""
        if not is_initial and (problem.invoke[all_writers] > problem.response[reader]).all():
            return f"Every transaction that wrote that state began after {self._names[reader]} had ended."

        # Look for a write of another value after all writers in the witness, and before the read.
        writers = []
        other_writers = []
        for txn, written_key, written_value in problem.walk_writes():
            if written_key != key or txn not in self._names or txn == reader:
                continue
            if written_value == value:
                writers.append(txn)
            else:
                other_writers.append(txn)
        for other_writer in other_writers:
            follows_writers = all(problem.response[writer] < problem.invoke[other_writer] for writer in writers)
            if follows_writers and problem.response[other_writer] < problem.invoke[reader]:
                return f"{self._describe_overwrite(read, other_writer, writers)} before {self._names[reader]} began."
        return ""

    def _describe_overwrite(self, read: int, other_writer: int, writers: list[int]) -> str:
        """Describe how `other_writer` overwrote the value that `writers` had left."""
        problem = self._problem
        subject = self._get_subject(int(problem.read_key[read]))
        name = self._names[other_writer]
        new = self._format_value(
            problem.write_value[(problem.write_txn == other_writer) & (problem.write_key == subject)][0]
        )
        writer_names = [self._names[txn] for txn in writers]
        if self._is_absence(read):
            assignment = f"{format_key(self._table.keys[subject])} = {new}"
            if writers:
                return f"{name} wrote {assignment} after {join_words(writer_names)}, and"
            return f"{name} had written {assignment}"

        old = self._format_value(problem.read_value[read])
        writer_count = len(problem.find_writers(read))
        if not writer_count:
            return f"{name} had replaced that by {new}"
        if len(writers) == writer_count:
            return f"Only {join_words(writer_names)} wrote {old}, and {name} overwrote it with {new}"
        return f"Every write of {old} ended before {name} or began after this read, and {name} wrote {new}"

    def _describe_transactions(self, level: Level) -> str:
        """Describe what each transaction read and wrote, and that no order explains it."""
        problem = self._problem
        reads = self._witness.reads
        relevant_keys = set(problem.read_key[reads].tolist())
        if level.strength in (PARALLEL, SNAPSHOT):  # two writes of a key conflict even if nobody reads it
            write_counts = Counter(problem.write_key[np.isin(problem.write_txn, self._witness.txns)].tolist())
            relevant_keys |= {key for key, count in write_counts.items() if count > 1}
        subjects = set(map(self._get_subject, relevant_keys))

        actions: dict[int, list[str]] = {txn: [] for txn in self._names}
        for read in reads[np.argsort(problem.read_micro_op[reads])].tolist():
            actions[int(problem.read_txn[read])].append(self._describe_read(read))
        for txn, key, value in problem.walk_writes():
            if txn in actions and key in subjects:
                actions[txn].append(f"wrote {format_key(self._table.keys[key])} = {self._format_value(value)}")

        sentences = [f"{self._names[txn]} {join_words(phrases)}." for txn, phrases in actions.items() if phrases]
        sentences.append(f"{_NO_ORDER_PHRASES[level.order]} explains that at the level {level.name}.")
        if level.strength == SERIAL:
            sentences.append("This is write skew, which snapshot isolation allows.")
        return " ".join(sentences)
