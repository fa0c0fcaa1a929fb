"""The primary is paused, and wakes up behind a partition."""

import signal

from cluster import prove


def shows(cluster, primary, second, third):
    cluster.write(primary, "/kv/x", 1)
    cluster.processes[primary].send_signal(signal.SIGSTOP)
    cluster.isolate(primary)
    cluster.write(cluster.primary(second, third), "/kv/x", 2)
    cluster.processes[primary].send_signal(signal.SIGCONT)
    return cluster.try_read(primary, "/kv/x") == [1]


prove(shows)
