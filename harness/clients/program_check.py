"""Checks a client program's protocol conformance before the run. A buggy client would cause false positives.

The check sends the workload's examples (`client_examples.py`), each on a key that no workload uses. It must not
attribute a server's behavior to the program. So a wrong response counts as a client bug only if it is reproducible:

- It occurs `ATTEMPTS` times, each time on a new key and across all nodes, and no response is correct.
- If a replica that lags could explain it, the request is repeated for `LAG_S` seconds, and the response stays wrong.

A rejection or a timeout is inconclusive, so the next node is tried. A server that is wrong every single time, even for
one client and without faults, is indistinguishable from a buggy program. The message says so, and how to skip the
check.

Finally, a proxy drops the response to a write that the server has applied. The program must neither report `fail` nor
apply the write twice.
"""

from __future__ import annotations

import asyncio
import json
import re
import secrets
from collections.abc import Callable, Coroutine, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Final, Protocol

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.harness.clients.program import LOG
from splitbrain.harness.faults.client_proxy import ClientProxy
from splitbrain.harness.faults.connections import Connection, Direction
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason, strip_code
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.interfaces.protocols import Cluster
from splitbrain.workloads.client_examples import Example, Exchange, insert_key

ATTEMPTS: Final = 8
LAG_S: Final = 10.0
FIRST_SUCCESS_S: Final = 3.0
"""How long a cluster may reject everything, as while it elects a leader. After that, the run continues unchecked."""
RETRY_DELAY_S: Final = 0.2
REQUEST_TIMEOUT_S: Final = 2.0
SILENCE_S: Final = 0.3
"""The timeout of a write whose response is held back. Every run waits this long, so it is short."""
HANDSHAKE_MAX: Final = 10
"""How many responses, such as a login's, may come before the write's."""
OTHER_VALUE: Final = 58
QUOTE_MAX: Final = 120
PROTOCOL_ERRORS: Final = (Reason.MALFORMED, Reason.UNSUPPORTED)
WRONG_FAIL: Final = (
    'Return "fail" only if the operation definitely did not happen; after a timeout or a reset, return "info".'
)
NO_RETRY: Final = "A client must not retry a request, since the first attempt may have taken effect."


class Caller(Protocol):
    """One session of the program."""

    async def invoke(self, op: Op, timeout_s: float) -> Op:
        """Send an operation, and return its completion."""

    async def aclose(self) -> None:
        """End the session."""


@dataclass(frozen=True)
class WrongResponse:
    """A response that differs from the example.

    Attributes:
        may_be_lag: Whether a replica that has not yet seen the example's earlier requests could give it.
        rule: The rule that it violates, if not the example's.
    """

    node: str
    exchange: Exchange
    request: Op
    completion: Op
    may_be_lag: bool = False
    rule: str = ""


CORRECT: Final = "right"
INCONCLUSIVE: Final = "unclear"
WRONG: Final = "wrong"
BYPASSED: Final = "bypassed"


class ClientCheck:
    """One check of one program.

    Args:
        open_caller: Opens a session with the addresses of a cluster, at one node.
        sanitize: Takes a request and its completion, and turns a malformed one into an `info`, as `ResponseCheck` does.
        may_lag_forever: Whether the system guarantees no fresh reads, so that even a long lag is not a client bug.

    Attributes:
        bugs: The bugs found so far, by cause: the rule, and the program's response.
    """

    def __init__(
        self,
        cluster: Cluster,
        nodes: Sequence[str],
        open_caller: Callable[[Cluster, str], Caller],
        sanitize: Callable[[Op, Op], Op],
        *,
        may_lag_forever: bool,
    ) -> None:
        self.bugs: dict[tuple[str, str], str] = {}
        self._cluster = cluster
        self._nodes = list(nodes)  # the one that responded last comes first
        self._open_caller = open_caller
        self._sanitize = sanitize
        self._may_lag_forever = may_lag_forever
        self._has_success = False
        self._has_lag = False
        self._lag_deadline_s: float | None = None

    async def find_client_bugs(self, examples: Sequence[Example]) -> None:
        """Send the examples, and record each bug immediately. The first example is a write and a read."""
        loop = asyncio.get_running_loop()
        give_up_s = loop.time() + FIRST_SUCCESS_S
        for example in examples:
            wrong = await self._find_reproducible_bug(example)
            while wrong is None and not self._has_success and loop.time() < give_up_s:
                await asyncio.sleep(RETRY_DELAY_S)
                wrong = await self._find_reproducible_bug(example)
            if wrong is not None and _is_rejection(wrong):
                wrong = await self._confirm_rejection(example, control=examples[0])
            if wrong is not None:
                cause = (wrong.request.f, _describe_kind(wrong))  # one cause often shows in several examples
                self.bugs.setdefault(cause, _describe(wrong, example))
            elif not self._has_success:
                break
        if examples and self._has_success and (wrong := await self._drop_responses(examples[0])):
            self.bugs.setdefault((wrong.request.f, _describe_kind(wrong)), _describe(wrong, examples[0]))

    # ── on a healthy system ──────────────────────────────────────────────────────────────────────────────────────────

    async def _find_reproducible_bug(self, example: Example) -> WrongResponse | None:
        """Return a wrong response to the example, if the program never returns a correct one."""
        wrong_responses: list[WrongResponse] = []
        nodes = list(self._nodes)
        while nodes and len(wrong_responses) < ATTEMPTS:
            for node in list(nodes):
                result = await self._attempt(example, node)
                if result == CORRECT:
                    self._nodes.sort(key=lambda other: other != node)
                    return None
                if isinstance(result, WrongResponse):
                    wrong_responses.append(result)
                else:
                    nodes.remove(node)
        if len(wrong_responses) < ATTEMPTS:
            return None
        lagging = [wrong for wrong in wrong_responses if wrong.may_be_lag]
        if lagging and await self._catches_up(lagging):
            return None
        if lagging and self._may_lag_forever:
            LOG.warning("Either your system lags, or the program has a bug. %s", _describe(lagging[0], example))
            return None
        return next((wrong for wrong in wrong_responses if not wrong.may_be_lag), wrong_responses[0])

    async def _confirm_rejection(self, example: Example, control: Example) -> WrongResponse | None:
        """Return the rejection of an example if it comes between two successes, and so is not due to an election."""
        if example is control:
            return None
        node = self._nodes[0]
        before = await self._attempt(control, node)
        result = await self._attempt(example, node)
        after = await self._attempt(control, node)
        return result if isinstance(result, WrongResponse) and INCONCLUSIVE not in (before, after) else None

    async def _attempt(self, example: Example, node: str) -> WrongResponse | str:
        """Send an example on a new key. Returns its first wrong response, or else `CORRECT` or `INCONCLUSIVE`."""
        key = self._make_key()
        async with aclosing(self._open_caller(self._cluster, node)) as caller:
            for index, exchange in enumerate(example.exchanges):
                request = _build_request(exchange, key)
                completion = await self._call(caller, request)
                assessment = _check(exchange, key, completion)
                if assessment == CORRECT:
                    continue
                if assessment == WRONG or (example.must_succeed and completion.reason is not Reason.TIMEOUT):
                    may_be_lag = index > 0 and _could_be_stale(exchange, key, completion)
                    return WrongResponse(node, exchange, request, completion, may_be_lag=may_be_lag)
                if completion.type == "fail" and index == 0 and await self._took_effect(example, key, caller):
                    return WrongResponse(node, exchange, request, completion, rule=WRONG_FAIL)
                return INCONCLUSIVE
        return CORRECT

    async def _catches_up(self, wrong_responses: Sequence[WrongResponse]) -> bool:
        """Repeat these requests until one gets the right response. All examples together wait for at most `LAG_S`.

        Once one has caught up, the system is known to lag, and later stale responses are accepted without a retry.
        """
        loop = asyncio.get_running_loop()
        if self._lag_deadline_s is None:
            self._lag_deadline_s = loop.time() + LAG_S
        while not self._has_lag and loop.time() < self._lag_deadline_s:
            await asyncio.sleep(RETRY_DELAY_S)
            for wrong in wrong_responses:
                async with aclosing(self._open_caller(self._cluster, wrong.node)) as caller:
                    completion = await self._call(caller, wrong.request)
                if _check(wrong.exchange, _find_key(wrong.request), completion) == CORRECT:
                    self._has_lag = True
                    break
        return self._has_lag

    async def _took_effect(self, example: Example, key: str, caller: Caller) -> bool:
        """Whether the example is a write and a read, and that read shows the write."""
        if len(example.exchanges) != 2:
            return False
        read = example.exchanges[1]
        completion = await self._call(caller, _build_request(read, key))
        return completion.type == "ok" and _contains(completion.value, read, key)

    # ── with a lost response ──────────────────────────────────────────────────────────────────────────────────────────

    async def _drop_responses(self, example: Example) -> WrongResponse | None:
        """Drop the response to a write, once with a reset and once silently. Returns the program's bug, if any."""
        if len(example.exchanges) != 2:
            return None
        addresses = {node: self._cluster.address(node) for node in self._cluster.client_facing_nodes}
        async with ClientProxy.listen(self._cluster, members_at(addresses, {})) as proxy:
            # Resets cost no time, so they find out which of the responses is the write's.
            for pass_count in range(HANDSHAKE_MAX):
                result = await self._write_through(proxy, example, pass_count, is_silent=False)
                if result == CORRECT:
                    result = await self._write_through(proxy, example, pass_count, is_silent=True)
                    break
                if result != INCONCLUSIVE:
                    break
        return result if isinstance(result, WrongResponse) else None

    async def _write_through(
        self, proxy: ClientProxy, example: Example, pass_count: int, *, is_silent: bool
    ) -> WrongResponse | str:
        """Write through the proxy, which passes `pass_count` responses and drops the next. Then read directly.

        Returns:
            The bug, `CORRECT`, `BYPASSED`, or `INCONCLUSIVE` if the loss came before the write had happened.
        """
        write, read = example.exchanges
        key = self._make_key()
        node = self._nodes[0]
        request = _build_request(write, key)
        settled: Op | None = None  # what a read returns once the write has happened

        async def read_after_loss() -> None:
            nonlocal settled
            if await self._took_effect(example, key, direct):
                if write.f == "write":  # else a second arrival of the write would leave no trace
                    await self._call(direct, replace(request, value=OTHER_VALUE))
                settled = await self._call(direct, _build_request(read, key))

        loss = _ResponseLoss(pass_count, read_after_loss, silence_s=2 * SILENCE_S if is_silent else 0.0)
        proxy.disturbances = [loss.on_message]
        async with (
            aclosing(self._open_caller(self._cluster, node)) as direct,
            aclosing(self._open_caller(proxy.cluster, node)) as proxied,
        ):
            completion = await proxied.invoke(request, SILENCE_S if is_silent else REQUEST_TIMEOUT_S / 2)
            if loss.reading is None:  # the program does not speak TCP, or knows another address
                return BYPASSED
            await loss.reading
            if settled is None:
                return INCONCLUSIVE
            if completion.type == "fail":
                return WrongResponse(node, write, request, completion, rule=WRONG_FAIL)
            if not loss.has_reconnected:
                return CORRECT
            last = await self._call(direct, _build_request(read, key))
        # A repeated write has replaced `OTHER_VALUE` again; a repeated append or increment has changed the value.
        if settled.type == last.type == "ok" and settled.value != last.value and last.value not in (None, OTHER_VALUE):
            return WrongResponse(node, write, request, completion, rule=NO_RETRY)
        return CORRECT

    # ── helpers ──────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _call(self, caller: Caller, request: Op) -> Op:
        completion = self._sanitize(request, await caller.invoke(request, REQUEST_TIMEOUT_S))
        self._has_success |= completion.type == "ok"
        return completion

    def _make_key(self) -> str:
        """Make a key that looks like a workload's, and that no run has used."""
        return f"{self._cluster.key_prefix}k{1_000_000_000 + secrets.randbelow(1_000_000_000)}"


class _ResponseLoss:
    """Lets some responses pass, and drops the next. It calls `read` before the client notices.

    Attributes:
        reading: That call; None while no response is lost.
        has_reconnected: Whether the client has used another connection since.
    """

    def __init__(self, pass_count: int, read: Callable[[], Coroutine[Any, Any, None]], silence_s: float) -> None:
        self.reading: asyncio.Task[None] | None = None
        self.has_reconnected = False
        self._pass_count = pass_count
        self._read = read
        self._silence_s = silence_s

    async def on_message(self, connection: Connection, direction: Direction, _message: bytes) -> None:
        if self.reading is not None:
            self.has_reconnected = True
        elif direction == "answer" and self._pass_count > 0:
            self._pass_count -= 1
        elif direction == "answer":
            connection.is_broken = True
            self.reading = asyncio.create_task(self._read())
            await asyncio.wait([self.reading])
            await asyncio.sleep(self._silence_s)
            connection.reset()


def _build_request(exchange: Exchange, key: str) -> Op:
    return Op(process=0, f=exchange.f, key=key if exchange.has_key else None, value=insert_key(exchange.value, key))


def _find_key(request: Op) -> str:
    """Return the example's key, which a transaction has in its first micro-operation."""
    return str(request.key or request.value[0][1])


def _check(exchange: Exchange, key: str, completion: Op) -> str:
    """Return `CORRECT`, `WRONG`, or `INCONCLUSIVE` for an error that reveals nothing about the data."""
    if completion.reason in PROTOCOL_ERRORS:
        return WRONG
    is_mismatch = completion.reason is Reason.MISMATCH or (completion.type == "ok" and completion.value is False)
    if exchange.f == "cas" and (is_mismatch or completion.type == "ok"):
        return _check_cas(exchange, completion, is_mismatch=is_mismatch)
    if completion.type == "fail" and completion.reason is Reason.EMPTY:  # the same as an `ok` with null
        return CORRECT if exchange.result is None else WRONG
    if completion.type != "ok":
        return INCONCLUSIVE
    if exchange.result is UNSET:
        return CORRECT
    if exchange.may_vary:
        return CORRECT if type(completion.value) is type(exchange.result) else WRONG
    expected = [json.dumps(insert_key(value, key)) for value in (exchange.result, *exchange.also)]
    found = completion.value
    if isinstance(found, dict) and isinstance(exchange.result, dict):  # its order and further entries do no harm
        found = {name: found.get(name) for name in exchange.result}
    return CORRECT if json.dumps(found) in expected else WRONG


def _check_cas(exchange: Exchange, completion: Op, *, is_mismatch: bool) -> str:
    """A mismatch may name the value that it found, after the old and the new one. That must be right too."""
    names_found = is_mismatch and isinstance(completion.value, list) and len(completion.value) == 3
    if names_found and exchange.error and json.dumps(completion.value[2]) != json.dumps(exchange.result):
        return WRONG
    return CORRECT if is_mismatch == bool(exchange.error) else WRONG


def _list_numbers(value: Any, key: str) -> list[str]:
    """List the numbers in a value, also those inside a string."""
    return re.findall(r"\d+", json.dumps(insert_key(value, "")).replace(key, ""))


def _contains(found: Any, exchange: Exchange, key: str) -> bool:
    """Whether a value has the numbers of the right response, in whatever form."""
    wanted = _list_numbers(exchange.result, key) if exchange.result is not UNSET else []
    return bool(wanted) and set(wanted) <= set(_list_numbers(found, key))


def _could_be_stale(exchange: Exchange, key: str, completion: Op) -> bool:
    """Whether a wrong response is well-formed, and not merely the right one in another type."""
    return completion.reason not in PROTOCOL_ERRORS and not _contains(completion.value, exchange, key)


def _is_rejection(wrong: WrongResponse) -> bool:
    return not wrong.rule and _check(wrong.exchange, _find_key(wrong.request), wrong.completion) == INCONCLUSIVE


def _describe_kind(wrong: WrongResponse) -> str:
    """Name the kind of a wrong response, so that two with the same cause are reported once."""
    if wrong.completion.reason in PROTOCOL_ERRORS or wrong.rule:
        return wrong.rule or str(wrong.completion.reason)
    if wrong.may_be_lag:
        return "stale"
    return "type" if _contains(wrong.completion.value, wrong.exchange, _find_key(wrong.request)) else "value"


def _describe(wrong: WrongResponse, example: Example) -> str:
    """Describe the rule that the program violates, and quote its response."""
    completion = wrong.completion
    error = completion.error or ""
    f = wrong.request.f
    if completion.reason is Reason.UNSUPPORTED:
        return f'It returns "{error}" for {f}, which the workload sends: implement that operation.'
    if completion.reason is Reason.MALFORMED:
        problem = strip_code(error)
        return f"Its response to {f} is malformed: {problem}. A correct response is {wrong.exchange.format_response()}."
    fields: dict[str, Any] = {"type": completion.type}
    if error:
        fields["error"] = error
    is_argument = completion.value == wrong.request.value and (bool(error) or f == "cas")  # the response had no value
    if not is_argument:
        fields["value"] = completion.value
    response = json.dumps(fields).replace(_find_key(wrong.request), "k1")[:QUOTE_MAX]
    request = wrong.exchange.format_request()
    if wrong.rule == WRONG_FAIL:
        return f"{wrong.rule} It returned {response} for {request}, which took effect."
    if wrong.rule == NO_RETRY:
        return f"{wrong.rule} When the response to {request} was lost, it retried, and the write was applied twice."
    earlier = example.exchanges[: example.exchanges.index(wrong.exchange)]
    before = f"After {' and '.join(exchange.format_request() for exchange in earlier)}" if earlier else "On a new key"
    waited = f", even {LAG_S:g} s later" if wrong.may_be_lag else ""
    expected = wrong.exchange.format_response()
    return f"{example.rule} {before}, it responded to {request} with {response}{waited}, instead of {expected}."
