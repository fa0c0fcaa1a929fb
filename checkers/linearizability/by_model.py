"""Decides whether an object of any model is linearizable, by search, and explains a violation.

The window of a proof starts at a quiescent point. There, only the set of possible states matters: an indeterminate
call from before may still take effect, and the proof treats it as one of the window's.

Cost: see `search`. A violation adds the cost of `witness`.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import Final

from splitbrain.checkers.linearizability.depth_first import NoLinearization
from splitbrain.checkers.linearizability.frontier import QuiescentPoints
from splitbrain.checkers.linearizability.objects import STATE_LENGTH_MAX, ModelObject
from splitbrain.checkers.linearizability.prior_states import PriorStateFinder
from splitbrain.checkers.linearizability.search import search
from splitbrain.checkers.linearizability.steps import MERGED, Undecided
from splitbrain.checkers.linearizability.witness import WindowProof, build_whole_proof, find_small_proof
from splitbrain.history.op import process_name
from splitbrain.verdicts.verdict import Anomaly

RULE: Final = "no-order"
OTHERS_NAMED: Final = 5


def decide_object(target: ModelObject, is_out_of_time: Callable[[], bool]) -> Iterator[list[int] | Anomaly | Undecided]:
    """Yield a legal order of the object's steps, an anomaly, or how far the search got.

    A violation is yielded twice: immediately with the whole history as its witness, then with a small witness, which
    can take longer to find than the time limit allows.
    """
    result = search(target.reduced, is_out_of_time)
    if isinstance(result, NoLinearization):
        yield _anomaly(target, build_whole_proof(target.steps, result.step), states="")
        yield _find_witness(target, result.step, is_out_of_time)
    else:
        yield result


def _find_witness(target: ModelObject, step: int, is_out_of_time: Callable[[], bool]) -> Anomaly:
    """Find a few operations that show why no linearization extends past the response of a step."""
    steps = target.reduced
    steps.transitions.clear()  # makes room in the cache of transitions, which the search may have filled
    quiescent_points = QuiescentPoints(steps, until=steps.response[step], is_out_of_time=is_out_of_time)

    def find_window_start(since: int) -> tuple[int, tuple[int, ...]]:
        """The last quiescent point at or before an event, and the states that were possible there."""
        index = bisect_right(quiescent_points.events, since) - 1
        return quiescent_points.events[index], quiescent_points.states[index]

    proof = find_small_proof(steps, step, is_out_of_time, find_window_start)
    ops = [target.calls[step].invoke for step in proof.shown or proof.steps]
    since, before = find_window_start(min(ops))
    states = [steps.transitions.state(number) for number in before]
    if any(state is MERGED for state in states):
        # A merged state cannot be shown, so the real ones are computed from the start of the history.
        since = 0
        states = []
    return _anomaly(target, proof, states=PriorStateFinder().describe(target, ops, since, states))


def _anomaly(target: ModelObject, proof: WindowProof, states: str) -> Anomaly:
    """Describe a proof. `states` describes the states that are possible before it."""
    shown_steps = proof.shown or proof.steps
    calls = target.calls
    return Anomaly(
        name="non-linearizable",
        guarantee="linearizability",
        sentence=_sentence(target, proof, states),
        key=target.key,
        ops=tuple(sorted(calls[step].invoke for step in shown_steps)),
        decisive_op=calls[proof.decisive_op].invoke,
        before=states,
        rule=RULE,
        certificate={
            "model": target.model.name,
            "ops": [calls[step].invoke for step in proof.steps],
            "since": proof.since,
            "until": proof.until,
        },
    )


def _sentence(target: ModelObject, proof: WindowProof, states: str) -> str:
    decisive_op = _describe_step(target, proof.decisive_op)
    others = [step for step in proof.shown or proof.steps if step != proof.decisive_op]
    start = ""
    if 0 < len(states) <= STATE_LENGTH_MAX:  # reports show a longer text separately
        first = "the first of them" if proof.shown or others else "it"
        start = f" The state could only be {states} when {first} began."
    if proof.shown:
        beside = ", or concurrent with it," if others else ""
        return f"{decisive_op}, and no linearization of the operations before it{beside} allows that.{start}"
    if not others:
        return f"{decisive_op}, which no linearization explains.{start}"
    named = ", ".join(_describe_step(target, step) for step in others[:OTHERS_NAMED])
    more = " and more" if len(others) > OTHERS_NAMED else ""
    return f"{decisive_op}, which cannot be linearized with these operations: {named}{more}.{start}"


def _describe_step(target: ModelObject, step: int) -> str:
    call = target.calls[step]
    return f"{process_name(call.process)}: {target.model.describe_call(call)}"
