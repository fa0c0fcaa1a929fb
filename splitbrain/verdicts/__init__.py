"""Verdicts, the results of runs and hunts, and the hierarchy of guarantees."""
