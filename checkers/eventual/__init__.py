"""Eventual consistency: reads may lag for any time, but the final reads are complete on every node.

    final_reads     which reads are final
    sets, counters  whether a read is complete, and how long reads lagged
    checker         the verdict

Source: Vogels, "Eventually consistent" (2009); the workloads broadcast, g-set and pn-counter of Maelstrom.
"""
