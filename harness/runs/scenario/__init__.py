"""Scenarios: text files that script operations and faults step by step, with the expected outcomes.

- `language`   parses a file into steps
- `play`       runs the steps on a cluster in any environment
"""
