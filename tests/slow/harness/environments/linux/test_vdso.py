"""What is written into a vDSO, and where. test_docker_vdso.py tests the writing itself."""

from __future__ import annotations

import ctypes
import os
import re
import struct
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from splitbrain.harness.environments.linux.node_image import process_clocks
from splitbrain.harness.environments.linux.node_image.process_clocks import (
    FUNCTIONS,
    ClockError,
    Vdso,
    encode_jump,
    find_free_offset,
    find_functions,
    measure_image_offset_ns,
)

pytestmark = pytest.mark.x86_64  # vdso.c knows no other


def own_image() -> bytes:
    """The vDSO of this process."""
    mapping = re.search(r"^([0-9a-f]+)-([0-9a-f]+) .*\[vdso\]$", Path("/proc/self/maps").read_text(), re.MULTILINE)
    assert mapping is not None
    start = int(mapping[1], 16)
    end = int(mapping[2], 16)
    return ctypes.string_at(start, end - start)


def test_the_clock_functions_of_this_kernel_are_found_and_there_is_room_at_the_end() -> None:
    image = own_image()
    places = find_functions(image)
    assert tuple(places) == FUNCTIONS
    assert len(set(places.values())) == len(FUNCTIONS)
    assert all(0 < place < len(image) for place in places.values())
    place = find_free_offset(image, bytes(600))
    assert place % 16 == 0
    assert not any(image[place:])
    assert max(places.values()) < place


def test_a_vdso_without_room_or_without_the_functions_is_rejected() -> None:
    image = own_image()
    with pytest.raises(ClockError, match="no room at its end"):
        find_free_offset(image, bytes(len(image)))
    with pytest.raises(ClockError, match="no room at its end"):
        find_free_offset(image[:-1] + b"\1", bytes(16))
    with pytest.raises(ClockError, match="no __vdso_gettimeofday"):
        find_functions(image.replace(b"__vdso_gettimeofday", b"__vdso_gettimeofdax"))
    with pytest.raises(ClockError, match="not that of x86-64"):
        find_functions(b"\x7fELF\x02" + bytes(100))


@pytest.mark.parametrize(("source", "destination"), [(100, 8000), (8000, 100), (0, 5)])
def test_a_jump_ends_where_it_should(source: int, destination: int) -> None:
    code = encode_jump(source, destination)
    assert code[0] == 0xE9  # jmp, relative to the end of the instruction
    assert source + len(code) + struct.unpack("<i", code[1:])[0] == destination


def test_a_process_that_is_gone_or_has_no_vdso_is_an_error() -> None:
    with subprocess.Popen([sys.executable, "-c", ""]) as gone:
        gone.wait()
        with pytest.raises(ClockError, match=f"process {gone.pid}: maps cannot be read"):
            Vdso(gone.pid)
    thread = Path("/proc/2/comm")  # of the kernel, where it can be seen
    if os.geteuid() == 0 and thread.exists() and thread.read_text() == "kthreadd\n":
        with pytest.raises(ClockError, match="process 2 has no vDSO"):
            Vdso(2)


def test_a_clock_function_that_was_not_replaced_shows_the_kernels_time() -> None:
    assert measure_image_offset_ns(own_image(), 0) == 0


def test_a_process_is_stopped_although_one_of_its_threads_has_just_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    ended = 2**31 - 1  # above every pid
    with subprocess.Popen(["sleep", "60"]) as process:
        monkeypatch.setattr(process_clocks, "_threads", lambda pid: [ended, pid])
        try:
            with process_clocks.stop_temporarily(process.pid, is_paused=False):
                _, status = os.waitpid(process.pid, os.WUNTRACED)  # it may still be waiting for the disk
                assert os.WIFSTOPPED(status)
        finally:
            process.kill()


def test_a_process_that_execs_meanwhile_is_patched_again(monkeypatch: pytest.MonkeyPatch) -> None:
    vdso = Mock(patch=Mock(side_effect=[OSError("the old mapping is gone"), None]))
    monkeypatch.setattr(process_clocks, "Vdso", lambda pid: vdso)
    process_clocks.apply({}, b"", lambda: [7])
    vdso.write.assert_called_once()
