"""What a system promises.

- `table`     how a system declares its promises
- `explain`   says whether an anomaly is a bug
- `cells`     chooses the combinations of configuration, faults and workload that `run --matrix` runs
"""
