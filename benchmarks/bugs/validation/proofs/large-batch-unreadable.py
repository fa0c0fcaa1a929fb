"""A backup catches up on several large values at once, and restarts."""

from cluster import prove


def shows(cluster, primary, second, third):
    cluster.isolate(second)
    for _ in range(6):
        cluster.write(primary, "/kv/x", "x" * 1_000_000)
    cluster.heal()
    cluster.read(second, "/kv/x")
    return not cluster.restart(second)


prove(shows)
