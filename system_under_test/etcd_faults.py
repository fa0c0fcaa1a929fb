"""etcd faults that take more than one command.

`etcd-defragment-crash` kills a member while it defragments its database. Up to 3.5.5, what was committed just before is
applied a second time after the restart, and the member diverges permanently (etcd-io/etcd#14685).
"""

from __future__ import annotations

import asyncio

from splitbrain.harness import products as sb
from splitbrain.system_under_test.etcd import Etcd, encode, send_request

MIB = 1024 * 1024
FILLER_MIB = 50
"""With this much data, a defragmentation takes longer than a kill, even on a fast disk."""
CRASH_AFTER_S = 0.05
"""The time from the request to the kill, in which the member begins to defragment."""


async def crash_defragmentation(_etcd: Etcd, _cluster: sb.Members, node: sb.Node) -> str:
    """Kill the member on `node` during a defragmentation, and restart it.

    Raises:
        RuntimeError: The kill came too late, so the fault is not verified.
    """
    await asyncio.to_thread(fill, node)
    defragmenting = asyncio.create_task(asyncio.to_thread(defragment, node))
    await asyncio.sleep(CRASH_AFTER_S)
    if defragmenting.done():
        raise RuntimeError("the defragmentation finished before the member could be killed")
    await node.restart()
    was_completed = await defragmenting
    if was_completed:
        raise RuntimeError("the defragmentation finished before the member was killed")
    return "killed during defragmentation, and restarted"


def fill(node: sb.Node) -> None:
    """Store data that no client reads, unless it is there already."""
    http = sb.open_http(node, timeout_s=10)
    status = send_request(http, "maintenance/status")
    if int(status.get("dbSize", 0)) >= FILLER_MIB * MIB:
        return
    value = encode("x" * MIB)  # etcd rejects requests above 1.5 MiB
    for number in range(FILLER_MIB):
        send_request(http, "kv/put", key=encode(f"filler-{number}"), value=value)


def defragment(node: sb.Node) -> bool:
    """Defragment the member, and return whether it confirmed that."""
    try:
        send_request(sb.open_http(node, timeout_s=60), "maintenance/defragment")
    except OSError:
        return False
    return True


DEFRAGMENT_CRASH = sb.product_fault(
    product="etcd",
    summary="a member is killed during defragmentation",
    inject=crash_defragmentation,
    effect="restarts",
    is_tailored=True,
    real_event="A member crashes during `etcdctl defrag`.",
)
