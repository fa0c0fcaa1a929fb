"""Shapes links with the kernel's `tc netem`, where it is available: the commands for a node's `tc`.

    format_batch({"10.0.0.2": LinkShape(delay_ms=40, loss=0.1)}, "eth0")

        qdisc add dev eth0 root handle 1: htb default 1
        class add dev eth0 parent 1: classid 1:1 htb rate 10gbit
        class add dev eth0 parent 1: classid 1:2 htb rate 10gbit
        qdisc add dev eth0 parent 1:2 handle 2: netem limit 10000 delay 40ms loss 10%
        filter add dev eth0 parent 1: protocol ip prio 1 u32 match ip dst 10.0.0.2/32 flowid 1:2

The rules act on the sending node, and only on traffic to that peer. An update deletes the root and adds it again, so
for a moment no shape is active.

Limits: no available machine had netem, so no kernel has executed these commands yet; each fault's evidence shows
whether they worked. Clogs always use the packet queue.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Final

from splitbrain.harness.environments.docker.trials import fails_on_engine
from splitbrain.harness.interfaces.protocols import LinkShape

DEVICE: Final = "eth0"
"""The interface to the container's only network."""
DROP_ALL: Final = ("tc", "qdisc", "del", "dev", DEVICE, "root")
"""Fails harmlessly if there is no root qdisc."""
BATCH: Final = ("tc", "-batch", "-")
UNLIMITED_RATE: Final = "10gbit"
QUEUED_PACKETS_MAX: Final = 10_000
TRIALS: Final = ("root handle 1: htb default 1", "parent 1: netem delay 1ms")


def format_batch(shapes: Mapping[str, LinkShape], device: str = DEVICE) -> bytes:
    """The input of `tc -batch` for these shapes, which are keyed by peer address."""
    return "".join(f"{line}\n" for line in _format_commands(shapes, device)).encode()


def _format_commands(shapes: Mapping[str, LinkShape], device: str) -> Iterator[str]:
    if not shapes:
        return
    yield f"qdisc add dev {device} root handle 1: htb default 1"
    yield f"class add dev {device} parent 1: classid 1:1 htb rate {UNLIMITED_RATE}"
    # Class 1:1 takes all other traffic. tc reads the numbers of classes as hexadecimal.
    for number, (address, shape) in enumerate(sorted(shapes.items()), start=2):
        class_id = f"1:{number:x}"
        arguments = " ".join(format_arguments(shape))
        yield f"class add dev {device} parent 1: classid {class_id} htb rate {UNLIMITED_RATE}"
        yield f"qdisc add dev {device} parent {class_id} handle {number:x}: netem {arguments}"
        yield f"filter add dev {device} parent 1: protocol ip prio 1 u32 match ip dst {address}/32 flowid {class_id}"


def format_arguments(shape: LinkShape) -> list[str]:
    """Convert a shape to netem arguments, omitting fields that are zero."""
    arguments = ["limit", str(QUEUED_PACKETS_MAX)]
    if shape.delay_ms or shape.jitter_ms:
        arguments += ["delay", f"{shape.delay_ms:g}ms"]
    if shape.jitter_ms:
        arguments.append(f"{shape.jitter_ms:g}ms")
    for name in ("loss", "duplicate", "corrupt", "reorder"):
        if share := getattr(shape, name):
            arguments += [name, f"{share * 100:g}%"]
    if shape.rate_kbit:
        arguments += ["rate", f"{shape.rate_kbit:g}kbit"]
    return arguments


@cache
def why_no_netem() -> str | None:
    """Try netem on the engine's kernel. Returns the problem and its remedy; None if it works or cannot be tried."""
    script = " && ".join(f"tc qdisc add dev lo {trial}" for trial in TRIALS)
    if fails_on_engine(["sh", "-c", script]):
        return "the engine's kernel has no netem; load its module sch_netem, or use --links queue"
    return None
