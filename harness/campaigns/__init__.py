"""A campaign is a command that executes many runs. It plans the next run, and `runner` does the rest.

Shared modules:

- `planned_runs`: one run as data, and its result
- `runner`: starts runs, retries them, and handles Ctrl-C; `tally` counts the results, and `storing` saves the runs
- `executors`: this machine or a Dask cluster; there, a `supervisor` thread waits for the `worker` process of a run
- `options`: --jobs, --executor and --shard
- `statistics`: how often runs fail, with confidence bounds

The campaigns: `nightly`, `hunt`, `shrinking` and `reproducing`.
"""
