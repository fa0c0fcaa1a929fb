"""Describes what happened in a run, as data that all reports render.

Start with `structure.py`, which defines that data, and `build.py`, which lists the steps that produce it.
"""

from splitbrain.reports.counterexample.build import build_counterexample
from splitbrain.reports.counterexample.sources import CounterexampleSources
from splitbrain.reports.counterexample.structure import Counterexample

__all__ = ["Counterexample", "CounterexampleSources", "build_counterexample"]
