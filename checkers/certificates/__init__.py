"""Verifiers: an independent check of every verdict, from the raw events and the verdict's certificate.

Each verifier opens with the definition that it checks. Verifiers share no code with checkers, on purpose. They use
only the declaration of a model, which specifies the object.

    registers, objects, counters    linearizability
    sequential                      sequential consistency
    sessions                        session guarantees, PRAM and causal consistency, with `session_*`
    eventual                        eventual consistency
    durability, durable_appends     acknowledged writes survive
    transactions                    isolation levels, with `transaction_*` and `repeated_values`
    invariants, total_queue         final sets, unique ids, banks, queues and other simple invariants
    logs, offsets                   Kafka-like logs and their committed offsets, with `log_*`
    watches                         watch streams

Three modules are shared: `events` pairs invocations with completions, `accesses` finds the write that each read
returned, and `orders` checks an order of operations or searches for one.

A verifier confirms that an anomaly violates its rule, and that the guarantee forbids this. Where several names share
one rule, it does not confirm the choice of the name. Messages name an operation by the index of its invocation.

A checker registers its verifier as its method `verify(history, verdict)`, which returns `Checks`.
`checkers.core.recheck` runs them within a time limit.
"""

from collections.abc import Callable

from splitbrain.verdicts.checks import Checks, GaveUpError

__all__ = ["Checks", "GaveUpError", "describe_rule_not_violated", "refute"]


def refute(problem: str) -> Callable[[], str]:
    """Return a check for a problem that is already known."""
    return lambda: problem


def describe_rule_not_violated(invoke: int | None, rule: str) -> str:
    """Return the error for an anomaly whose rule does not apply to its decisive operation."""
    return f"operation {invoke} does not break the rule {rule}."
