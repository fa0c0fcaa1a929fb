"""Many writes time out on an isolated replica. Then the partition heals."""

from cluster import background, prove


def shows(cluster, primary, second, third):
    cluster.isolate(second)
    for write in [background(cluster.try_write, second, "/kv/x", value) for value in range(40)]:
        write.join()
    cluster.heal()
    cluster.read(second, "/kv/x")
    return not any(cluster.try_write(second, "/kv/x", value) for value in range(2))


prove(shows)
