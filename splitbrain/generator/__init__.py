"""Generators decide which operation comes next. `protocol` defines them, and the other modules combine them.

    time_limit(30, clients(stagger(1 / 100, mix(reads, writes))))

- `lift`       plain data (an Op, a function, a sequence) as generators
- `choice`     any_, mix
- `sequence`   phases
- `bounds`     limit, repeat, until_ok
- `timing`     stagger, delay, sleep, time_limit, rush_at_faults
- `threads`    clients, nemesis, on_threads
- `simulate`   dry_run, which runs a generator with no cluster

The design follows the pure generators of Jepsen. Each combinator returns a new value for every operation, so they build
their records by position, which is faster than by keyword.
"""

from splitbrain.generator.bounds import limit, repeat, until_ok
from splitbrain.generator.choice import any_, mix
from splitbrain.generator.lift import lift
from splitbrain.generator.protocol import BUSY, PENDING, Context, Generator, Pending
from splitbrain.generator.sequence import phases
from splitbrain.generator.simulate import simulate as dry_run
from splitbrain.generator.threads import clients, nemesis, on_threads
from splitbrain.generator.timing import delay, sleep, stagger, time_limit

__all__ = [
    "BUSY",
    "PENDING",
    "Context",
    "Generator",
    "Pending",
    "any_",
    "clients",
    "delay",
    "dry_run",
    "lift",
    "limit",
    "mix",
    "nemesis",
    "on_threads",
    "phases",
    "repeat",
    "sleep",
    "stagger",
    "time_limit",
    "until_ok",
]
