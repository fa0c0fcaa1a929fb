"""The entry point of `--client http://{host}:{port}`: fits the plan's requests to its workload, and opens clients."""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

import msgspec

from splitbrain.base import redaction, registry
from splitbrain.base.errors import PlanError
from splitbrain.base.words import join_words
from splitbrain.harness.clients.fresh_keys import record_key_prefix
from splitbrain.harness.clients.http_client import HttpClient
from splitbrain.harness.clients.http_conditions import format_condition
from splitbrain.harness.clients.http_requests import OPTIONS, Api, list_declared, parse_api
from splitbrain.harness.clients.http_service import HttpService
from splitbrain.harness.clients.http_session import encode_login
from splitbrain.harness.clients.http_trial import Trial
from splitbrain.harness.clients.primaries import Primaries
from splitbrain.harness.clients.programs import WorkloadOperations
from splitbrain.harness.clients.url_tls import TlsMode
from splitbrain.harness.clients.urls import URL_READ_OPTION, ClientUrl, UrlClients
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Cluster
from splitbrain.interfaces.system import Deployment
from splitbrain.plan import Plan, Setting
from splitbrain.verdicts.hierarchy import find_covering

WORKLOADS: Final = {"write": "register", "append": "append", "increment": "counter", "add": "set", "transfer": "bank"}
"""The default workload is that of the first of these operations that the plan declares."""
TRIAL_PREFIX: Final = "trial-sb-"
"""The prefix of the preflight check's keys. All runs share it, so a campaign lists it as one leftover."""
DEFAULT_PORTS: Final = {"http": 80, "https": 443}
READ: Final = msgspec.structs.replace(
    URL_READ_OPTION,
    help="which node serves reads: the client's own, and for sessions any; primary: as --leader-command says",
    is_implicit=True,
)


class HttpByUrl(UrlClients):
    """The clients of http:// and https://. `check_plan` reads the requests."""

    options = (*OPTIONS, READ)
    follows_node = True
    keeps_sessions = True
    isolates_runs = False
    may_take_large_values = True
    _service: HttpService
    _has_cas = False
    _deployment: Deployment
    _primaries: Primaries | None = None  # only with `--read primary`
    _leader_polling: asyncio.Task[None] | None = None

    def __init__(self, url: ClientUrl, options: Mapping[str, Setting]) -> None:
        super().__init__(url, options)
        self._trial_prefix = TRIAL_PREFIX + secrets.token_hex(3)
        self.ports = {"client": DEFAULT_PORTS[url.scheme]}
        self.why_no_proxy = ""
        declared = [f for f in WORKLOADS if f in list_declared(options)]
        if declared == ["increment"] and not (options.get("http_read") or options.get("http_read_counter")):
            self.defaults = {"workload": "ids"}
        elif declared:
            self.defaults = {"workload": WORKLOADS[declared[0]]}

    def register_secrets(self) -> None:
        super().register_secrets()
        redaction.add(encode_login(self.url))

    def find_tls_mode(self) -> TlsMode:
        return TlsMode.VERIFY_NAME if self.url.scheme == "https" else TlsMode.OFF

    def keeps_name_behind_proxy(self) -> bool:
        return True

    def configure(self, plan: Plan, servers: Deployment) -> None:
        super().configure(plan, servers)
        self._deployment = servers
        self.only_leader_answers = plan.options.get("read") in ("primary", "leader")
        if self.only_leader_answers and plan.options.get("leader_command") in ("", "none"):
            raise PlanError("--read primary needs --leader-command, since HTTP does not say which node is the primary.")

    def check_plan(self, plan: Plan) -> None:
        """Raise `PlanError` if a request is malformed, or the workload needs one that is not in the plan."""
        workload = registry.load("workloads", plan.workload)
        api = parse_api(plan.options)
        change = _find_change(api, plan, workload)
        self.operations = frozenset({"read", *api.changes} if api.reads else api.changes)
        self.compares_by_reading = api.compares_etags
        self._has_cas = "cas" in self.operations & workload.operations
        accounts = tuple(workload.header(plan).initial) if change == "transfer" else ()
        issues_ids = "read" not in workload.operations
        lag_s = float(plan.options.get("redelivery_time", 0))
        self._service = HttpService(self, api, change, issues_ids, accounts, lag_s)

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> HttpClient:
        service = self._service
        change = options.get("change", service.change)
        return HttpClient(service, cluster, home, options["deadline_s"], change, self._primaries)

    def on_event(self, event: Op) -> None:
        if self._primaries is not None:
            self._primaries.on_event(event)

    async def begin_run(self, cluster: Cluster, options: Mapping[str, Any], deadline_s: float) -> None:
        """Wait until the service serves reads, and try each request."""
        self.servers = cluster
        self._service = replace(self._service)  # without what an earlier run has learned
        record_key_prefix(cluster, TRIAL_PREFIX, has_own_client=True)
        await Trial(self._service, cluster, self._trial_prefix, deadline_s).try_requests(tries_cas=self._has_cas)
        self.derived_conditions = {name: format_condition(each) for name, each in self._service.conditions.items()}
        if self.derived_conditions:
            _log_conditions(self.derived_conditions)
        if self.only_leader_answers:
            leader = await self._deployment.leader(cluster)  # None during an election
            if leader is not None and leader not in cluster.client_facing_nodes:
                raise PlanError("--read primary: the leader is not one of the nodes that clients call.")
            self._primaries = Primaries(leader, partial(self._deployment.cluster_status, cluster))
            self._leader_polling = asyncio.create_task(self._primaries.poll())

    async def close_clients(self) -> None:
        if self._leader_polling is not None:
            self._leader_polling.cancel()
            await asyncio.wait([self._leader_polling])
        await super().close_clients()

    async def wait_until_served(self, cluster: Cluster, deadline_s: float) -> None:
        """An application opens its port long before its database is back."""
        await Trial(self._service, cluster, self._trial_prefix, deadline_s).wait_for_reads()


def _log_conditions(conditions: Mapping[str, str]) -> None:
    """Write derived conditions to the run's log. They are long, so the terminal only gets a pointer to them."""
    logger = logging.getLogger("http_ok")
    logger.setLevel(logging.INFO)  # the root logger drops INFO
    logger.warning("Derived success conditions for %s; see clients.log.", join_words(list(conditions)))
    for name, condition in conditions.items():
        logger.info("%s: %s", name, condition)


def _find_change(api: Api, plan: Plan, workload: WorkloadOperations) -> str:
    """Return the operation that changes the workload's keys. Raises `PlanError` if a request is missing."""
    needed = workload.find_needed(plan)
    change = next((f for f in WORKLOADS if f in needed), None)
    if change is None or needed - {"read", "cas", change}:
        raise PlanError(f"The {plan.workload} workload cannot be declared as HTTP requests; it needs a client program.")
    if change not in api.changes:
        raise PlanError(f"The {plan.workload} workload needs --http-{change}.")
    if change == "append" and plan.check and not find_covering(["append-only"], plan.check):
        raise PlanError(
            "A list is checked only if linearizability is guaranteed. If reads may lag, check it as a set, which also"
            " finds lost writes: declare the same request as --http-add, with --check eventual."
        )
    if "read" in needed and change not in api.reads:
        raise PlanError(f"The {plan.workload} workload needs --http-read.")
    if "read" not in needed and not api.changes[change].place:
        raise PlanError(
            f"The {plan.workload} workload needs the result of --http-{change}: specify the field, as in `-> id`."
        )
    return change
