"""Measure how soon splitbrain finds each seeded bug of `leader-follower`, and the false positive rate.

    python benchmarks/runs/seeded_bugs.py                                 one search for each bug
    python benchmarks/runs/seeded_bugs.py --searches 30 --correct 2000    as in docs/contributing/seeded-bugs.md
    python benchmarks/runs/seeded_bugs.py no-fencing --shrink             how small its first failure becomes

A search executes short simulated runs with one seed after another, until one shows a violation. The tables are
Markdown. The exit code is 1 if a bug was missed, or if a run of the correct store showed a violation or failed.
"""

import argparse
import sys
from collections import Counter
from dataclasses import dataclass
from math import inf

from _bug_cases import CASES, SETTINGS
from _intervals import median_interval

from splitbrain.base.workers import open_pool
from splitbrain.harness.campaigns.executors import count_cores
from splitbrain.harness.campaigns.shrinking import SIMULATED_LIMIT_S
from splitbrain.harness.campaigns.statistics import describe_rate
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink.trials import shrink_here
from splitbrain.system_under_test.leader_follower.bugs import BUGS
from splitbrain.verdicts.verdict import FAILED, flatten_verdicts

RUNS_MAX = 60
"""A search gives up after this many runs."""
SEEDS_APART = 1000
"""The distance between the first seeds of two searches for one bug."""


@dataclass(frozen=True)
class Search:
    """How many runs a search took (infinity if it gave up), which checkers found the bug, and the smallest witness."""

    runs: float = inf
    checkers: tuple[str, ...] = ()
    witness_operations: float = inf


def run_setting(setting, bug, seed):
    """Execute one run. `bug` is "" for the correct store."""
    return execute_in_scratch(prepare_test(SETTINGS[setting].as_fields(bug, seed)))


def find_first_failure(bug, first_seed):
    """Return the first run that shows a violation; None if none of `RUNS_MAX` does."""
    for seed in range(first_seed, first_seed + RUNS_MAX):
        finished = run_setting(CASES[bug].setting, bug, seed)
        if finished.result.outcome == "violation":
            return finished
    return None


def search(bug, first_seed):
    """Search for a bug once."""
    finished = find_first_failure(bug, first_seed)
    if finished is None:
        return Search()
    broken = [verdict for verdict in flatten_verdicts(finished.result.verdicts) if verdict.answer == "invalid"]
    return Search(
        runs=finished.plan.seed - first_seed + 1,
        checkers=tuple(verdict.checker for verdict in broken if not verdict.parts),
        witness_operations=len(finished.anomalies()[0].ops),
    )


def check_correct_store(setting, seed):
    """Return the outcome of one run without a bug, and the command that repeats it."""
    result = run_setting(setting, "", seed).result
    return result.outcome, result.repeat


def print_row(*cells):
    """Print a row immediately, since the next one can take minutes."""
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def print_heading(*columns):
    """Begin a table."""
    print_row(*columns)
    print("|" + "---|" * len(columns))


def describe_seeds(searches):
    """Format the median number of runs with its 95 % interval: "2 (1–4)"."""
    median = median_interval([search.runs for search in searches])
    middle, low, high = (f">{RUNS_MAX}" if runs == inf else str(runs) for runs in median)
    text = f"{middle} ({low}–{high})"
    found = sum(search.runs < inf for search in searches)
    if found < len(searches):
        text += f", in {found} of {len(searches)} searches"
    return text


def measure_searches(names, searches_each, pool):
    """Print a row for each bug. Return whether all were found."""
    first_seeds = [1 + SEEDS_APART * number for number in range(searches_each)]
    futures = {name: [pool.submit(search, name, seed) for seed in first_seeds] for name in names}
    print_heading("bug", "mistake", "seen in", "workload", "found by", "seeds to find it", "operations of the witness")
    missed = []
    for name in names:
        case = CASES[name]
        searches = [future.result() for future in futures[name]]
        checkers = Counter(checker for search in searches for checker in search.checkers)
        if not checkers:
            missed.append(name)
        found_by = ", ".join(checker for checker, _ in checkers.most_common()) or "NOT FOUND"
        witness = min(search.witness_operations for search in searches)
        workload = SETTINGS[case.setting].workload
        print_row(f"`{name}`", BUGS[name], case.seen_in, workload, found_by, describe_seeds(searches), witness)
    print(f"\n{len(names) - len(missed)} of {len(names)} seeded bugs found.\n")
    return not missed


def measure_false_alarms(names, runs, pool):
    """Run the correct store in the settings of these bugs, in turn. Return False on a violation or a failed run."""
    settings = list(dict.fromkeys(CASES[name].setting for name in names))
    futures = []
    for number in range(runs):
        earlier_runs, position = divmod(number, len(settings))
        futures.append(pool.submit(check_correct_store, settings[position], 1 + earlier_runs))
    outcomes = Counter()
    is_clean = True
    for future in futures:
        outcome, repeat = future.result()
        outcomes[outcome] += 1
        if outcome in ("violation", *FAILED):
            is_clean = False
            print(f"{outcome} of the correct store: {repeat}", flush=True)
    print(f"The correct store: {', '.join(f'{count} {outcome}' for outcome, count in sorted(outcomes.items()))}.")
    print(describe_rate(outcomes["violation"], outcomes["violation"] + outcomes["valid"]))
    return is_clean


def shrink_first_failure(name):
    """Shrink the first failure of a bug. Return the cells of its row, or None if the bug was not found."""
    first = find_first_failure(name, 1)
    if first is None or first.exact is None:
        return None
    trials, small = shrink_here(first, SIMULATED_LIMIT_S)
    cells = [name, trials.wanted.name]
    if small is None:
        return [*cells, "not reproduced", "", trials.runs]
    faults = f"{len(trials.suspects)} → {len(trials.best.faults)}"
    operations = f"{first.result.counts.operations} → {small.result.counts.operations}"
    return [*cells, faults, operations, trials.runs]


def measure_shrinking(names, pool):
    """Print a row for each bug. Return whether all were found."""
    print_heading("bug", "anomaly", "faults", "operations", "trials")
    are_all_found = True
    for name, cells in zip(names, pool.map(shrink_first_failure, names), strict=True):
        are_all_found &= cells is not None
        print_row(*(cells or (name, f"not found in {RUNS_MAX} runs")))
    return are_all_found


def main():
    """Print the measurements, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", metavar="BUG", help="(default: all)")
    parser.add_argument("--searches", type=int, default=1, help="for each bug (default: 1)")
    parser.add_argument("--correct", type=int, default=50, help="runs of the correct store (default: 50)")
    parser.add_argument("--shrink", action="store_true", help="instead: shrink the first failure of each bug")
    parser.add_argument("--jobs", type=int, default=count_cores(), help="(default: one per core)")
    arguments = parser.parse_args()
    names = arguments.names or list(BUGS)
    for name in names:
        if name not in BUGS:
            parser.error(f"there is no seeded bug {name!r}, only {', '.join(BUGS)}")
    with open_pool(arguments.jobs) as pool:
        if arguments.shrink:
            return 0 if measure_shrinking(names, pool) else 1
        are_all_found = measure_searches(names, arguments.searches, pool)
        is_clean = measure_false_alarms(names, arguments.correct, pool) if arguments.correct else True
    return 0 if are_all_found and is_clean else 1


if __name__ == "__main__":
    sys.exit(main())
