"""Lost writes against brute force, on small random histories."""

from collections import Counter
from random import Random

from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.durability.checker import Durability
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.verdicts.verdict import Verdict
from tests.support.oracle import durability as oracle
from tests.support.oracle.verification import verify

BUNDLE = 40
"""Small histories are checked together, as the keys of one history. That spreads the fixed cost of a check."""
VALID_AGAIN = 5
"""In every fifth bundle, the valid histories are checked again by themselves, so that they get a certificate."""
FUNCTIONS = ("read",) * 5 + ("write",) * 4 + ("cas",)
OUTCOMES = ("ok",) * 8 + ("info", "fail")
NEVER_WRITTEN = 8


class RegisterEventMaker:
    """Generates random operations on one key at a time, with consecutive event indices.

    In its methods, `written` lists the values that the key was given so far. `version_of` maps a value to its version,
    and is None for a key without versions.
    """

    def __init__(self, random, new_value):
        self.random = random
        self.events = []
        self.key = 0
        self.free_process = 0
        self.new_value = new_value

    def below(self, number):
        return int(self.random.random() * number)

    def choose(self, options):
        return options[self.below(len(options))]

    def add_main_phase(self, version_of, operations, written):
        """Add interleaved reads, writes and compare-and-sets by one to three processes."""
        first = self.free_process
        processes = list(range(first, first + self.choose((1, 2, 2, 3))))
        self.free_process += 10
        shared_session = first if self.random.random() < 0.2 else None
        running = {}
        while (operations and processes) or running:
            candidates = processes if operations else list(running)
            process = self.choose(candidates)
            if process not in running:
                operations -= 1
                running[process] = self._invoke(process, written, shared_session)
                continue
            completion = self._complete(running.pop(process), version_of, written)
            if completion.type == "info":
                processes.remove(process)

    def add_final_reads(self, version_of, written):
        """Add one to three reads by new processes. They usually agree, and the first one always succeeds."""
        self.free_process += 10
        first = self.free_process
        common_value = self._draw_read_value(written)
        for process in range(first, first + 1 + self.below(3)):
            value = common_value if self.random.random() < 0.7 else self._draw_read_value(written)
            if self.random.random() < 0.05:
                value = NEVER_WRITTEN
            succeeds = process == first or self.random.random() < 0.8
            self._emit(process, "invoke", "read")
            if succeeds:
                version = version_of(value) if version_of else None
                self._emit(process, "ok", "read", value, version=version)
            else:
                self._emit(process, "fail", "read", value)

    def _draw_read_value(self, written):
        """Usually return the latest write, so that many histories are valid."""
        if not written:
            return None
        if self.random.random() < 0.6:
            return written[-1]
        return self.choose([*written, None])

    def _invoke(self, process, written, session):
        f = self.choose(FUNCTIONS)
        value = None
        if f != "read":
            value = self.new_value(self, len(written) + 1)
            written.append(value)
        if f == "cas":
            expected = self.below(value)
            value = [expected, value]
        return self._emit(process, "invoke", f, value, session=session)

    def _complete(self, invocation, version_of, written):
        f = invocation.f
        outcome = self.choose(OUTCOMES)
        value = invocation.value
        if f == "read" and outcome == "ok":
            value = self._draw_read_value(written)
        version = None
        if version_of and outcome == "ok":
            value_afterwards = value[1] if f == "cas" else value
            version = version_of(value_afterwards)
        return self._emit(invocation.process, outcome, f, value, version=version, session=invocation.session)

    def _emit(self, process, type_, f, value=None, **fields):
        op = Op(index=len(self.events), process=process, type=type_, f=f, key=self.key, value=value, **fields)
        self.events.append(op)
        return op


def check(checker, history):
    verdict = checker.check(history, Budget(60))
    assert verdict.answer in ("valid", "invalid") or verdict.counts["missed_writes"], verdict
    assert verdict.counts["anomalies"] == len(verdict.anomalies)
    assert verify(history, verdict) == []
    return verdict


def check_valid_ones(checker, history, broken_keys):
    """Check that a bundle loses nothing once its invalid keys are removed."""
    valid_events = [op for op in history.events if op.key not in broken_keys]
    renumbered = [replace(op, index=index) for index, op in enumerate(valid_events)]
    verdict = check(checker, History(history.header, renumbered))
    expected = "unknown" if verdict.counts["missed_writes"] else "valid"
    assert verdict.answer == expected


def draw_noisy_versions(maker):
    """Return a function from one key's values to their versions, or None for a key without versions.

    The versions follow the order of invocation exactly or nearly, or several values share one.
    """
    kind = maker.choose(("none", "sorted", "shuffled", "shuffled", "colliding"))
    if kind == "none":
        return None
    noise = {"sorted": 0, "shuffled": 15, "colliding": 30}[kind]
    numbers = []  # by value
    for value in range(9):
        offset = maker.below(2 * noise + 1) - noise
        numbers.append(30 + value * 10 + offset)  # 30 is the most noise, so no number is negative
    if kind == "colliding":
        numbers = [number // 10 for number in numbers]

    def version_of(value):
        if value is None:
            return (1, 0)
        return (1, numbers[value])

    return version_of


def bundles_with_final_reads(seeds, draw_versions, new_value):
    """Yield a bundle for each seed: the main phases of all keys, one after another, and then their final reads.

    Args:
        draw_versions: A function like `draw_noisy_versions`.
        new_value: Takes the maker and the number of a write within its key, and returns the value to write.

    Yields:
        The seed, the events of each key, the index after the last event of any write, and the whole history.
    """
    for seed in seeds:
        maker = RegisterEventMaker(Random(seed), new_value)
        written = [[] for _ in range(BUNDLE)]
        versions = [draw_versions(maker) for _ in range(BUNDLE)]
        for key in range(BUNDLE):
            maker.key = key
            maker.add_main_phase(versions[key], operations=1 + maker.below(5), written=written[key])
        final_from = 1 + max(op.index for op in maker.events if op.f != "read")
        for key in range(BUNDLE):
            maker.key = key
            maker.add_final_reads(versions[key], written[key])
        parts = [[] for _ in range(BUNDLE)]
        for op in maker.events:
            parts[op.key].append(op)
        yield seed, parts, final_from, History(Header(splitbrain=1, model="register"), maker.events)


def compare_lost_writes(seeds):
    lost_by_proof = Counter()
    broken = 0
    bundles = bundles_with_final_reads(seeds, draw_noisy_versions, new_value=lambda _maker, number: number)
    for seed, parts, final_from, history in bundles:
        verdict = check(Durability(), history)
        verified = sum(len(oracle.verified_writes(part, final_from)) for part in parts)
        assert verdict.counts["verified_writes"] == verified
        lost_by_key = [oracle.lost_writes(part, final_from) for part in parts]
        for key in {anomaly.key for anomaly in verdict.anomalies if anomaly.name == "garbage-read"}:
            final_values = {op.value for op in parts[key] if op.type == "ok" and op.index > final_from}
            assert final_values == {NEVER_WRITTEN}, seed
            lost_by_key[key] = {max(lost_by_key[key])}  # only the last write is reported
        reported = {anomaly.ops[0] for anomaly in verdict.anomalies}
        assert reported == set().union(*lost_by_key), seed

        lost_by_proof.update(anomaly.certificate["by"] for anomaly in verdict.anomalies)
        broken_keys = {key for key, writes in enumerate(lost_by_key) if writes}
        broken += len(broken_keys)
        if seed % VALID_AGAIN == 0:
            check_valid_ones(Durability(), history, broken_keys)
    seeds.note(broken)
    assert lost_by_proof["versions"] > len(seeds)
    assert lost_by_proof["real-time"] > len(seeds)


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
            if f == "read":
                last_three_values = [None, *written][-3:]
                value = random.choice(last_three_values)
            emit(process, "ok", f, value, node=random.choice(nodes))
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
    return History(Header(splitbrain=1, model="register"), events)


def compare_missed_writes(seeds):
    answers = Counter()
    for seed in seeds:
        random = Random(seed)
        for _ in range(5):
            history = history_of_two_nodes(random)
            verdict = check(Durability(), history)
            final_read = len(history.events) - 2
            expected = oracle.missed_writes(history.events, final_read)
            assert verdict.counts["missed_writes"] == len(expected), seed
            answers[verdict.answer] += 1
            if expected:
                # The verifier must reject a claim that this history is valid.
                claim = {"key": "k", "by": "real-time", "final": final_read}
                false_verdict = Verdict("durability", "valid", certificate={"keys": [claim]})
                assert verify(history, false_verdict), seed
    seeds.note(answers["unknown"], answers.total())
    assert min(answers["valid"], answers["unknown"]) > len(seeds) // 2
