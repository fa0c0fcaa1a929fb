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
    for workload in registry.names("workloads"):
        options += [f"--workload {workload}"] * len(SETTINGS)  # once with each setting
    for seed, (option, setting) in enumerate(zip(options, cycle(SETTINGS)), 1):
        yield f"run --time-limit 6 --interval 1 --duration 1 --rate 100 --seed {seed} {option} {setting}".strip()
    for table, folder in (("corpus/manifest.csv", "corpus"), ("cases/cases.csv", "cases/histories")):
        if (SHARED / table).exists():
            for row in csv.DictReader((SHARED / table).read_text().splitlines()):
                yield f"check {folder}/{row['file']} {row.get('arguments', '')}".strip()


def summarize(verdict: dict[str, Any]) -> list[Any]:
    """Reduce a verdict to [checker, answer, anomalies, *parts], without any sentences."""
    anomalies = [
        [anomaly["name"], anomaly["guarantee"], anomaly.get("ops")] for anomaly in verdict.get("anomalies", [])
    ]
    parts = [summarize(part) for part in verdict.get("parts", [])]
    return [verdict["checker"], verdict["answer"], anomalies, *parts]


def hash_history(run: Path) -> str | None:
    """Return the SHA-256 of a run's uncompressed history, or None if it has none."""
    for path in run.glob("history.jsonl*"):
        content = path.read_bytes()
        if path.suffix == ".gz":
            content = gzip.decompress(content)
        return sha256(content).hexdigest()
    return None


def observe(command: str) -> dict[str, Any]:
    """Run a command in this process, and return what must stay the same."""
    name, *arguments = shlex.split(command)
    with tempfile.TemporaryDirectory() as store, tempfile.TemporaryFile("w+") as output:
        if name == "run":
            arguments += ["--store", store]
        else:
            arguments[0] = str(SHARED / arguments[0])
        with contextlib.redirect_stdout(output), contextlib.redirect_stderr(io.StringIO()):
            code = cli.main([name, *arguments, "--json"])
        output.seek(0)
        result = json.loads(output.read() or "{}")
        digest = hash_history(Path(store, "latest"))
    verdicts = [summarize(verdict) for verdict in result.get("verdicts", [])]
    return {"exit code": code, "history": digest, "outcome": result.get("outcome"), "verdicts": verdicts}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=("record", "compare"))
    parser.add_argument("file", type=Path)
    parser.add_argument("--only", default="", metavar="REGEX", help="only the commands that match")
    options = parser.parse_args()

    if options.action == "compare":
        before = json.loads(options.file.read_text())
    else:
        before = None
    commands = before or list_commands()
    now = {command: observe(command) for command in commands if re.search(options.only, command)}
    if not now:
        parser.error(f"No command matches {options.only!r}.")

    runs = sum(result["history"] is not None for result in now.values())
    checks = sum(command.startswith("check") for command in now)
    counts = f"{runs} runs and {checks} checks"
    if before is None:
        options.file.write_text(json.dumps(now))
        print(f"Recorded {counts}.")
        return 0

    different = [command for command in now if now[command] != before[command]]
    for command in different:
        changed_parts = [part for part, value in now[command].items() if value != before[command][part]]
        print(f"{command}:", ", ".join(changed_parts))
    print(f"Compared {counts}: {len(different)} differ.")
    return 1 if different else 0


if __name__ == "__main__":
    sys.exit(main())
