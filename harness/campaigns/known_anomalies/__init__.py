"""Reproduces published anomalies of real products, each with a control: the safe configuration under the same test.

- `entries`   reads the anomalies from `system_under_test/anomalies/`
- `results`   stores what their runs showed, and decides which run comes next
- `campaign`  makes the runs
- `document`  writes docs/reference/known-anomalies.md
"""
