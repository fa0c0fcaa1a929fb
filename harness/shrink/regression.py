"""Writes the test that `splitbrain shrink` generates, for pasting into a test suite."""

from __future__ import annotations

import re
from pprint import pformat
from typing import Any, Final

from splitbrain.base.output import escape_line
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.spec import find_changed_fields, find_unused
from splitbrain.plan import Plan
from splitbrain.verdicts.verdict import Anomaly

TEST_TEMPLATE: Final = '''"""{sentence}

Found and shrunk by splitbrain; `splitbrain replay` shows each step.
"""

from splitbrain import run_plan

PLAN = {plan}


def {name}():
    # These operations suffice to show the bug, but not to prove a correct system valid: it may even reject them.
    # So this test complements those that call assert_valid() on whole runs.
    run_plan(PLAN).assert_no_violation()
'''


def name_test(anomaly: Anomaly) -> str:
    """Return the name of the test's function, which also names its file."""
    return "test_no_" + re.sub(r"\W", "_", anomaly.name)


def render_test(plan: Plan, anomaly: Anomaly) -> str:
    """Return the source of a Python test that fails as long as this plan shows an anomaly."""
    sentence = escape_line(anomaly.sentence).replace("\\", "\\\\").replace('"', '\\"')  # escaped for the docstring
    fields = pformat(_find_needed_fields(plan), width=110, sort_dicts=False)
    return TEST_TEMPLATE.format(sentence=sentence, plan=fields, name=name_test(anomaly))


def _find_needed_fields(plan: Plan) -> dict[str, Any]:
    """The fields and options that differ from the defaults of the plan's system, and still apply after shrinking."""
    selection = select(plan)
    fields = find_changed_fields(selection)
    for path in find_unused(fields, selection):
        table, _, name = path.rpartition(".")
        settings = fields[table] if table else fields
        del settings[name]
    return fields
