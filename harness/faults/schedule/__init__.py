"""Represents a run's faults and operations as plain lists, so that a run can be edited and reproduced.

- `failovers`  samples the usual schedule: variations of a failover
- `sampling`   samples the faults of any other plan that names fault types
- `scenarios`  short sequences of targeted faults, which default runs and hunts sample
- `repetition` repeats a list of faults with varied timing
- `validation` checks the lists before the run
- `script`     the generator that executes a list of faults
- `pacing`     measures how fast the system elects and recovers, which scenarios wait for
- `operations` the generator that executes a list of client operations
- `triggers`   counts events of nodes and clients, and fires triggers
- `overtime`   extends the main phase until every fault type has happened, and for a slow failover
- `recording`  turns a finished run back into lists

The list elements are defined in `plan/script.py`. Each fault carries its own seed and target, so removing one does
not change the others.
"""
