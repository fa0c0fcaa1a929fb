"""What a system guarantees.

- `table`     how a system declares its guarantees
- `explain`   says whether an anomaly is a bug
- `cells`     chooses the combinations of configuration, faults and workload that `run --matrix` runs
"""
