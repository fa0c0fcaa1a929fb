"""Adapters for the histories of other tools. Each yields events of our own form, so that no checker knows a tool.

    edn                 the notation of Jepsen's history.edn
    edn_lines           translates a long history.edn into JSON lines
    jepsen_text         history.txt and jepsen.log
    jepsen_directory    what else a run directory says: the level, the workload, the verdict
    jepsen_kafka        the Kafka workload of Jepsen and Maelstrom
    jepsen_long_fork    transactions that are called read and write
    jepsen_nemesis      its faults
    jepsen_versions     registers whose values are [version value]
    records             other names for the fields, and one record for each operation
    advice              what --names should say about a file that is rejected for its fields
    results             the results of the writes in such records
    porcupine           the operations in its HTML visualization
    maelstrom           broadcast and echo
    value_shapes        balances as lists, and micro-operations as objects
    client_notes        events of clients that are not operations
    final_reads         finds the final reads where none is marked
    initial_value       finds the value at which registers seem to start

`adapt` applies those that change events. The reader calls it for every file that we did not write ourselves.
Code outside this package uses only the names below, and imports them when it meets such a file.
"""

from typing import TYPE_CHECKING

from splitbrain.base.lazy_imports import build_lazy_getattr
from splitbrain.formats.foreign.adapters import WHOLE_FILE_MODELS, adapt, adapt_faults, needs_adapting
from splitbrain.formats.foreign.client_notes import remove_notes

if TYPE_CHECKING:
    from splitbrain.formats.foreign.edn import EdnError, read_edn
    from splitbrain.formats.foreign.edn_lines import IrregularEdnError, write_json_lines
    from splitbrain.formats.foreign.initial_value import list_first_values
    from splitbrain.formats.foreign.jepsen_directory import LOG, RESULTS, Directory, read_directory
    from splitbrain.formats.foreign.jepsen_text import TextError, is_log, is_table, read_text
    from splitbrain.formats.foreign.porcupine import read_page
    from splitbrain.formats.foreign.records import RecordError, translate
else:
    __getattr__ = build_lazy_getattr(
        __name__,
        {
            "EdnError": "edn",
            "read_edn": "edn",
            "IrregularEdnError": "edn_lines",
            "write_json_lines": "edn_lines",
            "list_first_values": "initial_value",
            "LOG": "jepsen_directory",
            "RESULTS": "jepsen_directory",
            "Directory": "jepsen_directory",
            "read_directory": "jepsen_directory",
            "TextError": "jepsen_text",
            "is_log": "jepsen_text",
            "is_table": "jepsen_text",
            "read_text": "jepsen_text",
            "read_page": "porcupine",
            "RecordError": "records",
            "translate": "records",
        },
    )

__all__ = [
    "LOG",
    "RESULTS",
    "WHOLE_FILE_MODELS",
    "Directory",
    "EdnError",
    "IrregularEdnError",
    "RecordError",
    "TextError",
    "adapt",
    "adapt_faults",
    "is_log",
    "is_table",
    "list_first_values",
    "needs_adapting",
    "read_directory",
    "read_edn",
    "read_page",
    "read_text",
    "remove_notes",
    "translate",
    "write_json_lines",
]
