"""Mutation testing: how many defects in the code that can change a verdict do the tests catch?

Runs mutmut on a random sample of its mutants, and prints those that survive. It works on a copy of the project, in
which the links of splitbrain/ are directories. See README.md.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
AREAS = {
    "recorder and interpreter": "formats/recorder.py formats/responses.py harness/runs/interpreter/*.py",
    "readers": """formats/reader.py formats/fields.py formats/normalize.py formats/outcomes.py formats/validate.py
        formats/columnar.py formats/json_lines.py formats/writer.py formats/foreign/*.py""",
    "clients": """harness/products/key_value.py harness/products/sql.py harness/clients/http_client.py
        harness/clients/http_conditions.py harness/clients/program.py harness/clients/primaries.py
        system_under_test/by_url/*.py system_under_test/*_client.py""",
    "evidence of faults": """harness/faults/fault.py harness/faults/nemesis.py harness/faults/partition.py
        harness/faults/clock.py harness/faults/process.py harness/faults/encounters.py observations/faults.py""",
    "verifiers": "checkers/certificates/*.py checkers/core/recheck.py",
    "analysis": "harness/analysis/*.py harness/health/requirements.py harness/health/missing_data.py",
    "exit codes of campaigns": """harness/campaigns/tally.py harness/campaigns/nightly/campaign.py
        archive/completeness.py archive/triage.py""",
}
"""Patterns of the files to mutate, relative to splitbrain/."""
TESTS = """tests/fast tests/slow/core tests/slow/checkers tests/slow/harness/analysis tests/slow/harness/campaigns
    tests/slow/harness/clients tests/slow/harness/faults tests/slow/harness/health tests/slow/harness/products
    tests/slow/harness/runs tests/slow/system_under_test/test_kafka_client.py
    tests/system/system_under_test/test_client_contract.py"""
SETTINGS = """
[tool.mutmut]
source_paths = ["splitbrain"]
only_mutate = {files}
also_copy = {other_files}
pytest_add_cli_args_test_selection = {tests}
pytest_add_cli_args = ["-m", "not extended and not real_time", "-p", "benchmarks.mutation._plugin"]
pytest_add_cli_args_clean_run = ["--collect-only"]
process_isolation = "forkserver"
use_git_change_detection = false
timeout_constant = 60.0
timeout_multiplier = 2.0
"""
KILLED = ("killed", "timeout")


def main() -> None:
    """Copy the project, test a sample of mutants, and print the results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sample", type=int, default=300, help="number of mutants (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="selects the sample")
    parser.add_argument("--only", metavar="PATTERN", help="mutate these files instead, such as 'formats/*.py'")
    parser.add_argument("--tests", default=TESTS, help="paths of the tests to run, separated by spaces")
    parser.add_argument("--seconds", default="60", help="CPU time for the tests of a mutant (default: %(default)s)")
    parser.add_argument("--jobs", default=str(os.cpu_count()), help="number of mutants to test in parallel")
    arguments = parser.parse_args()

    area_by_file = list_files({arguments.only: arguments.only} if arguments.only else AREAS)
    if not area_by_file:
        parser.error(f"no file in splitbrain/ matches {arguments.only}")
    copy = ROOT / "build" / "mutation"
    copy_project(copy, list(area_by_file), arguments.tests.split())
    os.chdir(copy)
    os.environ.update(PYTHONPATH=str(copy / "mutants"), MUTANT_SECONDS=arguments.seconds)

    from mutmut.__main__ import cli

    limit_to_sample(list(area_by_file), arguments.sample, arguments.seed)
    cli.main(["run", "--max-children", arguments.jobs], standalone_mode=False)
    print_results(area_by_file)


def list_files(areas: dict[str, str]) -> dict[str, str]:
    """Return the area of each file that the patterns match."""
    return {
        str(path.relative_to(ROOT)): area
        for area, patterns in areas.items()
        for pattern in patterns.split()
        for path in sorted((ROOT / "splitbrain").glob(pattern))
    }


def copy_project(copy: Path, files: list[str], tests: list[str]) -> None:
    """Copy the project without its links and build products, and configure mutmut there."""
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, check=True, capture_output=True, text=True).stdout
    names = sorted({Path(path).parts[0] for path in listed.splitlines()})
    shutil.rmtree(copy, ignore_errors=True)
    copy.mkdir(parents=True)
    for name in names:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, copy / name, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(ROOT / name, copy)
    names.remove("splitbrain")
    with (copy / "pyproject.toml").open("a") as settings:
        settings.write(SETTINGS.format(files=files, other_files=names, tests=tests))


def limit_to_sample(files: list[str], size: int, seed: int) -> None:
    """Make mutmut generate only a uniform random sample of its mutants.

    mutmut has no option for that. It writes a copy of a function for each mutant, and intercepts all calls to that
    function, so generating all mutants would slow down every test.
    """
    from mutmut.mutation import file_mutation

    parsed = {file: file_mutation.create_mutations(file, Path(file).read_text()) for file in files}
    population = [
        (file, index)
        for file, (_, mutations, *_) in parsed.items()
        for index, mutation in enumerate(mutations)
        if isinstance(mutation.contained_by_top_level_function, file_mutation.cst.FunctionDef)
    ]
    sample = set(random.Random(seed).sample(population, min(size, len(population))))
    print(f"{len(sample)} of {len(population):,} mutants, seed {seed}", flush=True)

    def create_mutations(file: str, *_: Any) -> tuple[Any, ...]:
        module, mutations, *ignored = parsed[str(file)]
        return module, [mutation for index, mutation in enumerate(mutations) if (str(file), index) in sample], *ignored

    file_mutation.create_mutations = create_mutations


def print_results(area_by_file: dict[str, str]) -> None:
    """Print the diff of each survivor, and then the counts by area."""
    from mutmut.__main__ import status_by_exit_code
    from mutmut.mutation.data import SourceFileMutationData
    from mutmut.mutation.diff_apply import get_diff_for_mutant

    tested: Counter[str] = Counter()
    killed: Counter[str] = Counter()
    for file, area in area_by_file.items():
        results = SourceFileMutationData(path=Path(file))
        results.load()
        for name, exit_code in results.exit_code_by_key.items():
            tested[area] += 1
            if status_by_exit_code[exit_code] in KILLED:
                killed[area] += 1
            else:
                print(f"\n# {name}: {status_by_exit_code[exit_code]}\n{get_diff_for_mutant(name, path=Path(file))}")
    print()
    for area, count in tested.items():
        print(f"{area}: {killed[area]} of {count} killed")
    print(f"total: {killed.total()} of {tested.total()} killed")


if __name__ == "__main__":
    main()
