"""Reading Porcupine's visualizations."""

import json

import pytest

from splitbrain.formats.foreign.porcupine import read_page


@pytest.mark.parametrize("keys", [[None], [0, 1], [0, 1, 2]])
def test_each_of_several_partitions_is_a_key(keys):
    partition = {"History": [{"ClientId": 0, "Start": 1, "End": 2, "Description": "put(1)"}]}
    records, _ = read_page("data = " + json.dumps({"Partitions": [partition] * len(keys)}))
    assert [record["key"] for record in records] == keys


@pytest.mark.parametrize(("text", "value"), [("7", 7), ("-7", -7), ("'7'", "7"), ("nil", None)])
def test_a_value_keeps_its_type_and_sign(text, value):
    partition = {"History": [{"ClientId": 0, "Start": 1, "End": 2, "Description": f"get() -> {text}"}]}
    [record], _ = read_page("data = " + json.dumps({"Partitions": [partition]}))
    assert record["value"] == value
