"""Checks a client program against the rules, before the history begins. A wrong client would get a server accused.

The check sends the workload's examples (`client_examples.py`), each on a key that no workload uses. It must not blame
the program for what a server does. So a wrong answer is a mistake only if the program gives it every time:

- It comes `ATTEMPTS` times, each time on a new key, with every node asked, and a right one never comes.
- If a replica that lags could explain it, the request is repeated for `LAG_S` seconds, and the answer stays wrong.

A rejection or a timeout shows nothing, and the next node is asked. A server that is wrong every single time, even for
one client and without faults, cannot be told from a wrong program. The message says so, and how to skip the check.

Last, a proxy loses the answer to a write that the server has carried out. The program must neither call that `fail`,
nor make it happen twice.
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
from splitbrain.harness.faults.client_proxy import ClientProxy, Connection, Direction
from splitbrain.history.answers import MALFORMED
from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.interfaces.protocols import Cluster
from splitbrain.workloads.client_examples import Example, Exchange, insert_key

ATTEMPTS: Final = 8
LAG_S: Final = 10.0
FIRST_SUCCESS_S: Final = 3.0
"""How long a cluster may reject everything, as while it elects a leader. After that, the run goes on unchecked."""
PAUSE_S: Final = 0.2
REQUEST_S: Final = 2.0
SILENCE_S: Final = 0.3
"""The timeout of a write whose answer is held back. Every run waits this long, so it is short."""
HANDSHAKE_MAX: Final = 10
"""How many answers, such as a login's, may come before the write's."""
OTHER_VALUE: Final = 58
QUOTE_MAX: Final = 120
UNSUPPORTED: Final = "unsupported"
WRONG_FAIL: Final = 'Only what certainly did not happen is "fail"; after a timeout or a reset, answer "info".'
NO_RETRY: Final = "A client never sends a request again, since the first one may have happened."


class Caller(Protocol):
    """One session of the program."""

    async def invoke(self, op: Op, timeout_s: float) -> Op:
        """Send an operation, and return its completion."""

    async def aclose(self) -> None:
        """End the session."""


@dataclass(frozen=True)
class WrongAnswer:
    """An answer that differs from the example.

    Attributes:
        may_be_lag: Whether a replica that has not yet seen the example's earlier requests could give it.
        rule: The rule that it breaks, if not the example's.
    """

    node: str
    exchange: Exchange
    request: Op
    completion: Op
    may_be_lag: bool = False
    rule: str = ""


RIGHT: Final = "right"
UNCLEAR: Final = "unclear"
WRONG: Final = "wrong"
BYPASSED: Final = "bypassed"


class ClientCheck:
    """One check of one program.

    Args:
        open_caller: Opens a session with the addresses of a cluster, at one node.
        sanitize: Takes a request and its completion, and turns a malformed one into an `info`, as `AnswerCheck` does.
        may_lag_forever: Whether the system guarantees no fresh reads, so that even a long lag is no mistake.

    Attributes:
        mistakes: What `find_mistakes` has found so far, by cause: the rule, and what the program answered.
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
        self.mistakes: dict[tuple[str, str], str] = {}
        self._cluster = cluster
        self._nodes = list(nodes)  # the one that answered last comes first
        self._open_caller = open_caller
        self._sanitize = sanitize
        self._may_lag_forever = may_lag_forever
        self._has_success = False
        self._has_lag = False
        self._lag_deadline_s: float | None = None

    async def find_mistakes(self, examples: Sequence[Example]) -> None:
        """Send the examples, and note each mistake at once. The first example is a write and a read."""
        loop = asyncio.get_running_loop()
        give_up_s = loop.time() + FIRST_SUCCESS_S
        for example in examples:
            wrong = await self._find_repeated_mistake(example)
            while wrong is None and not self._has_success and loop.time() < give_up_s:
                await asyncio.sleep(PAUSE_S)
                wrong = await self._find_repeated_mistake(example)
            if wrong is not None and _is_rejection(wrong):
                wrong = await self._confirm_rejection(example, control=examples[0])
            if wrong is not None:
                cause = (wrong.request.f, _describe_kind(wrong))  # one cause often shows in several examples
                self.mistakes.setdefault(cause, _describe(wrong, example))
            elif not self._has_success:
                break
        if examples and self._has_success and (wrong := await self._lose_answers(examples[0])):
            self.mistakes.setdefault((wrong.request.f, _describe_kind(wrong)), _describe(wrong, examples[0]))

    # ── on a healthy system ──────────────────────────────────────────────────────────────────────────────────────────

    async def _find_repeated_mistake(self, example: Example) -> WrongAnswer | None:
        """Return a wrong answer to the example, if the program never gives a right one."""
        wrong_answers: list[WrongAnswer] = []
        nodes = list(self._nodes)
        while nodes and len(wrong_answers) < ATTEMPTS:
            for node in list(nodes):
                result = await self._attempt(example, node)
                if result == RIGHT:
                    self._nodes.sort(key=lambda other: other != node)
                    return None
                if isinstance(result, WrongAnswer):
                    wrong_answers.append(result)
                else:
                    nodes.remove(node)
        if len(wrong_answers) < ATTEMPTS:
            return None
        lagging = [wrong for wrong in wrong_answers if wrong.may_be_lag]
        if lagging and await self._catches_up(lagging):
            return None
        if lagging and self._may_lag_forever:
            LOG.warning("Either your system lags, or the program has a mistake. %s", _describe(lagging[0], example))
            return None
        return next((wrong for wrong in wrong_answers if not wrong.may_be_lag), wrong_answers[0])

    async def _confirm_rejection(self, example: Example, control: Example) -> WrongAnswer | None:
        """Return the rejection of an example if it comes between two successes, and so is not due to an election."""
        if example is control:
            return None
        node = self._nodes[0]
        before = await self._attempt(control, node)
        result = await self._attempt(example, node)
        after = await self._attempt(control, node)
        return result if isinstance(result, WrongAnswer) and UNCLEAR not in (before, after) else None

    async def _attempt(self, example: Example, node: str) -> WrongAnswer | str:
        """Send an example on a new key. Returns its first wrong answer, or else `RIGHT` or `UNCLEAR`."""
        key = self._make_key()
        async with aclosing(self._open_caller(self._cluster, node)) as caller:
            for index, exchange in enumerate(example.exchanges):
                request = _build_request(exchange, key)
                completion = await self._call(caller, request)
                judgement = _check(exchange, key, completion)
                if judgement == RIGHT:
                    continue
                if judgement == WRONG or (example.must_succeed and not _is_silence(completion)):
                    may_be_lag = index > 0 and _could_be_stale(exchange, key, completion)
                    return WrongAnswer(node, exchange, request, completion, may_be_lag=may_be_lag)
                if completion.type == "fail" and index == 0 and await self._has_happened(example, key, caller):
                    return WrongAnswer(node, exchange, request, completion, rule=WRONG_FAIL)
                return UNCLEAR
        return RIGHT

    async def _catches_up(self, wrong_answers: Sequence[WrongAnswer]) -> bool:
        """Repeat these requests until one gets the right answer. All examples together wait for at most `LAG_S`.

        Once one has caught up, the system is known to lag, and later stale answers are excused without a repeat.
        """
        loop = asyncio.get_running_loop()
        if self._lag_deadline_s is None:
            self._lag_deadline_s = loop.time() + LAG_S
        while not self._has_lag and loop.time() < self._lag_deadline_s:
            await asyncio.sleep(PAUSE_S)
            for wrong in wrong_answers:
                async with aclosing(self._open_caller(self._cluster, wrong.node)) as caller:
                    completion = await self._call(caller, wrong.request)
                if _check(wrong.exchange, _find_key(wrong.request), completion) == RIGHT:
                    self._has_lag = True
                    break
        return self._has_lag

    async def _has_happened(self, example: Example, key: str, caller: Caller) -> bool:
        """Whether the example is a write and a read, and that read shows the write."""
        if len(example.exchanges) != 2:
            return False
        read = example.exchanges[1]
        completion = await self._call(caller, _build_request(read, key))
        return completion.type == "ok" and _contains(completion.value, read, key)

    # ── with a lost answer ───────────────────────────────────────────────────────────────────────────────────────────

    async def _lose_answers(self, example: Example) -> WrongAnswer | None:
        """Lose the answer to a write, once by a reset and once by silence. Returns the program's mistake."""
        if len(example.exchanges) != 2:
            return None
        addresses = {node: self._cluster.address(node) for node in self._cluster.called}
        async with ClientProxy.listen(self._cluster, members_at(addresses, {})) as proxy:
            # Resets cost no time, so they find out which of the answers is the write's.
            for spared in range(HANDSHAKE_MAX):
                result = await self._write_through(proxy, example, spared, is_silent=False)
                if result == RIGHT:
                    result = await self._write_through(proxy, example, spared, is_silent=True)
                    break
                if result != UNCLEAR:
                    break
        return result if isinstance(result, WrongAnswer) else None

    async def _write_through(
        self, proxy: ClientProxy, example: Example, spared: int, *, is_silent: bool
    ) -> WrongAnswer | str:
        """Write through the proxy, which loses the answer after the `spared` ones. Read directly from the server.

        Returns:
            The mistake, `RIGHT`, `BYPASSED`, or `UNCLEAR` if the loss came before the write had happened.
        """
        write, read = example.exchanges
        key = self._make_key()
        node = self._nodes[0]
        request = _build_request(write, key)
        settled: Op | None = None  # what a read returns once the write has happened

        async def read_after_loss() -> None:
            nonlocal settled
            if await self._has_happened(example, key, direct):
                if write.f == "write":  # else a second arrival of the write would leave no trace
                    await self._call(direct, replace(request, value=OTHER_VALUE))
                settled = await self._call(direct, _build_request(read, key))

        loss = _AnswerLoss(spared, read_after_loss, silence_s=2 * SILENCE_S if is_silent else 0.0)
        proxy.disturbances = [loss]
        async with (
            aclosing(self._open_caller(self._cluster, node)) as direct,
            aclosing(self._open_caller(proxy.cluster, node)) as disturbed,
        ):
            completion = await disturbed.invoke(request, SILENCE_S if is_silent else REQUEST_S / 2)
            if loss.reading is None:  # the program does not speak TCP, or knows another address
                return BYPASSED
            await loss.reading
            if settled is None:
                return UNCLEAR
            if completion.type == "fail":
                return WrongAnswer(node, write, request, completion, rule=WRONG_FAIL)
            if not loss.has_seen_more:
                return RIGHT
            last = await self._call(direct, _build_request(read, key))
        # A repeated write has replaced `OTHER_VALUE` again; a repeated append or increment has changed the value.
        if settled.type == last.type == "ok" and settled.value != last.value and last.value not in (None, OTHER_VALUE):
            return WrongAnswer(node, write, request, completion, rule=NO_RETRY)
        return RIGHT

    # ── helpers ──────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _call(self, caller: Caller, request: Op) -> Op:
        completion = self._sanitize(request, await caller.invoke(request, REQUEST_S))
        self._has_success |= completion.type == "ok"
        return completion

    def _make_key(self) -> str:
        """Make a key that looks like a workload's, and that no run has used."""
        return f"{self._cluster.key_prefix}k{1_000_000_000 + secrets.randbelow(1_000_000_000)}"


class _AnswerLoss:
    """A `Disturbance` that lets some answers pass, and loses the next one. Before the client notices, it calls `read`.

    Attributes:
        reading: That call; None while no answer is lost.
        has_seen_more: Whether the client has used another connection since.
    """

    def __init__(self, spared: int, read: Callable[[], Coroutine[Any, Any, None]], silence_s: float) -> None:
        self.reading: asyncio.Task[None] | None = None
        self.has_seen_more = False
        self._spared = spared
        self._read = read
        self._silence_s = silence_s

    async def on_message(self, connection: Connection, direction: Direction) -> None:
        if self.reading is not None:
            self.has_seen_more = True
        elif direction == "answer" and self._spared > 0:
            self._spared -= 1
        elif direction == "answer":
            connection.is_broken = True
            self.reading = asyncio.create_task(self._read())
            await asyncio.wait([self.reading])
            await asyncio.sleep(self._silence_s)
            connection.reset()


def _build_request(exchange: Exchange, key: str) -> Op:
    return Op(process=0, f=exchange.f, key=key if exchange.has_key else None, value=insert_key(exchange.value, key))


def _find_key(request: Op) -> str:
    """Return the example's key, which a transaction has in its first step."""
    return str(request.key or request.value[0][1])


def _check(exchange: Exchange, key: str, completion: Op) -> str:
    """Return `RIGHT`, `UNCLEAR` for an error that says nothing about the data, or `WRONG` for a wrong answer."""
    error = completion.error or ""
    if error.startswith((MALFORMED, UNSUPPORTED)):
        return WRONG
    is_mismatch = error.startswith("mismatch") or (completion.type == "ok" and completion.value is False)
    if exchange.f == "cas" and (is_mismatch or completion.type == "ok"):
        return _check_cas(exchange, completion, is_mismatch=is_mismatch)
    if completion.type == "fail" and error == "empty":  # the same as an `ok` with null
        return RIGHT if exchange.answer is None else WRONG
    if completion.type != "ok":
        return UNCLEAR
    if exchange.answer is UNSET:
        return RIGHT
    if exchange.may_vary:
        return RIGHT if type(completion.value) is type(exchange.answer) else WRONG
    right = [json.dumps(insert_key(value, key)) for value in (exchange.answer, *exchange.also)]
    found = completion.value
    if isinstance(found, dict) and isinstance(exchange.answer, dict):  # its order and further entries do no harm
        found = {name: found.get(name) for name in exchange.answer}
    return RIGHT if json.dumps(found) in right else WRONG


def _check_cas(exchange: Exchange, completion: Op, *, is_mismatch: bool) -> str:
    """A mismatch may name the value that it found, after the old and the new one. That must be right too."""
    names_found = is_mismatch and isinstance(completion.value, list) and len(completion.value) == 3
    if names_found and exchange.error and json.dumps(completion.value[2]) != json.dumps(exchange.answer):
        return WRONG
    return RIGHT if is_mismatch == bool(exchange.error) else WRONG


def _list_numbers(value: Any, key: str) -> list[str]:
    """List the numbers in a value, also those inside a text."""
    return re.findall(r"\d+", json.dumps(insert_key(value, "")).replace(key, ""))


def _contains(found: Any, exchange: Exchange, key: str) -> bool:
    """Whether a value has the numbers of the right answer, in whatever form."""
    wanted = _list_numbers(exchange.answer, key) if exchange.answer is not UNSET else []
    return bool(wanted) and set(wanted) <= set(_list_numbers(found, key))


def _could_be_stale(exchange: Exchange, key: str, completion: Op) -> bool:
    """Whether a wrong answer is well-formed, and not merely the right one in another type."""
    is_formal = (completion.error or "").startswith((MALFORMED, UNSUPPORTED))
    return not is_formal and not _contains(completion.value, exchange, key)


def _is_rejection(wrong: WrongAnswer) -> bool:
    return not wrong.rule and _check(wrong.exchange, _find_key(wrong.request), wrong.completion) == UNCLEAR


def _is_silence(completion: Op) -> bool:
    return (completion.error or "").startswith("timeout")


def _describe_kind(wrong: WrongAnswer) -> str:
    """Name the kind of a wrong answer, so that two with the same cause are reported once."""
    error = wrong.completion.error or ""
    if error.startswith((MALFORMED, UNSUPPORTED)) or wrong.rule:
        return wrong.rule or error[: len(UNSUPPORTED)]
    if wrong.may_be_lag:
        return "stale"
    return "type" if _contains(wrong.completion.value, wrong.exchange, _find_key(wrong.request)) else "value"


def _describe(wrong: WrongAnswer, example: Example) -> str:
    """Say which rule the program breaks, and with which answer."""
    completion = wrong.completion
    error = completion.error or ""
    f = wrong.request.f
    if error.startswith(UNSUPPORTED):
        return f'It answers "{error}" to {f}, which the workload sends: write that part of the program.'
    if error.startswith(MALFORMED):
        problem = error.removeprefix(MALFORMED)
        return f"Its answer to {f} does not fit, since {problem}. A right one is {wrong.exchange.format_answer()}."
    fields: dict[str, Any] = {"type": completion.type}
    if error:
        fields["error"] = error
    is_argument = completion.value == wrong.request.value and (bool(error) or f == "cas")  # the answer had no value
    if not is_argument:
        fields["value"] = completion.value
    answer = json.dumps(fields).replace(_find_key(wrong.request), "k1")[:QUOTE_MAX]
    request = wrong.exchange.format_request()
    if wrong.rule == WRONG_FAIL:
        return f"{wrong.rule} It answered {answer} to {request}, which took effect."
    if wrong.rule == NO_RETRY:
        return f"{wrong.rule} When the answer to {request} was lost, it tried again, and the write happened twice."
    earlier = example.exchanges[: example.exchanges.index(wrong.exchange)]
    before = f"After {' and '.join(exchange.format_request() for exchange in earlier)}" if earlier else "On a new key"
    waited = f", even {LAG_S:g} s later" if wrong.may_be_lag else ""
    right = wrong.exchange.format_answer()
    return f"{example.rule} {before}, it answered {request} with {answer}{waited}, and not with {right}."
