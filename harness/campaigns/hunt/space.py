"""A hunt's search space: samples a point from its dimensions under its constraints, and describes it for reports."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Final

from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.base.words import join_words
from splitbrain.harness.campaigns.hunt import constraints
from splitbrain.harness.campaigns.hunt.dimensions import Choice, Dimension, label, list_dimensions
from splitbrain.harness.campaigns.hunt.faults import describe_missing_kinds, find_missing_kinds
from splitbrain.harness.campaigns.hunt.sampler import Draw, Sampler
from splitbrain.harness.campaigns.hunt.subject import NO_FAULTS, Subject
from splitbrain.harness.faults.not_tested import BUGS, list_not_tested
from splitbrain.harness.faults.schedule.scenarios import SCENARIOS
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.plan.flags import format_flag
from splitbrain.randomness.streams import Random
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.hunt import Column

GRID_FIELDS: Final = ("workload", "nodes", "settings")
"""The dimensions against which reports show each fault."""
LISTED_FIELDS: Final = (*GRID_FIELDS, "rate", "concurrency", "crash", "options")
"""The dimensions whose values reports list. Faults have rows instead."""
ALWAYS_NAMED: Final = ("workload", "settings", "rate")
"""The dimensions that the description of a run names even if they have their plain value."""
MAIN_FAULTS: Final = ("partition", "kill", "pause", "power", "clock-skew")
FAULTS_NAMED: Final = 5
"""How many untested fault types the terminal summary names, `MAIN_FAULTS` first."""
MAIN_DATA: Final = {LARGE_VALUE: "large values", "delete": "deletes"}
"""The operations that the terminal summary names if no run can send them."""


class Space:
    """The choices that are open for a subject, in runs of about `length_s`."""

    def __init__(self, subject: Subject, length_s: float) -> None:
        self.subject = subject
        self.dimensions = list_dimensions(subject, length_s)

    def weigh(self, dimension: Dimension, choice: Choice) -> dict[Column, float]:
        """Return the weight of each value of a dimension that may be added to a choice."""
        if dimension.workload not in ("", choice.workload):
            return {}
        weights = {}
        for column, value in dimension.values.items():
            if factor := constraints.weigh(self.subject, choice.add(dimension.field, value.content), dimension.field):
                weights[column] = value.weight * factor
        return weights

    def sample(
        self, sampler: Sampler, random: Random, *, is_plain: bool = False, is_early: bool = False
    ) -> tuple[Choice, list[Draw]]:
        """Sample a point. A plain one has the first value of each dimension, apart from its scenarios.

        An early one squares the weights of long runs. A short hunt has too few of them for rare values.

        Raises:
            PlanError: The client supports no workload.
        """
        if not self.list_values(["workload"]):
            offered = ", ".join(sorted(self.subject.supported or ())) or "nothing"
            raise PlanError(f"The client offers {offered}, which is too little for a workload. Specify one with -w.")
        choice = Choice.plainest(self.subject)
        draws: list[Draw] = []
        for dimension in self.dimensions:
            is_scenario = dimension.field == "scenarios"
            for _ in range(choice.scenario_count if is_scenario else 1):
                if weights := self.weigh(dimension, choice):
                    if is_early and not is_scenario and constraints.is_long(self.subject, choice):
                        weights = {column: weight**2 for column, weight in weights.items()}
                    column = sampler.draw(weights, draws, None if is_plain and not is_scenario else random)
                    choice = choice.add(dimension.field, dimension.values[column].content)
        return choice, draws

    # ── what reports list ────────────────────────────────────────────────────────────────────────────────────────────

    def _select(self, fields: Sequence[str]) -> list[Dimension]:
        return [dimension for field in fields for dimension in self.dimensions if dimension.field == field]

    def _explain_exclusion(self, dimension: Dimension, column: Column) -> str:
        choice = Choice.plainest(self.subject).add("workload", dimension.workload or self.subject.plainest.workload)
        choice = choice.add(dimension.field, dimension.values[column].content)
        return constraints.explain_exclusion(self.subject, choice, dimension.field)

    def _find_exclusions(self, fields: Sequence[str]) -> dict[Column, str]:
        """Map each value to the reason why no run can have it; "" if one can. Excluded workloads have no options."""
        workloads = [column.value for column in self.list_values(["workload"])] if "options" in fields else []
        return {
            column: self._explain_exclusion(dimension, column)
            for dimension in self._select(fields)
            for column in dimension.values
            if dimension.workload in ("", *workloads)
        }

    def list_values(self, fields: Sequence[str]) -> list[Column]:
        """List the values of these fields of `Choice` that some run can have."""
        return [column for column, reason in self._find_exclusions(fields).items() if not reason]

    def list_reported_values(self) -> list[Column]:
        """List every value that runs can have, apart from faults."""
        settings = [label(*setting) for configuration in self.subject.configurations for setting in configuration]
        by_name = sorted(dict.fromkeys(settings), key=lambda column: column.name)
        return [*by_name, *self.list_values(LISTED_FIELDS)]

    def label(self, choice: Choice) -> tuple[list[Column], set[Column]]:
        """Return the reported values of a choice, and those of them that its description leaves out."""
        columns = []
        usual = {label(*setting) for setting in self.subject.default_configuration}
        for dimension in self._select(LISTED_FIELDS):
            if dimension.workload in ("", choice.workload):
                held = getattr(choice, dimension.field)
                contents = held if isinstance(held, tuple) else (held,)
                columns += [column for column, value in dimension.values.items() if value.content in contents]
                if dimension.field not in ALWAYS_NAMED:
                    usual.add(next(iter(dimension.values)))
        return [*columns, *(label(*setting) for setting in choice.configuration)], usual

    def list_crash_phases(self) -> list[str]:
        """List the phases in which some run can have crash points."""
        return [column.value for column in self.list_values(["crash_phase"])[1:]]

    @property
    def faults_noun(self) -> str:
        """The plural noun for `Subject.scenarios`; "" if runs have no faults."""
        if self.subject.scenarios == [NO_FAULTS]:
            return ""
        return "fault scenarios" if self.subject.uses_scenarios else "fault types"

    def explain_fault(self, name: str) -> tuple[str, str]:
        """Return what reports call a scenario or a background fault, and a sentence about what happens."""
        if name == NO_FAULTS:
            return name, ""
        if name in SCENARIOS:
            return name, registry.summary(SCENARIOS[name].build)
        summary = self.subject.find_fault(name).summary
        if not self.subject.uses_scenarios or name in self.subject.backgrounds:
            return name, summary
        return name_fault(name), f"Alone or first in a burst, with a sampled target and duration: {summary}."

    # ── what is not tested ───────────────────────────────────────────────────────────────────────────────────────────

    def describe_not_tested(self) -> list[str]:
        """List the classes of bugs that no run can detect, and why, as sentences."""
        subject = self.subject
        plan = subject.plan
        sentences = list_not_tested(subject.test.build_environment(), plan.options, plan.list_custom_faults())
        if plan.nodes == 1:
            sentences = [sentence for sentence in sentences if not sentence.startswith(BUGS["net"])]
        kinds = subject.list_faults(plan.nemesis)
        if not subject.has_durable_setup:
            reason = "durability is not guaranteed with these options"
            if "server" in plan.options:
                reason = "the system is not known to persist its data: give your server {data}, or guarantee durability"
            sentences.append(f"Not tested: recovery from disk, because {reason}.")
        elif any(kind.damage == "until restarted" for kind in kinds) and not any(kind.is_plain_crash for kind in kinds):
            sentences.insert(0, "A write lost to a disk error may go unnoticed until a restart: add kill to --nemesis.")
        if subject.spares_majority:
            sentences.append("Not tested: scenarios and crashes of all nodes, because the system must keep a majority.")
        sentences += describe_missing_kinds(subject.test)
        if subject.ignores_guarantees:
            system = "With more than one node, the system" if subject.has_durable_setup else "The system"
            sentences.append(
                f"{system} guarantees nothing under faults, so lost writes and stale reads are not reported."
            )
        elif unguaranteed := self._list_unguaranteed():
            sentences.append(f"Rarely tried, because nothing is guaranteed under them: {', '.join(unguaranteed)}.")
        return [*sentences, *self._describe_exclusions()]

    def _list_unguaranteed(self) -> list[str]:
        subject = self.subject
        setups = [subject.plainest._replace(workload=name) for name in subject.tests]
        return [name for name in subject.scenarios if not any(subject.is_guaranteed(each, [name]) for each in setups)]

    def _describe_exclusions(self) -> list[str]:
        excluded: defaultdict[tuple[str, str], list[str]] = defaultdict(list)  # by the dimension's name and the reason
        for column, reason in self._find_exclusions(LISTED_FIELDS).items():
            if column.workload:
                excluded["", reason].append(format_flag(column.name))
            else:
                excluded[f"{column.name} ", reason].append(column.value)
        for reason in self._find_exclusions(["crash_phase"]).values():
            excluded["", reason].append("crash points")
        return [
            f"Not tested: {name}{join_words(list(dict.fromkeys(values)))}, because {reason}."
            for (name, reason), values in excluded.items()
            if reason
        ]

    def list_not_tested(self) -> list[str]:
        """Summarize `describe_not_tested` in a few words each, for one row of the terminal summary."""
        subject = self.subject
        names = []
        if subject.ignores_guarantees:
            names.append("lost writes and stale reads (not guaranteed under faults)")
        if not subject.has_durable_setup:
            names.append("recovery from disk")
        if subject.spares_majority:
            names.append("loss of a majority")
        if not self.list_crash_phases():
            lists_some = any(fault.after and fault.after.is_file_syscall for fault in subject.plan.faults or ())
            names.append("other crash points" if lists_some else "crash points")
        unsent = self._find_operations(self._find_exclusions(["options"]))
        unsent -= self._find_operations(self.list_values(["options"]))
        names += [noun for operation, noun in MAIN_DATA.items() if operation in unsent]
        missing = sorted(find_missing_kinds(subject.test), key=lambda kind: not kind.startswith(MAIN_FAULTS))
        if len(missing) > FAULTS_NAMED + 1:
            names.append(f"{', '.join(missing[:FAULTS_NAMED])} and {len(missing) - FAULTS_NAMED} more fault types")
        elif missing:
            names.append(f"{join_words(missing)} faults")
        return names

    def _find_operations(self, options: Collection[Column]) -> set[str | None]:
        return {self.subject.tests[each.workload].workload.operation_by_option.get(each.name) for each in options}
