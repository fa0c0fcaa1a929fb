"""Tests whether a replicated system keeps its consistency guarantees under faults.

This directory holds the core, such as `splitbrain.history`. The five other top-level directories are subpackages too:
`harness/runs` is `splitbrain.harness.runs`. The public API can be imported from here:

    from splitbrain import simulate

    @simulate(nodes=3, nemesis=("partition",), seeds=50)
    def test_the_store_is_linearizable(checked):
        checked.assert_valid()
"""

# Import nothing here, not even `__future__`: under `python -m`, the working directory is still on the import path.
TYPE_CHECKING = False  # importing `typing` would cost every command several milliseconds

if TYPE_CHECKING:
    from splitbrain import generator
    from splitbrain.base.errors import SplitbrainError
    from splitbrain.checkers.core.protocol import Budget, Checker, CheckerInfo
    from splitbrain.checkers.core.recheck import verify
    from splitbrain.checkers.datatypes.unique_ids import UniqueIds
    from splitbrain.checkers.linearizability import Linearizability
    from splitbrain.checkers.models import IMPOSSIBLE, UNKNOWN, Call, Decision, Model, build_anomaly_from_calls
    from splitbrain.generator import PENDING, Context, Generator, Pending
    from splitbrain.harness import products
    from splitbrain.harness.analysis.analyze import analyze
    from splitbrain.harness.cli.check import check
    from splitbrain.harness.environments.simulation.environment import SimEnvironment
    from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind
    from splitbrain.harness.planning.test import Test
    from splitbrain.harness.publishing.saving import save_run
    from splitbrain.harness.runs.execute import execute
    from splitbrain.harness.runs.finished import FinishedRun
    from splitbrain.harness.runs.observer import Observer
    from splitbrain.harness.testing.plans import resolve, run_plan
    from splitbrain.harness.testing.seeds import simulate
    from splitbrain.history import Header, History
    from splitbrain.history.op import Op
    from splitbrain.interfaces.protocols import BreaksDisks, LinkShape, Option, Processes
    from splitbrain.interfaces.system import System
    from splitbrain.plan import Plan
    from splitbrain.verdicts.fault_facts import Verbs
    from splitbrain.verdicts.result import Result
    from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict
    from splitbrain.workloads.protocol import Workload
    from splitbrain.workloads.read_back import read_from_every_node

    __version__: str
else:
    _HOMES = {
        "checkers.models": ("IMPOSSIBLE", "UNKNOWN", "Call", "Decision", "Model", "build_anomaly_from_calls"),
        "checkers.core.protocol": ("Budget", "Checker", "CheckerInfo"),
        "harness.faults.fault": ("Evidence", "FaultContext", "FaultKind"),
        "verdicts.fault_facts": ("Verbs",),
        "history": ("Header", "History"),
        "history.op": ("Op",),
        "verdicts.verdict": ("Anomaly", "AnomalyKind", "Verdict"),
        "plan": ("Plan",),
        "verdicts.result": ("Result",),
        "harness.runs.execute": ("execute",),
        "harness.runs.finished": ("FinishedRun",),
        "harness.analysis.analyze": ("analyze",),
        "harness.publishing.saving": ("save_run",),
        "harness.runs.observer": ("Observer",),
        "harness.planning.test": ("Test",),
        "harness.testing.plans": ("resolve", "run_plan"),
        "harness.testing.seeds": ("simulate",),
        "checkers.core.recheck": ("verify",),
        "checkers.datatypes.unique_ids": ("UniqueIds",),
        "checkers.linearizability": ("Linearizability",),
        "harness": ("products",),
        "base.errors": ("SplitbrainError",),
        "harness.cli.check": ("check",),
        "harness.environments.simulation.environment": ("SimEnvironment",),
        "generator": ("PENDING", "Context", "Generator", "Pending"),
        "interfaces.protocols": ("BreaksDisks", "LinkShape", "Option", "Processes"),
        "interfaces.system": ("System",),
        "workloads.protocol": ("Workload",),
        "workloads.read_back": ("read_from_every_node",),
    }

    def __getattr__(name: str) -> object:
        """Import a public name when it is used for the first time (PEP 562)."""
        if name == "__version__":
            from importlib.metadata import version

            return version(__name__)
        if name == "generator":
            return __import__(f"{__name__}.generator", fromlist=[name])
        for home, names in _HOMES.items():
            if name in names:
                module = __import__(f"{__name__}.{home}", fromlist=[name])  # the name may be a submodule
                return getattr(module, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return __all__


__all__ = [
    "IMPOSSIBLE",
    "PENDING",
    "UNKNOWN",
    "Anomaly",
    "AnomalyKind",
    "BreaksDisks",
    "Budget",
    "Call",
    "Checker",
    "CheckerInfo",
    "Context",
    "Decision",
    "Evidence",
    "FaultContext",
    "FaultKind",
    "FinishedRun",
    "Generator",
    "Header",
    "History",
    "Linearizability",
    "LinkShape",
    "Model",
    "Observer",
    "Op",
    "Option",
    "Pending",
    "Plan",
    "Processes",
    "Result",
    "SimEnvironment",
    "SplitbrainError",
    "System",
    "Test",
    "UniqueIds",
    "Verbs",
    "Verdict",
    "Workload",
    "__version__",
    "analyze",
    "build_anomaly_from_calls",
    "check",
    "execute",
    "generator",
    "products",
    "read_from_every_node",
    "resolve",
    "run_plan",
    "save_run",
    "simulate",
    "verify",
]
