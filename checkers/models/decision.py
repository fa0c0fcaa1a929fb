"""What a fast rule answers for one object.

    decide(calls, initial) -> Order        the invocations, in an order that explains every result and obeys real time
                           -> BrokenRule   no such order exists, and these operations show it
                           -> None         the rule does not apply, so the caller has to search

`calls` are the operations on one object in order of invocation, including failed ones.
`checkers.certificates.objects` checks orders and broken rules against the raw events.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import thawed
from splitbrain.checkers.core.wording import APPLIED_TWICE
from splitbrain.harness.verdicts.verdict import Anomaly

Order = list[int]


class BrokenRule(NamedTuple):
    """A violation on one object: operations that no order explains. It becomes an `Anomaly` once the key is known.

    Attributes:
        name: The name of the anomaly, such as "fifo-inversion".
        rule: The rule that the verifier applies, such as "queue-values".
        ops: The invocations of the operations, ascending.
        culprit: The invocation of the operation that reveals the violation.
        sentence: What happened, for the user.
        certificate: The JSON data that the verifier needs for this rule.
        other_cause: As in `Anomaly`.
    """

    name: str
    rule: str
    ops: tuple[int, ...]
    culprit: int
    sentence: str
    certificate: dict[str, Any]
    other_cause: str = ""

    def add_retry_caveat(self) -> BrokenRule:
        """See `checkers.core.wording.add_retry_caveat`."""
        return self._replace(sentence=f"{self.sentence} {APPLIED_TWICE}", other_cause=APPLIED_TWICE)

    def to_anomaly(self, key: Any) -> Anomaly:
        """Convert it to an anomaly of the object with this key."""
        return Anomaly(
            name=self.name,
            guarantee="linearizability",
            sentence=self.sentence,
            key=key,
            ops=self.ops,
            culprit=self.culprit,
            rule=self.rule,
            certificate=self.certificate,
            other_cause=self.other_cause,
        )


Decision = Order | BrokenRule | None
Decide = Callable[[Sequence[Call], Any], Decision]


def build_broken_rule(
    name: str, rule: str, ops: Iterable[Call | None], culprit: Call, sentence: str, **certificate: Any
) -> BrokenRule:
    """Build a `BrokenRule` from calls instead of indices. `ops` need not include the culprit, and None is skipped."""
    invocations = {call.invoke for call in ops if call is not None}
    invocations.add(culprit.invoke)
    return BrokenRule(
        name=name,
        rule=rule,
        ops=tuple(sorted(invocations)),
        culprit=culprit.invoke,
        sentence=sentence,
        certificate={field: thawed(value) for field, value in certificate.items()},
    )
