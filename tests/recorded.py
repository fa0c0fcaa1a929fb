"""Shows that a refactoring changed no behaviour. Record before it, and compare after it.

    python tests/recorded.py record before.json
    python tests/recorded.py compare before.json --only "run .*partition|cases/"

The record covers:

- simulated runs of every workload and every fault, default runs with their scenarios, triggered faults, and runs that
  stop at a violation;
- simulated hunts and a small nightly run, with every run that they keep;
- the histories in ../shared/corpus and ../shared/cases.

A run must write the same history, byte for byte, produce the same counterexample, and call the same anomalies
guaranteed. Runs and checks must give the same outcome, the same result of each checker, and the same anomalies. Wording
may change.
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

from splitbrain.base import registry
from splitbrain.harness import cli
from splitbrain.harness.planning.default_faults import CLIENT_KINDS

ROOT = Path(__file__).resolve().parents[1]
SHARED = ROOT.parent / "shared"
SETTINGS = ("", "--replication async --target leader", "--election paxos", "--read follower --fsync interval")
DEFAULT_RUNS = (
    "",
    "--nodes 3",
    "--replication async",
    "--replication sync --nodes 3",
    "--election paxos",
    "--read follower --workload session",
    "--read leader-local",
    "--read lease --lease wall",
    "--replication async --read follower --check linearizability",
    "--replication async --workload set",
    "--replication async --workload counter",
    "--replication async --workload queue",
    "--replication async --workload append",
    "--replication async --workload lock",
    "--read follower --workload txn",
    "--bug ack-before-fsync --nodes 3",
    "--bug no-fencing",
)
"""Options of runs that name no fault, and so sample the default scenarios."""
STOPPED_RUNS = (
    "",
    "--replication async",
    "--replication async --workload counter",
    "--replication async --workload txn",
    "--replication async --read follower --workload session",
)
"""Options of runs with --stop-on-violation."""
PLANS = ("crash-point", "stale-lease")
"""Plans in examples/ that list their faults; the first one has a trigger."""
CAMPAIGNS = (
    "hunt --seed 1 --runs 8 --nodes 3 --jobs 1 --no-shrink",
    "hunt --seed 1 --runs 8 --nodes 3 --jobs 1 --no-shrink --bug ack-before-fsync --nemesis power",
    "hunt --seed 2 --runs 6 --nodes 3 --jobs 1 --no-shrink --replication async --keep-going",
    "nightly examples/nightly.toml --seed 1 --jobs 1",
)
SENTENCES = {
    *("headline", "summary", "text", "conclusion", "phrase", "more"),
    *("reason", "remedy", "tried", "tested", "untested"),
}
"""The fields of counterexample.json whose wording may change."""


def list_commands() -> Iterator[str]:
    """Yield the arguments of every command to record. A history's path is relative to the shared directory."""
    options = [f"--nemesis {fault}" for fault in registry.names("faults") if fault not in CLIENT_KINDS]
    for workload in registry.names("workloads"):
        options += [f"--workload {workload}"] * len(SETTINGS)  # once with each setting
    for seed, (option, setting) in enumerate(zip(options, cycle(SETTINGS)), 1):
        yield f"run --time-limit 6 --interval 1 --fault-duration 1 --rate 100 --seed {seed} {option} {setting}".strip()
    for seed, option in enumerate(DEFAULT_RUNS, 1):
        yield f"run --time-limit 12 --rate 100 --seed {seed} {option}".strip()
    for seed, option in enumerate(STOPPED_RUNS, 1):
        yield f"run --time-limit 12 --rate 100 --stop-on-violation --seed {seed} {option}".strip()
    for plan in PLANS:
        yield f"run examples/{plan}.toml --seed 1"
    yield "run examples/crash-point.toml --seed 2 --bug ack-before-fsync"
    yield from CAMPAIGNS
    for table, directory in (("corpus/manifest.csv", "corpus"), ("cases/cases.csv", "cases/histories")):
        if (SHARED / table).exists():
            for row in csv.DictReader((SHARED / table).read_text().splitlines()):
                yield f"check {directory}/{row['file']} {row.get('arguments', '')}".strip()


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


def drop_sentences(part: Any) -> Any:
    """Return a part of counterexample.json without the fields in `SENTENCES`, at any depth."""
    if isinstance(part, dict):
        return {name: drop_sentences(value) for name, value in part.items() if name not in SENTENCES}
    if isinstance(part, list):
        return [drop_sentences(value) for value in part]
    return part


def read_json(path: Path) -> dict[str, Any]:
    """Read a file with one JSON object; a missing file counts as an empty object."""
    return json.loads(path.read_text()) if path.exists() else {}


def observe_result(result: dict[str, Any]) -> dict[str, Any]:
    """Return the stable part of a verdict.json."""
    verdicts = [summarize(verdict) for verdict in result.get("verdicts", [])]
    return {"outcome": result.get("outcome"), "verdicts": verdicts}


def observe_run(run: Path) -> dict[str, Any]:
    """Return the stable part of a stored run."""
    findings = read_json(run / "record.jsonl").get("findings", [])
    return {
        "history": hash_history(run),
        **observe_result(read_json(run / "verdict.json")),
        "counterexample": drop_sentences(read_json(run / "counterexample.json")),
        "guaranteed": {finding["anomaly"]: finding.get("guaranteed") for finding in findings},
    }


def observe_campaign(store: Path) -> dict[str, Any]:
    """Return the outcome of every run of a campaign, and the stable part of the runs that it kept."""
    index = [json.loads(line) for line in (store / "index.jsonl").read_text().splitlines()]
    outcomes = sorted([record["seed"], record["outcome"]] for record in index)
    kept = [observe_run(plan.parent) for plan in store.rglob("plan.json")]
    return {"outcomes": outcomes, "kept runs": sorted(kept, key=json.dumps)}


def observe(command: str) -> dict[str, Any]:
    """Run a command in this process, and return the stable part of its result."""
    name, *arguments = shlex.split(command)
    with tempfile.TemporaryDirectory() as store, tempfile.TemporaryFile("w+") as output:
        if name == "check":
            arguments[0] = str(SHARED / arguments[0])
            arguments.append("--json")
        else:
            arguments += ["--store", store]
        with contextlib.chdir(ROOT), contextlib.redirect_stdout(output), contextlib.redirect_stderr(io.StringIO()):
            code = cli.main([name, *arguments])
        if name == "check":
            output.seek(0)
            seen = observe_result(json.loads(output.read() or "{}"))
        elif name == "run":
            seen = observe_run(Path(store, "latest"))
        else:
            seen = observe_campaign(Path(store))
    return {"exit code": code, **seen}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=("record", "compare"))
    parser.add_argument("file", type=Path)
    parser.add_argument("--only", default="", metavar="REGEX", help="only the commands that match")
    parser.add_argument("--save", type=Path, metavar="FILE", help="with compare: also write the new record here")
    options = parser.parse_args()

    if options.action == "compare":
        before = json.loads(options.file.read_text())
    else:
        before = None
    commands = before or list_commands()
    now = {command: observe(command) for command in commands if re.search(options.only, command)}
    if not now:
        parser.error(f"No command matches {options.only!r}.")

    runs = sum(result.get("history") is not None for result in now.values())
    campaigns = sum("kept runs" in result for result in now.values())
    checks = sum(command.startswith("check") for command in now)
    counts = f"{runs} runs, {campaigns} campaigns and {checks} checks"
    if before is None:
        options.file.write_text(json.dumps(now))
        print(f"Recorded {counts}.")
        return 0

    if options.save:
        options.save.write_text(json.dumps(now))
    different = [command for command in now if now[command] != before[command]]
    for command in different:
        changed_parts = [part for part, value in now[command].items() if value != before[command][part]]
        print(f"{command}:", ", ".join(changed_parts))
    print(f"Compared {counts}: {len(different)} differ.")
    return 1 if different else 0


if __name__ == "__main__":
    sys.exit(main())
