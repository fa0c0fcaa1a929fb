"""The preflight check of an HTTP service.

It tries each request on a separate key, because an error in the plan would otherwise look like a bug of the service.
It also derives the success conditions (`http_conditions.py`), from responses whose effect a read has confirmed.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from http import HTTPStatus
from itertools import cycle
from typing import Any, Final

from splitbrain.base.errors import SetupError
from splitbrain.harness.clients.http_client import EMPTY, LIST_CHANGES, PAGINATED, UNWRITTEN, HttpClient
from splitbrain.harness.clients.http_conditions import Fields, derive_conditions
from splitbrain.harness.clients.http_requests import Request
from splitbrain.harness.clients.http_service import HttpService
from splitbrain.harness.clients.http_session import QUOTE_MAX
from splitbrain.harness.clients.urls import PERMANENT_ERROR_GRACE_S
from splitbrain.history.functions import OPENING_BALANCE, is_served
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason, strip_code
from splitbrain.interfaces.protocols import Cluster
from splitbrain.plan.flags import format_flag

TRIAL_S: Final = 5.0
"""How long one request of the trial may take."""
CATCH_UP_S: Final = 10.0
"""How long the trial waits until a read shows a change. Reads may lag: that is for the run to check."""
POLL_S: Final = 0.2
LONG_EDIT_S: Final = 0.5
NULL_ATTEMPTS: Final = 3
ROUNDS: Final = ((41, 42), (107, 108, 109))
"""The values that each round writes. They differ in number and in length, so that no version or size looks constant."""
ROUND_PAUSE_S: Final = 1.0
"""A timestamp in seconds must not look constant either."""
OTHER_NODES_MAX: Final = 2
LONG_LIST_LENGTH: Final = 101
"""The trial makes a list this long, if `TRIAL_S` allows: pages rarely hold more than 100 elements."""
EXTRA_ELEMENTS: Final = 10
"""A read is paginated if it returns none of this many additional elements."""
PAGE_LENGTH_MIN: Final = 5
SETTLE_S: Final = 2.0
"""How long a read may miss elements of the long list before the extra ones are sent."""
WRITERS: Final = 8
"""How many clients finish the long list of a service that is too slow for one."""
CHECK_STATUS: Final = "Check the request. If that means success, list the status in --http-done."


class Trial:
    """Tries the requests of a run's workload, before any fault.

    Args:
        deadline_s: When the service must serve, on the event loop's clock.
    """

    def __init__(self, service: HttpService, cluster: Cluster, key_prefix: str, deadline_s: float) -> None:
        self._service = service
        self._key_prefix = key_prefix
        self._catch_up_s = CATCH_UP_S + len(ROUNDS[-1]) * service.lag_s  # it submits that many jobs at once
        self._open_client = partial(
            HttpClient, service, cluster, cluster.client_facing_nodes[0], TRIAL_S, service.change
        )
        self._client = self._open_client()
        self._nodes = cycle(cluster.client_facing_nodes)
        self._node = next(self._nodes)
        self._deadline_s = deadline_s
        self._sampled_nodes = () if service.clients.only_leader_answers else cluster.client_facing_nodes
        self._values: Sequence[int] = ()  # of the current round
        self._samples: list[tuple[str, Fields]] = []  # of the current round

    async def wait_for_reads(self) -> None:
        """Wait until the service serves reads. Raises `SetupError` if it does not in time."""
        async with aclosing(self._client):
            if self._service.change in self._service.api.reads:
                await self._repeat(self._try_read)

    async def try_requests(self, *, tries_cas: bool) -> None:
        """Try every request of the workload.

        Raises:
            SetupError: The service does not serve in time, or a response is not what the plan says.
        """
        self._client.is_learning = True
        async with aclosing(self._client):
            if not self._service.issues_ids:
                await self._repeat(self._try_absent)  # in no round: a gateway may respond while the service starts
            rounds: list[list[tuple[str, Fields]]] = []
            for values in ROUNDS:
                await asyncio.sleep(ROUND_PAUSE_S if rounds else 0)
                self._values, self._samples = values, []
                rounds.append(self._samples)
                await self._try_round(tries_cas=tries_cas)
            if self._service.change in LIST_CHANGES:
                await self._repeat(self._try_long_list)
        self._service.conditions = derive_conditions(rounds, self._client.session.quote)

    async def _try_round(self, *, tries_cas: bool) -> None:
        service = self._service
        await self._repeat(self._try_changes)
        await self._repeat(self._try_each_node)
        if service.issues_ids:
            return
        await self._repeat(self._try_absent)
        if service.api.create is not None:
            await self._repeat(self._try_missing_object)
        if tries_cas:
            await self._repeat(self._try_cas)
        if service.change == "write" and "delete" in service.api.changes:
            await self._repeat(partial(self._try_delete, tries_cas=tries_cas))

    async def _repeat(self, attempt: Callable[[str], Awaitable[None]]) -> None:
        """Retry until an attempt is served, each with a new key, and at the next node: some may be followers."""
        earlier_count = len(self._samples)
        while True:
            del self._samples[earlier_count:]
            try:
                return await attempt(f"{self._key_prefix}{secrets.randbelow(10**6):06}")
            except _NotServedError as error:
                if asyncio.get_running_loop().time() >= self._deadline_s:
                    raise SetupError(f"The service did not serve in time: {error}.") from error
            self._node = next(self._nodes)
            await asyncio.sleep(POLL_S)

    async def _try_read(self, key: str) -> None:
        """The plan has been tried already, so any error is the service's, and a wrong value is for the checkers."""
        read = await self._send("read", key)
        if read.type != "ok" and not read.unmet:  # a derived condition proves no outage
            raise _NotServedError(f"a read got `{read.error}`")

    async def _try_absent(self, key: str) -> None:
        advice = "If that means an absent key, list the status in --http-absent."
        read = await self._require_success("read", key, advice=advice)
        expected = dict.fromkeys(self._service.accounts, OPENING_BALANCE) or EMPTY[self._service.change]
        if self._service.api.create is not None:
            self._service.created[UNWRITTEN] = self._service.created[key]
            self._samples += self._client.samples[:-1]
            await self._wait_for(key, expected, after="create")
        elif read.value != expected:
            raise SetupError(
                f"{self._name('read')} returned {read.value!r:.{QUOTE_MAX}} for a key that nobody wrote,"
                f" not {expected!r}: {read.http_exchange}"
            )
        else:
            self._keep(read)

    async def _try_missing_object(self, key: str) -> None:
        """Read an object that was never created, to recognize one that is lost later."""
        names = self._service.created[UNWRITTEN]
        real_id = names["key"]  # the service may reject an ID of another form
        unused_id = str(int(real_id) + 10**9) if real_id.isdecimal() else f"{real_id[:-8]}09090909"
        self._service.created[key] = {**names, "key": unused_id}
        self._keep(await self._send("read", key))

    async def _try_changes(self, key: str, count: int | None = None) -> Any:
        """Write the round's values, or the first `count`. Return what a read then shows."""
        f = self._service.change
        arguments, expected = self._plan_changes(self._values[:count])
        advice = f"{CHECK_STATUS} If objects must be created first, declare --http-create."
        writes = [await self._require_success(f, key, argument, advice=advice) for argument in arguments]
        self._keep(writes[-1])  # a read may confirm only the last
        if self._service.issues_ids:
            return None  # ids need not begin at 1
        results = [write.value for write in writes]
        if f == "increment" and results not in (list(range(1, expected + 1)), [None] * expected):
            raise SetupError(
                f"{self._name(f)} returned {results} for a new key, and did not count from 1."
                " If it does not return the new number, leave out the `->`."
            )
        await self._wait_for(key, expected, after=f)
        return expected

    def _plan_changes(self, values: Sequence[int]) -> tuple[Sequence[Any], Any]:
        """Return the argument of one change for each value, and the state of a new key after them."""
        f = self._service.change
        if f == "increment":
            return [1] * len(values), len(values)
        if f != "transfer":
            return values, values[-1] if f == "write" else list(values)
        accounts = self._service.accounts
        balances = dict.fromkeys(accounts, OPENING_BALANCE)
        transfers = []
        for value in values:
            source, destination = accounts[value % len(accounts)], accounts[(value + 1) % len(accounts)]
            amount = value % 10
            transfers.append({"from": source, "to": destination, "amount": amount})
            balances[source] -= amount
            balances[destination] += amount
        return transfers, balances

    async def _try_each_node(self, key: str) -> None:
        """Sample the first write of a key, and the responses of other nodes. Those need not serve."""
        f = self._service.change
        expected = await self._try_changes(key, count=1)
        [argument], _ = self._plan_changes(self._values[:1])
        for node in [node for node in self._sampled_nodes if node != self._node][:OTHER_NODES_MAX]:
            new_key = f"{key}-{secrets.token_hex(2)}"
            if self._service.issues_ids:
                self._keep(await self._send(f, new_key, argument, node))
            elif await self._shows(node, key, expected):
                self._keep(await self._send("read", f"{key}-absent", node=node))
                write = await self._send(f, new_key, argument, node)
                samples = self._client.samples
                if write.type == "ok" and await self._shows(node, new_key, expected):
                    self._samples += samples

    async def _shows(self, node: str, key: str, expected: Any) -> bool:
        for _ in range(1 + round(SETTLE_S / POLL_S)):
            read = await self._send("read", key, node=node)
            if read.type != "ok" or read.value == expected:
                return self._keep(read).type == "ok"
            await asyncio.sleep(POLL_S)
        return False

    async def _try_long_list(self, key: str) -> None:
        """Reject a read that stops growing. Errors and single losses are for the run to check."""
        if await self._has_slow_queue(f"{key}-short"):
            return
        count = await self._insert(key, range(1, LONG_LIST_LENGTH + 1))
        read_count = await self._wait_for_length(key, count, SETTLE_S)
        await self._check_order(key)
        if not 0 < read_count < count:
            return
        extra_count = await self._insert(key, range(LONG_LIST_LENGTH + 1, LONG_LIST_LENGTH + 1 + EXTRA_ELEMENTS))
        last_count = await self._wait_for_length(key, count + extra_count, self._catch_up_s)
        has_stopped = extra_count == EXTRA_ELEMENTS and last_count == read_count
        skips_page = self._service.api.next_page is not None and count + extra_count - last_count >= PAGE_LENGTH_MIN
        if has_stopped or skips_page:
            raise SetupError(
                f"{self._name('read')} returned only {last_count} of {count + extra_count} elements,"
                " and there was no fault yet."
                " If it has pages, set or correct --http-next-page, or request all elements, as in `?limit=1000`."
            )

    async def _check_order(self, key: str) -> None:
        read = await self._send("read", key)
        if self._service.change == "append" and read.type == "ok" and 1 in read.value and read.value[0] != 1:
            raise SetupError(
                f"{self._name('read')} must return the oldest element of a long list first, across all its pages."
                " Request that order, or declare the write as --http-add, which ignores the order."
            )

    async def _has_slow_queue(self, key: str) -> bool:
        """Whether elements show so slowly that a long list would take minutes."""
        loop = asyncio.get_running_loop()
        count = await self._insert(key, range(1, EXTRA_ELEMENTS + 1))
        began_s = loop.time()
        is_complete = await self._wait_for_length(key, count, self._catch_up_s) >= count
        return is_complete and loop.time() - began_s > TRIAL_S / 2

    async def _insert(self, key: str, elements: range) -> int:
        """Return how many elements were acknowledged. Concurrent clients send what one does not manage in time."""
        remaining = iter(elements)
        count = await self._insert_some(key, remaining)
        return count + sum(await asyncio.gather(*(self._insert_some(key, remaining) for _ in range(WRITERS))))

    async def _insert_some(self, key: str, elements: Iterator[int]) -> int:
        loop = asyncio.get_running_loop()
        end_s = loop.time() + min(TRIAL_S / 2, (self._deadline_s - loop.time()) / 4)
        count = 0
        async with aclosing(self._open_client()) as client:
            for element in elements:
                completion = await client.invoke(Op(f=self._service.change, key=key, value=element, node=self._node))
                count += completion.type == "ok"
                if completion.type != "ok" or loop.time() >= end_s:
                    break
        return count

    async def _wait_for_length(self, key: str, length: int, timeout_s: float) -> int:
        """Read until a list has this length, or has not grown for `timeout_s`. Return its greatest length.

        A backlog that we left behind would delay the run's own writes, which would then look lost.
        """
        loop = asyncio.get_running_loop()
        end_s = loop.time() + timeout_s
        read_count = 0
        while True:
            read = await self._send("read", key)
            if read.type == "ok" and len(elements := set(map(str, read.value))) > read_count:
                read_count = len(elements)
                end_s = loop.time() + timeout_s
            if (read.error or "").startswith(PAGINATED) and loop.time() >= end_s:
                raise SetupError(f"{self._name('read')} cannot read a list of {length} elements: {read.error}.")
            if read_count >= length > 0:
                self._keep(read)  # with all its pages
            if read_count >= length or loop.time() >= end_s:
                return read_count
            await asyncio.sleep(POLL_S)

    async def _try_cas(self, key: str) -> None:
        first = await self._try_changes(key)
        second, third = first + 1, first + 2
        advice = "The key held {old}, so check the request."
        self._keep(await self._require_success("cas", key, [first, second], advice=advice))
        await self._wait_for(key, second, after="cas")
        advice = "If that means that the key held another value, list the status in --http-mismatch."
        if self._service.api.compares_etags:
            stale = await self._require_success("cas", key, [first, third], advice=advice, may_mismatch=True)
            if self._keep(stale).type == "ok":  # that is a bug of the service, so let the run record it
                logging.getLogger("clients").warning("The service accepted a stale ETag: %s", stale.http_exchange)
                self._service.edit_s = LONG_EDIT_S
            self._service.accepts_null = False
            return
        wrong = await self._require_success("cas", key, [third, first], advice=advice, may_mismatch=True)
        if self._keep(wrong).type == "ok":
            raise SetupError(
                f"{self._name('cas')} succeeded although the key did not hold {{old}}."
                " If the response reports whether it wrote, specify that field, as in `-> succeeded`."
            )
        if (await self._send("cas", f"{key}-absent", [first, second])).reason is Reason.MISMATCH:
            self._samples += self._client.samples
        self._service.accepts_null = await self._creates_from_null(key)

    async def _try_delete(self, key: str, *, tries_cas: bool) -> None:
        """Delete a key repeatedly: a service that only marks it as deleted may not let us create it again."""
        for value in self._values:
            advice = "A write must create a deleted key again."
            self._keep(await self._require_success("write", key, value, advice=advice))
            await self._wait_for(key, value, after="write")
            deletion = self._keep(await self._require_success("delete", key, advice=CHECK_STATUS))
            if deletion.value is False:
                raise SetupError(f"{self._name('delete')} got a status of --http-absent for a key that exists.")
            await self._wait_for(key, None, after="delete")
        for absent_key in (key, f"{key}-absent"):
            self._keep(await self._send("delete", absent_key))
        if tries_cas and self._service.accepts_null:
            creation = self._keep(await self._send("cas", key, [None, self._values[0]]))
            self._service.accepts_null = creation.type == "ok"

    async def _creates_from_null(self, key: str) -> bool:
        """Try a few times, because an error may be transient rather than a rejection of null."""
        for attempt in range(NULL_ATTEMPTS):
            creation = self._keep(await self._send("cas", f"{key}-new{attempt}", [None, self._values[0]]))
            if creation.type == "ok" or creation.reason is Reason.MISMATCH:
                return creation.type == "ok"
            await asyncio.sleep(POLL_S)
        return False

    async def _wait_for(self, key: str, expected: Any, *, after: str) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._catch_up_s
        while True:
            read = await self._require_success("read", key)
            value = read.value
            is_equal_set = after == "add" and set(map(str, value)) == set(map(str, expected))
            if value == expected or is_equal_set:
                self._keep(read)  # a read with another value may have been an error
                return
            if loop.time() >= deadline_s:
                raise SetupError(
                    f"{self._catch_up_s:g} s after {self._name(after)}, {self._name('read')} returned"
                    f" {value!r:.{QUOTE_MAX}}, not {expected!r}. There was no fault yet, so check any field after `->`,"
                    f" and that both requests mean the same object (docs/reference/http.md): {read.http_exchange}"
                )
            await asyncio.sleep(POLL_S)

    async def _send(self, f: str, key: str, value: Any = None, node: str = "") -> Op:
        return await self._client.invoke(Op(f=f, key=key, value=value, node=node or self._node))

    def _keep(self, latest: Op) -> Op:
        """Use the responses of the latest operation as samples, if it was served."""
        if is_served(latest):
            self._samples += self._client.samples
        return latest

    async def _require_success(
        self, f: str, key: str, value: Any = None, *, advice: str = "", may_mismatch: bool = False
    ) -> Op:
        """Send a request and return its successful completion. Raises `SetupError` for a permanent error."""
        completion = await self._send(f, key, value)
        error = completion.error or ""
        if completion.type == "ok" or (may_mismatch and completion.reason is Reason.MISMATCH):
            return completion
        if self._service.api.create is not None and key not in self._service.created:
            f, advice = "create", CHECK_STATUS
        if completion.reason is Reason.MALFORMED:
            problem = strip_code(error)
            raise SetupError(f"{self._name(f)}: {problem}. Specify the field, as in `-> data.value`.")
        if error.startswith(PAGINATED):
            raise SetupError(f"{self._name(f)} got `{error}`: {completion.http_exchange}")
        status = completion.exchange_status or HTTPStatus.SERVICE_UNAVAILABLE
        is_transient = status >= HTTPStatus.INTERNAL_SERVER_ERROR or status in self._service.api.refused
        request = self._find_request(f)
        sent = f"`{request.method} {request.path}` ({request.option} in a plan)"
        response = f"{self._name(f)} got `{error}` from {self._node}, for {sent}"
        if completion.reason is Reason.UNEXPECTED and request.ok:
            response += ". Check http_ok, where literals such as `true` need backticks"
        if completion.reason is Reason.UNEXPECTED or error.startswith("SSLCertVerificationError"):
            # These are permanent, unless the service is still starting.
            self._deadline_s = min(self._deadline_s, asyncio.get_running_loop().time() + PERMANENT_ERROR_GRACE_S)
        elif not is_transient and completion.reason is not Reason.THROTTLED:
            raise SetupError(f"{response}. {advice} If it means that nothing was done, list it in --http-refused.")
        raise _NotServedError(response)

    def _name(self, f: str) -> str:
        return format_flag(self._find_request(f).option)

    def _find_request(self, f: str) -> Request:
        api = self._service.api
        if f == "create" and api.create is not None:
            return api.create
        return api.reads[self._service.change] if f == "read" else api.changes[f]


class _NotServedError(Exception):
    """The service may still be starting, or this node may be a follower."""
