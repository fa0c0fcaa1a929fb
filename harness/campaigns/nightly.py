"""A night: many configurations under many faults, each with several seeds, as one file describes them.

    runs = 3                                    # seeds of each configuration under each fault
    faults = [["partition"], ["kill"]]          # for configurations without a `nemesis` of their own
    plan = { time_limit_s = 10 }                # what all configurations have in common
    [[configurations]]
    options = { replication = "quorum" }

A plan file describes a night, too: one configuration, one run.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from concurrent.futures import as_completed
from datetime import date
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from splitbrain.harness.archive.record import Record
from splitbrain.harness.base.errors import PlanError, UsageError
from splitbrain.harness.base.workers import workers
from splitbrain.harness.cli import planning
from splitbrain.harness.plan import Plan, read_plan
from splitbrain.harness.runs import keep
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.resolve import resolve

SEEDS_A_NIGHT: Final = 1000
"""The seeds of two nights are this far apart."""
_ONLY_FOR_ONE_RUN: Final = ("plan", "dry", "twice", "json", "base_image")
"""Arguments of `splitbrain run` that a night cannot honour."""


def first_seed(day: date) -> int:
    """$SPLITBRAIN_SEED, else a number derived from the date."""
    text = os.environ.get("SPLITBRAIN_SEED", "")
    return int(text) if text.isdecimal() else day.toordinal() * SEEDS_A_NIGHT


class Night(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of the file; see the module docstring."""

    configurations: Annotated[tuple[dict[str, Any], ...], msgspec.Meta(min_length=1)]
    runs: Annotated[int, msgspec.Meta(ge=1, le=SEEDS_A_NIGHT)] = 1
    faults: tuple[tuple[str, ...], ...] = ()
    plan: dict[str, Any] = {}


def read_night(path: Path) -> Night:
    """Read the description of a night, or a plan.

    Raises:
        PlanError: The file cannot be read, or a field is wrong.
    """
    try:
        fields = msgspec.toml.decode(path.read_bytes())
        if "configurations" in fields:
            return msgspec.convert(fields, Night)
    except OSError as error:
        raise PlanError(f"{path}: cannot be read: {error.strerror}.") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise PlanError(f"{path}: this does not describe a night: {error}.") from error
    read_plan(path)
    return Night((fields,))


def plans_of(night: Night, words: Sequence[str], seed: int) -> list[Plan]:
    """Every run of a night, with all options filled in.

    Args:
        night: The parsed file of configurations.
        words: Further options of `splitbrain run`, for all of them.
        seed: The first seed, unless the plan or `words` sets one.

    Raises:
        PlanError, UsageError: A configuration cannot run.
    """
    plans = []
    for own in night.configurations:
        if not all(isinstance(part.get("options", {}), dict) for part in (night.plan, own)):
            raise PlanError('The options of a configuration must be a table, such as { replication = "quorum" }.')
        options = {**night.plan.get("options", {}), **own.get("options", {})}
        fields = {**night.plan, **own, "options": options}
        for faults in night.faults if night.faults and "nemesis" not in own else (None,):
            chosen = fields if faults is None else {**fields, "nemesis": faults}
            try:
                base = msgspec.convert(chosen, Plan)
            except msgspec.ValidationError as error:
                raise PlanError(f"A configuration of this night is invalid: {error}.") from error
            plan = _apply_arguments(words, {**chosen, "seed": base.seed or seed})
            plans += [msgspec.structs.replace(plan, seed=plan.seed + number) for number in range(night.runs)]
    return plans


def _apply_arguments(words: Sequence[str], base: dict[str, Any]) -> Plan:
    """Complete a plan. Mistakes are refused now, not hours into the night."""
    given, parts = planning.parse(words, base)
    for name in _ONLY_FOR_ONE_RUN:
        if getattr(given, name):
            what = "a second file" if name == "plan" else f"--{name.replace('_', '-')}"
            raise UsageError(f"splitbrain nightly does not take {what}.")
    return parts.plan


def run_night(plans: Sequence[Plan], store: Path, night: str, jobs: int) -> Iterator[Record | None]:
    """Run them all into a store; yields the record of each as it ends, None where the index could not be written.

    Args:
        plans: One for each run.
        store: The folder of run directories.
        night: The date that the runs belong to.
        jobs: How many run at the same time, each in a process of its own.
    """
    if jobs == 1:
        yield from (run_plan(plan, store, night) for plan in plans)
        return
    with workers(min(jobs, len(plans))) as pool:
        for future in as_completed([pool.submit(run_plan, plan, store, night) for plan in plans]):
            yield future.result()


def run_plan(plan: Plan, store: Path, night: str) -> Record | None:
    """Run and judge a `plan`, write its reports, and add it to the index of `store` under the date `night`."""
    test = resolve(plan)
    finished = execute(test, keep.begin_run(test, store), record="messages")
    return keep.keep(finished, store, night=night).record
