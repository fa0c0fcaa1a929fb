"""How a workload declares its messages: short examples of requests, each with the right answer.

    Example(
        "A read returns the value that was written, with its type.",
        Exchange("write", value=41),
        Exchange("read", answer=41),
    )

The reference of workloads and the starters of client programs show them. `program_check.py` sends them to a program.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Final

from msgspec import UNSET

SHOWN_KEY: Final = "k1"
KEY: Final = "$key"
"""Stands for the example's key inside a value, as in the steps of a transaction."""


@dataclass(frozen=True)
class Exchange:
    """A request and its answer, on a healthy system with a single client.

    Attributes:
        f, value: Of the request.
        answer: The value of the right `ok`; UNSET if it needs none. For a mismatch, the value that the key has.
        also: Other values that are right as well.
        error: If the right answer is a `fail`, how its error begins.
        may_vary: Whether any answer of the same type is right, as with a token.
        has_key: Whether the request has the field `key`.
        version: The `version` of the answer, where one is needed.
    """

    f: str
    value: Any = None
    answer: Any = UNSET
    also: tuple[Any, ...] = ()
    error: str = ""
    may_vary: bool = False
    has_key: bool = True
    version: tuple[int, int] | None = None

    def format_request(self) -> str:
        """Format the request as JSON, without the fields that every request has."""
        request = {"f": self.f, "key": SHOWN_KEY if self.has_key else None, "value": self.value}
        return json.dumps(insert_key({name: value for name, value in request.items() if value is not None}, SHOWN_KEY))

    def format_answer(self) -> str:
        """Format the right answer as JSON, without its `id`."""
        if self.error:
            return json.dumps({"type": "fail", "error": self.error})
        answer: dict[str, Any] = {"type": "ok"}
        if self.answer is not UNSET:
            answer["value"] = insert_key(self.answer, SHOWN_KEY)
        if self.version is not None:
            answer["version"] = self.version
        return json.dumps(answer)


class Example:
    """A rule, and the exchanges on one new key that show it.

    Attributes:
        rule: One sentence. It also begins the message about a program that breaks the rule.
        is_sent: Whether the check sends it. It must not if the workload could see its data, as by a scan.
        must_succeed: Whether it is a mistake to reject it while other requests succeed.
        unless: An option of the workload with which it sends no such requests, so that the check does not either.
    """

    def __init__(
        self, rule: str, *exchanges: Exchange, is_sent: bool = True, must_succeed: bool = False, unless: str = ""
    ) -> None:
        self.unless = unless
        self.rule = rule
        self.exchanges = exchanges
        self.is_sent = is_sent
        self.must_succeed = must_succeed

    @property
    def operations(self) -> frozenset[str]:
        """The `f` values of its requests."""
        return frozenset(exchange.f for exchange in self.exchanges)


def insert_key(value: Any, key: str) -> Any:
    """Return a copy of a JSON value with this key in the place of `KEY`.

    >>> insert_key([["r", KEY, None]], "k7")
    [['r', 'k7', None]]
    """
    return json.loads(json.dumps(value).replace(KEY, key))
