"""Simulated servers get virtual time and seeded randomness, and cannot reach the real machine."""

import asyncio
import contextlib
import inspect
import os
import random
import secrets
import socket
import subprocess
import threading
import time
import uuid
from pathlib import Path

import pytest

from splitbrain.harness.environments.simulation import spinning
from splitbrain.harness.environments.simulation.clock import EPOCH_NS
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.rejections import RejectedCallError
from splitbrain.harness.environments.simulation.world import World
from tests.support.simulation import ProgramSystem, simulate


def in_a_node(act, world=None, seed=1, nodes=("n1",)):
    """The result of `act()` on each node, 50 s after its start."""
    answers = []

    async def program(machine, addresses):
        await asyncio.sleep(50)
        answers.append(act())
        await asyncio.sleep(1000)

    environment = SimEnvironment(seed, world)
    loop = environment.new_event_loop()

    async def main():
        async with environment.cluster(ProgramSystem(program), nodes, {}, "run"):
            await asyncio.sleep(60)

    loop.run_until_complete(main())
    loop.close()
    return answers


def read_clocks():
    return {
        "time": time.time(),
        "time_ns": time.time_ns(),
        "monotonic": time.monotonic(),
        "monotonic_ns": time.monotonic_ns(),
        "perf_counter": time.perf_counter(),
    }


def draw_random_values():
    return {
        "random": random.random(),
        "randint": random.randint(1, 10**9),
        "choice": random.choice(range(1000)),
        "sample": random.sample(range(99), 5),
        "Random": random.Random().random(),
        "urandom": os.urandom(8),
        "uuid4": uuid.uuid4(),
        "token_hex": secrets.token_hex(4),
        "SystemRandom": random.SystemRandom().random(),
    }


def stdlib_values(seed=1):
    """The times and random values that the standard library returns on two nodes."""
    return in_a_node(lambda: read_clocks() | draw_random_values(), World(entropy="seeded"), seed, ("n1", "n2"))


def test_servers_get_virtual_time():
    values = stdlib_values()[0]
    assert values["time"] == pytest.approx(EPOCH_NS / 1e9 + 50, abs=0.1)
    assert values["time_ns"] == pytest.approx(EPOCH_NS + 50 * 10**9, abs=10**8)
    assert values["monotonic"] == pytest.approx(50, abs=0.1)
    assert values["monotonic_ns"] == pytest.approx(50 * 10**9, abs=10**8)
    assert values["perf_counter"] == values["monotonic"]


def test_random_values_depend_on_the_seed_and_the_node():
    assert stdlib_values() == stdlib_values()
    first_node, second_node = stdlib_values()
    for source in ("sample", "Random", "urandom", "uuid4", "token_hex", "SystemRandom"):
        assert first_node[source] != second_node[source], source
    assert stdlib_values() != stdlib_values(seed=2)


def test_a_generator_with_its_own_seed_is_not_touched():
    assert in_a_node(lambda: random.Random(5).random()) == [random.Random(5).random()]


REFUSED = {
    "time.sleep": lambda: time.sleep(1),
    "threading.Thread.start": lambda: threading.Thread(target=print).start(),
    "os.urandom": lambda: os.urandom(8),
    "secrets.token_hex": lambda: secrets.token_hex(4),
    "uuid.uuid1": lambda: uuid.uuid1(),
    "uuid.uuid4": lambda: uuid.uuid4(),
    "subprocess.run": lambda: subprocess.run(["true"], check=True),
    "os.fork": lambda: os.fork(),
    "os.system": lambda: os.system("true"),
    "socket.socket": lambda: socket.socket(),
    "os.open": lambda: os.open("somewhere", os.O_RDONLY),
    "pathlib.Path.unlink": lambda: Path("somewhere").unlink(),
    "open('somewhere', 'w')": lambda: open("somewhere", "w"),  # noqa: PTH123, SIM115 - the call that is rejected
    "pathlib.Path.write_bytes": lambda: Path("somewhere").write_bytes(b""),
    "loop.add_reader": lambda: asyncio.get_running_loop().add_reader(0, print),
}


@pytest.mark.parametrize("call", REFUSED)
def test_a_rejected_call_ends_the_run_and_names_the_line_even_if_the_server_swallows_the_error(
    call, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    after = []

    def act():
        with contextlib.suppress(Exception):
            REFUSED[call]()

    with pytest.raises(RejectedCallError) as caught:
        after += in_a_node(act)
    assert str(caught.value).startswith(f"{call} is rejected in a simulated run (test_sim_guard.py:"), caught.value
    assert after == []
    assert list(tmp_path.iterdir()) == []


def test_servers_that_spin_end_the_run_and_are_named_even_if_they_swallow_errors(monkeypatch):
    monkeypatch.setattr(spinning, "TICK_S", 0.005)
    monkeypatch.setattr(spinning, "SPIN_S", 0.02)

    def spin():
        while True:
            try:  # noqa: SIM105 - the interruption must hit this function, not the library
                sum(range(1000))
            except Exception:
                pass

    with pytest.raises(spinning.SpinError, match=r"^The server of n\d spins \(test_sim_guard.py:\d+ in spin\)"):
        in_a_node(spin, nodes=("n1", "n2"))


def test_a_call_of_the_library_is_reported_with_what_it_calls():
    with pytest.raises(
        RejectedCallError, match=r"^uuid\.uuid4 .* in <lambda>\): it calls os\.urandom; use the machine"
    ):
        in_a_node(lambda: uuid.uuid4())


def test_files_may_be_read(tmp_path):
    path = tmp_path / "settings"
    path.write_text("here")
    assert in_a_node(path.read_text) == ["here"]


def test_the_harness_and_its_clients_use_the_real_standard_library(tmp_path):
    async def program(machine, addresses):
        await asyncio.sleep(1000)

    async def test(cluster, loop):
        before = time.monotonic()
        time.sleep(0.001)  # noqa: ASYNC251 - the real sleep is under test
        thread = threading.Thread(target=random.random)
        thread.start()
        thread.join()
        (tmp_path / "log").write_text("written")
        assert len(os.urandom(3)) == 3
        return time.monotonic() - before, time.time()

    started = time.monotonic()
    elapsed, wall_time = simulate(program, test)
    assert 0.001 <= elapsed <= time.monotonic() - started
    assert wall_time == pytest.approx(time.time(), abs=3600)


def test_a_rejection_names_the_callers_line_when_splitbrain_is_in_site_packages():
    path = "/venv/site-packages/splitbrain/harness/environments/simulation/rejections.py"
    installed = {"__file__": path, "__name__": "rejections"}
    exec(compile(Path(inspect.getfile(RejectedCallError)).read_text(encoding="utf-8"), path, "exec"), installed)
    with pytest.raises(NotImplementedError, match=r"os\.fork is rejected in a simulated run \(test_sim_guard\.py:"):
        installed["reject"]("os.fork")
