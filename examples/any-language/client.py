"""A client of the stores beside it, which keep JSON under /KEY over HTTP.

splitbrain writes one operation per line to stdin, and reads one response per line from stdout: see
docs/reference/client-protocol.md. To test your own system, change `ask`.
"""

import json
import sys
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException


def ask(op, address):
    """Execute a read or a write at this address, and return the response for splitbrain.

    Its type is "ok" if the operation happened, "fail" if it certainly did not, and "info" if it may have.
    """
    connection = HTTPConnection(address, timeout=op["timeout_ms"] / 1000)
    # Connect separately: only an error here proves that nothing was sent.
    try:
        connection.connect()
    except OSError as error:
        return {"type": "fail", "error": f"refused: {error}"}

    path = f"/{op['key']}"
    try:
        if op["f"] == "read":
            connection.request("GET", path)
        else:
            connection.request("PUT", path, body=json.dumps(op["value"]))
        return interpret(op, connection.getresponse())
    except (OSError, HTTPException) as error:
        # The request may have arrived. Do not send it again: that could write twice.
        return {"type": "info", "error": f"unclear: {error!r}"}
    finally:
        connection.close()


def interpret(op, reply):
    """Translate the store's reply into a response for splitbrain."""
    if reply.status == HTTPStatus.SERVICE_UNAVAILABLE:  # the store rejected the request
        return {"type": "fail", "error": "not-leader"}
    if reply.status == HTTPStatus.OK:
        value = json.loads(reply.read())
    elif reply.status == HTTPStatus.NOT_FOUND and op["f"] == "read":
        value = None  # a key that was never written reads as null
    else:
        return {"type": "info", "error": f"http: {reply.status}"}
    # A version is [generation, log index]. These stores have no generations.
    revision = int(reply.headers["ETag"])
    return {"type": "ok", "value": value, "version": [0, revision]}


def main():
    """Process operations until stdin closes."""
    addresses = {}
    own_node = None
    for line in sys.stdin:
        op = json.loads(line)
        if op["f"] == "open":
            addresses = op["addresses"]
            own_node = op["node"]
            answer = {"type": "ok", "operations": ["read", "write"]}
        elif op["f"] in ("read", "write"):
            node = op.get("node", own_node)  # some workloads choose the node
            answer = ask(op, addresses[node])
            answer["node"] = node
        else:
            answer = {"type": "fail", "error": "unsupported"}
        answer["id"] = op["id"]
        print(json.dumps(answer), flush=True)  # without the flush, splitbrain would wait forever


if __name__ == "__main__":
    main()
