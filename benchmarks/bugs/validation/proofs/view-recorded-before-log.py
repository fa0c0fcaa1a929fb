"""A lagging replica starts a view, and its link fails as it fetches the newest log."""

import threading
import time

from cluster import prove, until


def shows(cluster, primary, second, third):
    cluster.isolate(second)
    cluster.write(primary, "/kv/x", 1)
    cluster.kill(primary)
    fetched = threading.Event()

    def drop(source, target, path):
        if path == "/fetch":
            fetched.set()
        return source == third or fetched.is_set()

    cluster.drop_request = drop
    until(fetched.is_set)
    time.sleep(0.2)
    cluster.drop_request = lambda source, target, path: source == third  # so that the same replica tries again
    return cluster.read(second, "/kv/x") != 1


prove(shows)
