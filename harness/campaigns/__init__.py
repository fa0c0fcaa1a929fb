"""Campaigns are the commands that make many runs. Each says which case comes next, and `runner` does the rest.

The machinery:

- `cases`: one run as data, and its result
- `runner`: starts cases, retries them, and handles Ctrl-C; `tally` counts the results, and `storing` keeps the runs
- `executors`: this machine or a Dask cluster; there, a `supervisor` thread waits for the `worker` process of a case
- `options`: --jobs, --executor and --shard
- `statistics`: how often runs fail, with confidence bounds

The three campaigns: `nightly`, `hunt` and `reduction`.
"""
