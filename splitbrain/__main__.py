"""Lets `python -m splitbrain` do what the command `splitbrain` does."""

import sys

from splitbrain.harness.cli import main

if __name__ == "__main__":
    sys.exit(main())
