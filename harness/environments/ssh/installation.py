"""Packs the harness's helper programs into one archive for a machine.

The machine downloads nothing, so everything else must be installed there already.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from splitbrain.harness.environments import server
from splitbrain.harness.environments.archive import pack_files
from splitbrain.harness.environments.docker.node_image import FOLDER as NODE_FOLDER

CODE_FOLDER: Final = "opt/splitbrain"
HELPERS: Final = ("probe_listener.py", "connect.py", "link_queue.py")
MACHINE_SCRIPT: Final = Path(__file__).parent / "machine.sh"


def pack_helpers() -> bytes:
    """A tar of the helpers, to be unpacked at the root."""
    helpers = (Path(server.__file__), *(NODE_FOLDER / name for name in HELPERS))
    return pack_files({path.name: path for path in helpers}, f"{CODE_FOLDER}/node/")
