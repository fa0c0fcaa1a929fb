"""A replica restarts while it needs both segment 9 and segment 10."""

from cluster import prove


def shows(cluster, primary, second, third):
    while not (cluster.data[primary] / "wal-10").exists():
        cluster.write(primary, "/kv/x", "x" * 10_000)
    return not cluster.restart(primary)


prove(shows)
