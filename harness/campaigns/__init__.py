"""Campaigns: commands that make many runs. `runner` runs them all.

- `cases`: one run as data, and its result
- `runner`, `tally`, `storing`: which case starts when, what they come to, and how their runs get into the store
- `executors`, `supervisor`, `worker`: this machine or a Dask cluster, the thread that waits, and the process that runs
- `options`: --jobs, --executor and --shard
- `nightly`, `matrix`, `planted_bugs`, `known_anomalies`, `hunt`, `scenarios`: the campaigns
"""
