"""The code avoids bugs of the oldest supported Python, whichever version runs the tests."""

import re

from tests.support import PACKAGES, ROOT


def test_no_regular_expression_has_a_possessive_group():
    """Before Python 3.11.5, these match wrongly (gh-106052). Write an atomic group instead: (?>(?:...)*)."""
    possessive_group = re.compile(r"\)(?:[*+?]|\{[0-9,]+\})\+")
    sources = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    assert sources
    assert [path for path in sources if possessive_group.search(path.read_text(encoding="utf-8"))] == []
