"""Staleness: how far behind reads were.

samples     collects the reads and the completed writes of a history
missed      counts the writes that each read missed
checker     the verdict, with statistics for each node and fault
"""

from splitbrain.checkers.staleness.checker import Staleness

__all__ = ["Staleness"]
