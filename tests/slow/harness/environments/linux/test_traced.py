"""Which calls the seccomp filter of `traced.c` reports. Without a tracer, a call that it reports fails with ENOSYS."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from splitbrain.harness.environments.linux.node_image import DIRECTORY

PROGRAM = """
#define main main_of_traced
#include "traced.c"
#undef main
#include <stdlib.h>

int main(int count, char **arguments) {
    if (!install_filter()) return 2;
    bool is_reported = open(arguments[1], atoi(arguments[2]), 0600) < 0 && errno == ENOSYS;
    puts(is_reported ? "reported" : "passed");
}
"""


@pytest.fixture(scope="module")
def opener(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A program that opens a file under the filter. Its arguments are the path and the flags."""
    program = tmp_path_factory.mktemp("traced") / "opener"
    subprocess.run(["gcc", "-I", DIRECTORY, "-x", "c", "-o", program, "-"], input=PROGRAM, text=True, check=True)
    return program


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        (os.O_RDONLY, "passed"),
        (os.O_RDWR | os.O_APPEND, "passed"),
        (os.O_WRONLY | os.O_CREAT, "reported"),
        (os.O_WRONLY | os.O_TRUNC, "reported"),
    ],
)
def test_an_open_is_reported_only_if_it_can_create_or_empty_a_file(
    flags: int, expected: str, opener: Path, tmp_path: Path
) -> None:
    file = tmp_path / "log"
    file.touch()
    assert subprocess.check_output([opener, file, str(flags)], text=True).strip() == expected
