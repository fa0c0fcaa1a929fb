"""A crash leaves part of a record in each log. The replicas take a write, and crash again."""

from cluster import prove


def shows(cluster, primary, second, third):
    nodes = (primary, second, third)
    for node in nodes:
        cluster.kill(node)
    for node in nodes:
        segment = cluster.data[node] / "wal-1"
        records = segment.read_bytes()
        segment.write_bytes(records + records[:40])
        assert cluster.start(node)
    cluster.write(cluster.primary(*nodes), "/kv/x", 1)
    for node in nodes:
        cluster.kill(node)
    for node in nodes:
        assert cluster.start(node)
    return cluster.read(primary, "/kv/x") != 1


prove(shows)
