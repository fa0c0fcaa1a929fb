"""Lost writes against brute force, on small random histories."""

from collections import Counter
from random import Random

from splitbrain.checkers.durability import Durability
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.verdict import Verdict
from tests.support.oracle import durability as oracle
from tests.support.oracle.rechecked import verify

BUNDLE = 40
VALID_AGAIN = 5
"""How often the valid histories of a bundle are judged once more by themselves, for their certificate."""


class Maker:
    """Generates random operations on one key at a time, with consecutive event indices."""

    def __init__(self, random, new_value=lambda number: number):
        self.random = random
        self.events = []
        self.key = 0
        self.free_process = 0
        self.new_value = new_value

    def below(self, number):
        return int(self.random.random() * number)

    def emit(self, process, type_, f, value=None, version=None, session=None):
        self.events.append(Op(len(self.events), None, process, type_, f, self.key, value, None, session, version))

    def main_phase(self, versions, operations, written, choose):
        """Interleaved reads, writes and cas by one to three processes; `written` collects the values."""
        first = self.free_process
        processes = list(range(first, first + (1, 2, 2, 3)[self.below(4)]))
        self.free_process += 10
        shared = first if self.random.random() < 0.2 else None
        running = {}
        while (operations and processes) or running:
            candidates = processes if operations else list(running)
            process = candidates[self.below(len(candidates))]
            if process not in running:
                operations -= 1
                running[process] = self._invoke(process, written, shared)
            elif self._complete(running.pop(process), process, versions, written, choose) == "info":
                processes.remove(process)

    def final_reads(self, versions, written, choose):
        """One to three reads by processes of their own, mostly of the same value."""
        self.free_process += 10
        same = choose(self, written)
        for process in range(self.free_process, self.free_process + 1 + self.below(3)):
            value = same if self.random.random() < 0.7 else choose(self, written)
            end = "ok" if process == self.free_process or self.random.random() < 0.8 else "fail"
            self.emit(process, "invoke", "read")
            self.emit(process, end, "read", value, versions(value) if versions and end == "ok" else None)

    def _invoke(self, process, written, session):
        f = ("read", "read", "read", "read", "read", "write", "write", "write", "write", "cas")[self.below(10)]
        value = None
        if f != "read":
            value = self.new_value(len(written) + 1)
            written.append(value)
            value = [self.below(value), value] if f == "cas" else value
        self.emit(process, "invoke", f, value, None, session)
        return f, value, session

    def _complete(self, started, process, versions, written, choose):
        f, value, session = started
        end = ("ok", "ok", "ok", "ok", "ok", "ok", "ok", "ok", "info", "fail")[self.below(10)]
        if f == "read" and end == "ok":
            value = choose(self, written)
        version = None
        if versions and end == "ok":
            version = versions(value[1] if f == "cas" else value)
        self.emit(process, end, f, value, version, session)
        return end


def judge(checker, history):
    verdict = checker.check(history, Budget(60))
    assert verdict.answer in ("valid", "invalid") or verdict.counts["missed_writes"], verdict
    assert verdict.counts["anomalies"] == len(verdict.anomalies)
    assert verify(history, verdict) == []
    return verdict


def judge_valid_ones(checker, history, broken):
    """The histories of a bundle that lose nothing make a bundle that loses nothing."""
    valid_events = [op for op in history.events if op.key not in broken]
    moved = [renumbered(op, index) for index, op in enumerate(valid_events)]
    verdict = judge(checker, History(history.header, moved))
    assert verdict.answer == ("unknown" if verdict.counts["missed_writes"] else "valid")


def renumbered(op, index):
    return Op(index, op.time, op.process, op.type, op.f, op.key, op.value, op.node, op.session, op.version, op.error)


def recent(maker, written):
    """Choose the result of a read: usually the latest write, so that many histories are valid."""
    if not written:
        return None
    if maker.random.random() < 0.6:
        return written[-1]
    place = maker.below(len(written) + 1)
    return written[place] if place < len(written) else None


def some_versions(maker):
    """Versions of one key's values: absent, in order of invocation, nearly so, or contradicting each other."""
    kind = ("none", "sorted", "shuffled", "shuffled", "colliding")[maker.below(5)]
    if kind == "none":
        return None
    noise = {"sorted": 0, "shuffled": 15, "colliding": 30}[kind]
    numbers = [30 + number * 10 + maker.below(2 * noise + 1) - noise for number in range(9)]
    if kind == "colliding":
        numbers = [number // 10 for number in numbers]
    return lambda value: (1, 0 if value is None else numbers[value])


def bundles_with_final_reads(seeds, draw_versions, new_value):
    """Main phases of a bundle one after another, then the final reads of all."""
    for seed in seeds:
        maker = Maker(Random(seed))
        maker.new_value = lambda number, maker=maker: new_value(maker, number)
        written = [[] for _ in range(BUNDLE)]
        versions = [draw_versions(maker) for _ in range(BUNDLE)]
        parts = []
        for maker.key in range(BUNDLE):
            start = len(maker.events)
            maker.main_phase(versions[maker.key], 1 + maker.below(5), written[maker.key], recent)
            parts.append(maker.events[start:])
        final_from = 1 + max(op.index for op in maker.events if op.f != "read")
        for maker.key in range(BUNDLE):
            start = len(maker.events)
            maker.final_reads(versions[maker.key], written[maker.key], recent)
            parts[maker.key] += maker.events[start:]
        yield seed, parts, final_from, History(Header(1, "register"), maker.events)


def compare_lost_writes(seeds):
    lost = Counter()
    broken = 0
    for seed, parts, final_from, history in bundles_with_final_reads(
        seeds, some_versions, lambda _maker, number: number
    ):
        verdict = judge(Durability(), history)
        anomalies = verdict.anomalies
        assert verdict.counts["verified_writes"] == sum(len(oracle.verified_writes(part, final_from)) for part in parts)
        expected = [oracle.lost_writes(part, final_from) for part in parts]
        assert {anomaly.ops[0] for anomaly in anomalies} == set().union(*expected), seed
        lost.update(anomaly.certificate["by"] for anomaly in anomalies)
        broken += sum(map(bool, expected))
        if seed % VALID_AGAIN == 0:
            judge_valid_ones(Durability(), history, {key for key, writes in enumerate(expected) if writes})
    seeds.note(broken)
    assert lost["versions"] > len(seeds)
    assert lost["real-time"] > len(seeds)


def history_of_two_nodes(random):
    """Two processes write and read one key, at two nodes or at unknown ones. The last write is read at the end."""
    events = []
    running = {}
    written = []
    nodes = random.choice([(None,), ("n1", "n2"), ("n1", "n1", "n1", "n2")])

    def emit(process, type_, f, value=None, node=None):
        events.append(Op(index=len(events), process=process, type=type_, f=f, key="k", value=value, node=node))

    left = 8
    while left or running:
        process = random.choice([0, 0, 0, 1]) if left else next(iter(running))
        if process in running:
            f, value = running.pop(process)
            emit(process, "ok", f, value or random.choice([None, *written][-3:]), random.choice(nodes))
            continue
        left -= 1
        if len(written) < 4 and random.random() < 0.5:
            written.append(len(written) + 1)
            running[process] = "write", written[-1]
        else:
            running[process] = "read", None
        emit(process, "invoke", *running[process])
    emit(0, "invoke", "write", 9)
    emit(0, "ok", "write", 9, nodes[0])
    emit(0, "invoke", "read")
    emit(0, "ok", "read", 9, nodes[0])
    return History(Header(1, "register"), events)


def compare_missed_writes(seeds):
    answers = Counter()
    for seed in seeds:
        random = Random(seed)
        for _ in range(5):
            history = history_of_two_nodes(random)
            verdict = judge(Durability(), history)
            expected = oracle.missed_writes(history.events, len(history.events) - 2)
            assert verdict.counts["missed_writes"] == len(expected), seed
            answers[verdict.answer] += 1
            if expected:
                final = {"key": "k", "by": "real-time", "final": len(history.events) - 2}
                assert verify(history, Verdict("durability", "valid", certificate={"keys": [final]})), seed
    seeds.note(answers["unknown"], answers.total())
    assert min(answers["valid"], answers["unknown"]) > len(seeds) // 2
