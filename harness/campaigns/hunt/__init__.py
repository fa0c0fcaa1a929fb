"""`splitbrain hunt`: searches for bugs with varied runs, in any environment (docs/how-to/hunting.md).

- `campaign`: when runs start, when the hunt stops, and what it found
- `dimensions` and `constraints`: the search space, as data. `subject` has the facts that they depend on
- `space` samples a point of it, with the `sampler`, and lists what is not tested
- `swarm`: turns sampled values into a plan, and learns from its result
- `trials` and `crash_points`: list the faults of that plan
- `states`: which rare states the runs have reached
- `hunt_run`: one run in a worker, and what it reports back
- `liveness` and `instrumentation`: the reruns that confirm a finding
- `time_use` measures the pace of runs, from which `lengths` sizes the next
- `record`: the hunt's line in the index
"""
