"""A nightly run makes the runs of some configurations, and compares them with what is expected of each.

- `campaign`: the nightly run itself
- `file`: the configurations of `splitbrain nightly`, from a TOML file; `summary` ends such a nightly run
- `matrix`: the configurations of `splitbrain run --matrix`, from a system's guarantee table
- `known_anomalies`: the configurations of `splitbrain demo anomalies`, from published anomalies

`splitbrain run --runs N` is a nightly run with one configuration.
"""
