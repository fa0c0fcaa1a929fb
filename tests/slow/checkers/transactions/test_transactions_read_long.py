"""The columnar and the general reader give the same verdicts on transactions, witnesses included."""

from collections import Counter as Count
from random import Random

import msgspec

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.transactions import Transactions
from splitbrain.checkers.transactions.reading import read_transactions
from splitbrain.harness.history import Header
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.reader import read_history
from tests.support.oracle.made_transactions import made
from tests.support.oracle.rechecked import verify
from tests.support.oracle.transactions import JUDGES
from tests.support.torture import some_and_many


def write_history(path, random, events):
    """A file of these events: with or without a header, faults in between, and keys that are words or numbers."""
    header = Header(1, "transactions", order=random.choice(("", "", "session")))
    keys = {"x": "x", "y": 7, "z": "a.5"} if random.random() < 0.5 else {"x": 2, "y": 1, "z": 0}
    lines = [msgspec.json.encode(header)] if random.random() < 0.8 else []
    for op in events:
        if random.random() < 0.1:
            fault = Op(process=NEMESIS, type="info", f="start-partition", value={"fault": "p"})
            lines.append(msgspec.json.encode(fault))
        steps = [[f, keys[key], value] for f, key, value in op.value]
        lines.append(msgspec.json.encode(msgspec.structs.replace(op, index=-1, time=op.index * 10, value=steps)))
    cut = random.random() < 0.1
    path.write_bytes(b"\n".join(lines) + (b'\n{"process":1,"type' if cut else b"\n"))


LEVELS = tuple(JUDGES)


@some_and_many(200)
def test_both_readers_give_the_same_verdict_and_verification(tmp_path, seeds):
    path = tmp_path / "history.jsonl"
    answers = Count()
    for seed in seeds:
        random = Random(seed)
        events, _ = made(seed)
        write_history(path, random, events)
        level = LEVELS[seed % len(LEVELS)]
        long = read_transactions(path)
        plain = read_history(path)
        assert long is not None and long.truncated == plain.truncated, seed
        verdict = Transactions(level).check(long, Budget(60))
        assert verdict == Transactions(level).check(plain, Budget(60)), (seed, level)
        assert verify(long, verdict) == verify(plain, verdict) == [], (seed, level)
        assert list(long.events) == list(plain.events) and long.fault_events == plain.fault_events, seed
        assert long.last_ns == plain.last_ns
        answers[verdict.answer] += 1
        if verdict.answer == "valid":
            wrong = spoiled(random, verdict)
            assert bool(verify(long, wrong)) == bool(verify(plain, wrong)), (seed, level, wrong.certificate)
    seeds.note(answers["invalid"])
    assert min(answers["valid"], answers["invalid"]) > len(seeds) / 25, answers


def spoiled(random, verdict):
    """Corrupt the certificate: swap two entries, and sometimes drop one."""
    certificate = dict(verdict.certificate)
    name = next((name for name in ("order", "schedule", "commits") if name in certificate), None)
    if name is not None and len(certificate[name]) > 1:
        places = list(certificate[name])
        one, other = random.sample(range(len(places)), 2)
        places[one], places[other] = places[other], places[one]
        certificate[name] = places if random.random() < 0.8 else places[1:]
    return msgspec.structs.replace(verdict, certificate=certificate)
