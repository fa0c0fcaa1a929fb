"""A deadline that falls into the import of networkx does not break later checks in the same process."""

import subprocess
import sys

PROGRAM = """
import sys
from contextlib import suppress

from splitbrain import Budget, Header, History, Op
from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.base import deadline

FIRST = [["r", "x", []], ["append", "y", 1]]
SECOND = [["r", "y", []], ["append", "x", 1]]
READER = [["r", "x", [1]], ["r", "y", [1]]]
WRITE_SKEW = [
    (0, "invoke", FIRST), (1, "invoke", SECOND), (0, "ok", FIRST), (1, "ok", SECOND),
    (2, "invoke", READER), (2, "ok", READER),
]
ops = [
    Op(index=index, time=index, process=process, type=kind, f="txn", value=steps)
    for index, (process, kind, steps) in enumerate(WRITE_SKEW)
]
history = History(Header(model="list-append", level="serializable"), ops)


def now_ns():
    # Every deadline passes when a part of networkx has been imported.
    return 10**15 if "networkx.classes" in sys.modules else 0


assert now_ns() == 0
deadline.now_ns = now_ns
with suppress(deadline.DeadlineExceeded), deadline.deadline_after(0.05):
    Transactions().check(history, Budget(60))
assert now_ns() > 0, "the check did not import networkx"
print(run_checker(history, Transactions(), Budget(60)).answer)
"""


def test_the_check_after_it_finds_the_violation():
    ended = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert ended.stdout == "invalid\n"
    assert ended.stderr == ""
