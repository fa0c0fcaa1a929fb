"""What the clients of one run know about an HTTP service."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from splitbrain.harness.clients.http_conditions import Condition
from splitbrain.harness.clients.http_requests import Api
from splitbrain.harness.clients.urls import UrlClients


@dataclass
class HttpService:
    """What the plan declares, and what the preflight check and the clients have learned.

    Attributes:
        clients: The URL, and the nodes behind it.
        change: The operation that changes the keys of the plan's workload, such as "append".
        issues_ids: Whether the results of increments are IDs, which need not be numbers.
        accounts: Those of the bank workload.
        lag_s: How long the plan allows a job to take; 0 for other workloads.
        accepts_null: Whether a compare-and-set from null creates a key.
        conditions: The derived success conditions, by the name of their request.
        created: By key, the names that `http_create` has given it; see `choose_names`.
        etags: By key and value, the ETag of the latest read that returned it.
        edit_s: The pause before a write with an ETag, in which other clients can make that ETag stale.
    """

    clients: UrlClients
    api: Api
    change: str
    issues_ids: bool
    accounts: Sequence[str]
    lag_s: float
    accepts_null: bool = field(default=True, init=False)
    conditions: Mapping[str, Condition] = field(default_factory=dict, init=False)
    created: dict[str, Mapping[str, str]] = field(default_factory=dict, init=False)
    etags: dict[tuple[str, str], str] = field(default_factory=dict, init=False)
    edit_s: float = field(default=0.01, init=False)

    def choose_names(self, key: str) -> dict[str, str]:
        """Return the name of the "key" and of each account. Accounts include the key, unless transfers send it."""
        prefix = f"{key}-" if self.accounts and not self.api.changes["transfer"].uses("key") else ""
        return {"key": str(key)} | {account: prefix + account for account in self.accounts}
