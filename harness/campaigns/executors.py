"""Where the runs of an exploration are made: in this process, in worker processes, or on a Dask cluster."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from importlib import import_module
from itertools import chain
from typing import Any, Final

import msgspec

from splitbrain.harness.base.errors import UsageError, how_to_install
from splitbrain.harness.base.workers import workers
from splitbrain.harness.campaigns.dask_worker import explore_encoded
from splitbrain.harness.campaigns.explore.trial import Finding, Task, explore_some, explore_whole

TASKS_AT_ONCE: Final = 4
DASK: Final = "distributed"
"""An optional dependency."""

Executor = Callable[[Sequence[Task]], Iterator[Finding]]
"""Makes runs; their findings come in the order of the tasks."""


@contextmanager
def executor(address: str, jobs: int) -> Iterator[Executor]:
    """Open an executor, and shut it down when the context ends.

    Args:
        address: dask://HOST:PORT for a Dask cluster whose workers have this package installed; "" for this machine.
        jobs: How many processes, on this machine.

    Raises:
        UsageError: The address is wrong, or Dask is not installed or doesn't answer.
    """
    if address:
        with _connect(address) as client:
            yield lambda tasks: _explore_on_dask(client, tasks)
    elif jobs == 1:
        yield lambda tasks: chain.from_iterable(map(explore_whole, tasks))
    else:
        with workers(jobs) as pool:
            yield lambda tasks: chain.from_iterable(pool.map(explore_some, _split_into_batches(tasks)))


def _split_into_batches(tasks: Sequence[Task]) -> list[list[Task]]:
    return [list(tasks[first : first + TASKS_AT_ONCE]) for first in range(0, len(tasks), TASKS_AT_ONCE)]


def _explore_on_dask(client: Any, tasks: Sequence[Task]) -> Iterator[Finding]:
    data = [msgspec.msgpack.encode(batch) for batch in _split_into_batches(tasks)]
    for future in client.map(explore_encoded, data, pure=False):
        yield from msgspec.msgpack.decode(future.result(), type=list[Finding])


def _connect(address: str) -> Any:
    if not address.startswith("dask://"):
        raise UsageError(f"--executor must be dask://HOST:PORT, not {address!r}.")
    try:
        distributed: Any = import_module(DASK)
    except ImportError as error:
        raise UsageError(f"--executor dask:// needs Dask: {how_to_install('dask')}.") from error
    scheduler = address.removeprefix("dask://")
    try:
        return distributed.Client(f"tcp://{scheduler}", timeout="10s")
    except (OSError, TimeoutError) as error:
        raise UsageError(f"--executor: no Dask scheduler answers at {scheduler}: {error}.") from error
