"""A small asyncio program with the usual sources of nondeterminism. Simulated, it must depend only on the seed.

Nodes gossip numbers over streams, in task groups that fail, with `wait` over sets of tasks, timeouts, the module-level
`random`, `uuid` and `time`; meanwhile links are partitioned and nodes are killed, paused and lose power.

    python gossip.py SEED [WORLD]    prints the digest of all events, and what the nodes and the client saw
"""

import asyncio
import contextlib
import random
import sys
import time
import uuid

from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.world import DelayDistribution, World

NODES = ("n1", "n2", "n3", "n4")


class Gossip:
    name = "gossip"
    operations = frozenset()
    options = ()
    port = 7100

    def __init__(self, observations):
        self.observations = observations

    def program(self, machine, addresses, options):
        return serve(machine, addresses, self.observations)


async def serve(machine, addresses, observations):
    heard = set()
    if "heard" in machine.disk.list():
        heard.update(machine.disk.read("heard").decode().split())

    async def handle(reader, writer):
        with contextlib.suppress(OSError):
            while line := await reader.readline():
                word = line.decode().strip()
                if word not in heard:
                    heard.add(word)
                    machine.disk.append("heard", line)
                    if random.random() < 0.7:
                        machine.disk.sync("heard")
                writer.write(b"%d\n" % len(heard))
        writer.close()

    server = await asyncio.start_server(handle, *addresses[machine.name])
    async with server:
        while True:
            await gossip(machine, addresses, heard, observations)


async def gossip(machine, addresses, heard, observations):
    await asyncio.sleep(random.uniform(0.01, 0.1))
    word = f"{machine.name}-{uuid.uuid4().hex[:8]}-{time.time_ns() % 1000}"
    cancelled = []

    async def send(peer):
        try:
            reader, writer = await asyncio.open_connection(*addresses[peer])
            try:
                writer.write(f"{word}\n".encode())
                return peer, int(await reader.readline() or b"0")
            finally:
                writer.transport.abort()
        except asyncio.CancelledError:
            cancelled.append(peer)
            raise

    async def give_up():
        await asyncio.sleep(machine.random.uniform(0.001, 0.01))
        raise TimeoutError

    try:
        async with asyncio.timeout(0.3), asyncio.TaskGroup() as group:
            tasks = {group.create_task(send(peer)) for peer in addresses if peer != machine.name}
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            group.create_task(give_up())
        observations.append((machine.monotonic_ns(), machine.name, word, [task.result() for task in done]))
    except* (OSError, TimeoutError) as errors:
        kinds = [type(error).__name__ for error in errors.exceptions]
        observations.append((machine.monotonic_ns(), machine.name, word, kinds, list(cancelled)))


async def inject_faults(cluster, random_stream, observations):
    actions = {
        "cut": lambda node: cluster.net.cut([(node, other) for other in NODES if other != node]),
        "heal": lambda node: cluster.net.heal(),
        "kill": cluster.processes.kill,
        "pause": cluster.processes.pause,
        "power": cluster.disks.power_off,
        "start": cluster.processes.start,
        "resume": cluster.processes.resume,
    }
    for _ in range(60):
        await asyncio.sleep(random_stream.uniform(0.02, 0.2))
        action = random_stream.choice(list(actions))
        node = random_stream.choice(NODES)
        result = await actions[action](node)
        states = [await cluster.processes.state(name) for name in NODES]
        observations.append((action, node, result, states, await cluster.net.reaches(node, "n1")))


HARD = World(
    scheduler="random",
    delay=DelayDistribution("heavy-tail"),
    loss=0.05,
    survivors="subset",
    names="subset",
    torn="sector",
    lying_syncs=0.1,
    flipped_reads=0.02,
    failed_writes=0.02,
    bad_disks=0.5,
    offset_ms=1000,
    recovery_crashes=0.3,
    entropy="seeded",
)
WORLDS = {"usual": World(entropy="seeded"), "hard": HARD, "pct": World(entropy="seeded", scheduler="pct")}


def run(seed, world="usual", **options):
    """Return the digest of all events, and the observations of the nodes and the client."""
    return play(SimEnvironment(seed, WORLDS[world], **options))


def play(environment):
    """Like `run`, in a given environment."""
    loop = environment.new_event_loop()
    observations = []

    async def main():
        async with environment.cluster(Gossip(observations), NODES, {}, "run") as cluster:
            await inject_faults(cluster, loop.streams.stream("trouble"), observations)

    loop.run_until_complete(main())
    loop.close()
    return environment.digest(), observations


if __name__ == "__main__":
    digest, observations = run(int(sys.argv[1]), *sys.argv[2:])
    print(digest)
    print(*observations, sep="\n")
