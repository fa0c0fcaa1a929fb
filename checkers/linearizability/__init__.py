"""Linearizability: the operations have a total order that respects real time and explains every response.

The definition is from Herlihy and Wing, "Linearizability: A Correctness Condition for Concurrent Objects", TOPLAS
1990. Start reading at `checker`, which passes each object to the cheapest method that can decide it:

| the object | is decided by | cost for n operations |
|---|---|---|
| a register whose written values all differ | `zone_arrays`, then `zones` | O(n log n) |
| any other register | `by_register`: `stale`, then `search` | O(n log n), then exponential at worst |
| an object of another model | `by_object`: the model's fast rule, else `by_model`: `search` | exponential at worst |

`register`, `objects` and `batches` turn operations into the numbered `steps` that the searches work on. `search`
interleaves `depth_first` (with `deadlines` and `visits`), `frontier` and `segments`. A violation is minimized by
`witness` and described by `wording` and `prior_states`. `tally` builds the verdict. `partial_orders` computes the
orders that a report displays.
"""

from typing import TYPE_CHECKING

from splitbrain.base.lazy_imports import build_lazy_getattr

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.checker import Linearizability
else:
    __getattr__ = build_lazy_getattr(__name__, {"Linearizability": "checker"})

__all__ = ["Linearizability"]
