"""Describes violations of session guarantees, and builds certificates for `checkers.certificates.sessions`.

Every violation is a cycle of steps, each of which says that one write comes before another (null: the initial value):

    {"before": 4, "after": 1, "rule": "sees", "read": 9, "path": [["own-write", 4]]}
        read 9 returned write 1, and had to see write 4; see `checkers.sessions.paths`
    {"before": 1, "after": 4, "rule": "real-time"}            write 1 had ended when write 4 began
    {"before": 1, "after": 4, "rule": "version"}              write 4 has a newer version
    {"before": 1, "after": 4, "rule": "session"}              one session finished write 1 before it began write 4
    {"before": 1, "after": 4, "rule": "read-before", "read": 3}    the session of write 4 had read write 1
    {"before": null, "after": 4, "rule": "initial"}           the initial value precedes every write

Numbers are event indices of invocations. An impossible read has {"read": 9} instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from splitbrain.checkers.core.wording import format_key, format_plain, format_version
from splitbrain.checkers.sessions.arrange import WriteDependency
from splitbrain.checkers.sessions.definition import GUARANTEES, Rules
from splitbrain.checkers.sessions.paths import RETURNED, Hop, find_earlier_read, find_path
from splitbrain.checkers.sessions.trace import INITIAL, NOTHING, ImpossibleRead, ReadTrace
from splitbrain.history.op import process_name
from splitbrain.verdicts.verdict import Anomaly

INTEGRITY: Final = "read-integrity"
"""The guarantee that an impossible read violates. All session guarantees presuppose it."""
WRITE_ORDER: Final = "write-order"
"""The violated guarantee if the writes have no order even without reads: versions contradict real time."""
IMPOSSIBLE: Final = {
    "garbage-read": "a value that was never written",
    "aborted-read": "although the write of that value had failed",
    "future-read": "before the write of that value began",
}


class SessionExplainer:
    """Builds the anomalies of one history under one set of rules."""

    def __init__(self, trace: ReadTrace, rules: Rules, guarantee: str = "") -> None:
        self.trace = trace
        self.rules = rules
        names = [name for name in GUARANTEES if name in rules]
        self.guarantee = guarantee or "+".join(names) or WRITE_ORDER
        self.several_keys = len(trace.keys) > 1

    def impossible(self, problem: ImpossibleRead) -> Anomaly:
        """Explain a read that no write can have produced."""
        read = problem.read
        sentence = f"{self._client(read)} read {self._format_access(read)}, {IMPOSSIBLE[problem.rule]}."
        certificate = {"read": self._invoke(read)}
        shown = [read]
        if problem.write >= 0:
            shown.append(problem.write)
        return self._anomaly(INTEGRITY, sentence, shown, read, problem.rule, certificate)

    def stale(self, read: int, overwriter: int = -1) -> Anomaly:
        """Explain a read that returned a write although it had to see a later one.

        Args:
            read: The number of the read.
            overwriter: The later write, if it is later only because its session had seen the first.
        """
        trace = self.trace
        source = int(trace.source[read])

        def is_later(write: int) -> bool:
            return bool(trace.key[write] == trace.key[read]) and self._why_later(source, write) != ""

        if overwriter >= 0:
            hops = find_path(trace, self.rules, read, wanted=overwriter)
            why = "causal"
        else:
            hops = find_path(trace, self.rules, read, wanted=is_later)
            why = self._why_later(source, hops[-1].write)
        newer = hops[-1].write
        old = f"the older {self._format_access(read)}"
        if source == INITIAL:
            old = f"{self._format_access(read)}, as if nothing had been written"
        if len(hops) > 1:
            sentence = f"{self._client(read)} read {old}, although {self._describe_path(read, hops)}."
        elif hops[0].rule == "own-write":
            sentence = f"{self._client(read)} wrote {self._format_access(newer)}, then read {old}."
        else:
            sentence = f"{self._client(read)} read {self._format_access(hops[0].read)}, then {old}."
        shown = [read, *self._ops_on_path(hops)]
        if why == "real-time":
            sentence += (
                f" The write of {self._format_value(source)} completed before the write of "
                f"{self._format_value(newer)} began."
            )
            shown += [source, newer]
        # The certificate is a cycle of two steps: the read puts `newer` before its source, and `why` puts it after.
        before = None if source == INITIAL else self._invoke(source)
        back: dict[str, Any] = {"before": before, "after": self._invoke(newer), "rule": why}
        if why == "causal":
            causal_path = find_path(trace, self.rules, newer, source)
            sentence += f" Before writing {self._format_value(newer)}, {self._describe_path(newer, causal_path)}."
            shown += [newer, *self._ops_on_path(causal_path)]
            back["path"] = self._encode_path(causal_path)
        steps = [{"before": self._invoke(newer), "after": before, **self._sees_step(read, hops)}, back]
        return self._anomaly(self.guarantee, sentence, shown, read, "stale-read", {"steps": steps})

    def cycle(self, dependencies: Sequence[WriteDependency]) -> Anomaly:
        """Explain writes that must precede one another in a cycle."""
        parts: list[str] = []
        steps: list[dict[str, Any]] = []
        shown: list[int] = []
        reads: list[int] = []
        last = max(range(len(dependencies)), key=lambda position: dependencies[position].read)
        for dependency in [*dependencies[last + 1 :], *dependencies[: last + 1]]:  # the culprit comes last
            before, after, rule, read = dependency
            step: dict[str, Any] = {"before": self._invoke(before), "after": self._invoke(after), "rule": rule}
            if rule == "sees":
                hops = find_path(self.trace, self.rules, read, before)
                step |= self._sees_step(read, hops)
                parts.append(self._describe_read(dependency, hops))
                shown += [read, *self._ops_on_path(hops)]
                reads.append(read)
            else:
                if rule == "read-before":
                    read = find_earlier_read(self.trace, after, before)
                    step["read"] = self._invoke(read)
                    shown += [read, after]
                else:
                    shown += [before, after]
                parts.append(self._describe_order(dependency))
            steps.append(step)
        sentence = f"These writes have no valid order: {'; '.join(parts)}."
        culprit = max(reads or shown, key=self._invoke)
        return self._anomaly(self.guarantee, sentence, shown, culprit, "write-cycle", {"steps": steps})

    def _anomaly(
        self, guarantee: str, sentence: str, shown: Sequence[int], culprit: int, rule: str, certificate: dict[str, Any]
    ) -> Anomaly:
        return Anomaly(
            name=rule if guarantee == INTEGRITY else guarantee,
            guarantee=guarantee,
            sentence=sentence,
            key=self.trace.history.operations.keys[self.trace.key[culprit]],
            ops=tuple(sorted({self._invoke(number) for number in shown})),
            culprit=self._invoke(culprit),
            rule=rule,
            certificate=certificate | {"asked": self.rules.encode()},
        )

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

    def _sees_step(self, read: int, hops: Sequence[Hop]) -> dict[str, Any]:
        return {"rule": "sees", "read": self._invoke(read), "path": self._encode_path(hops)}

    def _encode_path(self, hops: Sequence[Hop]) -> list[list[Any]]:
        encoded = []
        for hop in hops:
            entry = [hop.rule, self._invoke(hop.write)]
            if hop.read >= 0:
                entry.append(self._invoke(hop.read))
            encoded.append(entry)
        return encoded

    def _ops_on_path(self, hops: Sequence[Hop]) -> list[int]:
        """Select the operations of a path to show: the read of a write if there is one, else the write."""
        return [hop.write if hop.read < 0 else hop.read for hop in hops]

    # ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────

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
        who = self._client(dependency.after)
        return {
            "session": f"{who} wrote {before} before {after}",
            "read-before": f"{who} read {before} before it wrote {after}",
            "version": f"{after} has a newer version than {before}",
            "real-time": f"the write of {before} completed before the write of {after} began",
        }[dependency.rule]

    def _format_value(self, number: int) -> str:
        """A value, with its key where there are several."""
        key = self.trace.history.operations.keys[self.trace.key[number]]
        value = format_plain(self.trace.value(number))
        if self.several_keys:
            return f"{value} at {format_key(key)}"
        return value

    def _format_access(self, number: int) -> str:
        """For example: 17 (version 1.12) from n4. Only reads name their node."""
        trace = self.trace
        operations = trace.history.operations
        row = int(trace.row[number])
        text = format_plain(trace.value(number))
        if trace.trusted[trace.key[number]] and operations.generation[row] >= 0:
            version = (int(operations.generation[row]), int(operations.log_index[row]))
            text += f" (version {format_version(version)})"
        node = operations.names[operations.node[row]]
        if trace.reads[number] and node is not None:
            text += f" from {node}"
        return text

    def _client(self, number: int) -> str:
        """For example: p3, or "session a" if the session has a name."""
        operations = self.trace.history.operations
        row = self.trace.row[number]
        name = operations.names[operations.session[row]]
        if operations.session[row] == operations.process[row]:
            return process_name(name)
        return f"session {name}"

    def _invoke(self, number: int) -> int:
        return int(self.trace.invoke[number])
