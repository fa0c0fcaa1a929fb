"""Describes a witness in a sentence, and builds its certificate.

T3 read x = 1. Only T1 wrote 1, and T2 overwrote it with 2 before T3 began.
T2 found no b from a to d. T1 had written b = 1 before T2 began.
"""

from __future__ import annotations

from collections import Counter
from itertools import groupby
from operator import itemgetter
from typing import Final

import numpy as np

from splitbrain.checkers.transactions.cycles import NAMES, SUFFIXES
from splitbrain.checkers.transactions.table import WRITE
from splitbrain.checkers.transactions.witness import Witness
from splitbrain.checkers.transactions.wording import MISSED_OWN, PHANTOM, WEAK_NAMES, WENT_BACK, Words, text
from splitbrain.harness.base.words import join_words
from splitbrain.harness.history.levels import (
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
from splitbrain.harness.history.verdict import Anomaly

DESCRIBED_MAX: Final = 100
"""A larger witness, as is left when time runs out, is only counted in the sentence."""
_WITHIN: Final = {NO_ORDER: "", SESSION: " that keeps the order of sessions", REAL_TIME: " that agrees with real time"}


class WitnessWords:
    """Turns a witness into an anomaly."""

    def __init__(self, words: Words, witness: Witness) -> None:
        self.words, self.witness, self.table = words, witness, words.table
        self.problem = witness.problem
        self.names = {txn: f"T{number}" for number, txn in enumerate(witness.txns.tolist(), 1)}
        self._codes = {name: key for key, name in enumerate(self.table.keys) if isinstance(name, str | int)}

    def anomaly(self, weakest: Level) -> Anomaly:
        """Build the anomaly, given the weakest level that the witness breaks."""
        p = self.problem
        txns = self.witness.txns.tolist()
        reads = self.witness.reads.tolist()
        index = {txn: int(p.invoke[txn]) for txn in txns}
        legend = ", ".join(
            f"{name}: event {index[txn]} of {self.words.process_of(int(p.rows[txn]))}"
            for txn, name in self.names.items()
        )
        culprit = max((int(p.read_txn[read]) for read in reads), key=lambda txn: int(p.response[txn]))
        ops = sorted(index.values())
        certificate = {
            "level": weakest.name,
            "ops": ops,
            "reads": [
                [index[int(p.read_txn[read])], int(p.read_place[read]), self._get_key(read), self._get_value(read)]
                for read in reads
            ],
        }
        if len(txns) > DESCRIBED_MAX:
            sentence = f"No order of {len(txns):,} transactions explains {len(reads):,} of their reads."
        else:
            sentence = f"{self._explain_single_read() or self._describe_transactions(weakest)} ({legend})"
        return Anomaly(
            self._name_anomaly(weakest),
            weakest.name,
            sentence,
            self.table.subject_of(self._get_key(reads[0]))[0],
            tuple(ops),
            index[culprit],
            "",
            "txn-witness",
            certificate,
        )

    def _name_anomaly(self, level: Level) -> str:
        """Choose among the names that anomalies have where values are unique."""
        p = self.problem
        reads = self.witness.reads
        if any(self.table.is_absence(int(step)) for step in p.read_step[reads]):
            return PHANTOM
        if level.strength == COMMITTED and len(reads) == 1:
            return "G1b" if self._is_intermediate(int(reads[0])) else "future-read"
        if level.strength == COMMITTED:
            return NAMES[COMMITTED] + SUFFIXES[level.order]
        if level.strength == ATOMIC and level.order == SESSION and len(reads) == 1:
            return MISSED_OWN
        if level.strength == CAUSAL and level.order == SESSION and self._is_going_back():
            return WENT_BACK
        if level.strength <= CAUSAL:
            return WEAK_NAMES[level.strength]
        if level.strength < SERIAL and self._is_lost_update():
            return "lost-update"
        # No weaker level than snapshot isolation makes a read respect real time, so a stale read is found only there.
        is_single = level.strength == SNAPSHOT and level.order == REAL_TIME
        return NAMES[PARALLEL if is_single else level.strength] + SUFFIXES[level.order]

    def _is_intermediate(self, read: int) -> bool:
        """Whether another transaction wrote the value of a read, but none left it."""
        p = self.problem
        table = self.table
        same = (table.step_key == p.read_key[read]) & (table.step_value == p.read_value[read])
        rows = table.step_txn[same & (table.step_f == WRITE)]
        return bool((rows != p.rows[p.read_txn[read]]).any()) and not len(p.find_writers(read))

    def _is_going_back(self) -> bool:
        """Whether the witness is about two transactions of one session that read one key."""
        p = self.problem
        reads = self.witness.reads
        readers = set(p.read_txn[reads])
        sessions = set(p.session[p.read_txn[reads]])
        return len(reads) == len(readers) == 2 and len(sessions) == len(set(p.read_key[reads])) == 1

    def _is_lost_update(self) -> bool:
        """Whether the witness is about several transactions that read one value of one key and then wrote that key."""
        p = self.problem
        reads = self.witness.reads
        versions = set(zip(p.read_key[reads], p.read_value[reads], strict=True))
        writers = p.write_txn[p.write_key == p.read_key[reads[0]]]
        return len(reads) > 1 and len(versions) == 1 and bool(np.isin(p.read_txn[reads], writers).all())

    def _get_key(self, read: int) -> object:
        return self.table.keys[int(self.problem.read_key[read])]

    def _get_value(self, read: int) -> object:
        return self.table.value(int(self.problem.read_value[read]))

    def _format_key(self, key: int) -> str:
        return self.words.format_key(self.table.keys[key])

    def _get_subject(self, key: int) -> int:
        """Return the key that a companion belongs to. Any other key is its own subject."""
        name, predicate = self.table.subject_of(self.table.keys[key])
        return key if predicate is None else self._codes.get(name, key)  # a key may be only in the initial state

    def _format_write(self, txn: int, key: int) -> str:
        """Format the value that a transaction left at a key."""
        p = self.problem
        return text(self.table.value(int(p.write_value[(p.write_txn == txn) & (p.write_key == key)][0])))

    def _explain_single_read(self) -> str:
        """Say who wrote the value of the only read and who overwrote it. Return "" for other witnesses."""
        p = self.problem
        witness = self.witness
        if len(witness.reads) != 1:
            return ""
        read = int(witness.reads[0])
        reader = int(p.read_txn[read])
        key = int(p.read_key[read])
        value = int(p.read_value[read])
        name = self.names[reader]
        is_absence = self.table.is_absence(int(p.read_step[read]))
        opening = f"{name} {self.words.describe_step(int(p.read_step[read]))}."
        writes = [
            (int(txn), int(written))
            for txn, written_key, written in zip(p.write_txn, p.write_key, p.write_value, strict=True)
            if written_key == key and int(txn) in self.names and txn != reader
        ]
        writers = [txn for txn, written in writes if written == value]
        if not len(p.find_writers(read)) and value != p.initial[key]:
            return (
                f"{opening} No transaction left {'it like that' if is_absence else f'{self._format_read(read)} there'}."
            )
        is_early = value != p.initial[key] and (p.invoke[p.find_writers(read)] > p.response[reader]).all()
        if is_early and witness.level.order == REAL_TIME:
            return f"{opening} Every transaction that left it like that began after {name} had ended."
        for other, written in writes if witness.level.order == REAL_TIME else ():
            before = p.response[other] < p.invoke[reader]
            first = all(p.response[writer] < p.invoke[other] for writer in writers)
            if written != value and before and first:
                return f"{opening} {self._describe_overwrite(read, other, writers)} before {name} began."
        return ""

    def _format_read(self, read: int) -> str:
        return text(self._get_value(read))

    def _describe_overwrite(self, read: int, other: int, writers: list[int]) -> str:
        """Say how `other` overwrote the value that `writers` had left."""
        subject = self._get_subject(int(self.problem.read_key[read]))
        name = self.names[other]
        new = self._format_write(other, subject)
        known = join_words([self.names[txn] for txn in writers]) if writers else ""
        if self.table.is_absence(int(self.problem.read_step[read])):
            wrote = f"{self._format_key(subject)} = {new}"
            return f"{name} wrote {wrote} after {known}, and" if writers else f"{name} had written {wrote}"
        p = self.problem
        value = self._format_read(read)
        count = len(p.find_writers(read))
        if writers and len(writers) == count:
            return f"Only {known} wrote {value}, and {name} overwrote it with {new}"
        if count:
            return f"Every write of {value} ended before {name} or began after this read, and {name} wrote {new}"
        return f"{name} had replaced that by {new}"

    def _describe_transactions(self, level: Level) -> str:
        """Say what each transaction read and wrote, and that no order explains it."""
        p = self.problem
        reads = sorted(self.witness.reads.tolist(), key=lambda read: int(p.read_step[read]))
        steps = [(int(p.read_txn[read]), self.words.describe_step(int(p.read_step[read]))) for read in reads]
        keys = {self._get_subject(key) for key in p.read_key[self.witness.reads].tolist()}
        if level.strength in (PARALLEL, SNAPSHOT):  # two writes of a key conflict even if nobody reads it
            written = Counter(p.write_key[np.isin(p.write_txn, self.witness.txns)].tolist())
            keys |= {self._get_subject(key) for key, count in written.items() if count > 1}
        steps += [
            (int(txn), f"wrote {self._format_key(int(key))} = {text(self.table.value(int(value)))}")
            for txn, key, value in zip(p.write_txn, p.write_key, p.write_value, strict=True)
            if int(txn) in self.names and int(key) in keys
        ]
        sentences = [
            f"{self.names[txn]} {join_words([what for _, what in group])}."
            for txn, group in groupby(sorted(steps, key=itemgetter(0)), key=itemgetter(0))
        ]
        skew = " This is write skew, which snapshot isolation allows." if level.strength == SERIAL else ""
        return f"{' '.join(sentences)} No order{_WITHIN[level.order]} explains that at the level {level.name}.{skew}"
