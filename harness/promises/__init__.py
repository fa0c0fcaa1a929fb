"""Compares what a system promises with what its runs show. `harness.campaigns.matrix` makes the runs.

- `promise`     how a system declares its promises
- `cells`       chooses the combinations of configuration, faults and workload to run
- `figures`     measures one run
- `table`       compares predictions with observations
- `explain`     says whether an anomaly is a bug
"""

from splitbrain.harness.promises.cells import Cell, NarrowedPromises, choose_cells, list_named_cells
from splitbrain.harness.promises.figures import Figures, measure
from splitbrain.harness.promises.promise import NamedRow, Promise, Promises, Statement
from splitbrain.harness.promises.table import (
    CheckedStatement,
    MatrixRow,
    MatrixTable,
    Observation,
    RunReport,
    State,
    build_row,
    classify_promise,
)

__all__ = [
    "Cell",
    "CheckedStatement",
    "Figures",
    "MatrixRow",
    "MatrixTable",
    "NamedRow",
    "NarrowedPromises",
    "Observation",
    "Promise",
    "Promises",
    "RunReport",
    "State",
    "Statement",
    "build_row",
    "choose_cells",
    "classify_promise",
    "list_named_cells",
    "measure",
]
