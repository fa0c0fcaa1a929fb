"""Runs an unmodified Redis-protocol server and client in the simulation.

The run covers an hour of virtual time, with a slow, lossy link and a kill. The same seed gives the same output.

    python examples/foreign/in_simulation.py [SEED]
"""

import asyncio
import sys

import resp_server
from resp_client import RespClient

from splitbrain import LinkShape, SimEnvironment, System


class Resp(System):
    """The system definition for the simulation: its port, and what to run on a node."""

    name = "resp"
    ports = {"client": 6379}

    def program(self, machine, addresses, options):
        """Return the server's own main coroutine, unchanged."""
        host, port = addresses[machine.name]
        return resp_server.main(host, port)


async def use_server(cluster, report):
    """Talk to the server on n1 while time passes, the link degrades, and the server is killed."""
    host, port = cluster.address("n1")
    client = await RespClient.connect(host, port)
    counts = await client.pipeline([("INCR", "hits")] * 3)
    report(f"counted to {counts[-1]}")

    await client.call("SET", "soon", "gone", "PX", 500)  # the key expires after 500 ms
    await asyncio.sleep(0.6)
    value = await client.call("GET", "soon")
    report(f"what was set for half a second is {value}")

    bad_link = LinkShape(delay_ms=40, loss=0.1)
    await cluster.net.shape({("n1", "n2"): bad_link, ("n2", "n1"): bad_link})
    await asyncio.sleep(3600)  # virtual time: the clock jumps to the next timer
    try:
        await client.call("PING")
    except (ConnectionError, TimeoutError):
        report("idle for an hour, hung up on: yes")
    client.writer.close()

    await cluster.processes.kill("n1")
    try:
        await RespClient.connect(host, port)
    except ConnectionRefusedError:
        report("after the kill refused")

    await cluster.processes.start("n1")
    await asyncio.sleep(1)
    client = await RespClient.connect(host, port)
    count = await client.call("GET", "hits")  # the server keeps nothing on disk
    report(f"after the restart the count is {count}")
    await client.close()


def run(seed):
    """Return the output lines, and a digest of everything that happened in the simulation."""
    environment = SimEnvironment(seed)
    loop = environment.new_event_loop()
    lines = []

    def report(text):
        lines.append(f"{loop.time():12.6f} s  {text}")

    async def start_and_use_server():
        async with environment.cluster(Resp(), ("n1", "n2"), {}, "run") as cluster:
            await asyncio.sleep(0.1)  # until the server listens
            await use_server(cluster, report)

    loop.run_until_complete(start_and_use_server())
    loop.close()
    return lines, environment.digest()


def main():
    """Run with the seed on the command line, or with seed 1."""
    seed = int(sys.argv[1]) if len(sys.argv) > 1 else 1
    lines, digest = run(seed)
    for line in lines:
        print(line)
    print(f"digest {digest}")


if __name__ == "__main__":
    main()
