"""Reads the file that describes a nightly run: many configurations under many faults, each with several seeds.

docs/how-to/nightly-runs.md describes the format.

A plan file describes a nightly run, too: one configuration, one run.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import date
from pathlib import Path
from typing import Annotated, Any, Final, get_args

import msgspec

from splitbrain.archive.record import Expect, name_faults
from splitbrain.base.errors import PlanError, find_closest_name
from splitbrain.base.memory import read_bounded
from splitbrain.base.system_files import short_name
from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.harness.analysis.anomaly_types import list_anomaly_types
from splitbrain.harness.analysis.titles import SPLIT_BRAIN
from splitbrain.harness.campaigns.hunt.campaign import HuntOptions
from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun, NightlyConfiguration
from splitbrain.harness.clients.choices import reopen
from splitbrain.harness.planning.repeat_command import format_value
from splitbrain.harness.planning.spec import Spec
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan import Plan, Setting, read_plan
from splitbrain.plan.paths import resolve_paths
from splitbrain.plan.plan import NAME_MAX, Fields, merge_fields

SEEDS_PER_NIGHTLY: Final = 1000
"""The seeds of two nightly runs are this far apart."""
FILE_NAME_MAX: Final = 100
SHORT_VALUE: Final = re.compile(r"[\w.,@:/-]{1,30}")
"""Default names leave out other values, such as commands and URLs."""


def first_seed(day: date) -> int:
    """Derive the default first seed of a nightly run from its date."""
    return day.toordinal() * SEEDS_PER_NIGHTLY


class NightlyHunt(HuntOptions, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A hunt with the fields of its `plan`. It keeps going, because a known finding must not hide a new one."""

    name: str = ""
    keep_going: bool = True
    plan: dict[str, Any] | str = msgspec.field(default_factory=dict)


class NightlyFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of the file; see docs/how-to/nightly-runs.md."""

    configurations: tuple[dict[str, Any], ...] = ()
    runs: Annotated[int, msgspec.Meta(ge=1, le=SEEDS_PER_NIGHTLY)] = 1
    faults: tuple[tuple[str, ...], ...] = ()
    plan: dict[str, Any] | str = {}
    hunts: tuple[NightlyHunt, ...] = ()

    def __post_init__(self) -> None:
        if not self.configurations and not self.hunts:
            raise ValueError("it has neither configurations nor hunts")
        for shared in (self.plan, *(hunt.plan for hunt in self.hunts)):
            if isinstance(shared, dict) and ("expect" in shared or "finds" in shared):
                raise ValueError("`expect` and `finds` belong to one of the [[configurations]], not to a plan")

    def list_inline_plans(self) -> list[dict[str, Any]]:
        """Return the tables of this file that hold fields of a plan."""
        plans = [self.plan, *(hunt.plan for hunt in self.hunts), *(each.get("plan") for each in self.configurations)]
        return [*self.configurations, *(plan for plan in plans if isinstance(plan, dict))]


@dataclass(frozen=True)
class WrittenConfiguration:
    """A configuration of the file under one set of faults.

    Attributes:
        fields: Those of its plan, for `prepare_test`.
        spec: What the user has set.
    """

    fields: dict[str, Any]
    expect: Expect
    finds: tuple[str, ...]
    spec: Spec

    def resolve(self, runs: int) -> NightlyConfiguration:
        """Complete its plan.

        Raises:
            PlanError, UsageError: The plan is rejected, or `finds` is not an anomaly type.
        """
        test = prepare_test(self.fields)
        for name in self.finds:
            if name not in _list_anomalies(test):
                meant = find_closest_name(name, set(_list_anomalies(test)))
                advice = f" Did you mean {meant!r}?" if meant else " docs/reference/checkers.md lists the anomalies."
                raise PlanError(f"`finds` of this nightly run names {name!r}, which no checker reports.{advice}")
        plan = reopen(test.plan, self.fields["options"])
        planned_run = ConfigurationRun(
            name=f"{plan.name}, {name_faults(plan.nemesis)}", plan=plan, expect=self.expect, finds=self.finds
        )
        return NightlyConfiguration(planned_run, runs, enough=1 if self.expect == "shows" else 0)


def resolve_configurations(configurations: Sequence[WrittenConfiguration], runs: int) -> list[NightlyConfiguration]:
    """Resolve each configuration. One that would share the findings of an earlier one becomes a variant."""
    resolved = []
    combinations = set()
    for written in configurations:
        try:
            configuration = written.resolve(runs)
        except PlanError as error:
            raise PlanError(f"Configuration {written.fields['name']!r}: {error}") from error
        planned_run = configuration.planned_run
        planned_run = replace(planned_run, is_variant=planned_run.combination in combinations)
        combinations.add(planned_run.combination)
        resolved.append(replace(configuration, planned_run=planned_run))
    return resolved


def _list_anomalies(test: Test) -> Iterator[str]:
    """Yield the names of all anomaly types. The test's own come first, since the others take time to load."""
    for checker in test.checkers:
        yield from (kind.name for kind in checker.info.kinds)
    yield from (kind.name for kind in (*COMMON_KINDS, SPLIT_BRAIN))
    yield from (kind.name for kind in list_anomaly_types())


def read_nightly(path: Path) -> NightlyFile:
    """Read the description of a nightly run, or a plan.

    Raises:
        PlanError: The file cannot be read, or a field is wrong.
    """
    try:
        fields = msgspec.toml.decode(read_bounded(path))
        if "plans" in fields:
            raise ValueError('give each plan file its own [[configurations]], with plan = "FILE"')
        if "configurations" in fields or "hunts" in fields:
            nightly = msgspec.convert(fields, NightlyFile)
            for plan in nightly.list_inline_plans():
                resolve_paths(plan, path.parent)
            return nightly
    except OSError as error:
        raise PlanError(f"{path}: cannot be read: {error.strerror}.") from error
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise PlanError(f"{path}: this does not describe a nightly run: {error}.") from error
    read_plan(path)  # only to validate it
    return NightlyFile(configurations=({"plan": str(path.absolute())},))


def list_configurations(
    nightly: NightlyFile, seed: int, read_plan_file: Callable[[str], dict[str, Any]]
) -> list[WrittenConfiguration]:
    """Return each configuration under each set of faults.

    A configuration's own fields override those of its `plan`, which override those of the nightly run's `plan`.

    Args:
        seed: Their default seed.
        read_plan_file: Returns the fields of a plan file that the nightly file refers to.

    Raises:
        PlanError: A field is invalid, or a plan file cannot be read.
    """
    shared = read_plan_file(nightly.plan) if isinstance(nightly.plan, str) else nightly.plan
    configurations = []
    taken = set()
    all_changes = [_list_own_settings(written) for written in nightly.configurations]
    for number, written in enumerate(nightly.configurations, 1):
        own_fields = dict(written)
        expect = own_fields.pop("expect", "may break")
        finds = own_fields.pop("finds", [])
        plan = own_fields.pop("plan", {})
        invalid = _validate(expect, finds, plan)
        if invalid:
            raise PlanError(f"Configuration {number} of this nightly run is invalid: {invalid}")
        changes = all_changes[number - 1]
        file = next((name for name in (plan, nightly.plan) if isinstance(name, str)), "")
        own_fields = merge_fields(read_plan_file(plan) if isinstance(plan, str) else plan, own_fields)
        if not all(isinstance(part.get("options", {}), dict) for part in (shared, own_fields)):
            raise PlanError('The options of a configuration must be a table, such as { replication = "quorum" }.')
        fields = merge_fields({"seed": seed, "options": {}, **shared}, own_fields)
        variants = [fields]
        if nightly.faults and "nemesis" not in own_fields:
            variants = [{**fields, "nemesis": faults} for faults in nightly.faults]
        for variant in variants:
            try:
                converted = msgspec.convert(variant, Plan)
            except msgspec.ValidationError as error:
                raise PlanError(f"Configuration {number} of this nightly run is invalid: {error}.") from error
            name = changes.get("name") or _choose_name(converted.masked(), file, _list_unusual(changes, all_changes))
            if (name, name_faults(converted.nemesis)) in taken:
                suffix = f" #{number}"
                name = name[: NAME_MAX - len(suffix)] + suffix
            taken.add((name, name_faults(converted.nemesis)))
            configurations.append(WrittenConfiguration({**variant, "name": name}, expect, tuple(finds), Spec(variant)))
    return configurations


def _list_own_settings(written: Fields) -> dict[str, Any]:
    """Flatten the fields and options that a configuration sets itself, and not through a plan file."""
    settings: dict[str, Any] = {}
    for table in (written.get("plan"), written.get("options")):
        if isinstance(table, dict):
            settings |= _list_own_settings(table)
    return {name: value for name, value in written.items() if name not in ("plan", "options")} | settings


def _list_unusual(own: Fields, all_settings: Sequence[Fields]) -> list[str]:
    """Return the names of a configuration's settings, except for those that most configurations share."""
    half = max(1, len(all_settings) // 2)
    return [name for name, value in own.items() if sum(other.get(name) == value for other in all_settings) <= half]


def _choose_name(plan: Plan, file: str, names: Sequence[str]) -> str:
    """Name a configuration after its plan and these settings: "valkey read=primary". Reports add the faults."""
    settings = {name: plan.options.get(name, getattr(plan, name, None)) for name in names if name != "seed"}
    base = plan.name or _name_file(Path(file))
    if not base:
        is_custom = plan.system == Plan().system and "client" in plan.options
        base = str(plan.options.get("image", "custom")) if is_custom else short_name(plan.system)
    words = [base]
    for name, value in settings.items():
        if value != base and (isinstance(value, Setting) or name == "check"):
            text = format_value(value)
            words += [f"{name}={text}"] if SHORT_VALUE.fullmatch(text) else []
    return textwrap.shorten(" ".join(words), NAME_MAX - len(" #1000"), placeholder=" …")


def _name_file(file: Path) -> str:
    """Name a plan file by its path in the nightly file: "patroni/weak"."""
    directories = [] if file.is_absolute() else [part for part in file.parent.parts if part != ".."]
    return "/".join([*directories, file.stem])[-FILE_NAME_MAX:]


def _validate(expect: object, finds: object, plan: object) -> str:
    """Return what is wrong with these three fields of a configuration; "" if nothing is."""
    if not isinstance(plan, str | dict):
        return f'`plan` must name one file, such as "plan.toml", not {plan!r}.'
    if expect not in get_args(Expect):
        return f'`expect` must be "holds", "shows" or "may break", not {expect!r}.'
    if not isinstance(finds, list) or not all(isinstance(name, str) for name in finds):
        return f'`finds` must be a list of anomalies, such as ["stale-read"], not {finds!r}.'
    if finds and expect != "shows":
        return '`finds` names what a run should show: add expect = "shows".'
    if expect == "shows" and not finds:
        return 'expect = "shows" needs the anomaly, such as finds = ["stale-read"]. Otherwise a crash would pass.'
    return ""
