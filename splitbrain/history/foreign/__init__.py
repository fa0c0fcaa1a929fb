"""Adapters for the histories of other tools. Each yields events of our own form, so that no checker knows a tool.

    edn                 the notation of Jepsen's history.edn
    jepsen_text         history.txt and jepsen.log
    jepsen_folder       what else a run folder says: the level, the workload, the verdict
    jepsen_kafka        the Kafka workload of Jepsen and Maelstrom
    jepsen_long_fork    transactions that are called read and write
    jepsen_nemesis      its faults
    jepsen_versions     registers whose values are [version value]
    records             other names for the fields, and one record for each operation
    advice              what --names should say about a file that is refused for its fields
    answers             what the changes in such records answered
    porcupine           the operations in its page
    key_value           the usual names and shapes of get, put, delete and cas
    maelstrom           broadcast and echo
    final_reads         finds the final reads where none is marked
    initial_value       finds the value at which registers seem to start

`adapt` applies those that change events. The reader calls it for every file that we did not write ourselves.
"""
