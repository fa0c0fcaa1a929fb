"""The decorator `@simulate`, which runs a test over many seeds. `pytest_plugin.py` does the work."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar

from splitbrain.harness.testing import MARK

if TYPE_CHECKING:
    from splitbrain.interfaces.system import System
    from splitbrain.workloads.protocol import Workload

F = TypeVar("F", bound=Callable[..., Any])


@dataclass(frozen=True)
class SimulateArguments:
    """The arguments of `@simulate`. `system` and `workload` are None unless they were given as objects."""

    fields: dict[str, Any]
    system: System | None
    workload: Workload | None
    seeds: int | None
    first_seed: int


def simulate(
    *,
    system: str | System | None = None,
    workload: str | Workload | None = None,
    seeds: int | None = None,
    first_seed: int = 1,
    **plan: Any,
) -> Callable[[F], F]:
    """Run the test once for each seed, and pass it the finished run as `checked`.

    Args:
        system, workload: Registered names, or custom objects. A system may also be the path of a Python file,
            relative to the test's directory or else to the current one.
        seeds: The number of seeds; 20 by default. `--splitbrain-seeds` overrides it.
        first_seed: The first of these consecutive seeds.
        plan: Fields of the plan, such as `nodes`, `nemesis`, `rate`, `time_limit_s` or `options`. With `on`, the runs
            happen in that environment instead of the simulation.

    Raises:
        TypeError: `plan` has a `seed`.
        ValueError: `seeds` is less than 1.
    """
    if "seed" in plan:
        raise TypeError("@simulate chooses the seeds: use first_seed and seeds instead of seed.")
    if seeds is not None and seeds < 1:
        raise ValueError(f"@simulate needs at least 1 seed, not {seeds}.")
    if isinstance(system, str):
        plan["system"] = system
        system = None
    if isinstance(workload, str):
        plan["workload"] = workload
        workload = None
    simulation = SimulateArguments(fields=plan, system=system, workload=workload, seeds=seeds, first_seed=first_seed)

    def mark(test: F) -> F:
        setattr(test, MARK, simulation)
        return test

    return mark
