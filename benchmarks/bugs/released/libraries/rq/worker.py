"""A worker of RQ that redelivers abandoned jobs within seconds."""

import redis
import rq
import rq.job

CLEANUP_INTERVAL_S = 2  # by default 600
CLEANUP_LOCK_S = 1  # by default 899
STARTED_JOB_TTL_S = 5  # by default 60 or more
SOCKET_TIMEOUT_S = 3  # by default 415


class Job(rq.job.Job):
    """Counts as abandoned soon after its last heartbeat."""

    def heartbeat(self, timestamp, ttl, pipeline=None, xx=False):
        super().heartbeat(timestamp, min(ttl, STARTED_JOB_TTL_S), pipeline=pipeline, xx=xx)


class Queue(rq.Queue):
    """Has a cleanup lock that expires soon."""

    def acquire_maintenance_lock(self):
        return bool(self.connection.set(self.registry_cleaning_key, 1, nx=True, ex=CLEANUP_LOCK_S))

    acquire_cleaning_lock = acquire_maintenance_lock  # its name before 1.15


class Worker(rq.SimpleWorker):
    """Never waits long, for a job or to reconnect. It does not fork for each job, so a backlog drains quickly."""

    dequeue_timeout = 1  # by default 405
    max_connection_wait_time = 1  # by default 60


if __name__ == "__main__":
    Worker(
        ["default"],
        connection=redis.Redis(host="db", socket_timeout=SOCKET_TIMEOUT_S),
        job_class=Job,
        queue_class=Queue,
        maintenance_interval=CLEANUP_INTERVAL_S,
    ).work()
