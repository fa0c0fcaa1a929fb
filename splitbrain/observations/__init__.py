"""What the harness observes during a run: faults, leaders, clock offsets, server exits, audits and upgrades.

Observations are recorded in the history, as events of the nemesis. These modules define those events and read them
back, for the analysis and the reports. They decide no verdict.
"""
