"""Copies ../shared/cases, which uses former flags, plan fields and messages, and replaces them with the current ones.

    python tests/renamed_cases.py /tmp/cases
    python3 /tmp/cases/run.py .venv/bin/splitbrain

Without this, a case that expects an error passes because its option is unknown.
"""

from __future__ import annotations

import argparse
import re
import shutil
from pathlib import Path

from splitbrain.interfaces.arguments import RENAMED_FLAGS

CASES = Path(__file__).resolve().parents[2] / "shared" / "cases"
REPLACEMENTS = {
    r"--system ": "",
    r"\bcheck_budget_s\b": "check_timeout_s",
    r"\bepisodes(?= =)": "scenarios",
    r"\blost-answer\b": "lost-response",
    r"\bown_faults\b": "custom_faults",
    r'lift(?= =|":)': "heal",
    r"\bpromises(?= ?=)": "check",
    # Output that the scripts search for.
    "With --read follower": "Expected with --read follower",
    "failed write was read": "Aborted read",
    "itself failed": "Internal error in splitbrain",
    "said that it was at": "reported version",
    "has pages": "is paginated",
}


def rename(text: str) -> str:
    """Replace the former flags, plan fields and messages in a command line, a script or a plan."""
    text = re.sub(r"(?<![\w-])--[a-z-]+", lambda flag: RENAMED_FLAGS.get(flag[0], flag[0]), text)
    for old, new in REPLACEMENTS.items():
        text = re.sub(old, new, text)
    return text


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("destination", type=Path, help="a directory that does not exist yet")
    destination = parser.parse_args().destination
    shutil.copytree(CASES, destination)
    for path in destination.rglob("*"):
        if path.suffix in (".csv", ".py", ".sh", ".toml") and "histories" not in path.relative_to(destination).parts:
            path.chmod(path.stat().st_mode | 0o200)
            path.write_text(rename(path.read_text()))


if __name__ == "__main__":
    main()
