"""A night: many configurations under many faults, each with several seeds, as one file describes them.

    runs = 3                                    # seeds of each configuration under each fault
    faults = [["partition"], ["kill"]]          # for configurations without a `nemesis` of their own
    plan = { time_limit_s = 10 }                # what all configurations have in common
    [[configurations]]
    options = { replication = "quorum" }
    [[hunts]]                                   # after the runs; each shard makes its share of the rounds
    time_limit_s = 600
    plan = { system = "etcd" }

A plan file describes a night, too: one configuration, one run.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from datetime import date
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from splitbrain.harness.archive import index
from splitbrain.harness.archive.record import name_faults, name_night
from splitbrain.harness.base import clock
from splitbrain.harness.base.errors import PlanError, UsageError
from splitbrain.harness.campaigns.batch_records import describe_hunt_configuration
from splitbrain.harness.campaigns.cases import Case, Expect
from splitbrain.harness.campaigns.hunt.campaign import Hunt, HuntOptions
from splitbrain.harness.campaigns.options import WHOLE, Shard
from splitbrain.harness.campaigns.runner import Campaign, identify
from splitbrain.harness.campaigns.tally import FAILED_CODE, INCONCLUSIVE_CODE, SURPRISE_CODE
from splitbrain.harness.plan import Plan, read_plan
from splitbrain.harness.products.choices import draw_choices
from splitbrain.harness.publishing import records

SEEDS_A_NIGHT: Final = 1000
"""The seeds of two nights are this far apart."""


def first_seed(day: date) -> int:
    """Return the first seed of a night: $SPLITBRAIN_SEED, or else a number derived from the date."""
    text = os.environ.get("SPLITBRAIN_SEED", "")
    if not text:
        return day.toordinal() * SEEDS_A_NIGHT
    try:
        return int(text)
    except ValueError as error:
        raise UsageError(f"SPLITBRAIN_SEED must be a whole number, not {text!r}.") from error


class NightHunt(HuntOptions, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A hunt with the fields of its `plan`. It keeps going, because a known finding must not hide a new one."""

    keep_going: bool = True
    plan: dict[str, Any] = msgspec.field(default_factory=dict)


class Night(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of the file; see the module docstring."""

    configurations: tuple[dict[str, Any], ...] = ()
    runs: Annotated[int, msgspec.Meta(ge=1, le=SEEDS_A_NIGHT)] = 1
    faults: tuple[tuple[str, ...], ...] = ()
    plan: dict[str, Any] = {}
    hunts: tuple[NightHunt, ...] = ()

    def __post_init__(self) -> None:
        if not self.configurations and not self.hunts:
            raise ValueError("it has neither configurations nor hunts")


def read_night(path: Path) -> Night:
    """Read the description of a night, or a plan.

    Raises:
        PlanError: The file cannot be read, or a field is wrong.
    """
    try:
        fields = msgspec.toml.decode(path.read_bytes())
        if "configurations" in fields or "hunts" in fields:
            return msgspec.convert(fields, Night)
    except OSError as error:
        raise PlanError(f"{path}: cannot be read: {error.strerror}.") from error
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise PlanError(f"{path}: this does not describe a night: {error}.") from error
    read_plan(path)  # only to validate it
    return Night(configurations=(fields,))


def list_configurations(night: Night, seed: int) -> list[dict[str, Any]]:
    """Return the plan fields of each configuration under each set of faults. `seed` is their default seed.

    Raises:
        PlanError: A field is invalid.
    """
    configurations = []
    for own_fields in night.configurations:
        if not all(isinstance(part.get("options", {}), dict) for part in (night.plan, own_fields)):
            raise PlanError('The options of a configuration must be a table, such as { replication = "quorum" }.')
        options = {**night.plan.get("options", {}), **own_fields.get("options", {})}
        fields = {"seed": seed, **night.plan, **own_fields, "options": options}
        if night.faults and "nemesis" not in own_fields:
            configurations += [{**fields, "nemesis": faults} for faults in night.faults]
        else:
            configurations.append(fields)
    for fields in configurations:
        try:
            msgspec.convert(fields, Plan)
        except msgspec.ValidationError as error:
            raise PlanError(f"A configuration of this night is invalid: {error}.") from error
    return configurations


class NightCampaign(Campaign):
    """One shard of a night: each plan with `runs` seeds, counted from its own.

    The night's `hunts` are campaigns of their own. This one only gives them the night's name.
    """

    provisional_codes = (SURPRISE_CODE, INCONCLUSIVE_CODE, FAILED_CODE)  # a night is judged by its summary alone

    def __init__(self, plans: Sequence[Plan], runs: int, shard: Shard, store: Path, hunts: Sequence[Hunt] = ()) -> None:
        self._plans = plans
        self._combinations = [(records.configuration_of(plan).key, name_faults(plan.nemesis)) for plan in plans]
        self._runs = runs
        self._positions = shard.select(range(len(plans) * runs))
        self._remaining = iter(self._positions)
        self.size = len(self._positions)
        self.shard = shard
        masked = [plan.masked() for plan in plans]
        self.identity = identify(masked, runs)
        self.series = identify([msgspec.structs.replace(plan, seed=0) for plan in masked], runs)
        self.night = self._name_night(store, hunts)
        for hunt in hunts:
            hunt.night = self.night
            hunt.provisional_codes = self.provisional_codes
        planned = [self._locate_run(position) for position in self._positions]
        self.planned = tuple((", ".join(combination), seed) for combination, seed in planned)

    def next_case(self) -> Case[None] | None:
        position = next(self._remaining, None)
        if position is None:
            return None
        combination, seed = self._locate_run(position)
        plan = draw_choices(msgspec.structs.replace(self._plans[position // self._runs], seed=seed))
        # Whether a violation counts depends on promises, marks and earlier nights. The summary decides that.
        return Case(name=", ".join(combination), plan=plan, expect=Expect.MAY_BREAK)

    def _locate_run(self, position: int) -> tuple[tuple[str, str], int]:
        """Return a run's combination (configuration, faults) and its seed.

        With 3 runs of each plan, position 7 is the second run of the third plan.
        """
        plan_index, run_index = divmod(position, self._runs)
        return self._combinations[plan_index], self._plans[plan_index].seed + run_index

    def _name_night(self, store: Path, hunts: Sequence[Hunt]) -> str:
        combinations = set(self._combinations)
        seeds = {self._locate_run(position) for position in self._positions}
        for hunt in hunts:
            plan = hunt.describe_plan()
            combination = (describe_hunt_configuration(plan).key, name_faults(plan.nemesis))
            combinations.add(combination)
            seeds.add((combination, plan.seed))
        earlier = index.read(store, verify=True)
        # Shards may share a store. Another shard's runs of these combinations have other seeds, and are part of the
        # same night.
        own_seeds = None if self.shard == WHOLE else seeds
        return name_night(clock.utc_now(), combinations, earlier, own_seeds)
