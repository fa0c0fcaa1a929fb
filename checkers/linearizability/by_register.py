"""Decides registers that the zone rules cannot: with values written twice, or rejections that do not return the state.

This is NP-complete (Gibbons and Korach, "Testing Shared Memories", SIAM J. Comput. 1997). So `stale` goes first, which
refutes most non-linearizable registers in O(n log n), and only the rest is left to `search`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from splitbrain.checkers.linearizability.depth_first import NoLinearization
from splitbrain.checkers.linearizability.refutation import RegisterRefutation
from splitbrain.checkers.linearizability.register import RegisterSteps
from splitbrain.checkers.linearizability.search import search
from splitbrain.checkers.linearizability.stale import Stale, find_first_stale, find_possible_states
from splitbrain.checkers.linearizability.steps import Undecided
from splitbrain.checkers.linearizability.witness import WindowProof, build_whole_proof, find_small_proof


def decide_register(
    register: RegisterSteps, is_out_of_time: Callable[[], bool]
) -> Iterator[list[int] | RegisterRefutation | Undecided]:
    """Yield a legal order, a refutation, or how far the search got. A smaller refutation may follow the first."""
    stale = find_first_stale(register)
    if stale is not None:
        yield build_stale_witness(register, stale)
        return
    result = search(register.steps, is_out_of_time)
    if isinstance(result, NoLinearization):
        yield _refutation(register, build_whole_proof(register.steps, result.step))
        yield find_small_witness(register, result.step, is_out_of_time)
    else:
        yield result


def build_stale_witness(register: RegisterSteps, stale: Stale) -> RegisterRefutation:
    """Build the refutation for a stale step: the step, and the write that overwrote its value."""
    step = stale.step
    if stale.overwrite is None:
        rule = "search" if register.expected[step] in register.produced else "unwritten-value"
        return RegisterRefutation(
            rule=rule, steps=(step,), decisive_op=step, register=register, states=(register.initial,)
        )
    since = register.invoke[stale.overwrite]
    return RegisterRefutation(
        rule="search",
        steps=(stale.overwrite, step),
        decisive_op=step,
        register=register,
        since=since,
        until=register.response[step],
        states=find_possible_states(register, since),
    )


def find_small_witness(register: RegisterSteps, step: int, is_out_of_time: Callable[[], bool]) -> RegisterRefutation:
    """Find a small proof that no linearization extends past the response of `step`, within the time limit."""

    def find_window_start(since: int) -> tuple[int, tuple[int, ...]]:
        """A window of a register can start at any event, because its possible states are known without a search."""
        return since, find_possible_states(register, since)

    return _refutation(register, find_small_proof(register.steps, step, is_out_of_time, find_window_start))


def _refutation(register: RegisterSteps, proof: WindowProof) -> RegisterRefutation:
    return RegisterRefutation(
        rule="search",
        steps=proof.steps,
        decisive_op=proof.decisive_op,
        register=register,
        since=proof.since,
        until=proof.until,
        states=proof.states,
        shown=proof.shown,
    )
