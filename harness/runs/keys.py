"""Handles key presses during a run: p pauses the clients, f begins the next fault, h ends the active one.

q ends the main phase, as the first Ctrl-C does, and s shows which operations are open, as Ctrl-\\ does.
"""

from __future__ import annotations

import os
import select
import signal
import sys
import termios
import threading
import tty
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from splitbrain.harness.generator.steering import Steering

HELP: Final = "keys    p pause   f next fault now   h end it now   s open operations   q finish early"
POLL_S: Final = 0.2


@contextmanager
def keys_pressed(steering: Steering, say: Callable[[str], None]) -> Iterator[None]:
    """Read single keys from the terminal for the duration of the block, then restore its settings.

    Args:
        steering: What the keys change.
        say: Prints a line that answers a key.
    """
    terminal = sys.stdin.fileno()
    before = termios.tcgetattr(terminal)
    ended = threading.Event()

    def read_keys() -> None:
        with suppress(OSError):  # a terminal that was closed gives an error, or no key
            while not ended.is_set():
                if select.select([terminal], [], [], POLL_S)[0]:
                    key = sys.stdin.read(1)
                    if not key:
                        return
                    press(key, steering, say)

    reader = threading.Thread(target=read_keys, name="keys", daemon=True)
    tty.setcbreak(terminal)
    reader.start()
    try:
        yield
    finally:
        ended.set()
        reader.join()
        with suppress(termios.error):  # the terminal may be gone
            termios.tcsetattr(terminal, termios.TCSADRAIN, before)


def press(key: str, steering: Steering, say: Callable[[str], None]) -> None:
    """Handle one key press.

    Args:
        key: One character.
        steering: The controls of the running test; changed in place.
        say: Prints the response to the key.
    """
    match key:
        case "p":
            steering.paused = not steering.paused
            say("clients paused; p continues" if steering.paused else "clients continue")
        case "f":
            steering.hurry = "start"
            say("the next fault begins as soon as none is active")
        case "h":
            steering.hurry = "stop"
            say("the active fault ends")
        case "q":
            os.kill(os.getpid(), signal.SIGINT)
        case "s" | "t":
            os.kill(os.getpid(), signal.SIGQUIT)
