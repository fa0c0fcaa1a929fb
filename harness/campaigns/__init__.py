"""Campaigns make many runs: a night, a table of promises, planted bugs, known anomalies, an exploration."""
