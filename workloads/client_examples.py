"""How a workload declares its messages: short examples of requests, each with the expected response.

    Example(
        "A read returns the value that was written, with its type.",
        Exchange("write", value=41),
        Exchange("read", result=41),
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
"""Stands for the example's key inside a value, as in the micro-operations of a transaction."""


@dataclass(frozen=True)
class Exchange:
    """A request and its expected response, on a healthy system with a single client.

    Attributes:
        f, value: Of the request.
        result: The value of the expected `ok`; UNSET if it needs none. For a mismatch, the value that the key has.
        also: Other acceptable values.
        error: If a `fail` is expected, the prefix of its error.
        may_vary: Whether any value of the same type is acceptable, as with a token.
        has_key: Whether the request has the field `key`.
        version: The `version` of the response, where one is needed.
    """

    f: str
    value: Any = None
    result: Any = UNSET
    also: tuple[Any, ...] = ()
    error: str = ""
    may_vary: bool = False
    has_key: bool = True
    version: tuple[int, int] | None = None

    def format_request(self) -> str:
        """Format the request as JSON, without the fields that every request has."""
        request = {"f": self.f, "key": SHOWN_KEY if self.has_key else None, "value": self.value}
        return json.dumps(insert_key({name: value for name, value in request.items() if value is not None}, SHOWN_KEY))

    def format_response(self) -> str:
        """Format the expected response as JSON, without its `id`."""
        if self.error:
            return json.dumps({"type": "fail", "error": self.error})
        response: dict[str, Any] = {"type": "ok"}
        if self.result is not UNSET:
            response["value"] = insert_key(self.result, SHOWN_KEY)
        if self.version is not None:
            response["version"] = self.version
        return json.dumps(response)


class Example:
    """A rule, and the exchanges on one new key that show it.

    Attributes:
        rule: One sentence. It also begins the message about a program that violates the rule.
        is_sent: Whether the check sends it. It must not if the workload could see its data, as by a scan.
        must_succeed: Whether it is an error to reject it while other requests succeed.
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
