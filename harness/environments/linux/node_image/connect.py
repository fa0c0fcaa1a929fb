"""Runs on a node: tries several TCP connections concurrently, to verify that a partition blocks the product's ports.

    python3 connect.py 0.5 10.0.0.2 2379 10.0.0.2 2380 fd00::2 2380

Prints one word for each address and port: "open", "refused" if a reset came back, or "silent" if nothing came back
within the given number of seconds.
"""

from __future__ import annotations

import errno
import select
import socket
import sys
import time  # noqa: TID251 - runs on a node, where there is no harness
from collections.abc import Sequence

REFUSED = (errno.ECONNREFUSED, errno.ECONNRESET)


def connect(targets: Sequence[tuple[str, int]], wait_s: float) -> list[str]:
    """Connect to all targets concurrently, and return the result for each."""
    results = ["silent"] * len(targets)
    waiting: dict[int, tuple[int, socket.socket]] = {}
    for number, (host, port) in enumerate(targets):
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        attempt = socket.socket(family, socket.SOCK_STREAM)
        attempt.setblocking(False)
        if attempt.connect_ex((host, port)) in REFUSED:
            results[number] = "refused"
        waiting[attempt.fileno()] = number, attempt

    # A socket becomes writable when its attempt has ended, and SO_ERROR then gives the result.
    deadline_s = time.monotonic() + wait_s
    poll = select.poll()
    for descriptor in waiting:
        poll.register(descriptor, select.POLLOUT)
    while waiting and (left_s := deadline_s - time.monotonic()) > 0:
        for descriptor, _ in poll.poll(left_s * 1000):
            poll.unregister(descriptor)
            number, attempt = waiting.pop(descriptor)
            error = attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            if error in REFUSED:
                results[number] = "refused"
            elif error == 0 and results[number] == "silent":
                results[number] = "open"
            attempt.close()
    for _, attempt in waiting.values():
        attempt.close()
    return results


def main(seconds: str, *targets: str) -> str:
    """Run the command, and return its output."""
    pairs = [(host, int(port)) for host, port in zip(targets[::2], targets[1::2], strict=True)]
    return " ".join(connect(pairs, float(seconds))) + "\n"


if __name__ == "__main__":
    sys.stdout.write(main(*sys.argv[1:]))
