"""`splitbrain hunt`: searches for bugs with many short runs, in any environment (docs/how-to/hunting.md).

- `campaign`: when rounds begin, when the hunt ends, and what it found
- `swarm`: puts a round together from `setups`, `settings`, `loads`, `faults`, `crashes` and `lengths`
- `balancer` keeps the draws even, and `novelty` says which of them deserve more rounds
- `crash_points` ranks the file operations, and `states` tells what rounds have reached
- `rounds`: one round in a worker, and what it tells the hunt
- `record`: the hunt's line in the index
"""
