"""Adapters for the histories of other tools. Each yields events of our own form, so that no checker knows a tool.

    edn                 the notation of Jepsen's history.edn
    edn_lines           translates a long history.edn into JSON lines
    jepsen_text         history.txt and jepsen.log
    jepsen_directory    what else a run directory says: the level, the workload, the verdict
    jepsen_kafka        the Kafka workload of Jepsen and Maelstrom
    jepsen_long_fork    transactions that are called read and write
    jepsen_nemesis      its faults
    jepsen_versions     registers whose values are [version value]
    records             other names for the fields, and one record for each operation
    advice              what --names should say about a file that is rejected for its fields
    results             the results of the writes in such records
    porcupine           the operations in its HTML visualization
    maelstrom           broadcast and echo
    value_shapes        balances as lists, and micro-operations as objects
    client_notes        events of clients that are not operations
    final_reads         finds the final reads where none is marked
    initial_value       finds the value at which registers seem to start

`adapters.adapt` applies those that change events. The reader calls it for every file that we did not write ourselves.
The reader imports a parser only when it meets a file that needs it.
"""
