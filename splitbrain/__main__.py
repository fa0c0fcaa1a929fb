"""Lets `python -m splitbrain` do what the command `splitbrain` does."""

import os
import sys

if __name__ == "__main__":
    # `-m` puts the working directory first on the import path. It may be a downloaded run, so remove it before any
    # further import, unless this package itself is there.
    if not sys.flags.safe_path and os.sep.join([sys.path[0], "splitbrain", "__main__.py"]) != __file__:  # noqa: PTH118 - pathlib is not imported yet
        del sys.path[0]

    from splitbrain.harness.cli import main

    sys.exit(main())
