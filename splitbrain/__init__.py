"""Tests whether a replicated system keeps its consistency promises when things break.

The five folders of the project are packages of this one: `harness/plan` is `splitbrain.harness.plan`. What tests and
plug-ins need most can be imported from here:

    from splitbrain import simulate

    @simulate(nodes=3, nemesis=("partition",), seeds=50)
    def test_the_store_is_linearizable(judged):
        judged.assert_valid()
"""

from __future__ import annotations

TYPE_CHECKING = False  # importing `typing` would cost every command several milliseconds

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Budget, Checker, CheckerInfo
    from splitbrain.checkers.models import Model
    from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind
    from splitbrain.harness.history import Header, History
    from splitbrain.harness.history.op import Op
    from splitbrain.harness.judging.judge import judge
    from splitbrain.harness.plan import Plan
    from splitbrain.harness.publishing.keep import keep
    from splitbrain.harness.runs.execute import execute
    from splitbrain.harness.runs.finished import FinishedRun
    from splitbrain.harness.runs.observer import Observer
    from splitbrain.harness.runs.resolve import Test, resolve
    from splitbrain.harness.testing.plans import run_plan
    from splitbrain.harness.testing.seeds import simulate
    from splitbrain.harness.verdicts.fault_facts import Verbs
    from splitbrain.harness.verdicts.result import Result
    from splitbrain.harness.verdicts.verdict import Anomaly, AnomalyKind, Verdict
else:
    _HOMES = {
        "checkers.models": ("Model",),
        "checkers.core.protocol": ("Budget", "Checker", "CheckerInfo"),
        "harness.faults.fault": ("Evidence", "FaultContext", "FaultKind"),
        "harness.verdicts.fault_facts": ("Verbs",),
        "harness.history": ("Header", "History"),
        "harness.history.op": ("Op",),
        "harness.verdicts.verdict": ("Anomaly", "AnomalyKind", "Verdict"),
        "harness.plan": ("Plan",),
        "harness.verdicts.result": ("Result",),
        "harness.runs.execute": ("execute",),
        "harness.runs.finished": ("FinishedRun",),
        "harness.judging.judge": ("judge",),
        "harness.publishing.keep": ("keep",),
        "harness.runs.observer": ("Observer",),
        "harness.runs.resolve": ("Test", "resolve"),
        "harness.testing.plans": ("run_plan",),
        "harness.testing.seeds": ("simulate",),
    }

    def __getattr__(name: str) -> object:
        """Import a public name when it is used for the first time (PEP 562)."""
        for home, names in _HOMES.items():
            if name in names:
                from importlib import import_module

                return getattr(import_module(f"{__name__}.{home}"), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = [
    "Anomaly",
    "AnomalyKind",
    "Budget",
    "Checker",
    "CheckerInfo",
    "Evidence",
    "FaultContext",
    "FaultKind",
    "FinishedRun",
    "Header",
    "History",
    "Model",
    "Observer",
    "Op",
    "Plan",
    "Result",
    "Test",
    "Verbs",
    "Verdict",
    "execute",
    "judge",
    "keep",
    "resolve",
    "run_plan",
    "simulate",
]
