"""Shows that a refactoring changed no behaviour. Record before it, and compare after it.

    python tests/recorded.py record before.json
    python tests/recorded.py compare before.json --only "run .*partition|cases/"

The record covers simulated runs of every workload and every fault, and the histories in ../shared/corpus and
../shared/cases. A run must write the same history, byte for byte. Runs and checks must give the same outcome, the same
answer of each checker, and the same anomalies. Sentences may change.
"""

from __future__ import annotations

import argparse
import contextlib
import csv
import gzip
import io
import json
import re
import shlex
import sys
import tempfile
from collections.abc import Iterator
from hashlib import sha256
from itertools import cycle
from pathlib import Path
from typing import Any

from splitbrain.harness import cli
from splitbrain.harness.base import registry

SHARED = Path(__file__).resolve().parents[2] / "shared"
SETTINGS = ("", "--replication async --target leader", "--election paxos", "--read follower --fsync interval")


def list_commands() -> Iterator[str]:
    """Yield the arguments of every command to record. Paths are relative to the shared folder."""
    options = [f"--nemesis {fault}" for fault in registry.names("faults")]
    options += [f"--workload {workload}" for workload in registry.names("workloads") for _ in SETTINGS]
    for seed, (option, setting) in enumerate(zip(options, cycle(SETTINGS)), 1):
        yield f"run --time-limit 6 --interval 1 --duration 1 --rate 100 --seed {seed} {option} {setting}".strip()
    for table, folder in (("corpus/manifest.csv", "corpus"), ("cases/cases.csv", "cases/histories")):
        if (SHARED / table).exists():
            for row in csv.DictReader((SHARED / table).read_text().splitlines()):
                yield f"check {folder}/{row['file']} {row.get('arguments', '')}".strip()


def summarize(verdict: dict[str, Any]) -> list[Any]:
    anomalies = [[each["name"], each["guarantee"], each.get("ops")] for each in verdict.get("anomalies", [])]
    return [verdict["checker"], verdict["answer"], anomalies, *map(summarize, verdict.get("parts", []))]


def observe(command: str) -> dict[str, Any]:
    """Run a command in this process, and return what must stay the same."""
    name, *arguments = shlex.split(command)
    with tempfile.TemporaryDirectory() as store, tempfile.TemporaryFile("w+") as output:
        arguments = [*arguments, "--store", store] if name == "run" else [str(SHARED / arguments[0]), *arguments[1:]]
        with contextlib.redirect_stdout(output), contextlib.redirect_stderr(io.StringIO()):
            code = cli.main([name, *arguments, "--json"])
        output.seek(0)
        result = json.loads(output.read() or "{}")
        digest = None
        for path in Path(store, "latest").glob("history.jsonl*"):
            data = path.read_bytes()
            digest = sha256(gzip.decompress(data) if path.suffix == ".gz" else data).hexdigest()
    verdicts = [summarize(verdict) for verdict in result.get("verdicts", [])]
    return {"exit code": code, "history": digest, "outcome": result.get("outcome"), "verdicts": verdicts}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=("record", "compare"))
    parser.add_argument("file", type=Path)
    parser.add_argument("--only", default="", metavar="REGEX", help="only the commands that match")
    options = parser.parse_args()
    before = json.loads(options.file.read_text()) if options.action == "compare" else None
    now = {command: observe(command) for command in before or list_commands() if re.search(options.only, command)}
    if not now:
        parser.error(f"No command matches {options.only!r}.")
    runs = sum(result["history"] is not None for result in now.values())
    counts = f"{runs} runs and {sum(command.startswith('check') for command in now)} checks"
    if before is None:
        options.file.write_text(json.dumps(now))
        print(f"Recorded {counts}.")
        return 0
    different = [command for command in now if now[command] != before[command]]
    for command in different:
        print(f"{command}:", ", ".join(part for part, value in now[command].items() if value != before[command][part]))
    print(f"Compared {counts}: {len(different)} differ.")
    return int(bool(different))


if __name__ == "__main__":
    sys.exit(main())
