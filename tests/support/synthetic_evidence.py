"""Faults for results that a test builds by hand."""

from typing import Any

from splitbrain.verdicts.fault_facts import find_facts
from splitbrain.verdicts.result import FaultEvidence


def build_evidence(fault: str, kind: str, *values: Any, **fields: Any) -> FaultEvidence:
    """Return a `FaultEvidence` that has the facts of its fault type, as in a run."""
    fields.setdefault("facts", find_facts(kind))
    return FaultEvidence(fault, kind, *values, **fields)
