"""Session guarantees by versions, judged event by event with a few comparisons per operation.

The definition is the default of `checkers.sessions`: one order of writes that respects real time, given by the
versions. These are violations, whatever else happens:

    read-your-writes       a read is older than what the session had written to the key
    monotonic-reads        a read is older than what the session had read from the key
    writes-follow-reads    a write has an older version than what the session had read from the key
    write-order            a write has an older version than a write of the key that had ended before it began

Monotonic writes and writes-follow-reads also relate different keys: a reader of a write must see its predecessors. This
holds if the versions of all keys share one order, and each read returns the newest write of its key up to the newest
version that its session knew. Otherwise the answer is "unknown", and `check` without --stream decides.

Cost: for each event, a few look-ups and a bisection in the remembered versions of its key.
Source: Terry et al. (PDIS 1994), with one version in the place of a version vector.
Limits: remembers the newest VERSIONS_MAX versions of each key, open and indeterminate writes, and what each session
knew of each key, for at most SESSION_KEYS_MAX keys. A session without a name is forgotten when its process ends with an
indeterminate write. A key without versions, or with contradictory ones, is undecided. Compare-and-sets count as writes.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.wording import format_key, format_plain, format_version
from splitbrain.checkers.sessions.definition import GUARANTEES, MR, MW, REAL_TIME, RYW, WFR, build_part_verdict
from splitbrain.checkers.sessions.explain import IMPOSSIBLE, INTEGRITY, WRITE_ORDER
from splitbrain.checkers.sessions.kinds import KINDS
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import NEMESIS, Op, Version, process_name
from splitbrain.harness.verdicts.verdict import Anomaly, Answer, Verdict, answers_by_guarantee

ANOMALIES_MAX: Final = 100
VERSIONS_MAX: Final = 64
SESSION_KEYS_MAX: Final = 10_000
OLDEST: Final[Version] = (-1, -1)


class Newest(NamedTuple):
    """The newest version that a session or key knew, and the operation that showed it."""

    version: Version
    by: Op | None


NOTHING_KNOWN: Final = Newest(version=OLDEST, by=None)


class _SessionVersions:
    """The newest versions that one session wrote and read, per key and overall."""

    __slots__ = ("newest_read", "newest_write", "read", "wrote")

    def __init__(self) -> None:
        self.wrote: dict[Token, Newest] = {}
        self.read: dict[Token, Newest] = {}
        self.newest_write = OLDEST
        self.newest_read = OLDEST


class _KeyVersions:
    """What is remembered of one key."""

    __slots__ = ("finished", "forgotten", "key", "open", "read_early", "values", "versions", "why_undecided")

    def __init__(self, key: Any) -> None:
        self.key = key
        self.values: dict[Token, Version] = {}  # of finished writes
        self.versions: list[Version] = []  # of all writes that are known to have happened, in order
        self.open: dict[Token, _Begun] = {}  # writes under way and indeterminate ones
        self.read_early: dict[Token, Version] = {}  # the versions that reads returned for open writes
        self.finished = NOTHING_KNOWN  # the newest write that has ended
        self.forgotten = OLDEST  # nothing is remembered up to this version
        self.why_undecided = ""  # why the key cannot be judged by its versions


class _Begun(msgspec.Struct, frozen=True):
    """A running operation, with what was known when it began.

    Attributes:
        wrote, read: The newest version of its key that its session had written, and read.
        finished: The newest completed write of its key by any session.
        known: The newest version of any key that a read must see, or that a write must follow.
    """

    op: Op
    session: _SessionVersions
    key: _KeyVersions
    token: Token
    wrote: Newest
    read: Newest
    finished: Newest
    known: Version


class StreamingSessions:
    """Judges several session guarantees together, event by event."""

    def __init__(self, header: Header, guarantees: Sequence[str] = GUARANTEES) -> None:
        self.guarantees = tuple(guarantees)
        self.info = CheckerInfo("sessions", guarantees=self.guarantees, kinds=KINDS)
        self.anomalies_of: dict[str, list[Anomaly]] = {}
        self.counts: dict[str, int] = {}
        self.reads = 0
        self.writes = 0
        self.forgotten_pairs = 0
        self.undecided_reads = 0
        self.keys_unordered = False
        self._read_your_writes = RYW in guarantees
        self._monotonic_reads = MR in guarantees
        self._writes_follow_reads = WFR in guarantees
        self._across_keys = WFR in guarantees or MW in guarantees
        self._initial = to_token(header.initial)
        self._header = header
        self._keys: dict[Token, _KeyVersions] = {}
        self._sessions: dict[Any, _SessionVersions] = {}
        self._running: dict[int | str, _Begun] = {}
        self._finished = OLDEST

    # ── events ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def event(self, op: Op) -> Sequence[Anomaly]:
        if op.type == "invoke":
            if op.process != NEMESIS and op.f in ("read", "write", "cas"):
                self._begin(op)
            return ()
        begun = self._running.pop(op.process, None)
        if begun is None:
            return ()
        if begun.op.f == "read":
            return self._on_read(op, begun, op.value) if op.type == "ok" else ()
        if op.type == "ok":
            return self._on_write(op, begun)
        if op.type == "info":
            if begun.op.session is None:
                self._sessions.pop(begun.op.process, None)
            return ()
        return self._on_failure(op, begun)

    def verdicts(self) -> Sequence[Verdict]:
        """One verdict, with a part for each guarantee."""
        return [self._verdict()]

    def held(self) -> int:
        """Pairs of session and key, and writes that are remembered."""
        pairs = sum(len(session.wrote) + len(session.read) for session in self._sessions.values())
        return pairs + sum(len(key.versions) + len(key.open) for key in self._keys.values())

    def _begin(self, op: Op) -> None:
        name = op.process if op.session is None else ("", op.session)
        session = self._sessions.get(name)
        if session is None:
            session = _SessionVersions()
            self._sessions[name] = session
        token = op.key if type(op.key) is str else to_token(op.key)  # a string is its own token; this saves a call
        key = self._keys.get(token)
        if key is None:
            key = _KeyVersions(op.key)
            self._keys[token] = key
        if op.f == "read":
            known = session.newest_write if self._read_your_writes else OLDEST
            earlier_reads_count = self._monotonic_reads
        else:
            known = self._finished
            earlier_reads_count = self._writes_follow_reads
        if earlier_reads_count and session.newest_read > known:
            known = session.newest_read
        # Only what was known at the invocation constrains an operation.
        begun = _Begun(
            op=op,
            session=session,
            key=key,
            token=token,
            wrote=session.wrote.get(token, NOTHING_KNOWN),
            read=session.read.get(token, NOTHING_KNOWN),
            finished=key.finished,
            known=known,
        )
        self._running[op.process] = begun
        if op.f != "read":
            value = _written_value(op)
            new = to_token(value)
            if new in key.open or new in key.values or new == self._initial:
                key.why_undecided = (
                    key.why_undecided or f"{format_plain(value)} was written twice or is the initial value"
                )
            key.open[new] = begun

    def _on_read(self, ended: Op, begun: _Begun, value: Any) -> Sequence[Anomaly]:
        token = to_token(value)
        key = begun.key
        if not self._require_version(key, ended, begun):
            return ()
        assert ended.version is not None
        version = OLDEST if token == self._initial else (ended.version[0], ended.version[1])
        self.reads += 1
        anomalies: list[Anomaly] = []
        if version > OLDEST:
            if token in key.open and token not in key.read_early:
                anomalies += self._insert_version(key, key.open[token], version, value)
            problem = self._check_value(key, version, token)
            if problem == "undecided":
                return anomalies
            if problem:
                return [*anomalies, self._report_impossible(problem, begun, value)]
        if self._read_your_writes and version < begun.wrote.version:
            anomalies.append(self._report_older(RYW, begun, version, value, begun.wrote))
        if self._monotonic_reads and version < begun.read.version:
            anomalies.append(self._report_older(MR, begun, version, value, begun.read))
        if self._across_keys and not anomalies and self._may_have_missed(key, version, begun.known):
            self.undecided_reads += 1
        session = begun.session
        if version > session.read.get(begun.token, NOTHING_KNOWN).version:
            self._remember(session.read, begun.token, Newest(version, begun.op))
            if version > session.newest_read:
                session.newest_read = version
        return anomalies

    def _on_write(self, ended: Op, begun: _Begun) -> Sequence[Anomaly]:
        key = begun.key
        value = _written_value(begun.op)
        new = to_token(value)
        key.open.pop(new, None)
        early = key.read_early.pop(new, None)
        if not self._require_version(key, ended, begun):
            return ()
        assert ended.version is not None
        version: Version = (ended.version[0], ended.version[1])
        # If a read has shown the version of this write, the two must agree. Otherwise, the version must be new.
        read_disagrees = early is not None and early != version
        is_taken = early is None and _contains(key.versions, version)
        if read_disagrees or is_taken:
            key.why_undecided = f"version {format_version(version)} contradicts another one"
            return ()
        self.writes += 1
        anomalies = []
        if early is None:
            anomalies = self._insert_version(key, begun, version, value)
        key.values[new] = version
        newest = Newest(version, begun.op)
        if version > key.finished.version:
            key.finished = newest
        if version > self._finished:
            self._finished = version
        if len(key.values) > 2 * VERSIONS_MAX:
            self._forget(key)
        if version > begun.session.wrote.get(begun.token, NOTHING_KNOWN).version:
            self._remember(begun.session.wrote, begun.token, newest)
            begun.session.newest_write = max(begun.session.newest_write, version)
        return anomalies

    def _on_failure(self, ended: Op, begun: _Begun) -> Sequence[Anomaly]:
        key = begun.key
        value = _written_value(begun.op)
        key.open.pop(to_token(value), None)
        if key.read_early.pop(to_token(value), None) is not None and not key.why_undecided:
            return [self._report_impossible("aborted-read", begun, value)]
        returns_state = begun.op.f == "cas" and self._header.returns_state(ended.error)
        if returns_state and isinstance(ended.value, list) and len(ended.value) == 3:
            return self._on_read(ended, begun, ended.value[2])
        return ()

    # ── versions ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _require_version(self, key: _KeyVersions, ended: Op, begun: _Begun) -> bool:
        """Whether a key can be judged by its versions, up to this operation."""
        if ended.version is None and not key.why_undecided:
            key.why_undecided = f"operation {begun.op.index} returned no version"
        return not key.why_undecided

    def _insert_version(self, key: _KeyVersions, begun: _Begun, version: Version, value: Any) -> list[Anomaly]:
        """Record the version of a write, and check that it is newer than everything that it must follow."""
        insort(key.versions, version)
        self.keys_unordered |= version <= begun.known
        if version < begun.finished.version:
            return [self._report_older(WRITE_ORDER, begun, version, value, begun.finished)]
        if self._writes_follow_reads and version < begun.read.version:
            return [self._report_older(WFR, begun, version, value, begun.read)]
        return []

    def _check_value(self, key: _KeyVersions, version: Version, token: Token) -> str:
        """Compare the version of a read with what is known of its value.

        Returns "garbage-read" if the value was never written, "undecided" if versions contradict each other, else "".
        """
        known = key.values.get(token)
        if known is not None:
            if known == version:
                return ""
        elif token in key.open:
            if key.read_early.setdefault(token, version) == version:
                return ""
        elif version <= key.forgotten:
            return ""
        elif not _contains(key.versions, version):
            return "garbage-read"
        key.why_undecided = f"version {format_version(version)} contradicts another one"
        return "undecided"

    @staticmethod
    def _may_have_missed(key: _KeyVersions, version: Version, known: Version) -> bool:
        """Whether there may be a newer write of the key up to the newest version that a session knew."""
        after = bisect_right(key.versions, version)
        if after < len(key.versions) and key.versions[after] <= known:
            return True
        return version < min(key.forgotten, known)  # such a write may have been forgotten

    def _forget(self, key: _KeyVersions) -> None:
        """Forget the older half of the finished writes of a key."""
        old = sorted(key.values.items(), key=lambda item: item[1])[:VERSIONS_MAX]
        for value, _ in old:
            del key.values[value]
        key.forgotten = max(key.forgotten, old[-1][1])
        key.versions = key.versions[bisect_right(key.versions, key.forgotten) :]

    def _remember(self, known: dict[Token, Newest], token: Token, newest: Newest) -> None:
        if token not in known and len(known) >= SESSION_KEYS_MAX:
            del known[next(iter(known))]
            self.forgotten_pairs += 1
        known[token] = newest

    # ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _report_older(self, guarantee: str, begun: _Begun, version: Version, value: Any, newest: Newest) -> Anomaly:
        earlier = newest.by
        assert earlier is not None
        did_first = "read" if earlier.f == "read" else "wrote"
        did_then = "read" if guarantee in (RYW, MR) else "wrote"
        shown = format_plain(value)
        if version > OLDEST:
            shown += f" (version {format_version(version)})"
        first = f"{did_first} version {format_version(newest.version)}"
        if guarantee == WRITE_ORDER:  # the only rule that relates two sessions
            story = f"{_client(earlier)} {first}, then {_client(begun.op)} {did_then} {shown}"
        else:
            story = f"{_client(begun.op)} {first}, then {did_then} {shown}"
        sentence = f"At {format_key(begun.op.key)}, {story}."
        return self._anomaly(guarantee, guarantee, sentence, (earlier.index, begun.op.index), begun.op)

    def _report_impossible(self, rule: str, begun: _Begun, value: Any) -> Anomaly:
        """Report a read that no write explains. An aborted read names the write, since the read is not remembered."""
        who = "a client" if rule == "aborted-read" else _client(begun.op)
        sentence = f"At {format_key(begun.op.key)}, {who} read {format_plain(value)}, {IMPOSSIBLE[rule]}."
        return self._anomaly(rule, INTEGRITY, sentence, (begun.op.index,), begun.op)

    def _anomaly(self, name: str, guarantee: str, sentence: str, ops: tuple[int, ...], op: Op) -> Anomaly:
        anomaly = Anomaly(
            name=name, guarantee=guarantee, sentence=sentence, key=op.key, ops=tuple(sorted(ops)), culprit=op.index
        )
        self.counts[guarantee] = self.counts.get(guarantee, 0) + 1
        if self.counts[guarantee] <= ANOMALIES_MAX:
            self.anomalies_of.setdefault(guarantee, []).append(anomaly)
        return anomaly

    def _verdict(self) -> Verdict:
        counts = {
            "anomalies": sum(self.counts.values()),
            "keys": len(self._keys),
            "reads": self.reads,
            "writes": self.writes,
            "forgotten": self.forgotten_pairs,
        }
        questions = self._open_questions()
        answer: Answer
        if questions:
            answer = "unknown"
            reason = "; ".join(questions) + "."
            summary = "Not everything could be decided."
        else:
            answer = "valid"
            reason = ""
            summary = f"{str(REAL_TIME).capitalize()} explains all {self.reads:,} reads and {self.writes:,} writes."
        if counts["anomalies"]:
            return self._invalid_verdict(counts, answer_of_others=answer, reason=reason)
        parts = [build_part_verdict(name, answer, summary=summary, reason=reason) for name in self.guarantees]
        return Verdict(self.info.name, answer, summary, counts=counts, reason=reason, parts=tuple(parts))

    def _invalid_verdict(self, counts: dict[str, int], answer_of_others: Answer, reason: str) -> Verdict:
        """`answer_of_others` and `reason` are for the guarantees that have no anomaly of their own."""
        violations = ", ".join(f"{number:,} violations of {name}" for name, number in self.counts.items())
        summary = f"Judged by {REAL_TIME}, while streaming: {violations} in {self.reads:,} reads."
        parts = [
            build_part_verdict(name, "invalid", anomalies=tuple(listed)) for name, listed in self.anomalies_of.items()
        ]
        others = [name for name in self.guarantees if name not in self.anomalies_of]
        if INTEGRITY in self.anomalies_of or WRITE_ORDER in self.anomalies_of:  # every guarantee presupposes these
            parts += [build_part_verdict(name, "invalid", summary="See the others.") for name in others]
        else:
            parts += [build_part_verdict(name, answer_of_others, reason=reason) for name in others]
        answers = answers_by_guarantee(parts)
        guarantees = {name: answers[name] for name in self.guarantees}
        verdict = Verdict(self.info.name, "invalid", summary, counts=counts, parts=tuple(parts), guarantees=guarantees)
        return REAL_TIME.named_in(verdict)

    def _open_questions(self) -> list[str]:
        """List the reasons why the verdict is inconclusive."""
        undecided = [f"{format_key(key.key)}: {key.why_undecided}" for key in self._keys.values() if key.why_undecided]
        questions = undecided[:3]
        advice = "which takes the whole history to judge"
        if self._across_keys and self.keys_unordered:
            questions.append(f"versions of different keys do not share one order, {advice}")
        if self.undecided_reads:
            questions.append(f"{self.undecided_reads:,} reads may be older than other keys allow, {advice}")
        if self.forgotten_pairs:
            questions.append(f"{self.forgotten_pairs:,} pairs of session and key were forgotten")
        if not self._keys:
            questions.append("no operation is a read, a write or a cas")
        return questions


def _written_value(op: Op) -> Any:
    """What a write, or a compare-and-set, writes."""
    if op.f == "cas" and isinstance(op.value, list) and len(op.value) == 2:
        return op.value[1]
    return op.value


def _contains(versions: Sequence[Version], version: Version) -> bool:
    position = bisect_right(versions, version)
    return position > 0 and versions[position - 1] == version


def _client(op: Op) -> str:
    return process_name(op.process) if op.session is None else f"session {op.session}"
