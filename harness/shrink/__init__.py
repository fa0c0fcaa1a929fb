"""Reduces a failing run to the few faults that reproduce its finding. Real and simulated runs use the same search.

- `suspects`: the faults of the failing run, and short plans with some of them
- `experiments`: which of these plans to try next
- `trials`: the runs of the search, and of the confirmation of its result
- `finding`: whether a trial shows the same finding
- `summary`, `regression`: the result in words, and as a TOML plan
- `replay`: checks that a stored simulated run is reproducible

`harness/campaigns/shrinking.py` executes the trials in worker processes, and `trials.shrink_here` in this process.
"""
