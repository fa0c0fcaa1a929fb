"""Runs a generator against a system whose operations also fail and time out."""

from splitbrain.generator import Generator
from splitbrain.generator.simulate import LATENCY_NS, simulate
from splitbrain.history.op import Op


def imperfect(generator: Generator, concurrency: int = 2, seed: int = 0) -> list[Op]:
    """Simulate `generator` with `concurrency` workers and a `seed`; each thread gets `fail`, `info`, `ok` in turn."""
    turns: dict[int | str, int] = {}

    def complete(op: Op) -> tuple[Op, int]:
        thread = op.process % concurrency if isinstance(op.process, int) else op.process
        turn = turns[thread] = turns.get(thread, -1) + 1
        return (op.fail("refused"), op.info("timeout"), op.ok())[turn % 3], LATENCY_NS

    return simulate(generator, complete, concurrency, seed)
