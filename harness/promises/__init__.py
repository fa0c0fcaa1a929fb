"""What a system promises.

- `promise`     how a system declares its promises
- `cells`       chooses the combinations of configuration, faults and workload that `run --matrix` runs
- `explain`     says whether an anomaly is a bug
"""

from splitbrain.harness.promises.cells import Cell, NarrowedPromises, choose_cells
from splitbrain.harness.promises.promise import Promise, Promises

__all__ = ["Cell", "NarrowedPromises", "Promise", "Promises", "choose_cells"]
