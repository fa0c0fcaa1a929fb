"""Checks session tokens: a node must catch up with a read's token, and must hold the data that it claims to hold.

    token       the node had applied at least the version in the read's token
    data        the node returned the newest write of the key up to the version that it claims to have applied

The first check trusts the server, the second does not; both are needed. The completion of a read has `token` and
`applied`, see `history.op`. Writes are known by their versions, from their own responses or from reads.

    token 1.9, applied 1.8                                          token-ignored
    applied 1.9, returned 1.4 although the key was written at 1.7   token-dishonest

Cost: O(n log n): the versions of each key are sorted once, and bisected for each read.
Limitations: versions are positions in one log. If another node served the write in an earlier generation, it may have
been rolled back, so the anomaly is attributed to neither node. It counts, although tokens do not guarantee durability.
If no read carried a token, the result is "unknown".
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass, field
from typing import Any, Final

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.certificates.token import verify_token
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import REGISTER_MODELS, Budget, CheckerInfo
from splitbrain.checkers.core.wording import format_key, format_plain, format_version
from splitbrain.history import History
from splitbrain.history.op import Op, Version
from splitbrain.history.operations import OK
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

KINDS: Final = (
    AnomalyKind(
        name="token-dishonest",
        headline="Stale read with an up-to-date session token",
        one="stale response from a node that claimed to be up to date",
        many="stale responses from nodes that claimed to be up to date",
        severity=84,
        cause="lost write",
    ),
    AnomalyKind(
        name="token-ignored",
        headline="Session token ignored: a node responded before it caught up",
        one="response came from a node that had not caught up with its client",
        many="responses came from nodes that had not caught up with their client",
        severity=83,
        cause="stale read",
    ),
    AnomalyKind(
        name="token-withdrawn",
        headline="A value was served, and is missing in a later generation",
        one="response in a later generation lacked a value that another node had served",
        many="responses in later generations lacked a value that another node had served",
        severity=82,
        cause="lost write",
    ),
)


@dataclass(frozen=True)
class Token:
    """Checks that a node catches up with a read's session token, and holds the data that it claims to hold."""

    info = CheckerInfo(
        name="token",
        models=REGISTER_MODELS,
        kinds=KINDS,
        polls_budget=True,
        cost="O(n log n)",
        source="compares each node's applied version with the session's token",
    )
    verify = staticmethod(verify_token)

    def check(self, history: History, budget: Budget) -> Verdict:
        return _TokenCheck(history).verdict(self.info.name)


@dataclass
class _TokenCheck:
    """Checks one history."""

    history: History
    writes: dict[Any, dict[Version, int]] = field(default_factory=dict)  # per key: version → invocation that shows it
    servers: dict[int, str | None] = field(default_factory=dict)  # the node that served each such invocation
    anomalies: list[Anomaly] = field(default_factory=list)
    reads_with_token: int = 0  # reads with a token and an applied version
    reads_with_applied: int = 0  # reads with an applied version

    def verdict(self, name: str) -> Verdict:
        """Check every read that reports an applied version."""
        reads = self._collect_reads()
        ordered = {key: sorted(versions) for key, versions in self.writes.items()}
        for invoke, read in with_deadline_checks(reads):
            self._check_token_reached(invoke, read)
            self._check_applied_version(invoke, read, ordered)
        counts = {
            "anomalies": len(self.anomalies),
            "reads_with_token": self.reads_with_token,
            "reads_with_applied": self.reads_with_applied,
        }
        if not self.reads_with_token:
            reason = "no successful read carried a token, so there was nothing to check."
            return Verdict(name, "unknown", "Tokens could not be checked.", counts=counts, reason=reason)
        if self.anomalies:
            summary = f"{len(self.anomalies):,} reads violated their token or their node's applied version."
            return with_anomalies(Verdict(name, "invalid", summary, counts=counts), self.anomalies)
        summary = (
            f"All {self.reads_with_token:,} tokens were honoured, and {self.reads_with_applied:,} reads match "
            "their node's applied version."
        )
        return Verdict(name, "valid", summary, counts=counts, certificate={"reads": self.reads_with_applied})

    def _collect_reads(self) -> list[tuple[int, Op]]:
        """List the reads that report an applied version, and record every version of each key."""
        operations = self.history.operations
        initial = to_token(self.history.header.initial)
        reads = []
        rows = zip(
            operations.f.tolist(),
            operations.status.tolist(),
            operations.invoke.tolist(),
            operations.completion.tolist(),
            strict=True,
        )
        for f, status, invoke, completion in with_deadline_checks(rows):
            if status != OK or operations.fs[f] not in ("read", "write", "cas"):
                continue
            op = self.history.events[completion]
            is_read = operations.fs[f] == "read"
            shows_write = not is_read or to_token(op.value) != initial
            if op.version is not None and shows_write:
                known = self.writes.setdefault(to_token(op.key), {})
                known.setdefault((op.version[0], op.version[1]), invoke)
                self.servers[invoke] = op.node
            if is_read and op.applied is not None:
                reads.append((invoke, op))
        return reads

    def _check_token_reached(self, invoke: int, read: Op) -> None:
        self.reads_with_applied += 1
        if read.token is None or read.applied is None:
            return
        self.reads_with_token += 1
        if tuple(read.applied) < tuple(read.token):
            token = format_version(read.token)
            applied = format_version(read.applied)
            sentence = (
                f"{_format_origin(read)} served a read that carried the token {token} when it was only at {applied}."
            )
            self._add("token-ignored", sentence, read, rule="token-ignored", certificate={"read": invoke})

    def _check_applied_version(self, invoke: int, read: Op, ordered: dict[Any, list[Version]]) -> None:
        key = to_token(read.key)
        versions = ordered.get(key, [])
        assert read.applied is not None
        position = bisect_right(versions, (read.applied[0], read.applied[1]))
        returned = (-1, -1) if read.version is None else (read.version[0], read.version[1])
        if not position or versions[position - 1] <= returned:
            return
        newest = versions[position - 1]
        write = self.writes[key][newest]
        version = "no version" if read.version is None else format_version(read.version)
        response = f"{format_plain(read.value)} ({version})"
        applied = format_version(read.applied)
        server = self.servers[write]
        certificate = {"read": invoke, "write": write}
        if newest[0] < read.applied[0] and server != read.node:
            # A new leader may have replaced the entry. Then the reader's node is right, and the other one was wrong.
            sentence = (
                f"{_format_origin(read)} was at {applied} and returned {response}, but {server or 'a node'} served "
                f"{format_version(newest)}. Either that version was rolled back, or {read.node or 'a node'} lacks it."
            )
            self._add("token-withdrawn", sentence, read, rule="token-dishonest", certificate=certificate)
            return
        sentence = (
            f"{_format_origin(read)} reported version {applied}, but returned "
            f"{response}, although the key was written at {format_version(newest)}."
        )
        self._add("token-dishonest", sentence, read, rule="token-dishonest", certificate=certificate)

    def _add(self, name: str, sentence: str, read: Op, rule: str, certificate: dict[str, int]) -> None:
        """Record an anomaly. The certificate has the invocations of the operations to show."""
        anomaly = Anomaly(
            name=name,
            guarantee="token",
            sentence=sentence,
            key=read.key,
            ops=tuple(sorted(set(certificate.values()))),
            decisive_op=certificate["read"],
            rule=rule,
            certificate=certificate,
        )
        self.anomalies.append(anomaly)


def _format_origin(read: Op) -> str:
    return f"At {format_key(read.key)}, {read.node or 'a node'}"
