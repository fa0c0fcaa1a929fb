"""Checkers that judge event by event in bounded memory, and can stop a run at the first violation.

The streaming form of each data type is in the same package as its offline form. `protocol` defines what a streaming
checker is, `monitor` runs several on the events of a run, and `files` judges a file of any length.
"""

from splitbrain.checkers.datatypes.counter_stream import StreamingCounter
from splitbrain.checkers.linearizability.register_stream import StreamingRegister
from splitbrain.checkers.sessions.stream import StreamingSessions
from splitbrain.checkers.streaming.monitor import StreamMonitor
from splitbrain.checkers.streaming.protocol import StreamingChecker

__all__ = ["StreamMonitor", "StreamingChecker", "StreamingCounter", "StreamingRegister", "StreamingSessions"]
