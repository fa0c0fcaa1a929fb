"""What a system guarantees.

- `table`     how a system declares its guarantees
- `explain`   decides whether an anomaly is a bug or expected
- `cells`     chooses the combinations of configuration, faults and workload that `run --matrix` runs
"""
