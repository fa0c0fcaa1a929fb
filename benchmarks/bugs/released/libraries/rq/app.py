"""Accepts orders, which a worker of RQ ships."""

import flask
import redis
import rq

store = redis.Redis(host="db", socket_timeout=2)
queue = rq.Queue(connection=store)
app = flask.Flask(__name__)


def ship(key, item):
    """The job. It is idempotent, because it may run more than once."""
    store.sadd(key, item)


@app.post("/orders/<key>/<int:item>")
def order(key, item):
    """Submit a job."""
    queue.enqueue("app.ship", key, item, job_id=f"{key}_{item}", job_timeout=5, retry=rq.Retry(max=1000))
    return {}, 202


@app.get("/orders/<key>")
def shipped(key):
    """List the finished jobs."""
    return {"items": [int(item) for item in store.smembers(key)]}


if __name__ == "__main__":
    app.run("0.0.0.0", 8080)
