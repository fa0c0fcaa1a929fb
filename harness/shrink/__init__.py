"""Reproduces a failing run and shrinks it. The entry point is `harness/campaigns/shrinking.py`.

A simulated run is deterministic. It is shrunk as an *exact plan*, which lists all its faults and operations:

- `shrinker`: the order of the passes; `window_passes` and `replay_passes` hold the fast ones
- `search`: the smallest failing plan so far, and how many seeds each candidate gets
- `edits`, `draws`, `deletion`: how a candidate is derived from a plan
- `candidates`, `failure`: running a candidate, and what its failure tells the shrinker
- `regression`: the Python test that results
- `replay`: checks that a stored run is reproducible

A run on a real cluster is not deterministic, so only its faults are shrunk, by counting failures:

- `suspects`: short plans, called *excerpts*, with some of the run's faults
- `experiments`: which excerpt to run next, and which faults the results show to be needed
"""
