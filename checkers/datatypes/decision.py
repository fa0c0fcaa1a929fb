"""The result of a fast rule for one object: a legal order, a violation, or nothing.

    decide(calls, initial) -> Order       invocations in an order that explains every answer and agrees with real time
                           -> Violation   the rule that is broken, and the operations that show it
                           -> None        the rule does not apply: search instead

`calls` are the operations of one object in order of invocation, including failed ones.
`checkers.certificates.objects` checks orders and violations against the raw events.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.json_values import thawed
from splitbrain.checkers.wording import APPLIED_TWICE
from splitbrain.harness.history.verdict import Anomaly

Order = list[int]


class BrokenRule(NamedTuple):
    """Operations of one object that no order explains.

    Attributes:
        name: The name of the anomaly, such as "fifo-inversion".
        rule: The rule for the verifier.
        ops: The invocations of the operations, ascending.
        culprit: The operation that reveals the violation.
        sentence: Explains it to a user.
        certificate: The data that the rule needs.
        other_cause: As in `Anomaly`.
    """

    name: str
    rule: str
    ops: tuple[int, ...]
    culprit: int
    sentence: str
    certificate: dict[str, Any]
    other_cause: str = ""

    def maybe_retried(self) -> BrokenRule:
        """See `checkers.wording.maybe_retried`."""
        return self._replace(sentence=f"{self.sentence} {APPLIED_TWICE}", other_cause=APPLIED_TWICE)

    def anomaly(self, key: Any) -> Anomaly:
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


def violation(
    name: str, rule: str, ops: Iterable[Call | None], culprit: Call, sentence: str, **certificate: Any
) -> BrokenRule:
    """Build a violation from its calls.

    Args:
        name: The name of the anomaly, such as "fifo-inversion".
        rule: The rule for the verifier.
        ops: The calls that show it; None is ignored.
        culprit: The call that reveals it.
        sentence: Explains it to a user.
        **certificate: What the rule needs.
    """
    indices = {call.invoke for call in ops if call is not None} | {culprit.invoke}
    plain = {field: thawed(values) for field, values in certificate.items()}
    return BrokenRule(name, rule, tuple(sorted(indices)), culprit.invoke, sentence, plain)
