"""The plan of a test, and the faults and operations that it can list one by one (`script`)."""

from splitbrain.plan.plan import Plan, Setting, Thresholds, read_plan

__all__ = ["Plan", "Setting", "Thresholds", "read_plan"]
