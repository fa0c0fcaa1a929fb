"""Renaming one type of operation to an unknown name never turns a verdict into its opposite, for any checker."""

from functools import cache
from itertools import islice

import msgspec
import pytest
from msgspec.structs import replace

from splitbrain.base import registry
from splitbrain.base.errors import SplitbrainError
from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.analysis.whole_history import check_file
from splitbrain.history import Header, History
from splitbrain.history.op import FINAL_READS, NEMESIS, Op
from tests.support.oracle import random_delivery, random_invariants, random_objects, random_structures
from tests.support.oracle.lagging_store import WORKLOADS, LaggingStore

CHECKERS = {name: registry.load("checkers", name)() for name in registry.names("checkers")}
OF_OPERATIONS = [name for name, one in CHECKERS.items() if one.info.role == "guarantee" and name != "log-pattern"]
FAKES = {
    "counter": random_objects.FakeCounter,
    "queue": random_objects.FakeQueue,
    "lock": random_objects.FakeLock,
}


def run_serially(model, *operations):
    """Each operation is a function, its argument, and the fields of its completion. The last is a final read."""
    events = []
    for f, argument, fields in operations:
        call = Op(process=0, f=f, value=argument, node="n1")
        events += [call, replace(call, type="ok", **fields)]
    events.insert(-2, Op(process=NEMESIS, type="info", f=FINAL_READS))
    return History(Header(model=model), [replace(op, index=index) for index, op in enumerate(events)])


@cache
def list_histories():
    histories = []
    for seen in (1, 2):
        writes = [("write", number, {"version": (1, number)}) for number in (1, 2)]
        read = {"value": seen, "version": (1, seen), "token": (1, 2), "applied": (1, 2)}
        histories.append(run_serially("register", *writes, ("read", None, read)))
        histories.append(run_serially("eventual-set", ("add", 2, {}), ("read", None, {"value": [seen]})))
        commits = [("commit", {"a": offset}, {}) for offset in (1, 2)]
        histories.append(run_serially("kafka", *commits, ("committed", ["a"], {"value": {"a": seen}})))
    for seed in range(60):
        histories += [LaggingStore(name, seed, chaos=seed % 2 / 2, lag=0).record(10) for name in WORKLOADS]
        for model, case in random_invariants.KINDS.items():
            histories.append(History(Header(model=model), random_structures.made(seed, case.fake())))
        for model, fake in FAKES.items():
            maker = random_objects.Maker(seed)
            maker.part(fake(), 8)
            histories.append(History(Header(model=model), maker.events))
        for model, system in (("kafka", random_delivery.Log), ("watch", random_delivery.Store)):
            histories.append(History(Header(model=model), system(seed, seed % 2 / 5).events()))
    return histories


def check_as_file(path, events, model, name):
    path.write_bytes(msgspec.json.Encoder().encode_lines(events))
    try:
        _, result = check_file(CheckOptions(path, model=model, checkers=[name]), Budget(60))
    except SplitbrainError as error:
        assert "--names" in str(error)
        return "rejected"
    return result.outcome


@pytest.mark.parametrize("name", OF_OPERATIONS)
@pytest.mark.parametrize("answer", ["valid", "invalid"])
def test_no_checker_decides_a_history_with_an_unknown_operation(name, answer, tmp_path):
    checker = CHECKERS[name]
    suitable = (one for one in list_histories() if one.header.model in checker.info.models or not checker.info.models)
    histories = list(islice((one for one in suitable if run_checker(one, checker, Budget(60)).answer == answer), 8))
    assert histories
    for history in histories:
        for f in history.operations.functions():
            events = [replace(op, f=f"{f}_elsewhere") if op.f == f else op for op in history.events]
            assert run_checker(History(history.header, events), checker, Budget(60)).answer == "unknown"
            for model in (history.header.model, None):
                assert check_as_file(tmp_path / "history.jsonl", events, model, name) == "rejected"
