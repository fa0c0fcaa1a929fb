"""`splitbrain hunt`: searches for bugs with many short runs, in any environment (docs/how-to/hunting.md).

- `campaign`: when rounds begin, when the hunt ends, and what it found
- `swarm`: what each round draws; `balancer` keeps the draws even, and `crash_points` ranks the file operations
- `rounds`: one round in a worker, and what it tells the hunt
- `single_faults`: the faults of --single-faults
- `record`: the hunt's line in the index
"""
