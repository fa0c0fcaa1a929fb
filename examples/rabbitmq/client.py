"""A client of RabbitMQ's quorum queues, with publisher confirms and manual acknowledgements. Needs `pip install amqp`.

With the argument `transient`, it uses classic queues and messages that stay in memory. RabbitMQ confirms those too, and
loses them when their node is killed. The protocol is in docs/reference/client-protocol.md.
"""

import json
import signal
import sys
from contextlib import suppress

import amqp

IS_TRANSIENT = sys.argv[1:] == ["transient"]
QUEUE_TYPE = "classic" if IS_TRANSIENT else "quorum"
DELIVERY_MODE = 1 if IS_TRANSIENT else 2
ERRORS = (OSError, amqp.exceptions.AMQPError, amqp.exceptions.MessageNacked)


class Broker:
    """A connection to one node. It connects at the first operation, and again after an error."""

    def __init__(self, address):
        self.address = address
        self.connection = None
        self.channel = None
        self.declared = set()

    def ask(self, op):
        """Execute an enqueue or a dequeue, and return the response for splitbrain."""
        queue = str(op["key"])
        outcome_of_error = "fail"
        signal.setitimer(signal.ITIMER_REAL, op["timeout_ms"] / 1000)
        try:
            self.declare(queue)
            if op["f"] == "dequeue":
                # An error is `fail`: RabbitMQ must redeliver what was not acknowledged.
                return {"type": "ok", "value": self.dequeue(queue)}
            outcome_of_error = "info"  # from here on, the message may have arrived
            message = amqp.Message(json.dumps(op["value"]), delivery_mode=DELIVERY_MODE)
            self.channel.basic_publish(message, routing_key=queue, mandatory=True)
            return {"type": "ok"}
        except ERRORS as error:
            self.close()
            return {"type": outcome_of_error, "error": f"{type(error).__name__}: {error}"}
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)

    def declare(self, queue):
        """Connect, and create the queue unless it exists."""
        if self.connection is None:
            self.connection = amqp.Connection(self.address, confirm_publish=True)
            self.connection.connect()
            self.channel = self.connection.channel()
        if queue not in self.declared:
            self.channel.queue_declare(queue, durable=True, auto_delete=False, arguments={"x-queue-type": QUEUE_TYPE})
            self.declared.add(queue)

    def dequeue(self, queue):
        """Take a message; None if the queue is empty."""
        message = self.channel.basic_get(queue)
        if message is None:
            return None
        # We have the message, whatever happens now. If the acknowledgement is lost, it is redelivered.
        signal.setitimer(signal.ITIMER_REAL, 0)
        with suppress(*ERRORS):
            self.channel.basic_ack(message.delivery_tag)
        return json.loads(message.body)

    def close(self):
        """Close the socket without the handshake, which could hang."""
        if self.connection is not None:
            self.connection.collect()
        self.connection = None


def time_out(*_):
    """End the call that is waiting: not every call of the library has a timeout."""
    raise TimeoutError("no answer")


def main():
    """Process operations until stdin closes."""
    signal.signal(signal.SIGALRM, time_out)
    broker = Broker("")
    for line in sys.stdin:
        op = json.loads(line)
        if op["f"] == "open":
            broker.close()
            broker = Broker(op["addresses"][op["node"]])
            answer = {"type": "ok", "operations": ["enqueue", "dequeue"]}
        elif op["f"] in ("enqueue", "dequeue"):
            answer = broker.ask(op)
        else:
            answer = {"type": "fail", "error": "unsupported"}
        print(json.dumps({**answer, "id": op["id"]}), flush=True)


if __name__ == "__main__":
    main()
