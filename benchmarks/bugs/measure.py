"""Measure how soon splitbrain finds bugs without any hints: see README.md beside this file.

    python benchmarks/bugs/measure.py hunt       for each bug: the time to the first finding
    python benchmarks/bugs/measure.py run        for each bug: one default run
    python benchmarks/bugs/measure.py plans      for each bug of the store: its hand-written plan
    python benchmarks/bugs/measure.py correct    hunt the correct store, in each of its modes, for false positives

    python benchmarks/bugs/measure.py released-plans    for each bug of released/: its plan, on both releases
    python benchmarks/bugs/measure.py released-hunt     hunt each of those releases, without a hint

Without a mode it only lists the bugs, because a hunt for all of them can take an hour.
The exit code is 1 if splitbrain gave no result, or on a false positive for the correct store or a fixed release.
"""

from __future__ import annotations

import argparse
import json
import math
import shlex
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import tomllib
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from _released import Finding, ReleasedBug, load_bugs, read_hunt, read_run

HERE = Path(__file__).resolve().parent
BUILD = HERE.parents[1] / "build" / "bugs"
RAFTSTORE = shlex.quote(str(BUILD / "raftstore"))
VIOLATION = 1
VERDICTS = (0, 1, 2)
"""The exit codes of splitbrain that come with a result."""
KEPT = "Saved in "
"""The prefix of the line that a hunt prints for a new finding."""
FUNNEL = "funnel"
RELEASED_MODES = ("released-plans", "released-hunt")
Named = TypeVar("Named", "Subject", ReleasedBug)
INTERRUPTED = threading.Event()


@dataclass(frozen=True)
class Subject:
    """A store to test: an entry of mistakes.toml, a mode of the correct store, or a release of a product."""

    name: str
    area: str = ""
    summary: str = ""
    report: str = ""
    reads: str = "linearizable"
    pysyncobj: str = ""
    product: str = ""
    is_correct: bool = False
    has_disk: bool = True
    uses_sqlite: bool = False


CORRECT = (
    Subject("correct", is_correct=True),
    Subject("correct-session", is_correct=True, reads="session"),
    Subject("correct-memory", is_correct=True, has_disk=False),
    Subject("correct-sqlite", is_correct=True, uses_sqlite=True),
)


@dataclass(frozen=True)
class Result:
    """The result of one splitbrain command. `document` is its JSON, and empty if it failed."""

    is_violation: bool
    document: dict[str, Any]
    log: Path

    def describe(self) -> str:
        """The outcome, or the path of the log that explains why there is none."""
        if not self.document:
            return f"ERROR, see {self.log}"
        if self.is_violation:
            return "found"
        triggered = self.log.parent / FUNNEL / "triggered.txt"
        if triggered.exists():
            return f"{self.document['outcome']}, but triggered in {len(triggered.read_text().splitlines())} processes"
        return self.document["outcome"]


@dataclass(frozen=True)
class Row:
    """One line of the table. Only the correct store gets both a hunt and a run."""

    subject: Subject
    run: Result | None = None
    hunt: Result | None = None

    @property
    def results(self) -> list[Result]:
        """The commands that were run."""
        return [result for result in (self.hunt, self.run) if result]

    @property
    def has_failed(self) -> bool:
        """Whether a command gave no result."""
        return any(not result.document for result in self.results)

    @property
    def is_false_alarm(self) -> bool:
        """Whether a command reported a violation in the correct store."""
        return self.subject.is_correct and any(result.is_violation for result in self.results)


# ── running splitbrain ───────────────────────────────────────────────────────────────────────────────────────────────


def build(subjects: Sequence[Subject]) -> None:
    """Compile the store, and install each version of PySyncObj into a separate directory."""
    if all(subject.product for subject in subjects):
        return
    if not shutil.which("go"):
        sys.exit("The benchmark's store needs Go 1.24 or newer, and there is no `go`.")
    commands = [["go", "build", "-C", str(HERE / "raftstore"), "-o", str(BUILD / "raftstore"), "."]]
    for subject in subjects:
        if subject.pysyncobj and not (BUILD / subject.name).exists():
            install = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
            commands.append([*install, "--target", str(BUILD / subject.name), f"pysyncobj=={subject.pysyncobj}"])
    for command in commands:
        if subprocess.run(command, check=False).returncode:
            sys.exit(f"This failed: {shlex.join(command)}")


def format_system(subject: Subject, funnel: Path, *, may_choose: bool) -> list[str]:
    """Return the options that describe a subject: a server, a client, and what they guarantee.

    With `may_choose`, the options leave settings and faults for a hunt to choose from. `funnel` is the directory in
    which the store records that its bug was triggered.
    """
    if subject.uses_sqlite:
        program = shlex.join([sys.executable, f"{HERE}/sqlite_store/server.py"])
        journal_mode = "{choose:wal,delete,truncate}" if may_choose else "wal"
        server = f"{program} {{node}} {{peers}} {{data}} {journal_mode}"
        client = f"{RAFTSTORE} client --operations read,write,delete,large-value"
        return ["--server", server, "--client", client, "--recovery-limit", "75"]
    if subject.product:
        return [subject.product, "--image", "recipe"]
    if subject.pysyncobj:
        program = shlex.join(["env", f"PYTHONPATH={BUILD / subject.name}", sys.executable, f"{HERE}/syncobj/server.py"])
        settings = "{choose:30,5000} {choose:0.3,5}" if may_choose else "5000 5"
        server = f"{program} {{node}} {{peers}} {{data}} {settings}"
        options = ["--server", server, "--client", f"{RAFTSTORE} client --operations read,write"]
        # The library does not sync. Any power loss loses writes, which would hide the bugs that we look for.
        if may_choose:
            options += ["--nemesis", "partition,kill,pause,clock-skew"]
        return options
    switches = f"--reads {subject.reads}"
    if not subject.is_correct:
        switches += f" --mistake {subject.name} --funnel {shlex.quote(str(funnel))}"
    data = "--data {data} " if subject.has_disk else ""
    options = ["--server", f"{RAFTSTORE} serve {switches} {data}{{node}} {{peers}}"]
    options += ["--client", f"{RAFTSTORE} client {switches}"]
    options += ["--recovery-limit", "75"]  # without a limit, a server that stays down is not a finding
    if subject.reads == "session":
        options += ["--check", "read-your-writes,monotonic-reads"]
    return options


def call_splitbrain(
    subject: Subject, words: Sequence[str], options: argparse.Namespace, awaited: Sequence[ReleasedBug] = ()
) -> Result:
    """Run `splitbrain WORDS…` on a subject. Its runs and its output go to a directory of the subject's name.

    A hunt is interrupted once it has shown all `awaited` bugs, if there are any.
    """
    directory = options.store / subject.name
    directory.mkdir(parents=True, exist_ok=True)
    log = directory / f"{words[0]}.log"
    funnel = directory.resolve() / FUNNEL
    shutil.rmtree(funnel, ignore_errors=True)
    funnel.mkdir()
    command = [*shlex.split(options.splitbrain), *words, *format_system(subject, funnel, may_choose=words[0] == "hunt")]
    command += ["--seed", str(options.seed), "--store", str(directory), "--json"]
    with log.open("w", buffering=1) as output, tempfile.TemporaryFile("w+") as answer:
        print(shlex.join(command), file=output)
        with subprocess.Popen(command, stdout=answer, stderr=subprocess.PIPE, text=True) as process:
            assert process.stderr is not None
            for line in process.stderr:
                output.write(line)
                if awaited and line.startswith(KEPT):
                    findings = read_run(Path(line.removeprefix(KEPT).strip()))
                    awaited = [bug for bug in awaited if bug.is_ambiguous or not bug.find_first(findings)]
                    if not awaited:
                        process.send_signal(signal.SIGINT)
        answer.seek(0)
        text = answer.read()
        output.write(text)
    if INTERRUPTED.is_set():
        raise KeyboardInterrupt
    if process.returncode not in VERDICTS or not text.startswith("{"):
        return Result(is_violation=False, document={}, log=log)
    return Result(is_violation=process.returncode == VIOLATION, document=json.loads(text), log=log)


def measure(subject: Subject, options: argparse.Namespace) -> Row:
    """Run the commands of the chosen mode."""
    if options.mode == "plans":
        plan = HERE / "plans" / f"{subject.name}.toml"
        words = ["run", str(plan), "--leader-command", f"{RAFTSTORE} leader {{host}}:{{port}}"]
        return Row(subject, run=call_splitbrain(subject, words, options))
    if options.mode == "run":
        return Row(subject, run=call_splitbrain(subject, ["run"], options))
    hunt = call_splitbrain(subject, ["hunt", "--time-limit", options.time_limit, "--no-shrink"], options)
    if options.mode == "hunt":
        return Row(subject, hunt=hunt)
    return Row(subject, hunt=hunt, run=call_splitbrain(subject, ["run"], options))


# ── the table ────────────────────────────────────────────────────────────────────────────────────────────────────────


def format_heading(mode: str) -> str:
    """Format the header of the table. It is Markdown, so that it can be pasted."""
    columns = {
        "hunt": ["bug", "hunt", "runs", "what the hunt found", "by which means"],
        "run": ["bug", "default run", "what it found"],
        "plans": ["bug", "plan", "what it found"],
        "correct": ["store", "hunt", "runs", "default run", "what the hunt found", "by which means"],
    }[mode]
    return format_cells(columns) + "\n" + "|---" * len(columns) + "|"


def format_cells(cells: Sequence[str]) -> str:
    """Format one line of a Markdown table."""
    texts = [cell.replace("|", "/") for cell in cells]
    texts[0] = texts[0].ljust(20)
    return "| " + " | ".join(texts) + " |"


def format_row(row: Row) -> str:
    """Format the cells under `format_heading`."""
    if row.hunt is None:
        assert row.run is not None
        headline = row.run.document["headline"] if row.run.is_violation else ""
        return format_cells([row.subject.name, row.run.describe(), headline])
    hunt = row.hunt.document
    outcome = row.hunt.describe()
    anomaly = ""
    means = ""
    if row.hunt.is_violation:
        outcome = f"{hunt['first_finding_s']:.0f} s"
        anomaly = hunt["findings"][0]["anomaly"]
        means = hunt["findings"][0]["means"]
    cells = [row.subject.name, outcome, str(hunt.get("runs", ""))]
    if row.run:
        cells.append(row.run.describe())
    return format_cells([*cells, anomaly, means])


def summarize(rows: Sequence[Row]) -> list[str]:
    """Summarize the store's bugs. In the median, one that was not found counts as slower than all others."""
    mistakes = [row for row in rows if not row.subject.pysyncobj and not row.subject.is_correct]
    hunts = [row.hunt for row in mistakes if row.hunt]
    lines = []
    if hunts:
        times_s = [hunt.document["first_finding_s"] for hunt in hunts if hunt.is_violation]
        found = len(times_s)
        missed = len(hunts) - found
        median_s = statistics.median(times_s + [math.inf] * missed)
        median = "beyond the time limit" if median_s == math.inf else f"{median_s:.0f} s"
        lines.append(f"Hunts found {found} of the store's {len(hunts)} mistakes; the median time is {median}.")
    if runs := [row.run for row in mistakes if row.run]:
        found = sum(run.is_violation for run in runs)
        lines.append(f"One run each found {found} of the store's {len(runs)} mistakes.")
    return lines


# ── released bugs ────────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True)
class Trial:
    """A plan or a hunt on one release."""

    result: Result
    findings: Sequence[Finding]


def make_subject(release: str) -> Subject:
    """Return the subject for a release such as "etcd@3.5.1"."""
    product, _, version = release.partition("@")
    if product == "pysyncobj":
        return Subject(f"pysyncobj-{version}", pysyncobj=version)
    return Subject(release, product=release)


def hunt_release(release: str, awaited: Sequence[ReleasedBug], options: argparse.Namespace) -> Trial:
    """Keep hunting after a finding: a release has other bugs too, and the hunt is not told which ones we wait for."""
    words = ["hunt", "--time-limit", options.time_limit, "--keep-going", "--no-shrink"]
    result = call_splitbrain(make_subject(release), words, options, awaited)
    return Trial(result, read_hunt(result.document) if result.document else [])


def run_plan(bug: ReleasedBug, release: str, options: argparse.Namespace) -> Trial:
    """Run a bug's plan, in a directory of that bug."""
    own_options = argparse.Namespace(**vars(options) | {"store": options.store / bug.name})
    result = call_splitbrain(make_subject(release), ["run", str(bug.plan)], own_options)
    run = (result.log.parent / "latest").resolve()
    return Trial(result, read_run(run) if result.document else [])


def describe_trial(bug: ReleasedBug, trial: Trial, *, is_fixed: bool) -> str:
    """Say whether a trial showed this bug, and list its other findings."""
    document = trial.result.document
    if not document:
        return trial.result.describe()
    finding = bug.find_first(trial.findings)
    if finding is None:
        text = "no alarm" if is_fixed else "missed"
        if not trial.findings:
            text += f" ({document['outcome']})"
    else:
        text = "ALARM" if is_fixed else "found"
        if bug.is_ambiguous:
            text = "perhaps"
        if finding.found_s is not None:
            text += f" after {finding.found_s:.0f} s"
        text += f": {finding.anomaly}"
    others = sorted({other.anomaly for other in trial.findings if not bug.is_shown_by(other)})
    if others:
        text += f"; other findings: {', '.join(others)}"
    if "runs" in document:
        text += f"; {document['runs']} runs, {document['faults']} faults"
    return text


def measure_released(options: argparse.Namespace) -> int:
    """Print a row for each released bug, and return the exit code. Bugs of the same release share its hunt."""
    bugs = keep_named(load_bugs(), options.only)
    sides = ["buggy", "fixed"] if options.releases == "both" else [options.releases]
    build([make_subject(getattr(bug, side)) for bug in bugs for side in sides])
    columns = ["bug"]
    for side in sides:
        columns += [f"{side} release", "hunt" if options.mode == "released-hunt" else "plan"]
    print(format_cells(columns) + "\n" + "|---" * len(columns) + "|", flush=True)

    hunts: dict[str, Trial] = {}
    shown: dict[str, list[ReleasedBug]] = {side: [] for side in sides}
    has_failed = False
    for bug in bugs:
        cells = [bug.name]
        for side in sides:
            release = getattr(bug, side)
            if options.mode == "released-plans":
                trial = run_plan(bug, release, options)
            else:
                awaited = [other for other in bugs if other.buggy == release]
                trial = hunts.get(release) or hunt_release(release, awaited, options)
                hunts[release] = trial
            has_failed |= not trial.result.document
            if bug.find_first(trial.findings) and not bug.is_ambiguous:
                shown[side].append(bug)
            cells += [release, describe_trial(bug, trial, is_fixed=side == "fixed")]
        print(format_cells(cells), flush=True)

    print()
    for side in sides:
        print(f"The {side} releases showed the signs of {len(shown[side])} of {len(bugs)} bugs.")
    if any(bug.is_ambiguous for bug in bugs):
        print('"perhaps" is not counted: other bugs of that product have the same signs, so read the run.')
    return int(has_failed or bool(shown.get("fixed")))


# ── the command ──────────────────────────────────────────────────────────────────────────────────────────────────────


def parse_arguments() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mode", nargs="?", choices=["hunt", "run", "plans", "correct", *RELEASED_MODES])
    parser.add_argument("--only", metavar="NAMES", help="comma-separated bugs, or modes of the correct store")
    parser.add_argument("--time-limit", help="of each hunt (default: 5m, and 10m for a release)")
    parser.add_argument(
        "--releases", choices=["buggy", "fixed", "both"], default="both", help="of each released bug (default: both)"
    )
    parser.add_argument("--seed", type=int, default=1, help="of each hunt and run (default: 1)")
    parser.add_argument("--jobs", type=int, default=1, help="how many to measure side by side (default: 1)")
    parser.add_argument(
        "--splitbrain",
        metavar="COMMAND",
        default=shlex.quote(str(Path(sys.executable).with_name("splitbrain"))),
        help="the splitbrain to measure (default: that of this Python)",
    )
    parser.add_argument("--store", type=Path, default=Path("store/bugs"), help="for the runs (default: store/bugs)")
    options = parser.parse_args()
    if options.time_limit is None:
        options.time_limit = "10m" if options.mode in RELEASED_MODES else "5m"
    if options.mode in RELEASED_MODES and options.jobs != 1:
        parser.error("releases are measured one at a time, so leave out --jobs")
    if options.jobs < 1:
        parser.error(f"--jobs must be 1 or more, not {options.jobs}")
    if not shutil.which(shlex.split(options.splitbrain)[0]):
        parser.error(f"--splitbrain: there is no program {options.splitbrain!r}")
    return options


def choose_subjects(options: argparse.Namespace) -> list[Subject]:
    """Return the subjects of the mode, or only the ones that `--only` names."""
    entries = tomllib.loads((HERE / "mistakes.toml").read_text(encoding="utf-8"))
    subjects = [Subject(name, **entry) for name, entry in entries.items()]
    if options.mode == "correct":
        subjects = list(CORRECT)
    elif options.mode == "plans":
        subjects = [subject for subject in subjects if not subject.pysyncobj]
    return keep_named(subjects, options.only)


def keep_named(entries: list[Named], only: str | None) -> list[Named]:
    """Return the entries that `--only` names; all of them without it."""
    if not only:
        return entries
    by_name = {entry.name: entry for entry in entries}
    names = only.split(",")
    for name in names:
        if name not in by_name:
            sys.exit(f"--only: there is no {name!r} in this mode; choose from {', '.join(by_name)}.")
    return [by_name[name] for name in names]


def main() -> int:
    """Print each row as soon as it is known."""
    options = parse_arguments()
    if options.mode in RELEASED_MODES:
        try:
            return measure_released(options)
        except KeyboardInterrupt:
            return 130
    subjects = choose_subjects(options)
    if options.mode is None:
        for subject in subjects:
            print(f"{subject.name:22}{subject.area:17}{subject.summary} {subject.report}")
        print("\nNothing was measured. `python benchmarks/bugs/measure.py hunt` takes up to five minutes per bug.")
        return 0
    build(subjects)
    print(format_heading(options.mode), flush=True)
    rows = []
    pool = ThreadPoolExecutor(options.jobs)
    try:
        futures = [pool.submit(measure, subject, options) for subject in subjects]
        for future in as_completed(futures):
            rows.append(future.result())
            print(format_row(rows[-1]), flush=True)
    except KeyboardInterrupt:
        INTERRUPTED.set()
        return 130  # the terminal has interrupted splitbrain too, which cleans up
    finally:
        pool.shutdown(cancel_futures=True)
    print("", *summarize(rows), sep="\n")
    has_failed = any(row.has_failed for row in rows)
    is_accused = any(row.is_false_alarm for row in rows)
    if is_accused:
        print("FALSE POSITIVE: a violation was reported for the correct store.")
    return int(has_failed or is_accused)


if __name__ == "__main__":
    sys.exit(main())
