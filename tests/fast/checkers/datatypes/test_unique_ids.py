"""Unique IDs are valid only if some were issued."""

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.unique_ids import UniqueIds
from splitbrain.history import Header, History
from splitbrain.history.op import Op


@pytest.mark.parametrize(("outcome", "answer"), [("ok", "valid"), ("fail", "unknown"), ("info", "unknown")])
def test_a_history_without_an_acknowledged_id_is_inconclusive(outcome, answer):
    events = [Op(index=0, process=0, f="generate"), Op(index=1, process=0, type=outcome, f="generate", value=1)]
    assert UniqueIds().check(History(Header(model="unique-ids"), events), Budget(10)).answer == answer
