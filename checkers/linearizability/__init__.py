"""Linearizability: is there one order of the operations that respects real time and explains every answer?

The definition is from Herlihy and Wing, "Linearizability: A Correctness Condition for Concurrent Objects", TOPLAS
1990. Start reading at `checker`, which gives each object to the cheapest method that can decide it:

| the object | is decided by | cost for n operations |
|---|---|---|
| a register whose written values all differ | `zone_arrays`, then `zones` | O(n log n) |
| any other register | `by_register`: `stale`, then `search` | O(n log n), then exponential at worst |
| an object of another model | a rule of `checkers.datatypes`, else `by_model`: `search` | exponential at worst |

`register`, `objects` and `batches` turn operations into the numbered `steps` that the searches work on. `search` lets
`depth_first` (with `limits` and `visits`), `frontier` and `segments` take turns. A violation is made small by `witness`
and put into words by `wording` and `prior_states`. `partial_orders` computes the orders that a report draws.
"""

from splitbrain.checkers.linearizability.checker import Linearizability

__all__ = ["Linearizability"]
