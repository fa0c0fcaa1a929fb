"""Describes anomalies in sentences, and builds the certificates that `checkers.certificates` verifies.

    T1 read x = [1], and T2 appended 2 to x, which T1 did not see, so T1 comes before T2. T2 completed before T1 was
    invoked, so T2 comes before T1. This is a cycle.

An edge in a certificate is [source, target, kind, key]; transactions are named by the index of their invocation. A
forced edge of a weak level also has its reader, and the path that makes the source visible to that reader.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec

from splitbrain.checkers.core.wording import add_retry_note
from splitbrain.checkers.transactions.cycles import Cycle, CycleEdge
from splitbrain.checkers.transactions.dependencies import FORCED, RT, RW, SO, WR, WW, WW_UNLESS_LOST
from splitbrain.checkers.transactions.facts import Facts, MicroOpAnomaly
from splitbrain.checkers.transactions.solver import NoOrderProof, WriterPair
from splitbrain.checkers.transactions.table import APPEND, READ
from splitbrain.history.header import get_initial
from splitbrain.history.operations import OK
from splitbrain.verdicts.hierarchy import ATOMIC, CAUSAL, MONOTONIC, Level
from splitbrain.verdicts.verdict import Anomaly

SHOWN_MAX: Final = 12
"""Elements of a list that a message shows."""
PHANTOM: Final = "phantom"
"""A read of a range or by a predicate misses a key that it should have found."""
VANISHED: Final = "vanished-row"
"""A read finds nothing, although the key had an initial value and was never deleted."""
MISSED_OWN_WRITE: Final = "missed-own-write"
"""A read misses a write of an earlier transaction in its session."""
NON_MONOTONIC_READ: Final = "went-back"
"""A read misses a transaction that an earlier transaction of its session has seen."""
WEAK_NAMES: Final = {MONOTONIC: "non-monotonic-read", ATOMIC: "fractured-read", CAUSAL: "causality-violation"}
EDGE_NAMES: Final = {WW: "ww", WW_UNLESS_LOST: "ww", WR: "wr", RW: "rw", SO: "so", RT: "rt", FORCED: "cm"}
"""The name of each edge type in certificates."""

VisibilityPaths = Mapping[CycleEdge, tuple[CycleEdge, ...]]
"""For each forced edge, the path that makes its source visible to the reader."""


def format_json(value: Any) -> str:
    """Format a value for a message. Show only the end of a long list."""
    if not isinstance(value, list):
        return msgspec.json.encode(value).decode()
    elements = " ".join(map(format_json, value[-SHOWN_MAX:]))
    return f"[… {elements}]" if len(value) > SHOWN_MAX else f"[{elements}]"


def format_key(key: Any) -> str:
    """Format a key. A number is called "key 1", so that it is not mistaken for a value."""
    return key if isinstance(key, str) else f"key {format_json(key)}"


def name_transactions(rows: Iterable[int]) -> dict[int, str]:
    """Call the transactions T1, T2, … in order of invocation, as the reports do."""
    return {row: f"T{number}" for number, row in enumerate(sorted(set(rows)), 1)}


class AnomalyWriter:
    """Turns the findings, cycles and proofs of one history into anomalies."""

    def __init__(self, facts: Facts) -> None:
        self.facts = facts
        self.table = facts.table

    def _get_invocation(self, row: int) -> int:
        return int(self.table.invoke[row])

    def _get_row(self, micro_op: int) -> int:
        return int(self.table.micro_op_txn[micro_op])

    def _get_key(self, micro_op: int) -> Any:
        return self.table.keys[int(self.table.micro_op_key[micro_op])]

    def _get_value(self, micro_op: int) -> Any:
        """Return the value that a micro-op read or wrote."""
        if self.table.micro_op_f[micro_op] == READ and self.facts.is_list[self.table.micro_op_key[micro_op]]:
            return self.facts.original_table.list_at(micro_op)
        return self.table.decode(int(self.table.micro_op_value[micro_op]))

    def _is_on_virtual_key(self, micro_op: int) -> bool:
        _, predicate = self.table.subject_of(self._get_key(micro_op))
        return predicate is not None

    def _format_process(self, row: int) -> str:
        return f"process {self.table.names[int(self.table.process[row])]}"

    def format_legend(self, names: Mapping[int, str]) -> str:
        """Format the legend of transaction names: "T1: event 4 of process 0, T2: …". `names` is by row."""
        return ", ".join(
            f"{name}: event {self._get_invocation(row)} of {self._format_process(row)}" for row, name in names.items()
        )

    def describe_micro_op(self, micro_op: int) -> str:
        """Describe a micro-op: "read x = 1", "found no b from a to d", "wrote 2 to x"."""
        subject, _ = self.table.subject_of(self._get_key(micro_op))
        key = format_key(subject)
        f = self.table.micro_op_f[micro_op]
        if f == READ and self.table.is_absence(micro_op):
            return f"found no {key} {self._describe_query(micro_op)}"
        while self._is_on_virtual_key(micro_op):  # virtual keys are written right after their key
            micro_op -= 1
        value = format_json(self._get_value(micro_op))
        if f == READ:
            return f"read {key} = {value}"
        verb = "appended" if self.table.micro_op_f[micro_op] == APPEND else "wrote"
        return f"{verb} {value} to {key}"

    def _describe_query(self, micro_op: int) -> str:
        """Describe the query of a scan: "from a to d", "with a value > 100"."""
        scan = self.table.scan_of(micro_op)
        assert scan is not None
        f, query, _ = scan
        if f == "rr":
            low, high = query
            return f"from {low} to {high}"
        comparison, operand = query
        return f"with a value {comparison} {format_json(operand)}"

    # ── single reads ─────────────────────────────────────────────────────────────────────────────────────────────────

    def report_finding(self, finding: MicroOpAnomaly, guarantee: str) -> Anomaly:
        """Build the anomaly for a finding of `Facts`."""
        last_micro_op = finding.micro_ops[-1]
        rows = [self._get_row(micro_op) for micro_op in finding.micro_ops]
        names = name_transactions(rows)
        opening = f"{names[rows[-1]]} {self.describe_micro_op(last_micro_op)}"
        explanation = self._explain_finding(finding, earlier=names[rows[0]])

        invocations = [self._get_invocation(row) for row in rows]
        key = self._get_key(last_micro_op)
        subject, _ = self.table.subject_of(key)
        element = self._get_value(finding.micro_ops[0]) if finding.rule == "G1a" else finding.value
        anomaly = Anomaly(
            name=self._name_finding(finding),
            guarantee=guarantee,
            sentence=f"{opening}{explanation} ({self.format_legend(names)})",
            key=subject,
            ops=tuple(sorted(set(invocations))),
            decisive_op=invocations[-1],
            rule="txn-read",
            certificate={"ops": invocations, "found": finding.rule, "key": key, "element": element},
        )
        return add_retry_note(anomaly) if finding.rule == "duplicate-elements" else anomaly

    def _name_finding(self, finding: MicroOpAnomaly) -> str:
        if finding.rule == "non-repeatable-read" and any(map(self.table.is_absence, finding.micro_ops)):
            return PHANTOM
        return VANISHED if self._has_vanished(finding) else finding.rule

    def _has_vanished(self, finding: MicroOpAnomaly) -> bool:
        """Whether a garbage read returned no value at all."""
        micro_op = finding.micro_ops[0]
        is_nothing = self.table.is_absence(micro_op) or self._get_value(micro_op) is None
        return finding.rule == "garbage-read" and is_nothing

    def _explain_finding(self, finding: MicroOpAnomaly, earlier: str) -> str:
        """Finish the sentence about the last micro-op of a finding. `earlier` names its first transaction."""
        first = finding.micro_ops[0]
        match finding.rule:
            case "garbage-read":
                return self._explain_garbage(finding)
            case "stray-row":
                return f", but it had queried only keys {self._describe_query(first)}."
            case "lost-start":
                initial = get_initial(self.facts.initial, self._get_key(first))
                return f", but the list began as {format_json(initial)}."
            case "duplicate-elements":
                return f", where {format_json(finding.value)} appears twice."
            case "internal":
                return ", which is not what it had written itself."
            case "future-read":
                return ", which includes its own later write."
            case "G1a":
                return f", though {earlier}, which {self.describe_micro_op(first)}, had failed."
            case "G1b":
                write = self.describe_micro_op(first)
                return f", an intermediate value: {earlier} {write} and then changed that key again."
            case "dirty-update":
                aborted = format_json(self._get_value(first))
                committed = format_json(self._get_value(finding.micro_ops[1]))
                return (
                    f": {committed} was appended after {aborted}, "
                    f"though {earlier}, which {self.describe_micro_op(first)}, had failed."
                )
            case "incompatible-order":
                return f", but {earlier} {self.describe_micro_op(first)}. Neither is a prefix of the other."
            case "write-order":
                append = self.describe_micro_op(first)
                return f" after it {append}, yet the first does not come before the second in that list."
            case "non-repeatable-read":
                return f", and before that it {self.describe_micro_op(first)}."
            case _:  # lost-update
                return f" and changed it, and so did {earlier}, which read the same value: one update is lost."

    def _explain_garbage(self, finding: MicroOpAnomaly) -> str:
        if self._is_on_virtual_key(finding.micro_ops[0]):
            return ", but it always had one."
        if self._has_vanished(finding):
            return ", but it was there from the start, and was never deleted."
        if finding.value is None:
            return ", but that was never written."
        return f", but {format_json(finding.value)} there was never written."

    # ── cycles ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def report_cycle(self, cycle: Cycle, guarantee: str) -> Anomaly:
        """Build the anomaly for a cycle of dependencies."""
        proof = {"level": guarantee, "edges": self._encode_edges(cycle.links, {})}
        return self._build_anomaly(cycle, {}, name=cycle.name, guarantee=guarantee, rule="txn-cycle", proof=proof)

    def report_weak_cycle(self, cycle: Cycle, paths: VisibilityPaths, level: Level, guarantee: str) -> Anomaly:
        """Build the anomaly for a cycle at a weak level, which may contain forced edges.

        Args:
            guarantee: The name of the level to report.
        """
        name = _name_weak_cycle(cycle, paths, level)
        proof = {"level": level.name, "edges": self._encode_edges(cycle.links, paths)}
        return self._build_anomaly(cycle, paths, name=name, guarantee=guarantee, rule="txn-cycle", proof=proof)

    def report_proof(self, proof: NoOrderProof, level: str) -> Anomaly:
        """Build the anomaly for a proof that no order of versions exists. The sentence shows one of its cycles."""
        cycle = proof.last_cycle()
        encoded = {"level": level, "proof": self._encode_proof(proof)}
        anomaly = self._build_anomaly(cycle, {}, name=cycle.name, guarantee=level, rule="txn-proof", proof=encoded)
        sentence = anomaly.sentence
        if any(link.kind in (WW, RW) for premise in proof.cycles() for link in premise.links):
            sentence += " The order of some versions was inferred, not observed."
        if proof.split is not None:
            sentence += " It is one of several cases, all of which end in a cycle."
        return msgspec.structs.replace(anomaly, sentence=sentence)

    def _build_anomaly(
        self, cycle: Cycle, paths: VisibilityPaths, *, name: str, guarantee: str, rule: str, proof: dict[str, Any]
    ) -> Anomaly:
        table = self.table
        rows = {link.source for link in cycle.links}
        invocations = sorted(self._get_invocation(row) for row in rows)
        # The decisive operation is the acknowledged transaction that ended last.
        decisive_op = max(rows, key=lambda row: (table.status[row] == OK, int(table.response[row]), row))
        keys = [self._get_key(link.first) for link in cycle.links if link.first >= 0]
        certificate = {"ops": invocations, **proof}
        if cycle.component:  # for reports; the proof does not depend on it
            first_row, size = cycle.component
            certificate["component"] = {"first": self._get_invocation(first_row), "size": size}
        return Anomaly(
            name=name,
            guarantee=guarantee,
            sentence=self._describe_cycle(cycle, paths),
            key=keys[0] if keys else None,
            ops=tuple(invocations),
            decisive_op=self._get_invocation(decisive_op),
            rule=rule,
            certificate=certificate,
        )

    def _describe_cycle(self, cycle: Cycle, paths: VisibilityPaths) -> str:
        names = name_transactions(link.source for link in cycle.links)
        sentences = []
        for link in cycle.links:
            reason = self._explain_edge(link, names, paths)
            conclusion = f"{names[link.source]} comes before {names[link.target]}"
            sentences.append(f"{reason[0].upper()}{reason[1:]}, so {conclusion}.")
        sentences.append(f"This is a cycle ({self.format_legend(names)}).")
        return " ".join(sentences)

    def _explain_edge(self, link: CycleEdge, names: dict[int, str], paths: VisibilityPaths) -> str:
        """Describe why the source of an edge comes before its target."""
        source = names[link.source]
        target = names[link.target]
        if link.kind == RT:
            return f"{source} completed before {target} was invoked"
        if link.kind == SO:
            return f"{source} came before {target} in one session"

        then = self.describe_micro_op(link.then)
        key = format_key(self._get_key(link.then))
        if link.kind == FORCED:
            row = self._get_row(link.then)
            unnamed = f"the transaction of {self._format_process(row)} (event {self._get_invocation(row)})"
            reader = names.get(row, unnamed)
            path = " and ".join(EDGE_NAMES[edge.kind] for edge in paths.get(link, ()))
            return (
                f"{reader} {then}, which {target} wrote, "
                f"though {source} changed {key} too and {reader} could see that ({path})"
            )
        if link.kind == WR:
            write = self.describe_micro_op(link.first) if link.first >= 0 else f"changed {key}"
            return f"{source} {write}, and {target} {then}"
        first = self.describe_micro_op(link.first)
        if link.kind == RW:
            return f"{source} {first}, and {target} {then}, which {source} did not see"
        return f"{source} {first}, and {target} {then} after it"

    # ── certificates ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _encode_edges(self, links: Iterable[CycleEdge], paths: VisibilityPaths) -> list[list[Any]]:
        edges = []
        for link in links:
            micro_op = link.then if link.kind == WR else link.first
            key = self._get_key(micro_op) if micro_op >= 0 else None
            edge = [self._get_invocation(link.source), self._get_invocation(link.target), EDGE_NAMES[link.kind], key]
            if link.kind == FORCED:
                reader = self._get_invocation(self._get_row(link.then))
                edge += [reader, self._encode_edges(paths[link], {})]
            edges.append(edge)
        return edges

    def _encode_pair(self, pair: WriterPair) -> dict[str, Any]:
        return {
            "key": self._get_key(pair.first),
            "first": self._get_invocation(pair.one),
            "then": self._get_invocation(pair.other),
        }

    def _encode_proof(self, proof: NoOrderProof) -> dict[str, Any]:
        decisions = [
            {**self._encode_pair(pair), "edges": self._encode_edges(cycle.links, {})} for pair, cycle in proof.decisions
        ]
        if proof.cycle is not None:
            return {"decisions": decisions, "edges": self._encode_edges(proof.cycle.links, {})}
        assert proof.split is not None
        return {
            "decisions": decisions,
            "split": self._encode_pair(proof.split),
            "cases": [self._encode_proof(case) for case in proof.cases],
        }


def _name_weak_cycle(cycle: Cycle, paths: VisibilityPaths, level: Level) -> str:
    """Name a cycle by the path that makes the missed write visible to its reader."""
    missed = [link for link in cycle.links if link.kind in (FORCED, RW)]
    if not missed:
        return cycle.name
    if len(missed) > 1:
        return WEAK_NAMES[level.strength]
    # A read of the initial state has no forced edge. Its cycle is the path itself, closed by an rw edge.
    path = paths[missed[0]] if missed[0].kind == FORCED else cycle.links[:-1]
    kinds = [link.kind for link in path]
    if set(kinds) == {SO}:
        return MISSED_OWN_WRITE
    if kinds[0] == WR and set(kinds[1:]) == {SO}:
        return NON_MONOTONIC_READ
    if kinds == [WR] and level.strength > ATOMIC:
        return WEAK_NAMES[ATOMIC]
    return WEAK_NAMES[level.strength]
