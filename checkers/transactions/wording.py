"""Describes anomalies in sentences, and builds the certificates that `checkers.certificates` re-checks.

    T1 read x = [1], and T2 appended 2 to x, which T1 did not see, so T1 comes before T2. T2 was over before T1 was
    invoked, so T2 comes before T1. That is a cycle.

An edge in a certificate is [source, target, kind, key]; transactions are named by the index of their invocation. A
forced edge of a weak level also has its reader, and the path that makes the source visible to that reader.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec

from splitbrain.checkers.transactions.cycles import RT, SO, WORDS, Cycle, CycleEdge
from splitbrain.checkers.transactions.dependencies import RW, WR, WW
from splitbrain.checkers.transactions.facts import Facts, StepAnomaly
from splitbrain.checkers.transactions.scans import get_initial
from splitbrain.checkers.transactions.solver import NoOrderProof
from splitbrain.checkers.transactions.table import APPEND, READ
from splitbrain.checkers.transactions.weak import CM
from splitbrain.checkers.wording import maybe_retried
from splitbrain.harness.history.levels import ATOMIC, CAUSAL, MONOTONIC, Level
from splitbrain.harness.history.verdict import Anomaly

SHOWN_MAX: Final = 12
"""Elements of a list that a sentence shows."""
PHANTOM: Final = "phantom"
"""A read of a range or by a predicate misses a key that it should have found."""
VANISHED: Final = "vanished-row"
"""A read finds nothing, although the key had an initial value and nobody deleted it."""
MISSED_OWN: Final = "missed-own-write"
"""A read misses what an earlier transaction of its session wrote."""
WENT_BACK: Final = "went-back"
"""A read misses a transaction that an earlier transaction of its session has seen."""
WEAK_NAMES: Final = {MONOTONIC: "non-monotonic-read", ATOMIC: "fractured-read", CAUSAL: "causality-violation"}


def text(value: Any) -> str:
    """Format a value for a sentence. Show only the end of a long list."""
    if isinstance(value, list) and len(value) > SHOWN_MAX:
        return f"[… {' '.join(map(text, value[-SHOWN_MAX:]))}]"
    if isinstance(value, list):
        return f"[{' '.join(map(text, value))}]"
    return msgspec.json.encode(value).decode()


class Words:
    """Turns the findings, cycles and proofs of one history into anomalies."""

    def __init__(self, facts: Facts) -> None:
        self.facts, self.table = facts, facts.table

    def _index(self, row: int) -> int:
        return int(self.table.invoke[row])

    def _row(self, step: int) -> int:
        return int(self.table.step_txn[step])

    def _key(self, step: int) -> Any:
        return self.table.keys[int(self.table.step_key[step])]

    def format_key(self, key: Any) -> str:
        """Format a key. A number is called "key 1", so that nobody takes it for a value."""
        return key if isinstance(key, str) else f"key {text(key)}"

    def process_of(self, row: int) -> str:
        """Name the process that ran a transaction."""
        return f"process {self.table.names[int(self.table.process[row])]}"

    def _get_value(self, step: int) -> Any:
        """Return the value that a step read or wrote."""
        if self.table.step_f[step] == READ and self.facts.is_list[self.table.step_key[step]]:
            return self.facts.as_read.list_at(step)
        return self.table.value(int(self.table.step_value[step]))

    def describe_step(self, step: int) -> str:
        """Describe a step: "read x = 1", "found no b from a to d", "wrote 2 to x"."""
        key, predicate = self.table.subject_of(self._key(step))
        is_read = self.table.step_f[step] == READ
        if is_read and self.table.is_absence(step):
            return f"found no {self.format_key(key)} {self._describe_query(step)}"
        while predicate is not None:  # a companion is written right after its key
            step -= 1
            predicate = self.table.subject_of(self._key(step))[1]
        value = text(self._get_value(step))
        if is_read:
            return f"read {self.format_key(key)} = {value}"
        return f"{'appended' if self.table.step_f[step] == APPEND else 'wrote'} {value} to {self.format_key(key)}"

    def _describe_query(self, step: int) -> str:
        """Say what the scan of a read asked for: "from a to d", "with a value > 100"."""
        scan = self.table.scan_of(step)
        assert scan is not None
        first, second = scan[1]
        return f"from {first} to {second}" if scan[0] == "rr" else f"with a value {first} {text(second)}"

    # ── single reads ─────────────────────────────────────────────────────────────────────────────────────────────────

    def finding(self, finding: StepAnomaly, guarantee: str) -> Anomaly:
        """Build the anomaly for a finding of `Facts`."""
        last = finding.steps[-1]
        rows = [self._row(step) for step in finding.steps]
        names = self._name_transactions(rows)
        opening = f"{names[rows[-1]]} {self.describe_step(last)}"
        certificate = {
            "ops": [self._index(row) for row in rows],
            "found": finding.rule,
            "key": self._key(last),
            "element": finding.value,
        }
        if finding.rule == "G1a":
            certificate["element"] = self._get_value(finding.steps[0])
        indices = tuple(sorted(set(certificate["ops"])))
        anomaly = Anomaly(
            self._name_finding(finding),
            guarantee,
            f"{opening}{self._explain_finding(finding, names[rows[0]])} ({self._write_legend(names)})",
            self.table.subject_of(self._key(last))[0],
            indices,
            self._index(rows[-1]),
            "",
            "txn-read",
            certificate,
        )
        return maybe_retried(anomaly) if finding.rule == "duplicate-elements" else anomaly

    def _name_finding(self, finding: StepAnomaly) -> str:
        if finding.rule == "non-repeatable-read" and any(map(self.table.is_absence, finding.steps)):
            return PHANTOM
        return VANISHED if self._has_vanished(finding) else finding.rule

    def _has_vanished(self, finding: StepAnomaly) -> bool:
        step = finding.steps[0]
        is_nothing = self.table.is_absence(step) or self._get_value(step) is None
        return finding.rule == "garbage-read" and is_nothing

    def _explain_finding(self, finding: StepAnomaly, earlier: str) -> str:
        """Finish the sentence about the last step of a finding. `earlier` names the transaction of its first step."""
        first = finding.steps[0]
        rule = finding.rule
        if rule == "garbage-read" and self.table.subject_of(self._key(first))[1] is not None:
            return ", but it always had one."
        if self._has_vanished(finding):
            return ", but it was there from the start, and nobody deleted it."
        if rule == "stray-row":
            return f", but it had asked only for keys {self._describe_query(first)}."
        if rule == "garbage-read":
            value = f"{text(finding.value)} there" if finding.value is not None else "that"
            return f", but {value} was never written."
        if rule == "lost-start":
            return f", but the list began as {text(get_initial(self.facts.initial, self._key(first)))}."
        if rule == "duplicate-elements":
            return f", where {text(finding.value)} appears twice."
        if rule == "internal":
            return ", which is not what it had left there itself."
        if rule == "future-read":
            return ", where it saw what it wrote only later."
        if rule == "G1a":
            return f", though {earlier}, which {self.describe_step(first)}, had failed."
        if rule == "G1b":
            return f", halfway: {earlier} {self.describe_step(first)} and went on to change that key."
        if rule == "dirty-update":
            return (
                f": {text(self._get_value(finding.steps[1]))} was appended after {text(self._get_value(first))}, "
                f"though {earlier}, which {self.describe_step(first)}, had failed."
            )
        if rule == "incompatible-order":
            return f", but {earlier} {self.describe_step(first)}. Neither is the beginning of the other."
        if rule == "write-order":
            return f" after it {self.describe_step(first)}, yet the first does not come before the second in that list."
        if rule == "non-repeatable-read":
            return f", and before that it {self.describe_step(first)}."
        return f" and changed it, and so did {earlier}, which found the same there: one update is lost."

    # ── cycles ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def edge(self, link: CycleEdge, ways: Mapping[CycleEdge, tuple[CycleEdge, ...]] | None = None) -> list[Any]:
        """Encode a link for a certificate."""
        key = self._key(link.first) if link.first >= 0 else None
        kind = WORDS.get(link.kind, "cm")
        if link.kind == WR:
            key = self._key(link.then)
        edge = [self._index(link.source), self._index(link.target), kind, key]
        if link.kind == CM and ways is not None:
            edge += [self._index(self._row(link.then)), [self.edge(part) for part in ways[link]]]
        return edge

    def _explain_link(
        self, link: CycleEdge, names: dict[int, str], ways: Mapping[CycleEdge, tuple[CycleEdge, ...]]
    ) -> str:
        source = names[link.source]
        target = names[link.target]
        conclusion = f", so {source} comes before {target}."
        if link.kind == RT:
            return f"{source} was over before {target} was invoked{conclusion}"
        if link.kind == SO:
            return f"{source} came before {target} in one session{conclusion}"
        then = self.describe_step(link.then)
        if link.kind == CM:
            reader = self._row(link.then)
            third = names.get(reader, f"the transaction of {self.process_of(reader)} (event {self._index(reader)})")
            through = " and ".join(WORDS[part.kind] for part in ways.get(link, ()))
            key = self.format_key(self._key(link.then))
            return (
                f"{third} {then}, which {target} wrote, though {source} changed {key} too and {third} "
                f"could see that ({through}){conclusion}"
            )
        if link.kind == WR:
            key = self.format_key(self._key(link.then))
            write = self.describe_step(link.first) if link.first >= 0 else f"changed {key}"
            return f"{source} {write}, and {target} {then}{conclusion}"
        first = self.describe_step(link.first)
        if link.kind == RW:
            return f"{source} {first}, and {target} {then}, which {source} did not see{conclusion}"
        return f"{source} {first}, and {target} {then} after it{conclusion}"

    def _name_transactions(self, rows: Iterable[int]) -> dict[int, str]:
        """Number the transactions in order of invocation, as the reports do."""
        return {row: f"T{number}" for number, row in enumerate(sorted(set(rows)), 1)}

    def _write_legend(self, names: Mapping[int, str]) -> str:
        return ", ".join(f"{name}: event {self._index(row)} of {self.process_of(row)}" for row, name in names.items())

    def _describe_path(self, cycle: Cycle, ways: Mapping[CycleEdge, tuple[CycleEdge, ...]]) -> str:
        names = self._name_transactions(link.source for link in cycle.links)
        legend = self._write_legend(names)
        reasons = [self._explain_link(link, names, ways) for link in cycle.links]
        return f"{' '.join(reason[0].upper() + reason[1:] for reason in reasons)} That is a cycle ({legend})."

    def _build_anomaly(
        self, name: str, guarantee: str, cycle: Cycle, rule: str, certificate: dict[str, Any]
    ) -> Anomaly:
        rows = {link.source for link in cycle.links}
        certificate = {"ops": sorted(self._index(row) for row in rows), **certificate}
        culprit = max(rows, key=lambda row: (self.table.status[row] == 0, int(self.table.response[row]), row))
        keys = [edge.first for edge in cycle.links if edge.first >= 0]
        ways = certificate.pop("ways", {})
        if cycle.component:  # for reports; the proof does not depend on it
            certificate["component"] = {"first": self._index(cycle.component[0]), "size": cycle.component[1]}
        return Anomaly(
            name,
            guarantee,
            self._describe_path(cycle, ways),
            self._key(keys[0]) if keys else None,
            tuple(certificate["ops"]),
            self._index(culprit),
            "",
            rule,
            certificate,
        )

    def cycle(self, cycle: Cycle, guarantee: str) -> Anomaly:
        """Build the anomaly for a cycle of dependencies."""
        certificate = {"level": guarantee, "edges": [self.edge(link) for link in cycle.links]}
        return self._build_anomaly(cycle.name, guarantee, cycle, "txn-cycle", certificate)

    def weak_cycle(
        self, cycle: Cycle, ways: Mapping[CycleEdge, tuple[CycleEdge, ...]], level: Level, guarantee: str
    ) -> Anomaly:
        """Build the anomaly for a cycle at a weak level.

        Args:
            cycle: The cycle, which may contain forced edges.
            ways: For each forced edge, the path that makes its source visible to the reader.
            level: The level that was judged.
            guarantee: The name of the level to report.
        """
        name = self._name_weak_cycle(cycle, ways, level)
        certificate = {"level": level.name, "edges": [self.edge(link, ways) for link in cycle.links], "ways": ways}
        return self._build_anomaly(name, guarantee, cycle, "txn-cycle", certificate)

    def _name_weak_cycle(self, cycle: Cycle, ways: Mapping[CycleEdge, tuple[CycleEdge, ...]], level: Level) -> str:
        """Name a cycle by the path along which its reader had to see what it missed."""
        missed = [link for link in cycle.links if link.kind in (CM, RW)]
        if not missed:
            return cycle.name
        if len(missed) > 1:
            return WEAK_NAMES[level.strength]
        # A read of the initial state closes its path by an rw link. A forced link has its path in `ways`.
        path = ways[missed[0]] if missed[0].kind == CM else cycle.links[:-1]
        kinds = [link.kind for link in path]
        if set(kinds) == {SO}:
            return MISSED_OWN
        if kinds[0] == WR and set(kinds[1:]) == {SO}:
            return WENT_BACK
        if kinds == [WR] and level.strength > ATOMIC:
            return WEAK_NAMES[ATOMIC]
        return WEAK_NAMES[level.strength]

    def proof(self, proof: NoOrderProof, level: str) -> Anomaly:
        """Build the anomaly for a proof that no order of versions exists."""
        cycle = proof.last_cycle()
        certificate = {"level": level, "proof": self._certify(proof)}
        anomaly = self._build_anomaly(cycle.name, level, cycle, "txn-proof", certificate)
        used = [link for premise in proof.cycles() for link in premise.links if link.kind in (WW, RW)]
        more = " The order of some versions was not read: it follows from others." if used else ""
        cases = " It is one of several cases, all of which end in a cycle." if proof.split is not None else ""
        return msgspec.structs.replace(anomaly, sentence=f"{anomaly.sentence}{more}{cases}")

    def _certify(self, proof: NoOrderProof) -> dict[str, Any]:
        certificate: dict[str, Any] = {
            "decisions": [
                {
                    "key": self._key(pair.first),
                    "first": self._index(pair.one),
                    "then": self._index(pair.other),
                    "edges": [self.edge(link) for link in cycle.links],
                }
                for pair, cycle in proof.decisions
            ]
        }
        if proof.cycle is not None:
            return certificate | {"edges": [self.edge(link) for link in proof.cycle.links]}
        assert proof.split is not None
        pair = proof.split
        split = {"key": self._key(pair.first), "first": self._index(pair.one), "then": self._index(pair.other)}
        return certificate | {"split": split, "cases": [self._certify(part) for part in proof.both]}
