"""As in the fast tier, without padding and with hundreds of lines of it."""

import pytest

from tests.support.comparisons.dialects import DIALECTS, compare_lengths_and_formats


@pytest.mark.parametrize(("before", "after"), [(0, 0), (60, 3), pytest.param(0, 60, marks=pytest.mark.extended)])
@pytest.mark.parametrize("name", DIALECTS)
def test_a_verdict_depends_on_neither_length_nor_format(name, before, after, tmp_path, monkeypatch):
    compare_lengths_and_formats(DIALECTS[name], tmp_path, monkeypatch, before, after, block_bytes=4000)
