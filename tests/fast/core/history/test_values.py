"""The value table of a long history gives the same values lazily and in bulk."""

import numpy as np
import pytest

from splitbrain.history.op import encode_canonical
from splitbrain.history.values import ABSENT, FEW, NUMBER, OTHER, PAIR, ValueTable

TAGS = np.array([NUMBER, PAIR, ABSENT, OTHER, NUMBER, PAIR, OTHER], np.uint8)
FIRST = np.array([7, 3, 0, 1, -2, 7, 2])
SECOND = np.array([0, 7, 0, 0, 0, -2, 0])
EXPECTED = [7, [3, 7], None, "word", -2, [7, -2], 1.5]


def make_values() -> tuple[ValueTable, np.ndarray]:
    return ValueTable.of(TAGS, FIRST, SECOND, [None, "word", 1.5])


def test_each_code_maps_to_its_value():
    values, codes = make_values()
    assert [values[code] for code in codes.tolist()] == EXPECTED


def test_indexing_and_iterating_agree():
    values, _ = make_values()
    singly = [values[code] for code in range(len(values))]
    assert singly == list(values) == values[:] == [None, -2, 3, 7, [3, 7], [7, -2], "word", 1.5]
    assert [values[code - len(values)] for code in range(len(values))] == singly
    for _ in range(FEW):
        assert values[0] is None
    assert [values[code] for code in range(len(values))] == singly


def test_a_code_out_of_range_is_rejected():
    values, _ = make_values()
    with pytest.raises(IndexError):
        values[len(values)]


def test_values_are_the_same_text_whatever_the_order_of_fields():
    assert encode_canonical({"a": [1], "b": {"d": 1, "c": 2}}) == encode_canonical({"b": {"c": 2, "d": 1}, "a": [1]})
    assert encode_canonical({2: 1, 1: 2}) == encode_canonical({"1": 2, "2": 1})
    assert len({encode_canonical(value) for value in (1, 1.0, True, "1", None, [1])}) == 6
