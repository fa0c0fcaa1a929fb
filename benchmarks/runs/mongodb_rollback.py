"""Compare the writes that splitbrain reports as lost with those that MongoDB says it has rolled back.

    splitbrain demo anomalies mongodb-rollback
    python benchmarks/runs/mongodb_rollback.py RUN

RUN is the directory of a run of mongodb with the workload register. Only keys that are written once are compared: on
the others, a later write may hide a loss. The exit code is 0 if both name the same writes, and there are some.
"""

from __future__ import annotations

import argparse
import json
import sys
from pathlib import Path

import bson

from splitbrain.archive.store import Run
from splitbrain.formats.reader import read_history
from splitbrain.workloads.read_back import WRITE_ONCE


def read_rolled_back_keys(run: Path) -> set[str]:
    """Return the keys of all documents in the nodes' rollback files."""
    keys = set()
    for path in run.glob("nodes/*/rollback/*/*.bson"):
        for document in bson.decode_all(path.read_bytes()):
            if "text" in document:  # the other files hold entries of the log, and MongoDB's own collections
                keys.add(document["_id"])
    return keys


def read_lost_invocations(run: Path) -> list[int]:
    """Return the positions in the history of the writes that the checker of durability reports as lost."""
    certificate = run / "certificates" / "durability.json"
    if not certificate.exists():
        return []
    return list(json.loads(certificate.read_bytes()).get("lost", []))


def main() -> int:
    """Print both counts, and the keys on which they differ."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("run", type=Path)
    run = parser.parse_args().run

    events = read_history(Run(run).history_path).events
    write_once = [op for op in events if op.f == "write" and str(op.key).startswith(WRITE_ONCE)]
    acknowledged = {op.key for op in write_once if op.type == "ok"}
    rolled_back = read_rolled_back_keys(run)
    theirs = rolled_back & acknowledged
    ours = {events[index].key for index in read_lost_invocations(run)} & acknowledged

    print(f"MongoDB rolled back {len(rolled_back)} documents. {len(theirs)} were acknowledged write-once writes.")
    print(f"splitbrain reports {len(ours)} of {len(acknowledged)} acknowledged write-once writes as lost.")
    if ours != theirs:
        print(f"Only MongoDB names {sorted(theirs - ours)}, and only splitbrain {sorted(ours - theirs)}.")
        return 1
    if not ours:
        print("Nothing was lost, so there is nothing to compare.")
        return 1
    print("Both name the same writes.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
