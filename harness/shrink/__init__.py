"""Reduces a failing run to the few faults that reproduce its finding. Real and simulated runs use the same search.

- `suspects`: the faults of the failing run, and short plans with some of them
- `experiments`: which of these plans to try next
- `trials`: what a trial runs, and whether it shows the finding
- `regression`: the resulting TOML plan
- `replay`: checks that a stored simulated run is reproducible

`harness/campaigns/shrinking.py` executes the trials in worker processes, and `trials.shrink_here` in this process.
"""
