"""Which attempts at the shards of a campaign count, what their exit codes mean, and which files a run needs."""

from datetime import UTC, datetime
from itertools import product
from pathlib import Path

import msgspec
import pytest

from splitbrain.archive.completeness import NightlyEvidence, find_problems
from splitbrain.archive.index import RECORD
from splitbrain.archive.jobs import Job
from splitbrain.archive.manifests import Manifest
from splitbrain.archive.record import Record, RunConfiguration
from tests.support.synthetic_runs import result_of, stale_history, write_run


def shards(stores, **fields):
    """One shard for each letter, which names its store. A capital letter is unfinished, and "-" is missing."""
    usual = {"campaign": "c", "series": "s", "count": len(stores)}
    return [
        (store.lower(), usual | {"number": number, "is_complete": store.islower()} | fields)
        for number, store in enumerate(stores, 1)
        if store != "-"
    ]


def list_codes(attempts, **options):
    jobs = {}
    for second, (store, fields) in reversed(list(enumerate(attempts))):
        manifest = Manifest(began=datetime.fromtimestamp(second, UTC), **fields)
        jobs.setdefault(store, Job(Path(store))).manifests[f"manifests/{second}"] = manifest
    return {problem.exit_code for problem in find_problems(NightlyEvidence(list(jobs.values()), **options))}


@pytest.mark.parametrize(
    ("later", "is_replaced"),
    [
        *[(shards(stores), True) for stores in ("-b", "-c", "c", "cde")],
        *[(shards(stores), False) for stores in ("a-", "C", "cd-", "cdE")],
        *[(shards(stores, campaign="other seeds"), True) for stores in ("ab", "ba", "abc")],
        *[(shards(stores, campaign="other seeds"), False) for stores in ("a", "b", "bc", "aB", "ab-")],
        (shards("ab", campaign="other plans", series="other plans"), False),
    ],
)
def test_only_a_later_and_complete_repetition_replaces_a_failed_shard(later, is_replaced):
    failed = shards("a-") + shards("-b", exit_code=255)
    assert (255 not in list_codes(failed + later)) == is_replaced
    assert 255 in list_codes(later + failed)


def test_every_shard_must_finish():
    for stores in product("aA-", "bB-", "cC-"):
        assert list_codes(shards(stores), expected_jobs=1) == (set() if stores == ("a", "b", "c") else {2}), stores


@pytest.mark.parametrize(
    ("attempts", "options", "codes"),
    [
        *[(shards("ab", exit_code=code), {}, {code}) for code in (1, 2, 255)],
        *[(shards("AB", exit_code=code), {}, {code, 2}) for code in (1, 2, 255)],
        *[(shards("ab", exit_code=code, provisional_codes=(code,)), {}, set()) for code in (1, 2, 255)],
        *[(shards("ab", exit_code=code), {"allows_findings": True}, {code} - {1}) for code in (1, 2, 255)],
        (shards("ab", exit_code=254, provisional_codes=(1, 2, 255)), {}, {255}),
        (shards("a", exit_code=1), {}, set()),  # its records decide
        (shards("a", exit_code=1, failed_runs=1), {}, {255}),
        (shards("ab", exit_code=1, failed_runs=1, provisional_codes=(1,)), {}, {255}),
        (shards("ab", exit_code=1, failed_runs=1, provisional_codes=(1, 255)), {}, set()),
        (shards("a", made=("lost/run",)), {}, {2}),
        (shards("a-"), {"is_one_shard": True}, set()),
        (shards("ab"), {"expected_jobs": 2}, set()),
        (shards("ab"), {"expected_jobs": 3}, {2}),
        (shards("ab"), {"stale": {"c": "It is old."}}, {2}),
    ],
)
def test_the_summary_keeps_each_exit_code_that_it_does_not_recompute(attempts, options, codes):
    assert list_codes(attempts, **options) == codes


@pytest.mark.parametrize(
    ("fields", "removed", "is_intact"),
    [
        ({}, [], True),
        *[({}, [name], False) for name in (RECORD, "plan.json", "verdict.json", "history.jsonl")],
        ({"operations": 0}, ["history.jsonl"], True),
        ({"page": ""}, ["plan.json", "verdict.json", "history.jsonl"], True),  # as after --keep
        ({"page": ""}, ["verdict.json"], False),
        *[({"page": "", "outcome": each}, ["plan.json"], False) for each in ("violation", "harness", "infrastructure")],
        ({"outcome": "untested"}, [], False),
        ({"failed_runs": 1}, [], False),
        ({"nightly": "2026-01-01"}, [], False),  # it needs a manifest
        ({"kind": "hunt", "page": "plan.json#top"}, ["verdict.json"], True),
        *[({"kind": "hunt", "page": page}, [], False) for page in ("missing.html", "../run/plan.json")],
    ],
)
def test_the_files_of_a_run_must_support_its_record(tmp_path, fields, removed, is_intact):
    usual = {"run": "run", "at": "2026-01-01T00:00:00+00:00", "outcome": "valid", "operations": 1}
    record = Record(configuration=RunConfiguration("store", "register", "sim"), **usual | fields)
    run = write_run(tmp_path / "run", stale_history(), result_of(stale_history()))
    run.write(RECORD, msgspec.json.encode(record))
    for name in removed:
        (run.path / name).unlink()
    assert bool(find_problems(NightlyEvidence([Job(tmp_path, [record])]))) != is_intact
