"""The columnar and the general reader give the same verdicts on transactions, witnesses included."""

from collections import Counter
from random import Random

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.column_reader import read_transactions
from splitbrain.formats.reader import read_history
from splitbrain.history import Header
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.access import find_reads
from tests.support.column_readers import read_with
from tests.support.oracle.random_transactions import made
from tests.support.oracle.transactions import CHECKS
from tests.support.oracle.verification import verify
from tests.support.torture import some_and_many

pytestmark = pytest.mark.extended


def write_history(path, random, events):
    """Write these events to a file: with or without a header, with faults in between, and sometimes truncated."""
    header = Header(splitbrain=1, model="transactions", order=random.choice(("", "", "session")))
    keys = {"x": 2, "y": 1, "z": 0}
    if random.random() < 0.5:
        keys = {"x": "x", "y": 7, "z": "a.5"}
    lines = []
    if random.random() < 0.8:
        lines.append(msgspec.json.encode(header))
    for op in events:
        if random.random() < 0.1:
            fault = Op(process=NEMESIS, type="info", f="start-partition", value={"fault": "p"})
            lines.append(msgspec.json.encode(fault))
        steps = [[f, keys[key], value] for f, key, value in op.value]
        lines.append(msgspec.json.encode(msgspec.structs.replace(op, index=-1, time=op.index * 10, value=steps)))
    content = b"\n".join(lines) + b"\n"
    if random.random() < 0.1:
        content += b'{"process":1,"type'
    path.write_bytes(content)


LEVELS = tuple(CHECKS)


@some_and_many(200)
def test_both_readers_give_the_same_verdict_and_verification(tmp_path, seeds):
    path = tmp_path / "history.jsonl"
    answers = Counter()
    for seed in seeds:
        random = Random(seed)
        events, _ = made(seed)
        write_history(path, random, events)
        level = LEVELS[seed % len(LEVELS)]
        columnar = read_with(read_transactions, path)
        plain = read_history(path)
        assert columnar is not None, seed
        assert columnar.truncated == plain.truncated, seed
        verdict = Transactions(level).check(columnar, Budget(60))
        assert verdict == Transactions(level).check(plain, Budget(60)), (seed, level)
        assert verify(columnar, verdict) == verify(plain, verdict) == [], (seed, level)
        assert list(columnar.events) == list(plain.events), seed
        assert columnar.fault_events == plain.fault_events, seed
        assert find_reads(columnar.operations).tolist() == find_reads(plain.operations).tolist(), seed
        assert columnar.last_ns == plain.last_ns
        answers[verdict.answer] += 1
        if verdict.answer == "valid":
            wrong = corrupt(random, verdict)
            assert bool(verify(columnar, wrong)) == bool(verify(plain, wrong)), (seed, level, wrong.certificate)
    seeds.note(answers["invalid"])
    assert min(answers["valid"], answers["invalid"]) > len(seeds) / 25, answers


def corrupt(random, verdict):
    """Corrupt the certificate: swap two entries, and sometimes drop one."""
    certificate = dict(verdict.certificate)
    name = next((name for name in ("order", "schedule", "commits") if name in certificate), None)
    if name is not None and len(certificate[name]) > 1:
        entries = list(certificate[name])
        first, second = random.sample(range(len(entries)), 2)
        entries[first], entries[second] = entries[second], entries[first]
        certificate[name] = entries if random.random() < 0.8 else entries[1:]
    return msgspec.structs.replace(verdict, certificate=certificate)
