"""`splitbrain hunt`: searches for bugs with many short runs, in any environment (docs/how-to/hunting.md).

- `campaign`: when runs start, when the hunt stops, and what it found
- `swarm`: assembles a run from `setups`, `settings`, `loads`, `faults`, `crashes` and `lengths`
- `balancer` keeps sampling even, and `novelty` decides which choices deserve more runs
- `crash_points` ranks the file operations, and `states` tracks the states reached
- `hunt_run`: one run in a worker, and what it reports back
- `record`: the hunt's line in the index
"""
