"""Kill runs on `compose` and `running` at random times, and check that `splitbrain cleanup` restores the target.

    sudo python benchmarks/runs/killed_run.py                       30 trials, in five to ten minutes
    sudo python benchmarks/runs/killed_run.py --seed 7 --only 12    repeat one trial

A trial starts a run with one fault, and sends it SIGINT or SIGTERM, or SIGKILL to its whole process tree. After
`cleanup`, containers, firewall rules, queueing disciplines and data must be as before, unless `cleanup` names the
difference. Otherwise, or if a trial could not be run, the exit code is 1.

The target is three Redis containers with Compose labels, and a PostgreSQL server on loopback. It needs root, a local
Docker engine, PostgreSQL's programs, and an image with `redis-server` or `valkey-server`.
"""

import argparse
import itertools
import json
import os
import random
import re
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import psycopg
import redis
from docker.errors import APIError
from killed_hunt import SPLITBRAIN, list_processes, wait_until
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from splitbrain.base import commands
from splitbrain.harness.environments.compose.environment import ComposeEnvironment
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.running.environment import RunningEnvironment
from splitbrain.harness.faults.catalogue import available_faults

CUSTOM = "custom"
FAULT_S = 1.5
FAULT_AT_S = 0.5
PHASE_S = {"set-up": 1.0, "injecting": 0.1, "active": 1.0, "healing": 0.1, "healed": 0.3}
"""The signal comes at most this long after a phase begins."""
USER_NAMES = ("k0", "ready", "splitbrain", "splitbrain_0123456789ab")
"""The user's tables and keys, which look like those of a run."""
NOBODY = 65534
WAIT_S = 60.0
PLAN = """
time_limit_s = 3

[[faults]]
kind = "{fault}"
at_s = {at_s}
duration_s = {duration_s}

[custom_faults.custom]
inject = "touch custom.active; sleep 0.3"
heal = "sleep 0.3; rm -f custom.active"
"""


class Trial(NamedTuple):
    """`share` is from 0 to 1, and says how far into the `phase` the signal is sent."""

    on: str
    fault: str
    database: str
    kill: signal.Signals
    phase: str
    share: float
    seed: int


def list_faults():
    """Return each supported pair of an environment and a fault type."""
    environments = (ComposeEnvironment(None), RunningEnvironment())
    return [(each.name, fault) for each in environments for fault in [*sorted(available_faults(each, {})), CUSTOM]]


def sample_trials(count, seed):
    """Cover every fault once. Only further trials may fall before or after their fault."""
    source = random.Random(seed)

    def deal(values):
        while True:
            yield from source.sample(values, len(values))

    faults = list_faults()
    kills = deal([signal.SIGINT, signal.SIGTERM, signal.SIGKILL, signal.SIGKILL])
    databases = deal(["postgresql", "redis"])
    during = itertools.islice(deal(["injecting", "active", "healing"]), len(faults))
    phases = itertools.chain(during, ["set-up", "healed"], deal(list(PHASE_S)))
    for on, fault in itertools.islice(deal(faults), count):
        database = "redis" if on == "compose" else next(databases)
        yield Trial(on, fault, database, next(kills), next(phases), source.random(), source.randrange(10**6))


class Target:
    """The user's system, with data of its own. Closing `stack` removes it."""

    def __init__(self, stack, docker, image):
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="killed-run-"))).resolve()
        self.directory.chmod(0o755)
        (self.directory / "tmp").mkdir()
        (self.directory / "compose.yaml").write_text(f"services:\n  db: {{image: '{image}'}}\n")
        self._docker = docker
        self._containers = []
        project = f"killed{secrets.token_hex(4)}"
        stack.callback(docker.networks.create(project).remove)
        stack.callback(self._remove_containers)
        for number in (1, 2, 3):
            self._start_redis(project, number, image)
        self._start_postgres(stack)

    def find_url(self, database):
        """Return the URL for a run on `running`."""
        return self._postgres_url if database == "postgresql" else f"redis://{find_address(self._containers[0])}"

    def snapshot(self):
        """Return the state as {(name, aspect): value}. To report a difference, `cleanup` must print the name."""
        state = {(CUSTOM, "fault"): (self.directory / "custom.active").exists()}
        for helper in self._list_helpers():
            state[helper["Id"][:12], "helper container"] = helper["State"]
        for container in self._containers:
            container.reload()
            state[container.name, "status"] = container.status
            state[container.name, "networks"] = sorted(container.attrs["NetworkSettings"]["Networks"])
            for setting, value in container.attrs["HostConfig"].items():  # among them the CPU and memory limits
                state[container.name, setting] = value or None
            if container.status == "running":
                state[container.name, "rules"] = list_rules(container)
                with connect_to_redis(container) as server:
                    for key in server.scan_iter():
                        prefix = key.decode().partition(":")[0]
                        state.setdefault((prefix, f"keys in {container.name}"), {})[key] = server.dump(key)
        with psycopg.connect(self._postgres_url) as database:
            for (table,) in database.execute("SELECT relid::regclass::text FROM pg_stat_user_tables"):
                state[table, "table"] = sorted(database.execute(f"SELECT t::text FROM {table} t"))
        return state

    def _start_redis(self, project, number, image):
        labels = {"project": project, "service": "db", "oneoff": "False", "container-number": str(number)}
        labels |= {"project.working_dir": str(self.directory), "project.config_files": "compose.yaml"}
        server = "$(command -v redis-server || command -v valkey-server)"
        container = self._docker.containers.create(
            image,
            entrypoint=["sh", "-c", f"exec {server} --protected-mode no --appendonly yes --dir /tmp"],
            name=f"{project}-db-{number}",
            network=project,
            labels={f"com.docker.compose.{name}": value for name, value in labels.items()},
            cpuset_cpus=",".join(map(str, os.sched_getaffinity(0))),
        )
        self._containers.append(container)
        container.start()
        with connect_to_redis(container) as server:
            server.mset(dict.fromkeys(USER_NAMES, "the user's"))

    def _start_postgres(self, stack):
        programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
        data = self.directory / "postgres"
        data.mkdir()
        os.chown(data, NOBODY, NOBODY)
        with socket.create_server(("127.0.0.1", 0)) as reservation:
            port = reservation.getsockname()[1]
        settings = {"user": NOBODY, "cwd": data, "check": True, "stdout": subprocess.DEVNULL}
        control = [programs / "pg_ctl", "-D", data]
        subprocess.run([*control, "init", "-o", "-U app -A trust -E UTF8 --no-locale -N"], **settings)
        subprocess.run([*control, "start", "-o", f"-p {port} -k '' -F"], **settings)
        stack.callback(subprocess.run, [*control, "stop", "-m", "immediate"], **settings)
        self._postgres_url = f"postgresql://app@127.0.0.1:{port}/postgres"
        with psycopg.connect(self._postgres_url) as database:
            for table in USER_NAMES:
                database.execute(f"CREATE TABLE {table} AS SELECT generate_series(1, 10) AS id")

    def _list_helpers(self):
        modes = {f"container:{container.id}" for container in self._containers}
        return [each for each in self._docker.api.containers(all=True) if each["HostConfig"]["NetworkMode"] in modes]

    def _remove_containers(self):
        for helper in self._list_helpers():
            with suppress(APIError):  # it is removing itself
                self._docker.api.remove_container(helper["Id"], force=True)
        for container in self._containers:
            container.remove(force=True, v=True)


def find_address(container):
    """Return the present IP address, which a restart may change."""
    container.reload()
    [network] = container.attrs["NetworkSettings"]["Networks"].values()
    return network["IPAddress"]


def connect_to_redis(container):
    """Return a client that waits for a server that is starting."""
    return redis.Redis(find_address(container), socket_timeout=1, retry=Retry(ConstantBackoff(0.1), 50))


def list_rules(container):
    """Return the firewall rules, chains and queueing disciplines, without those of Docker's DNS, which vary."""
    script = "for tool in iptables ip6tables; do $tool-legacy-save; $tool-nft-save; done; tc qdisc"
    text = commands.check(["nsenter", "-t", str(container.attrs["State"]["Pid"]), "-n", "sh", "-c", script])
    return [line for line in text.splitlines() if not re.search(r"^[#*]|^COMMIT|^:\w+ ACCEPT|DOCKER_", line)]


def read_history(store):
    """Return the events that a live run has written."""
    events = []
    for path in store.glob("*/2*/history*.jsonl"):
        with suppress(FileNotFoundError):  # the run has ended, and compressed it
            events += map(json.loads, path.read_text().split("\n")[:-1])
    return events


def wait_for_moment(trial, run, store, output):
    """Wait until the trial's kill time, or until the run ends.

    The history is written with a delay that is longer than most injections. So those are timed by the schedule.
    """

    def wait_for(condition):
        if not wait_until(lambda: condition() or run.poll() is not None, WAIT_S):
            raise TimeoutError(f"The run did not reach the phase {trial.phase}: {output.read_text()}")

    def list_fault_times():
        return [event["time"] / 1e9 for event in read_history(store) if event.get("process") == "nemesis"]

    marker = " s  provision" if trial.phase == "set-up" else " s  main"
    wait_for(lambda: marker in output.read_text())
    began_s = time.monotonic()
    if trial.phase == "injecting":
        time.sleep(FAULT_AT_S)
    elif trial.phase == "healed":
        wait_for(lambda: " s  heal" in output.read_text())
    elif trial.phase != "set-up":
        wait_for(lambda: len(list_fault_times()) >= 2)
        if trial.phase == "healing":
            injected_s = max(list_fault_times()[:2], default=0)
            time.sleep(max(0, began_s + injected_s + FAULT_S - time.monotonic()))
    time.sleep(trial.share * PHASE_S[trial.phase])


def kill_tree(directory):
    """Kill every process of the runs in `directory`. All are stopped first, so that none can react."""
    stopped = set()
    while new := {int(entry.split()[0]) for entry in list_processes(directory)} - stopped:
        send_signal(new, signal.SIGSTOP)
        stopped |= new
    send_signal(stopped, signal.SIGKILL)


def send_signal(pids, number):
    """Skip the processes that have ended."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def kill_and_clean(trial, target):
    """Return the finished `cleanup`. Raises `TimeoutError` if the run misses its kill time, or ignores the signal."""
    directory = target.directory
    (directory / "plan.toml").write_text(PLAN.format(fault=trial.fault, at_s=FAULT_AT_S, duration_s=FAULT_S))
    store = Path(tempfile.mkdtemp(dir=directory))
    output = directory / "output"
    temporary = str(directory / "tmp")
    variables = {"TMPDIR": temporary, "SPLITBRAIN_VOLUMES": temporary, "XDG_STATE_HOME": str(directory / "state")}
    variables |= {"SPLITBRAIN_STORE": str(store), "COLUMNS": "1000"}
    settings = {"cwd": directory, "env": os.environ | variables, "stderr": subprocess.STDOUT}
    url = "redis://{host}:6379" if trial.on == "compose" else target.find_url(trial.database)
    words = [
        "run",
        "plan.toml",
        "--on",
        trial.on,
        "--client",
        url,
        "--seed",
        str(trial.seed),
        "-c",
        "3",
        "--rate",
        "30",
    ]
    with output.open("w") as file, subprocess.Popen([*SPLITBRAIN, *words], stdout=file, **settings) as run:
        try:
            wait_for_moment(trial, run, store, output)
            if run.poll() is not None:
                raise TimeoutError(f"The run ended before the signal: {output.read_text()}")
            if trial.kill != signal.SIGKILL:
                run.send_signal(trial.kill)
                if not wait_until(lambda: run.poll() is not None, WAIT_S):
                    raise TimeoutError("The run ignored the signal.")
        finally:
            kill_tree(directory)
    [run_directory] = store.glob("*/2*")
    cleanup = [*SPLITBRAIN, "cleanup", "--run", run_directory.name]  # other runs may share the engine
    return subprocess.run(cleanup, stdout=subprocess.PIPE, text=True, check=False, **settings)


def compare(before, after, cleanup):
    """Return the differences that `cleanup` reported, and the others. A change to user data is never exempt."""
    named, unnamed = [], []
    unreadable = {
        f"keys in {name}" for (name, aspect), value in after.items() if aspect == "status" and value != "running"
    }
    for key in sorted(before.keys() | after.keys()):
        name, aspect = key
        if before.get(key) != after.get(key) and aspect not in unreadable:
            # With exit code 0, a name in the output is a claim that it was restored.
            is_named = cleanup.returncode != 0 and name in cleanup.stdout and name not in USER_NAMES
            (named if is_named else unnamed).append(f"{name} {aspect}: {after.get(key)!r:.80}")
    return named, unnamed


def find_image(docker):
    """Prefer an image that an earlier `splitbrain run redis` has built."""
    images = docker.images.list("splitbrain-redis") or [docker.images.pull("redis:7")]
    return images[0].id


def print_coverage(trials):
    """Count the trials that ran."""
    for title, values in {
        "targets": [f"{trial.on}/{trial.database}" for trial in trials],
        "signals": [trial.kill.name for trial in trials],
        "phases aimed at": [trial.phase for trial in trials],
    }.items():
        print(f"{title}: {', '.join(f'{value} {count}' for value, count in sorted(Counter(values).items()))}")
    faults = list_faults()
    covered = {(trial.on, trial.fault) for trial in trials if trial.phase not in ("set-up", "healed")}
    missing = ", ".join("/".join(pair) for pair in faults if pair not in covered)
    print(f"fault types: {len(covered)} of {len(faults)}; not covered: {missing or 'none'}")


def main():
    """Print a line for each trial and the coverage, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--moments", type=int, default=30, help="the number of trials")
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**6))
    parser.add_argument("--only", type=int, nargs="+", help="make only the trials with these numbers")
    parser.add_argument("--image", help="a local image with Redis or Valkey")
    args = parser.parse_args()
    print(f"seed {args.seed}", flush=True)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # in a background job, runs would inherit SIG_IGN
    made, failed = [], []
    with connect() as docker, ExitStack() as stack:
        image = args.image or find_image(docker)
        target = None
        for number, trial in enumerate(sample_trials(args.moments, args.seed), 1):
            if args.only and number not in args.only:
                continue
            target = target or Target(stack, docker, image)
            before = target.snapshot()
            try:
                cleanup = kill_and_clean(trial, target)
            except TimeoutError as error:
                named, problems = [], [str(error)]
            else:
                made.append(trial)
                named, problems = compare(before, target.snapshot(), cleanup)
                if problems:
                    problems.append(f"cleanup exited with {cleanup.returncode}: {cleanup.stdout.strip()}")
            outcome = "FAILED" if problems else "named" if named else "restored"
            title = f"{number:2} {trial.on}/{trial.database} {trial.fault}, {trial.kill.name}, {trial.phase}: {outcome}"
            print(title, *(f"named: {text}" for text in named), *problems, sep="\n     ", flush=True)
            if problems:
                failed.append(number)
            if named or problems:
                stack.close()
                target = None
    print_coverage(made)
    print(f"failed trials: {' '.join(map(str, failed)) or 'none'}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
