"""Neither valid traffic around a history, nor its format, nor its reader changes the verdict."""

import pytest
from msgspec.structs import replace

from splitbrain.formats.foreign import initial_value
from splitbrain.history import Header, History
from splitbrain.randomness.streams import Random
from tests.support.comparisons.dialects import DIALECTS, compare_lengths_and_formats
from tests.support.oracle.sequential import OBJECTS, random_history


@pytest.mark.parametrize("name", DIALECTS)
def test_a_verdict_depends_on_neither_length_nor_format(name, tmp_path, monkeypatch):
    compare_lengths_and_formats(DIALECTS[name], tmp_path, monkeypatch, before=1, after=0, block_bytes=300)


def test_the_early_events_show_the_same_first_values_as_all_events(monkeypatch):
    samples = (random_history(Random(seed), OBJECTS["register"]) for seed in range(100))
    histories = [History(Header(), [replace(op, index=index) for index, op in enumerate(ops)]) for ops in samples]
    found = list(map(initial_value.list_first_values, histories))
    assert any(found)
    monkeypatch.setattr(initial_value, "_select_early_events", lambda history: history.events)
    assert found == list(map(initial_value.list_first_values, histories))
