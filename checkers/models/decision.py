"""The result of a fast rule for one object. A rule decides without a search, usually in nearly linear time.

    Decision(order=[0, 4, 2])                            the object is linearizable, in this order
    Decision(anomalies=[build_anomaly_from_calls(...)])               it is not, and these operations show it
    Decision(inapplicable="a value was inserted twice")    the search has to decide

Linearizability is NP-complete in general. For many objects it is easy if every value is inserted only once, which tests
usually arrange. `checkers.certificates.objects` checks orders and anomalies against the raw events.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import thawed
from splitbrain.verdicts.verdict import Anomaly

Order = list[int]
"""Invocations, in an order that explains every result and obeys real time."""


class Decision(NamedTuple):
    """The result of a fast rule for one object. Anomalies take precedence over the other fields.

    Attributes:
        anomalies: The violations that the rule found.
        order: If the other fields are empty: the invocations of the calls that happened, in a legal order.
        inapplicable: Why the rule does not apply; a search may still decide.
        unknowable: Why the object cannot be reported as valid, even if a search finds an order.
    """

    anomalies: Sequence[Anomaly] = ()
    order: Sequence[int] = ()
    inapplicable: str = ""
    unknowable: str = ""


def build_anomaly_from_calls(
    name: str, calls: Iterable[Call | None], decisive_op: Call, sentence: str, *, rule: str = "", **certificate: Any
) -> Anomaly:
    """Build a linearizability anomaly from calls that have no linearization, for a model's `fast_rule`.

    Args:
        name: The name of the anomaly, such as "fifo-inversion".
        calls: The calls that show it. They need not include the decisive operation, and None is skipped.
        decisive_op: The call that reveals it.
        sentence: A description of the anomaly, for the user.
        rule: The rule that the verifier applies, such as "queue-values". Without one, the verifier searches for an
            order of the whole object, and the witness keeps only the calls whose outcome is known.
        **certificate: The JSON data that the verifier needs for this rule.
    """
    invocations = {call.invoke for call in calls if call is not None}
    invocations.add(decisive_op.invoke)
    return Anomaly(
        name=name,
        guarantee="linearizability",
        sentence=sentence,
        key=decisive_op.key,
        ops=tuple(sorted(invocations)),
        decisive_op=decisive_op.invoke,
        rule=rule,
        certificate={field: thawed(value) for field, value in certificate.items()},
    )
