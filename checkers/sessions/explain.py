"""Describes violations of session guarantees, and builds certificates for `checkers.certificates.sessions`.

The certificate of a violation names a few accesses that have no explanation even on their own: {"accesses": [1, 4, 9]}.
That of an impossible read has {"read": 9} instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

import numpy as np

from splitbrain.checkers.core.wording import format_key, format_plain, format_value, format_version
from splitbrain.checkers.sessions.arrange import Cycle, WriteDependency
from splitbrain.checkers.sessions.definition import GUARANTEES, Rules
from splitbrain.checkers.sessions.exact import Findings
from splitbrain.checkers.sessions.paths import RETURNED, Hop, find_earlier_read, find_path
from splitbrain.checkers.sessions.trace import INITIAL, NOTHING, ImpossibleRead, ReadTrace
from splitbrain.history import Operations
from splitbrain.history.op import process_name
from splitbrain.verdicts.verdict import Anomaly

INTEGRITY: Final = "read-integrity"
"""The guarantee that an impossible read violates. All session guarantees presuppose it."""
WRITE_ORDER: Final = "write-order"
"""The violated guarantee if the writes have no order whatever sessions see: versions or lists contradict real time."""
IMPOSSIBLE: Final = {
    "garbage-read": "a value that was never written",
    "aborted-read": "although the write of that value had failed",
    "intermediate-read": "although the transaction that wrote that value had overwritten it",
    "future-read": "before the write of that value began",
    "duplicate-element": "which it has more often than it was appended",
    "impossible-count": "although no increments that had begun add up to that",
}
STEPS_MAX: Final = 8
"""How many accesses the explanation of a violation with repeated values shows. Its certificate has all of them."""
ELEMENTS_MAX: Final = 6
_VERBS: Final = {"list": "appended", "string": "appended", "set": "added", "counter": "added"}


class Violation(NamedTuple):
    """An explained violation. `accesses` prove it, and reports show `shown`, which include `decisive_op`."""

    rule: str
    sentence: str
    decisive_op: int
    shown: Sequence[int]
    accesses: Sequence[int]


class SessionExplainer:
    """Builds the anomalies of one history under one set of rules."""

    def __init__(self, trace: ReadTrace, rules: Rules, guarantee: str = "") -> None:
        self.trace = trace
        self.rules = rules
        names = [name for name in GUARANTEES if name in rules]
        # Increments commute, so a counter can be wrong without any guarantee only if they do not add up.
        presupposed = INTEGRITY if trace.accesses.datatype == "counter" else WRITE_ORDER
        self.guarantee = guarantee or "+".join(names) or presupposed
        self.several_keys = bool(np.any(trace.whole_key != trace.whole_key[0]))

    def impossible(self, problem: ImpossibleRead) -> Anomaly:
        """Explain a read that no writes can have produced."""
        trace = self.trace
        read = problem.read
        found = self._format_access(read)
        if problem.value != trace.value(read):
            found += f" with the element {format_plain(problem.value)}"
        rows = [int(trace.row[read])]
        if problem.write_row >= 0:
            rows.append(problem.write_row)
        return Anomaly(
            name=problem.rule,
            guarantee=INTEGRITY,
            sentence=f"{self._client(read)} read {found}, {IMPOSSIBLE[problem.rule]}.",
            key=trace.accesses.keys[trace.key[read]],
            ops=tuple(np.unique(trace.history.operations.invoke[rows]).tolist()),
            decisive_op=trace.invocation(read),
            rule=problem.rule,
            certificate={"read": int(trace.name[read])},
        )

    def anomaly(self, violation: Violation) -> Anomaly:
        """Turn a violation into an anomaly with its certificate."""
        trace = self.trace
        if self.guarantee == INTEGRITY:
            return self.impossible(
                ImpossibleRead(violation.decisive_op, "impossible-count", trace.value(violation.decisive_op))
            )
        return Anomaly(
            name=self.guarantee,
            guarantee=self.guarantee,
            sentence=violation.sentence,
            key=trace.accesses.keys[trace.key[violation.decisive_op]],
            ops=tuple(sorted(set(map(trace.invocation, violation.shown)))),
            decisive_op=trace.invocation(violation.decisive_op),
            rule=violation.rule,
            certificate={"accesses": trace.name[np.unique(violation.accesses)].tolist(), "asked": self.rules.encode()},
        )

    def read(self, findings: Findings, read: int) -> Violation:
        """Explain one of `findings.reads`."""
        if read in findings.against_causality:
            return self._against_causality(read, *findings.against_causality[read])
        if read in findings.always_stale and read not in findings.stale:
            return self._always_stale(read, findings.always_stale[read]())
        if read in findings.missing_own_write:
            sentence = (
                f"{self._client(read)} read {self._format_value(read)}, without the write of its own transaction."
            )
            return Violation("internal-read", sentence, read, [read], [read])
        return self._stale(read)

    def others(self, findings: Findings) -> Iterator[Violation]:
        """Explain the violations that are not about one read."""
        yield from map(self._cycle, findings.cycles)
        if findings.refutation:
            accesses = findings.refutation
            decisive_op = max(number for number in accesses if self.trace.reads[number])
            shown = sorted({*accesses[-STEPS_MAX:], decisive_op})
            steps = [f"{self._client(number)} {self._describe_access(number)}" for number in shown]
            if len(shown) < len(accesses):
                steps.append(f"and {len(accesses) - len(shown):,} earlier reads and writes")
            sentence = f"Whichever writes the reads reflect, these contradict each other: {'; '.join(steps)}."
            if self.trace.accesses.datatype == "counter":
                writes = self.trace.writes_of[int(self.trace.key[decisive_op])]
                begun = writes[self.trace.invoke[writes] < self.trace.deadline[decisive_op]].tolist()
                sentence += f" The increments that had begun are {_format_end(list(map(self.trace.value, begun)))}."
            yield Violation("no-attribution", sentence, decisive_op, shown, accesses)

    def _stale(self, read: int) -> Violation:
        trace = self.trace
        source = int(trace.source[read])
        reflected = set(trace.list_reflected(read))

        def is_missing(write: int) -> bool:
            is_of_key = write not in reflected and trace.key[write] == trace.key[read]
            return bool(is_of_key and self._why_later(source, write))

        hops = find_path(trace, self.rules, read, wanted=is_missing)
        newer = hops[-1].write
        sentence = self._describe_stale_read(read, hops)
        shown = [read, *self._ops_on_path(hops)]
        if self._why_later(source, newer) == "real-time":
            sentence += f" The {self._name_write(source)} completed before the {self._name_write(newer)} began."
            shown += [source, newer]
        return Violation("stale-read", sentence, read, shown, [*shown, *(hop.write for hop in hops)])

    def _against_causality(self, read: int, write: int, cause: int) -> Violation:
        hops = []
        if write in self.trace.list_reflected(read):
            sentence = f"{self._describe_order(WriteDependency(write, cause, 'listed', read))}."
        else:
            hops = find_path(self.trace, self.rules, read, wanted=write)
            sentence = self._describe_stale_read(read, hops)
        causal_path = find_path(self.trace, self.rules, write, cause)
        sentence += f" Before writing {self._format_value(write)}, {self._describe_path(write, causal_path)}."
        hops += causal_path
        shown = [read, write, *self._ops_on_path(hops)]
        return Violation("stale-read", sentence, read, shown, [*shown, *(hop.write for hop in hops)])

    def _always_stale(self, read: int, earlier: Sequence[int]) -> Violation:
        trace = self.trace
        if trace.follows_increment[read] and trace.real_time:
            earlier = [*earlier, read - 1]
        shown = sorted(earlier)[1 - STEPS_MAX :]
        steps = ", ".join(map(self._describe_access, shown))
        if len(shown) < len(earlier):
            steps = f"did {len(earlier) - len(shown):,} earlier operations on this key, {steps}"
        sentence = f"{self._client(read)} {steps}, then read {self._format_access(read)}"
        if trace.accesses.datatype == "counter":
            start = 0 if trace.reads[list(earlier)].any() else trace.history.header.initial or 0
            sentence += f", which is less than {start + sum(trace.value(number) or 0 for number in earlier)}."
        elif trace.accesses.is_collection[trace.key[read]]:
            sentence += ", which lacks some of that."
        elif trace.trusted[trace.key[read]]:
            sentence += ", which is older."
        else:
            writes = trace.writes_of.get(int(trace.key[read]), trace.writes[:0])
            writes = writes[(trace.code[writes] == trace.code[read]) & (trace.invoke[writes] < trace.deadline[read])]
            if len(writes):
                shown.append(int(writes[trace.response[writes].argmax()]))
                sentence += f". Even the last {self._name_write(shown[-1])} is older than what it had seen."
            else:
                sentence += ", as if nothing had been written."
        return Violation("stale-read", sentence, read, [*shown, read], [*earlier, read])

    def _cycle(self, dependencies: Cycle) -> Violation:
        parts: list[str] = []
        shown: list[int] = []
        writes = [dependency.before for dependency in dependencies]
        last = max(range(len(dependencies)), key=lambda position: dependencies[position].read)
        for dependency in [*dependencies[last + 1 :], *dependencies[: last + 1]]:  # the decisive operation comes last
            before, after, rule, read = dependency
            if rule == "sees":
                hops = find_path(self.trace, self.rules, read, before)
                parts.append(self._describe_read(dependency, hops))
                shown += [read, *self._ops_on_path(hops)]
                writes += [hop.write for hop in hops]
                continue
            parts.append(self._describe_order(dependency))
            if rule == "read-before":
                shown += [find_earlier_read(self.trace, after, before), after]
            else:
                shown += [read] if rule == "listed" else [before, after]
        sentence = f"These writes have no valid order: {'; '.join(parts)}."
        decisive_op = dependencies[last].read if dependencies[last].read >= 0 else max(shown)
        return Violation("write-cycle", sentence, decisive_op, shown, shown + writes)

    # ── what is known of the order ───────────────────────────────────────────────────────────────────────────────────

    def _why_later(self, source: int, write: int) -> str:
        """Why a write certainly comes after another one, or after the initial value; "" if that is not certain."""
        trace = self.trace
        if source == INITIAL:
            return "initial"
        if trace.version[source] > NOTHING and trace.version[write] > trace.version[source]:
            return "version"
        if self.rules.definition.order == "real-time" and trace.response[source] < trace.invoke[write]:
            return "real-time"
        return ""

    def _ops_on_path(self, hops: Sequence[Hop]) -> list[int]:
        """Select the operations of a path to show: the read of a write if there is one, else the write."""
        return [hop.write if hop.read < 0 else hop.read for hop in hops]

    # ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _describe_stale_read(self, read: int, hops: Sequence[Hop]) -> str:
        trace = self.trace
        newer = hops[-1].write
        old = self._format_access(read)
        if len(trace.updates.of(read)):
            old += f", which lacks {format_plain(trace.value(newer))}"
        elif trace.source[read] != INITIAL and trace.key[read] not in trace.accesses.elements:
            old = f"the older {old}"
        elif trace.key[read] not in trace.accesses.elements:
            old += ", as if nothing had been written"
        if len(hops) > 1:
            return f"{self._client(read)} read {old}, although {self._describe_path(read, hops)}."
        if hops[0].rule == "own-write":
            return f"{self._client(read)} {self._describe_access(newer)}, then read {old}."
        return f"{self._client(read)} read {self._format_access(hops[0].read)}, then {old}."

    def _describe_access(self, number: int) -> str:
        """For example: appended 5, or read [4, 5] from n2."""
        trace = self.trace
        if trace.reads[number]:
            return f"read {self._format_access(number)}"
        if trace.key[number] in trace.accesses.elements:
            return f"{'added' if trace.value(number) else 'removed'} {self._format_element(number)}"
        if self._is_delete(number):
            return "deleted the key"
        return (
            f"{'wrote' if trace.overwrites[number] else _VERBS[trace.accesses.datatype]} {self._format_access(number)}"
        )

    def _name_write(self, write: int) -> str:
        """For example: write of 5."""
        if self.trace.key[write] in self.trace.accesses.elements:
            return f"{'addition' if self.trace.value(write) else 'removal'} of {self._format_element(write)}"
        return "delete" if self._is_delete(write) else f"write of {self._format_value(write)}"

    def _is_delete(self, write: int) -> bool:
        operations = self.trace.history.operations
        return bool(operations.fs[operations.f[self.trace.row[write]]] == "delete")

    def _describe_path(self, start: int, hops: Sequence[Hop]) -> str:
        """For example: p2 had read 7, and before writing that, p1 had written 5."""
        parts: list[str] = []
        for position, hop in enumerate(hops):
            if hop.rule == RETURNED:
                continue
            if position == 0:
                here = start
                before = ""
            else:
                here = hops[position - 1].write
                written = "that" if parts else self._format_value(here)
                before = f"before writing {written}, "
            did = "read" if hop.rule in ("earlier-read", "read-before") else "written"
            parts.append(f"{before}{self._client(here)} had {did} {self._format_value(hop.write)}")
        return ", and ".join(parts)

    def _describe_read(self, dependency: WriteDependency, hops: Sequence[Hop]) -> str:
        """A read that puts one write before another."""
        before = self._format_value(dependency.before)
        after = self._format_value(dependency.after)
        read = dependency.read
        if len(hops) == 1 and hops[0].rule != RETURNED:
            did = "wrote" if hops[0].rule == "own-write" else "read"
            return f"{self._client(read)} {did} {before}, then read {after}"
        return f"{self._client(read)} read {after}, not {before}, although {self._describe_path(read, hops)}"

    def _describe_order(self, dependency: WriteDependency) -> str:
        before = self._format_value(dependency.before)
        after = self._format_value(dependency.after)
        if dependency.rule == "listed":
            read = dependency.read
            return f"{self._client(read)} read {self._format_access(read)}, with {before} before {after}"
        who = self._client(dependency.after)
        return {
            "session": f"{who} wrote {before} before {after}",
            "read-before": f"{who} read {before} before it wrote {after}",
            "version": f"{after} has a newer version than {before}",
            "real-time": f"the {self._name_write(dependency.before)} completed before the"
            f" {self._name_write(dependency.after)} began",
        }[dependency.rule]

    def _format_value(self, number: int) -> str:
        """A value, with its key where there are several."""
        key = self.trace.accesses.keys[self.trace.key[number]]
        value = self._format_content(number)
        if self.several_keys:
            return f"{value} at {format_key(key)}"
        return value

    def _format_element(self, number: int) -> str:
        _, element = self.trace.accesses.elements[int(self.trace.key[number])]
        return format_plain(element)

    def _format_content(self, number: int) -> str:
        """What an access read or wrote. Of a long list or set, only the end is shown."""
        trace = self.trace
        value: Any = trace.value(number)
        if trace.key[number] in trace.accesses.elements:
            return f"the set {'with' if value else 'without'} {self._format_element(number)}"
        if not trace.reads[number] or not trace.accesses.is_collection[trace.key[number]]:
            return format_plain(value)
        if trace.accesses.datatype == "set":  # as it was recorded, with the elements that are registers
            operations = trace.history.operations
            value = operations.values[operations.result[trace.row[number]]]
        return _format_end(value) if isinstance(value, list) else format_plain(value)

    def _format_access(self, number: int) -> str:
        """For example: 17 (version 1.12) from n4. Only reads name their node."""
        trace = self.trace
        operations = trace.history.operations
        row = int(trace.row[number])
        is_transaction = operations.fs[operations.f[row]] == "txn"
        text = self._format_value(number) if is_transaction else self._format_content(number)
        if trace.trusted[trace.key[number]] and operations.generation[row] >= 0:
            version = (int(operations.generation[row]), int(operations.log_index[row]))
            text += f" (version {format_version(version)})"
        node = operations.names[operations.node[row]]
        if trace.reads[number] and node is not None:
            text += f" from {node}"
        return text

    def _client(self, number: int) -> str:
        return format_session(self.trace.history.operations, int(self.trace.row[number]))


def format_session(operations: Operations, row: int) -> str:
    """Name the session of an operation: "p3", or "p20's session 0" if the session has its own name.

    It begins with the process, because the steps of a counterexample show only that.
    """
    process = process_name(operations.names[operations.process[row]])
    if operations.session[row] == operations.process[row]:
        return process
    name = operations.names[operations.session[row]]
    return f"{process}'s session {name}"


def _format_end(elements: list[Any]) -> str:
    text = format_value(elements[-ELEMENTS_MAX:])
    return f"[…,{text[1:]}" if len(elements) > ELEMENTS_MAX else text
