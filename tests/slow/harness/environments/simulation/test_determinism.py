"""Equal seeds give equal runs: in one process, in two, and whatever the seed of Python's own hashes is."""

import os
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import msgspec
import pytest

from splitbrain.formats.files import digest_of, read_content
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.campaigns.planned_runs import PlannedRun
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.cli import main
from splitbrain.harness.runs.execute import scratch_directory
from tests.support import gossip
from tests.support.campaigns import Listed
from tests.support.torture import many

PROGRAM = Path(gossip.__file__)
COMMAND = "import sys; from splitbrain.harness.cli import main; sys.exit(main(sys.argv[1:]))"
FAULTS = ("--nemesis", "partition,kill,pause,power", "--combine", "--interval", "1", "--fault-duration", "1")


REPETITIONS = 100 if os.environ.get("SPLITBRAIN_TORTURE") else 10


def run_in_subprocess(seed, hash_seed, world="usual"):
    """Return the output of the gossip program."""
    environment = {**os.environ, "PYTHONHASHSEED": str(hash_seed)}
    words = [sys.executable, PROGRAM, str(seed), world]
    done = subprocess.run(words, capture_output=True, text=True, timeout=300, env=environment, check=True)
    return done.stdout


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_equal_seeds_give_equal_runs_in_one_process(seed):
    first = gossip.run(seed)
    assert len(first[1]) > 100
    garbage = [bytearray(seed * 1000 + size) for size in range(500)]  # other addresses, other collections of garbage
    assert gossip.run(seed) == first
    del garbage[::2]
    assert gossip.run(seed) == first


@many(least=2)
def test_equal_seeds_give_equal_runs_for_many_seeds(seeds):
    for seed in seeds:
        assert gossip.run(seed) == gossip.run(seed), seed


def test_seeds_differ():
    assert len({gossip.run(seed)[0] for seed in range(8)}) == 8


def test_the_runs_are_eventful():
    """Equality means little unless task groups were cancelled, in an order that depends on sets."""
    seen = gossip.run(1)[1]
    cancelled = [event for event in seen if len(event) == 5 and isinstance(event[4], list) and len(event[4]) > 1]
    assert len(cancelled) > 10
    assert {"cut", "heal", "kill", "pause", "power", "start", "resume"} <= {event[0] for event in seen}


def repeat_in_subprocesses(world):
    """Return the distinct outputs of subprocesses with different hash seeds, and this process's output."""
    printed = {run_in_subprocess(5, 37 * number, world) for number in range(REPETITIONS)}
    digest, seen = gossip.run(5, world)
    assert {event[0] for event in seen} >= {"cut", "kill", "power"}
    return printed, "".join(f"{line}\n" for line in [digest, *seen])


@pytest.mark.extended
def test_equal_seeds_give_equal_bytes_in_many_processes_with_other_hash_seeds():
    printed, here = repeat_in_subprocesses("usual")
    assert printed == {here}


@pytest.mark.extended
def test_equal_seeds_give_equal_bytes_in_a_hard_world_too():
    printed, here = repeat_in_subprocesses("hard")
    assert printed == {here}


@pytest.mark.torture
def test_equal_seeds_give_equal_bytes_under_pct():
    printed, here = repeat_in_subprocesses("pct")
    assert printed == {here}


def run_in_workers(jobs, hash_seed, seeds):
    """Run the store and the gossip program in `jobs` workers, and return the encoded results."""
    plan = {"nodes": 3, "concurrency": 3, "time_limit_s": 0.4, "quiet_s": 0.1, "rate": 60.0}
    options = {"heartbeat_ms": 20, "election_timeout_ms": 100}
    kinds = ("partition", "kill", "pause", "power")
    swarm = Swarm({**plan, "options": options, "nemesis": kinds})
    plans = [swarm.sample(seed, length_s=1.0)[0] for seed in seeds]
    campaign = Listed(PlannedRun(name="store", plan=plan) for plan in plans)
    campaign.is_in_order = True
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONHASHSEED", str(hash_seed))
        with open_workers(jobs, None, plans) as workers, scratch_directory() as store:
            run_campaign(campaign, workers, store)
            digests = [read_digests(result.run) for _, result in campaign.results]
        with ProcessPoolExecutor(jobs, mp_context=get_context("spawn")) as pool:
            gossips = list(pool.map(gossip.run, [5] * jobs))
    assert all(result == gossips[0] for result in gossips)
    assert len(digests) == len(seeds)
    return msgspec.json.encode([digests, gossips[0]], order="deterministic")


def read_digests(run):
    """The digests of the event loop and of the history, and the verdict."""
    entries = map(msgspec.json.decode, run.file("log.jsonl").read_bytes().splitlines())
    (digest,) = [entry["digest"] for entry in entries if entry["event"] == "digest"]
    return digest, digest_of(run.history_path), run.result()


@pytest.mark.extended
def test_equal_seeds_give_equal_bytes_whatever_the_jobs():
    assert len({run_in_workers(jobs, 41 * jobs, range(4)) for jobs in (1, 3)}) == 1


@pytest.mark.torture
def test_equal_seeds_give_equal_bytes_in_a_hundred_pools_of_workers():
    assert len({run_in_workers(1 + number % 4, number, range(8)) for number in range(100)}) == 1


@pytest.mark.extended
@pytest.mark.parametrize("world", ["hard", "pct"])
def test_hard_worlds_are_the_same_twice_for_many_seeds(world):
    digests = [gossip.run(seed, world)[0] for seed in range(4)]
    assert digests == [gossip.run(seed, world)[0] for seed in range(4)]
    assert len(set(digests)) == 4


def read_stored_history(store):
    [path] = store.glob("*/2*/history.jsonl.gz")
    return read_content(path)


def read_server_logs(store):
    return {path.parent.name: path.read_bytes() for path in store.glob("*/2*/nodes/*/server.log")}


@pytest.mark.extended
def test_whole_runs_of_the_store_are_equal_byte_for_byte(tmp_path):
    """The command, the store, its clients, the interpreter, the nemesis: in this process and in others."""
    words = ["run", "--on", "sim", "--seed", "9", "--time-limit", "6", *FAULTS, "--json", "--store"]
    for hash_seed in (0, 77):
        subprocess.run(
            [sys.executable, "-c", COMMAND, *words, str(tmp_path / str(hash_seed))],
            capture_output=True,
            timeout=300,
            env={**os.environ, "PYTHONHASHSEED": str(hash_seed)},
        )
    main([*words, str(tmp_path / "here")])
    histories = [read_stored_history(tmp_path / name) for name in ("0", "77", "here")]
    assert histories[0] == histories[1] == histories[2]
    assert histories[0].count(b"\n") > 500
    assert b'"start-power"' in histories[0] or b'"start-kill"' in histories[0]
    assert read_server_logs(tmp_path / "0") == read_server_logs(tmp_path / "77") == read_server_logs(tmp_path / "here")
    assert len(read_server_logs(tmp_path / "0")) == 5
