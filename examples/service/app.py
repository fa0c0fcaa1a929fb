"""Shopping carts on PostgreSQL, with two common application bugs. MISTAKE enables one.

    POST /carts/7 {"item": 3}       adds an item
    GET /carts/7                    answers {"items": [3]}

MISTAKE=retry      A statement is repeated after a lost connection, without the request's idempotency key. If only the
                   database's response was lost, the item is in the cart twice.
MISTAKE=standby    Carts are read from the standby, also right after a write. It may not have that write yet.
"""

import json
import os
import queue
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

MISTAKE = os.environ.get("MISTAKE", "")
CONNECTIONS = 10
PATIENCE_S = 5
TIMEOUTS = "connect_timeout=2 tcp_user_timeout=500 keepalives_idle=1 keepalives_interval=1"

# The lock lets a cart's items commit in the order of their positions. A request that is null conflicts with no other.
ADD = """
    INSERT INTO items (cart, item, request)
    SELECT %(cart)s, %(item)s::jsonb, %(request)s FROM pg_advisory_xact_lock(hashtext(%(cart)s))
    ON CONFLICT (request) DO NOTHING RETURNING position
"""
READ = "SELECT item FROM items WHERE cart = %(cart)s ORDER BY position"


class Database:
    """A pool of connections to one server."""

    def __init__(self, host):
        self.host = host
        self.pool = queue.Queue()
        for _ in range(CONNECTIONS):
            self.pool.put(None)

    def execute(self, statement, **parameters):
        """Return the rows of a statement. After a lost connection, retry it."""
        deadline = time.monotonic() + PATIENCE_S
        connection = self.pool.get(timeout=PATIENCE_S)
        try:
            while True:
                try:
                    if connection is None or connection.closed:
                        connection = psycopg.connect(f"host={self.host} user=postgres {TIMEOUTS}", autocommit=True)
                    return connection.execute(statement, parameters).fetchall()
                except psycopg.OperationalError as error:
                    if time.monotonic() > deadline:
                        raise
                    reason = str(error).splitlines()[0]
                    print(f"retrying {parameters} at {self.host}: {reason}", flush=True)
                    if MISTAKE == "retry":
                        parameters["request"] = None
                    time.sleep(0.2)
        finally:
            self.pool.put(connection)


PRIMARY = Database("db")
STANDBY = Database("standby")


class Handler(BaseHTTPRequestHandler):
    """Serves /carts/NAME."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        item = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["item"]
        request = self.headers["Idempotency-Key"]
        try:
            PRIMARY.execute(ADD, cart=self.path, item=json.dumps(item), request=request)
        except (psycopg.Error, queue.Empty):
            self.reply(503, {"error": "the database does not answer"})
        else:
            self.reply(201, {})

    def do_GET(self):
        database = STANDBY if MISTAKE == "standby" else PRIMARY
        try:
            rows = database.execute(READ, cart=self.path)
        except (psycopg.Error, queue.Empty):
            self.reply(503, {"error": "the database does not answer"})
        else:
            self.reply(200, {"items": [item for (item,) in rows]})

    def reply(self, status, answer):
        body = json.dumps(answer).encode()
        try:
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)
        except ConnectionError:  # the client has given up
            self.close_connection = True

    def log_message(self, *_):
        """Log no requests."""


if __name__ == "__main__":
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()
