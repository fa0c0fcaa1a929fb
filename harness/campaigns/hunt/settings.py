"""Samples the server settings for each run of a hunt.

A setting that decides what is guaranteed is a dimension of the system's `GuaranteeTable`. These are sampled together,
since one weak setting is enough to make an anomaly expected: most runs have the strongest guarantees, some have the
system's defaults, and the others weaken one setting. All other settings are sampled one by one: what the system
`hunt_options`, and each `{choose:…}` in a command.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Final

import msgspec

from splitbrain.harness.campaigns.hunt.balancer import Picks
from splitbrain.harness.clients.choices import ChoicePlaceholder, find_choices, with_values
from splitbrain.harness.runs.repeat_command import format_value
from splitbrain.harness.runs.resolve import Test
from splitbrain.interfaces.options import find_option_name, unprefix_options
from splitbrain.interfaces.protocols import CRASH_POINTS
from splitbrain.plan import Plan, Setting
from splitbrain.verdicts.hunt import Column

Configuration = tuple[tuple[str, Setting], ...]
"""The options that decide what is guaranteed, by the system's own names, each with a value."""
STRONGEST: Final = "the strongest guarantees"
DEFAULT: Final = "the default guarantees"
WEAKER: Final = "weaker guarantees"
STRENGTHS: Final = {STRONGEST: 5.0, DEFAULT: 1.5, WEAKER: 0.8}
"""The weight of each. Most users run the defaults, so their code deserves runs too."""
PREFERRED_WEIGHT: Final = 2.0
"""The weight of the first value in a system's `hunt_options`. Each other value has 1."""
OTHER_NAMES: Final = ("workload", "nodes", "rate", "concurrency")
"""The names of a run's other values, which no setting may take."""


def label_option(option: str, value: Setting, workload: str = "") -> Column:
    """Return the report label for a value of an option of the system, or of a workload."""
    return Column(name=option.replace("_", "-"), value=format_value(value), workload=workload)


def find_plan_option(test: Test, option: str) -> str:
    """Return the name of one of the system's options in a plan, which has a prefix if the workload has it too."""
    return find_option_name(test.plan.options, test.system.name, option)


class GuaranteeSampler:
    """The configurations that the user has left open.

    Attributes:
        strongest: The one with the strongest guarantees; () if nothing is open.
    """

    def __init__(self, test: Test, fixed_options: Collection[str]) -> None:
        """Take the user's test, and the names of the options in its plan that must keep their values."""
        dimensions = _list_open_dimensions(test, fixed_options)
        settings = unprefix_options(test.plan.options, test.system.name)
        table = test.system.guarantees
        # Each dimension lists its safest value first, so the first configuration with some value is the safest too.
        possible = []
        for values in product(*dimensions.values()):
            configuration = tuple(zip(dimensions, values, strict=True))
            if table is None or table.possible({**settings, **dict(configuration)}):
                possible.append(configuration)
        default = tuple((option, settings[option]) for option in dimensions)
        self.strongest: Configuration = possible[0] if possible else default
        safest_with: dict[tuple[str, Setting], Configuration] = {}
        for configuration in possible:
            for setting in configuration:
                safest_with.setdefault(setting, configuration)
        weaker = [other for other in dict.fromkeys(safest_with.values()) if other not in (self.strongest, default)]
        self._by_strength = {
            STRONGEST: [self.strongest],
            DEFAULT: [] if default == self.strongest else [default],
            WEAKER: weaker,
        }
        self._dimensions = dimensions

    def choose(self, picks: Picks) -> Configuration:
        """Choose how strong the guarantees are, and then a configuration that has them."""
        strengths = {name: STRENGTHS[name] for name, configurations in self._by_strength.items() if configurations}
        return picks.choose(dict.fromkeys(self._by_strength[picks.choose(strengths)], 1.0))

    def list_columns(self) -> list[Column]:
        """List each value of each open dimension."""
        return [label_option(option, value) for option, values in self._dimensions.items() for value in values]


def _list_open_dimensions(test: Test, fixed_options: Collection[str]) -> dict[str, Sequence[Setting]]:
    """Return the values of each dimension that a hunt may change, the safest first."""
    plan = test.plan
    table = test.system.guarantees
    if table is None or test.environment.attaches:  # running servers would not get the setting, only its guarantees
        return {}
    options = {option.name: option for option in test.system.options}
    dimensions: dict[str, Sequence[Setting]] = {}
    for name, values in table.dimensions.items():
        plan_option = find_plan_option(test, name)
        if name in options and plan_option in plan.options and plan_option not in fixed_options:
            choices = options[name].choices
            dimensions[name] = [value for value in values if not choices or value in choices]
    return dimensions


@dataclass(frozen=True, kw_only=True)
class _ServerSetting:
    """A server setting that runs vary.

    Attributes:
        source: The name of one of the system's options, or a `{choose:…}` in one of its commands.
        values: Each possible value, by the column under which reports show it.
    """

    source: str | ChoicePlaceholder
    values: Mapping[Column, Setting]


class SettingSampler:
    """The settings that change no guarantee."""

    def __init__(self, test: Test, plan: Plan, fixed_options: Collection[str]) -> None:
        """Take the user's test, its plan with the choices still open, and the options that must keep their values."""
        name_uses = Counter(OTHER_NAMES)

        def make_unique(name: str) -> str:
            name_uses[name] += 1
            return name if name_uses[name] == 1 else f"{name} #{name_uses[name]}"

        table = test.system.guarantees
        self._settings = []
        hunt_options = (
            {} if test.environment.attaches else test.system.hunt_options
        )  # running servers keep their settings
        for option, values in hunt_options.items():
            decides_guarantees = table is not None and option in table.dimensions
            if option in plan.options and option not in fixed_options and not decides_guarantees:
                columns = _label_values(make_unique(option.replace("_", "-")), values, masked_values=values)
                self._settings.append(_ServerSetting(source=option, values=columns))
        for choice, masked in zip(find_choices(plan), find_choices(plan.masked()), strict=True):
            if choice.sampled is None:
                columns = _label_values(make_unique(masked.name), choice.values, masked.values)
                self._settings.append(_ServerSetting(source=choice, values=columns))

    def choose(self, plan: Plan, avoided: Collection[Column], picks: Picks) -> tuple[Plan, list[Column]]:
        """Give each setting a value in the plan. An `avoided` one is chosen only if the setting has no other."""
        options = dict(plan.options)
        chosen: dict[ChoicePlaceholder, str] = {}
        related = [pick for pick in picks.chosen if pick == CRASH_POINTS]  # or a value might never meet a crash
        columns: list[Column] = []
        for setting in self._settings:
            candidates = [column for column in setting.values if column not in avoided] or list(setting.values)
            weights = dict.fromkeys(candidates, 1.0)
            if not isinstance(setting.source, ChoicePlaceholder):
                weights[candidates[0]] = PREFERRED_WEIGHT
            column = picks.choose_pairwise(weights, related=[*related, *columns])
            columns.append(column)
            if isinstance(setting.source, ChoicePlaceholder):
                chosen[setting.source] = str(setting.values[column])
            else:
                options[setting.source] = setting.values[column]
        return with_values(msgspec.structs.replace(plan, options=options), chosen), columns

    def list_non_preferred(self) -> set[Column]:
        """List the values that the system `hunt_options`, except the first of each setting."""
        declared = [setting for setting in self._settings if not isinstance(setting.source, ChoicePlaceholder)]
        return {column for setting in declared for column in list(setting.values)[1:]}

    def list_columns(self) -> list[Column]:
        """List each value of each setting."""
        return [column for setting in self._settings for column in setting.values]


def _label_values(name: str, values: Sequence[Setting], masked_values: Sequence[Setting]) -> dict[Column, Setting]:
    """Give each value of a setting a column for reports, which show it with its passwords masked."""
    columns: dict[Column, Setting] = {}
    for value, masked_value in zip(values, masked_values, strict=True):
        label = format_value(masked_value)
        column = Column(name=name, value=label)
        if column in columns and columns[column] != value:  # they differ only in a password
            column = Column(name=name, value=f"{label} #{len(columns) + 1}")
        columns[column] = value
    return columns
