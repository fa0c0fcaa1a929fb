"""Tuning of the allocator and the garbage collector."""

import gc
import platform
import subprocess
import sys

import pytest

from splitbrain.base.memory import gc_paused

ROUNDS = """
import resource
from splitbrain.base.memory import retain_freed_memory
{first}
before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
for _ in range(20):
    pieces = [b"x" * (2 << 20) for _ in range(4)]
    del pieces
print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
"""


def count_page_faults(first):
    process = subprocess.run(
        [sys.executable, "-c", ROUNDS.format(first=first)], capture_output=True, text=True, check=True
    )
    return int(process.stdout)


def test_pages_of_a_freed_block_are_reused():
    kept = count_page_faults("retain_freed_memory()")
    handed_back = count_page_faults("")
    if platform.libc_ver()[0] == "glibc":  # other allocators keep memory as they like
        assert kept < handed_back / 3


def set_collector(is_enabled):
    if is_enabled:
        gc.enable()
    else:
        gc.disable()


@pytest.mark.parametrize("on", [True, False])
def test_the_state_of_the_collector_is_restored(on):
    was_on = gc.isenabled()
    try:
        set_collector(on)
        with pytest.raises(ZeroDivisionError), gc_paused():
            assert not gc.isenabled()
            _ = 1 / 0
        assert gc.isenabled() is on
    finally:
        set_collector(was_on)


MANY_OBJECTS = """
import gc
from splitbrain.base.memory import gc_paused
older = []
{first}
with gc_paused():
    cycle = [[] for _ in range(200_000)]
    cycle.append(cycle)
assert {claim}
cycle = None
assert gc.collect() >= 200_000
"""


def run_in_fresh_process(first, claim):
    """In this process, conftest.py has frozen objects."""
    subprocess.run([sys.executable, "-c", MANY_OBJECTS.format(first=first, claim=claim)], check=True)


def test_many_new_objects_become_old_without_a_scan_and_can_still_be_collected():
    run_in_fresh_process("", "any(each is cycle for each in gc.get_objects(generation=2))")


def test_objects_that_other_code_froze_stay_frozen():
    run_in_fresh_process("gc.freeze()", "not any(each is older for each in gc.get_objects())")
