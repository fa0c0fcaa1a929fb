"""Models of transactions, and of the invariants with which Jepsen tests them."""

from __future__ import annotations

from typing import Final

from splitbrain.checkers.models.declaration import Model
from splitbrain.checkers.models.deferred import import_checkers

TRANSACTIONS: Final = Model(
    name="transactions",
    fs=("txn", "read", "write", "append"),
    checkers=import_checkers("transactions.checker:Transactions"),
    summary="transactions over lists or registers by key: txn, or a single read, write, append",
    synonyms=("list-append", "rw-register"),
    is_transactional=True,
    has_stateless_processes=True,
)
BANK: Final = Model(
    name="bank",
    fs=("transfer", "read"),
    checkers=import_checkers("transactions.bank:Bank"),
    summary="accounts with a constant total balance: transfer, and read of all balances",
    begins_full=True,
    initial_map="""the balance of each account, such as '{"0": 10, "1": 10}'""",
    has_stateless_processes=True,
)
COMMENTS: Final = Model(
    name="comments",
    fs=("write", "read"),
    checkers=import_checkers("transactions.comments:Comments"),
    summary="inserts of single elements, and reads of all of them: write, read",
    begins_empty=True,
)
LONG_FORK: Final = Model(
    name="long-fork",
    fs=TRANSACTIONS.fs,
    checkers=import_checkers("transactions.long_fork:LongFork"),
    summary='keys written once, read in groups: txn of ["w", key, value], ["r", key, value or null]',
    begins_empty=True,
    has_stateless_processes=True,
)
