"""Code that tests share: oracles, history generators, and fakes. It holds no tests."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
"""The top of the project."""
PACKAGES = ("splitbrain", "harness", "system_under_test", "checkers", "workloads", "reports")
"""The source directories."""
