"""The program exits in time after a signal, even if it ignores interrupts or is busy in a library."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest

PROGRAM = """
import hashlib, os, sys, time
from splitbrain.harness import cli
from splitbrain.base import shutdown

def sleep():
    while True:  # a signal that comes just before a sleep does not end it
        time.sleep(0.05)

def polite():
    os.write(1, b"up\\n")
    sleep()

def deaf(wait):
    while True:
        try:
            os.write(1, b"up\\n")
            wait()
        except KeyboardInterrupt:
            pass

def swallowing():
    deaf(sleep)

def calculating():  # in a library, which looks at no signal
    deaf(lambda: hashlib.pbkdf2_hmac("sha256", b"", b"", 2**31 - 1))

def dispatch(arguments):
    shutdown.EXIT_TIMEOUT_S = 300 if arguments[0] == "polite" else 0.5
    shutdown.exit_code = int(arguments[1])
    globals()[arguments[0]]()

cli._dispatch = dispatch
sys.exit(cli.main())
"""
ENDED = "splitbrain: Forced to exit: still running 0.5 s after the termination signal.\n"


@pytest.mark.parametrize(
    ("busy", "signals", "code", "message", "background"),
    [
        ("swallowing", [signal.SIGTERM], 130, ENDED, False),
        ("swallowing", [signal.SIGINT, signal.SIGINT], 130, ENDED, False),
        ("calculating", [signal.SIGTERM], 130, ENDED, False),
        ("calculating", [signal.SIGTERM], 1, ENDED, False),
        ("polite", [signal.SIGTERM], 130, "splitbrain: Interrupted.\n", False),
        ("polite", [signal.SIGTERM], 130, "splitbrain: Interrupted.\n", True),
        ("polite", [signal.SIGINT], 1, "splitbrain: Interrupted.\n", False),
    ],
)
def test_the_program_exits_in_time_after_a_signal(
    busy: str, signals: list[signal.Signals], code: int, message: str, background: bool
) -> None:
    """A background job of a shell ignores Ctrl-C from its start, as these tests may do themselves."""
    interrupts = signal.SIG_IGN if background else signal.SIG_DFL
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, busy, str(code)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, interrupts),
    ) as program:
        try:
            assert program.stdout is not None
            for number in signals:
                assert program.stdout.readline() == "up\n"  # two signals at once may be one
                program.send_signal(number)
            _, errors = program.communicate(timeout=120)
        finally:
            program.kill()
    assert program.returncode == code
    assert errors == message


PREEMPTED = """
import signal, time
from splitbrain.base import shutdown

def set_timer_and_stall(*arguments, set_timer=signal.setitimer):
    signal.setitimer = set_timer
    set_timer(*arguments)
    time.sleep(0.05)

class InterruptedFinalizer:
    def __del__(self):
        raise KeyboardInterrupt

shutdown.start_watchdog()
signal.setitimer = set_timer_and_stall
try:
    InterruptedFinalizer()
    for _ in range(100):
        time.sleep(0.05)
except KeyboardInterrupt:
    print("interrupted")
"""


def test_a_dropped_interrupt_is_repeated_even_if_the_process_stalls_after_setting_the_timer() -> None:
    process = subprocess.run([sys.executable, "-c", PREEMPTED], capture_output=True, text=True, timeout=300)
    assert (process.stdout, process.stderr) == ("interrupted\n", "")
