"""Repeats a failing run, and reduces it to what it needs. `harness/campaigns/reduction.py` is the entry.

A simulated run is shrunk as an *exact plan*, which lists all its faults and operations (`shrinker.py`). Of a real run,
*excerpts* with some of its faults are tried (`suspects.py`, `experiments.py`).
"""
