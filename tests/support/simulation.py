"""Helpers for the simulation's tests: a loop, and systems whose server is one small function."""

import asyncio
import contextlib

from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.world import World
from splitbrain.randomness.streams import Streams

PORT = 9000
NO_DRIFT = World(drift_ppm=0)
"""A world in which all clocks run alike."""


class ProgramSystem:
    """A system that is nothing but its program: an async function of (machine, addresses)."""

    name = "little"
    operations = frozenset()
    options = ()
    port = PORT

    def __init__(self, program):
        self._program = program

    def program(self, machine, addresses, options):
        return self._program(machine, addresses)


def run(main, seed=1):
    """Run `main(loop)` on a new loop. Returns the result and the loop."""
    loop = SimLoop(Streams(seed))
    try:
        return loop.run_until_complete(main(loop)), loop
    finally:
        loop.close()


def simulate(program, test, nodes=("n1", "n2", "n3"), seed=1, world=None):
    """Run `test(cluster, loop)` against nodes that run `program`, and return its result."""
    environment = SimEnvironment(seed, world)
    loop = environment.new_event_loop()

    async def main():
        async with environment.cluster(ProgramSystem(program), nodes, {}, "run") as cluster:
            await asyncio.sleep(0.1)  # all nodes are up
            return await test(cluster, loop)

    try:
        return loop.run_until_complete(main())
    finally:
        loop.close()


async def echo(machine, addresses):
    """Echoes every line."""

    async def serve(reader, writer):
        with contextlib.suppress(OSError):
            while line := await reader.readline():
                writer.write(line)
        writer.close()

    server = await asyncio.start_server(serve, *addresses[machine.name])
    await server.serve_forever()


async def ask(cluster, node, line=b"hello\n", timeout_s=1.0):
    """Send a line on a new connection and return the reply."""
    async with asyncio.timeout(timeout_s):
        reader, writer = await asyncio.open_connection(*cluster.address(node))
        try:
            writer.write(line)
            return await reader.readline()
        finally:
            writer.transport.abort()
