"""Checks transactions on lists and registers, at isolation levels from read uncommitted to strict serializable.

Start at `checker`. The other modules are, by stage:

    parse micro-operations        table, column_reader, scans, phantoms
    check each read on its own    facts
    order, unique values          uncommitted, committed, weak, strong; they use dependencies, dependency_graph,
                                  graph_arrays, snapshots, cycles and solver
    order, repeated values        registers; it uses possible_writers, precedence, inference, ordering, visibility,
                                  conditions and clingo_search
    explain a violation           wording, witness, witness_wording, kinds
    check during a run            window

`bank`, `comments` and `long_fork` each check one invariant of a special workload. `durability` finds
lost appends, which most levels allow.
"""
