"""The verifier of durable appends accepts the checker's certificates, and no others."""

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.transactions.durability import DurableAppends
from splitbrain.history import Header, History
from splitbrain.history.op import FINAL_READS, NEMESIS, Op


def history_of(final_reads, outcome="ok"):
    """An append of 1 to x, and then final reads as (node, key, list)."""
    append = [["append", "x", 1]]
    rows = [(0, "invoke", "txn", append, None), (0, outcome, "txn", append, None)]
    rows.append((NEMESIS, "info", FINAL_READS, None, None))
    for node, key, elements in final_reads:
        rows += [(1, "invoke", "txn", [["r", key, None]], node), (1, "ok", "txn", [["r", key, elements]], node)]
    events = [
        Op(index=index, process=process, type=kind, f=f, value=value, node=node)
        for index, (process, kind, f, value, node) in enumerate(rows)
    ]
    return History(Header(splitbrain=1, model="transactions"), events)


KEPT = history_of([("n1", "x", []), ("n2", "x", [1])])
LOST = history_of([("n1", "x", []), ("n2", "x", [])])
ONE_NODE_NOT_READ = history_of([("n1", "x", []), ("n2", "y", [])])
FAILED = history_of([("n1", "x", []), ("n2", "x", [])], outcome="fail")


@pytest.mark.parametrize(
    ("history", "answer", "others"),
    [(KEPT, "valid", [LOST, ONE_NODE_NOT_READ, FAILED]), (LOST, "invalid", [KEPT, ONE_NODE_NOT_READ, FAILED])],
    ids=["kept", "lost"],
)
def test_a_certificate_holds_only_for_its_own_history(history, answer, others):
    verdict = DurableAppends().check(history, Budget(60))
    assert verdict.answer == answer
    assert verify(history, verdict, DurableAppends()) == []
    for other in others:
        assert verify(other, verdict, DurableAppends()) != []
