"""Staleness: how far behind reads were.

samples     collects the reads and the finished writes of a history
missed      counts the writes that each read missed
zones       measures whole keys whose writes have no versions
checker     the verdict, with figures for each node and fault
"""

from splitbrain.checkers.staleness.checker import Staleness

__all__ = ["Staleness"]
