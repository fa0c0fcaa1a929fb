"""An old primary with many uncommitted entries returns just as its successor dies."""

from cluster import background, prove


def shows(cluster, primary, second, third):
    cluster.isolate(primary)
    for value in range(10):
        background(cluster.try_write, primary, "/kv/filler", value)
    successor = cluster.primary(second, third)
    cluster.write(successor, "/kv/x", 1)
    cluster.kill(successor)
    cluster.drop_request = lambda source, target, path: source != primary  # so that it leads next
    return cluster.read(primary, "/kv/x") != 1


prove(shows)
