"""Divides the workers into patient clients, impatient clients and readers. Each role finds different bugs.

    10 workers, 3 nodes:    0 1 2 3 patient     4 5 6 impatient     7 8 9 readers, one for each node

- A patient client waits for the plan's timeout. It receives late responses: the acknowledgement of a deposed leader, or
  the result of a retry.
- An impatient client gives up soon (`harness/runs/interpreter/timeouts.py`). So writes reach a new leader while the
  patient clients still wait for the old one.
- A reader is impatient too. It only reads, and stays with its node whatever happens to it (`workloads.readers`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from splitbrain.plan import Plan

WRITERS_MIN: Final = 4
"""Roles need two patient and two impatient clients, so that each role uses more than one node."""


@dataclass(frozen=True)
class Roles:
    """The workers that are not patient clients.

    Attributes:
        impatient: The workers with a short timeout, including the readers.
        readers: By worker, the node that it reads from.
    """

    impatient: frozenset[int] = frozenset()
    readers: Mapping[int, str] = field(default_factory=dict)


def assign_roles(plan: Plan, *, with_readers: bool) -> Roles:
    """Give each node a reader, and make half of the others impatient. With too few workers, all are patient.

    >>> assign_roles(Plan(nodes=3, concurrency=7), with_readers=True).readers
    {4: 'n2', 5: 'n3', 6: 'n1'}
    """
    nodes = plan.client_facing_nodes()
    if plan.concurrency < len(nodes) + WRITERS_MIN:
        return Roles()
    reader_count = len(nodes) if with_readers else 0
    writer_count = plan.concurrency - reader_count
    patient_count = writer_count - writer_count // 2
    # A reader gets the node that its worker's clients connect to anyway.
    readers = {worker: nodes[worker % len(nodes)] for worker in range(writer_count, plan.concurrency)}
    return Roles(impatient=frozenset(range(patient_count, plan.concurrency)), readers=readers)
