"""A nightly run tests a list of configurations, and compares each result with what is expected.

- `campaign`: the nightly run itself
- `file`: the configurations of `splitbrain nightly`, from a TOML file; `summary` reports the results
- `matrix`: the configurations of `splitbrain run --matrix`, from a system's guarantee table
- `known_anomalies`: the configurations of `splitbrain demo anomalies`, from published anomalies

`splitbrain run --runs N` is a nightly run with one configuration.
"""
