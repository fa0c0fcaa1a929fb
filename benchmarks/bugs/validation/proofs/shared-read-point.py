"""A backup's link is slow. A write completes between the starts of two reads on that backup."""

import threading
import time

from cluster import background, prove, until


def shows(cluster, primary, second, third):
    cluster.write(primary, "/kv/x", 1)
    cluster.read(second, "/kv/x")
    answered = threading.Event()

    def delay_request(source, target, path):
        if target == second:
            time.sleep(0.4)

    def delay_reply(source, target, path):
        if path == "/read-point":
            answered.set()
            time.sleep(0.3)

    cluster.drop_request, cluster.drop_reply = delay_request, delay_reply
    background(cluster.try_read, second, "/kv/x")
    until(answered.is_set)
    cluster.write(primary, "/kv/x", 2)
    return cluster.read(second, "/kv/x") != 2


prove(shows)
