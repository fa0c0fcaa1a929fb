"""Checks data types, such as queues, sets and locks, without a search.

`checkers.models` specifies each data type. The search in `checkers.linearizability` can check any model, but
may take exponential time. The modules here are fast rules and checkers for one type each. They use an object's results
(the number of an increment, a fencing token, the elements of a list) to order the operations directly, and then check
that real time agrees with that order.
"""
