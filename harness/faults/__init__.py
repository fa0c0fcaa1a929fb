"""Fault injection: the fault types, their targets and schedules, and the evidence that they took effect.

- `fault`      the interface of a fault: inject it, heal it, and return evidence for both
- `runner`     the steps that all faults share: choose targets, inject, verify, heal, verify again
- `nemesis`    injects and heals the faults of a run, and prevents conflicts between them
- `catalogue`  finds fault types, which are entry points, by name
- `targets`    which nodes ("leader", "minority", ...) are targeted, resolved when the fault is injected
- `leaders`    finds out which node is the leader
- `partition`, `links`, `process`, `machine`, `disk`, `clock`, `membership`   the faults, one file per family
- `clients`    the faults on the `connections` of clients (`client_proxy`), and of an application to its dependencies
- `schedule`   when faults are injected and healed

Every fault is four events: its invocation, its completion with evidence that it took effect, and the same two for
healing it. The completion's value is

    {"fault": "partition-3", "kind": "partition", "nodes": ["n1"], "detail": "n1 | n2 n3", "proven": true,
     "evidence": "4 blocked links probed, nothing passes"}
"""
