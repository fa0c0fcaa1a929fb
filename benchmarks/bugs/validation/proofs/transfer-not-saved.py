"""A backup catches up by state transfer, and restarts before its next checkpoint."""

from cluster import prove


def shows(cluster, primary, second, third):
    cluster.isolate(second)
    cluster.fill(primary, 420)
    cluster.heal()
    cluster.read(second, "/kv/x")
    cluster.write(primary, "/kv/x", 1)
    cluster.read(second, "/kv/x")
    return not cluster.restart(second) or cluster.read(second, "/kv/x") != 1


prove(shows)
