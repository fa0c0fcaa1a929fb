"""The lines that the harness adds to a server's log."""

import re
from typing import Final

NOTE_PREFIX: Final = "splitbrain: "
"""Begins each of them. `environments/server.py` spells it out, because it runs on nodes without splitbrain."""
EXIT_NOTE: Final = re.compile(rf"{NOTE_PREFIX}.* exited with code (-?\d+)\s*$")
"""Marks the place in a log at which a program exited."""
DROPPED: Final = f"{NOTE_PREFIX}the oldest lines of this log were dropped, because it grew too long\n".encode()
"""The first line of a log that is incomplete."""
