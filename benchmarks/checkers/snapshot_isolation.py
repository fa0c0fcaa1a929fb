"""Compare the check of snapshot isolation on a history with write skews and on a serial one.

    python benchmarks/checkers/snapshot_isolation.py           25,000 and 100,000 committed transactions
    python benchmarks/checkers/snapshot_isolation.py 100000    only these lengths

Both histories are valid, and have the list-append transactions of `transactions.py`. Each measurement reads, checks and
verifies a file in a new process, and the fastest of three counts. Times are CPU seconds, and "MB" is the peak memory.
"check s" is a part of "total s". A ratio compares write skews to serial; total time and memory should stay below 2.
"""

from __future__ import annotations

import json
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from transactions import CLIENTS, ListStore, generate_events, write_history

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.column_reader import read_transactions
from splitbrain.formats.reader import read_history

LENGTHS = (25_000, 100_000)
ROUNDS = 3


def generate_write_skews(length: int) -> Iterator[dict[str, Any]]:
    """Yield the events of transactions that read at their invocation, and commit at their completion.

    None begins while another one writes one of the keys that it writes, so none has to abort.
    """
    store = ListStore(seed=length)
    running: dict[int, list[list[Any]]] = {}  # the results, by process
    waiting: dict[int, list[list[Any]]] = {}  # the next transaction, by process
    while length or running:
        process = int(store.random.random() * CLIENTS)
        if process in running:
            store.apply(running[process])
            yield {"process": process, "type": "ok", "f": "txn", "value": running.pop(process)}
            continue
        steps = waiting.pop(process, None) or store.draw_steps()
        written = [key for f, key, _ in steps if f == "append"]
        if not length or any(f == "append" and key in written for other in running.values() for f, key, _ in other):
            waiting[process] = steps
            continue
        length -= 1
        running[process] = store.apply(steps)
        for key in written:
            store.lists[key].pop()  # until the commit
        yield {"process": process, "type": "invoke", "f": "txn", "value": steps}


def measure(path: Path) -> list[float]:
    """Return the total time, the time of the check alone, and the peak memory."""
    checker = Transactions("snapshot-isolation")
    began_s = time.process_time()
    history = read_history(path, column_reader=read_transactions)
    read_s = time.process_time()
    verdict = checker.check(history, Budget(600))
    check_s = time.process_time() - read_s
    assert verdict.answer == "valid", verdict.summary
    assert not verify(history, verdict, checker)
    costs = [time.process_time() - began_s, check_s, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024]
    is_serializable = Transactions("serializable").check(history, Budget(600)).answer == "valid"
    assert is_serializable == (path.stem == "serial")
    return costs


def main() -> None:
    """Print the table."""
    if sys.argv[1:2] == ["--file"]:
        print(json.dumps(measure(Path(sys.argv[2]))))
        return
    print(f"{'transactions':>12}  {'history':<12}{'total s':>9}{'check s':>9}{'MB':>9}")
    for length in [int(argument) for argument in sys.argv[1:]] or LENGTHS:
        rows = {}
        for name, generate in (("serial", generate_events), ("write skews", generate_write_skews)):
            with tempfile.TemporaryDirectory() as directory:
                path = Path(directory) / f"{name}.jsonl"
                write_history(path, length, generate)
                command = [sys.executable, __file__, "--file", str(path)]
                rows[name] = min(json.loads(subprocess.check_output(command)) for _ in range(ROUNDS))
        rows["ratio"] = [skewed / serial for serial, skewed in zip(*rows.values(), strict=True)]
        for name, costs in rows.items():
            print(f"{length:>12,}  {name:<12}" + "".join(f"{cost:>9.2f}" for cost in costs), flush=True)


if __name__ == "__main__":
    main()
