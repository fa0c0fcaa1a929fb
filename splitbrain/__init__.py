"""Tests whether a replicated system keeps its consistency promises when things break.

The five folders of the project are packages of this one: `harness/plan` is `splitbrain.harness.plan`. What tests and
plug-ins need most can be imported from here:

    from splitbrain import simulate

    @simulate(nodes=3, nemesis=("partition",), seeds=50)
    def test_the_store_is_linearizable(judged):
        assert not judged.broken()
"""

from __future__ import annotations

TYPE_CHECKING = False  # importing `typing` would cost every command several milliseconds

if TYPE_CHECKING:
    from splitbrain.checkers.datatypes.models import Model
    from splitbrain.checkers.protocol import Budget, Checker
    from splitbrain.harness.history import Header, History
    from splitbrain.harness.history.op import Op
    from splitbrain.harness.history.verdict import Anomaly, Verdict
    from splitbrain.harness.plan import Plan
    from splitbrain.harness.testing import plan_from, run_plan, simulate
else:
    _HOMES = {
        "checkers.datatypes.models": ("Model",),
        "checkers.protocol": ("Budget", "Checker"),
        "harness.history": ("Header", "History"),
        "harness.history.op": ("Op",),
        "harness.history.verdict": ("Anomaly", "Verdict"),
        "harness.plan": ("Plan",),
        "harness.testing": ("plan_from", "run_plan", "simulate"),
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
    "Budget",
    "Checker",
    "Header",
    "History",
    "Model",
    "Op",
    "Plan",
    "Verdict",
    "plan_from",
    "run_plan",
    "simulate",
]
