"""Runs a generator without a cluster: fake responses, virtual time and deterministic output.

    .venv/bin/python examples/simulate_a_generator.py

Three workers write and read one register, an operation every 20 ms on average. The responses are faked below: a write
takes 30 ms, a read 10 ms, and the response to the second write is lost. That write is indeterminate, so process 1 is
retired, and its worker continues as process 4.
"""

from __future__ import annotations

from splitbrain import Context, Generator, Op, generator

READ = Op(f="read", key="x")  # plain data are a generator too; process and time are filled in for each operation
READ_NS = 10_000_000
WRITE_NS = 30_000_000
LOST_WRITE = 2
"""The response to this write is lost (1 = the first)."""


def write(ctx: Context) -> Generator:
    """A function of the context is a generator: it is called for each operation, and its randomness is seeded."""
    return Op(f="write", key="x", value=ctx.random.randrange(100))


class MadeUpRegister:
    """A fake cluster: stores what was written, and loses one response."""

    def __init__(self) -> None:
        self.value: int | None = None
        self.writes = 0

    def answer(self, op: Op) -> tuple[Op, int]:
        """Return the completion, and how many nanoseconds it took."""
        if op.f == "read":
            return op.ok(self.value), READ_NS
        self.writes += 1
        self.value = op.value
        if self.writes == LOST_WRITE:
            return op.info("timeout"), WRITE_NS
        return op.ok(), WRITE_NS


def main() -> None:
    """Print one line per event."""
    reads_and_writes = generator.mix(write, generator.repeat(READ))
    every_20_ms = generator.stagger(0.02, reads_and_writes)
    twelve_operations = generator.limit(12, every_20_ms)
    register = MadeUpRegister()
    for event in generator.dry_run(generator.clients(twelve_operations), register.answer, concurrency=3, seed=2):
        time_s = (event.time or 0) / 1e9
        line = f"{time_s:.3f} s  process {event.process}  {event.type:<6}  {event.f:<5}  {event.value}"
        if event.error:
            line += f" {event.error}"
        print(line)


if __name__ == "__main__":
    main()
