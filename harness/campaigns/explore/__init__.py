"""Runs one plan many times in the simulation, with other faults each time."""
