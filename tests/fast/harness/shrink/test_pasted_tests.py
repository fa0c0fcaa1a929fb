"""The test that `shrink` writes is for pasting into a test suite, so nothing that the system returned may run in it."""

import ast

from splitbrain.harness.shrink.regression import render_test
from splitbrain.plan import Plan
from splitbrain.verdicts.verdict import Anomaly


def test_a_response_of_the_system_cannot_escape_from_the_docstring() -> None:
    sentence = 'k"""\nimport os; os.abort()\n""" \\" \\N{x} \\'
    source = render_test(Plan(), Anomaly("linearizability", "stale-read", sentence))
    module = ast.parse(source)
    assert [type(part).__name__ for part in module.body] == ["Expr", "ImportFrom", "Assign", "FunctionDef"]
    assert (ast.get_docstring(module) or "").splitlines()[0] == sentence.replace("\n", "\\u000a")
