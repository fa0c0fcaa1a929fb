"""`splitbrain hunt`: searches for bugs with many short runs, in any environment (docs/how-to/hunting.md).

- `campaign`: when rounds begin, when the hunt ends, and what it found
- `swarm`: what each round draws; `dealer` keeps the draws even, and `crash_points` ranks the file operations
- `rounds`: one round in a worker, and what it tells the hunt
- `boundaries`: the faults of --single-faults
"""
