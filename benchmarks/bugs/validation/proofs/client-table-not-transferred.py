"""A backup misses the reply to an append, catches up by state transfer, and retries."""

from cluster import background, prove, until


def shows(cluster, primary, second, third):
    cluster.fill(primary, 335)

    def cut_off(source, target, path):
        if path == "/write":
            cluster.isolate(second)
        return path == "/write"

    cluster.drop_reply = cut_off
    append = background(cluster.try_write, second, "/list/x", 1)
    until(lambda: cluster.read(primary, "/list/x"))
    for writer in [background(cluster.fill, primary, 7) for _ in range(10)]:
        writer.join()
    cluster.drop_request = lambda source, target, path: path == "/write"
    cluster.read(second, "/list/x")
    assert append.is_alive()
    cluster.heal()
    append.join()
    return cluster.read(second, "/list/x") != [1]


prove(shows)
