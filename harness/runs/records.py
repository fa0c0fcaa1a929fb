"""Makes the record of a run for the index of its store (`harness/archive/`)."""

from __future__ import annotations

import re
import sys
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from splitbrain.harness.archive import index
from splitbrain.harness.archive.record import DECIDED, SCENARIO, Found, Record, RunConfiguration
from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import PlanError, StoreError, UsageError
from splitbrain.harness.base.system_files import short_name
from splitbrain.harness.history.result import Result
from splitbrain.harness.interfaces.options import own_options
from splitbrain.harness.interfaces.product_protocol import OFFICIAL, RECIPE
from splitbrain.harness.plan import Plan, Setting
from splitbrain.harness.products.choices import forget_values
from splitbrain.harness.runs.promises import is_promised_by
from splitbrain.harness.runs.resolve import find_system, select
from splitbrain.harness.runs.scenario_runs import Played, read_played

if TYPE_CHECKING:
    from splitbrain.reports.story import Story

PLANTED: Final = "bug"
"""The option that plants a bug. It stands for a regression of the code, so it is no part of the configuration."""
DISTINGUISHING: Final = ("nodes", "target", "partition", "combine", "checkers", "level", "promises")
"""Fields of a plan that change what can be found. If such plans shared a finding, one would hide the other's."""
COMPOSE_PROJECT: Final = ("compose_file", "service")
"""The options of the compose environment that say which system runs there."""
ADDRESS: Final = re.compile(r"(?<![\w.-])(?:\d{1,3}(?:\.\d{1,3}){3}|localhost)(?::\d+)?(?![\w.-])")
MEASURES: Final = {
    "ok_share": "ok_share",
    "unavailable_s": "unavailable_s_max",
    "p50_ms": "latency_ms_p50",
    "p99_ms": "latency_ms_p99",
}
"""Fields of a record, and what the checker `statistics` calls them."""


def update_record(run: Run, plan: Plan, result: Result, story: Story) -> None:
    """Rewrite the record in the directory of a run that was judged again. It keeps its night.

    Nothing outside that directory is written, since the run may lie anywhere.
    """
    earlier = index.read_run(run.path)
    if not earlier:
        return
    record = make_record(run, plan, result, story, night=earlier[-1].night)
    try:
        run.write(index.RECORD, record.to_line())
    except StoreError as error:
        sys.stderr.write(f"The run's record was not updated. {error}\n")
        return
    if (record.outcome, record.findings) != (earlier[-1].outcome, earlier[-1].findings):
        sys.stderr.write("The verdict has changed. `splitbrain runs index` updates the store's index.\n")


def add_to_index(run: Run, records: Sequence[Record]) -> bool:
    """Add records to the index of a run's store. An index that cannot be written costs a warning, not the run."""
    try:
        index.add(run.path.parent.parent, records)
    except StoreError as error:
        sys.stderr.write(f"The run was not added to the index. {error}\n")
        return False
    return True


def make_record(run: Run, plan: Plan, result: Result, story: Story, *, night: str = "") -> Record:
    """What the index remembers of a judged run.

    Args:
        run: The run directory.
        plan: The plan of the run.
        result: The verdicts of all checkers.
        story: The explanation of the result.
        night: The date of the batch that it belongs to; "" for none.
    """
    begun = run.first_log_entry()
    measures = {name: value for verdict in result.verdicts for name, value in verdict.measures.items()}
    figures: Any = {field: round(measures[name], 4) for field, name in MEASURES.items() if name in measures}
    lack = _explain_undecided(result)
    record = Record(
        run=f"{run.path.parent.name}/{run.run_id}",
        at=str(begun.get("at", ""))[:19] + "+00:00",
        configuration=configuration_of(plan),
        faults=tuple(sorted(plan.nemesis)),
        variant=variant_of(plan),
        outcome=result.outcome,
        headline=story.headline,
        reason=lack,
        findings=tuple(_findings(plan, result, story)),
        seed=plan.seed,
        decided=int(not lack),
        night=night,
        page=run.report_path.name if run.report_path.is_file() else "",
        versions=versions_of(begun, run.product()),
        operations=result.counts.operations,
        duration_s=round(result.duration_ns / 1e9, 1),
        **figures,
    )
    played = read_played(run)
    return record if played is None else _as_played(record, played)


def _explain_undecided(result: Result) -> str:
    """Why a run is no evidence; "" if it is. A violation stands regardless, but says nothing about other anomalies."""
    if result.outcome not in DECIDED:
        return result.reason or result.headline
    for verdict in result.verdicts:
        if verdict.role == "coverage" and verdict.answer == "unknown":
            return verdict.reason or verdict.summary
    return ""


def _as_played(record: Record, played: Played) -> Record:
    """The record of a scenario. Its finding is a surprise, and not an anomaly that it expects."""
    replace = msgspec.structs.replace
    settings = dict(sorted({**record.configuration.settings, SCENARIO: played.title}.items()))
    record = replace(record, configuration=replace(record.configuration, settings=settings))
    if played.exit_code == 0:
        headline = "The scenario went as written"
        return replace(record, outcome="valid", headline=headline, reason="", findings=(), decided=1)
    if played.exit_code == 1 and played.surprises:
        headline = "The scenario did not go as written"
        found = Found(anomaly="surprise", headline=headline, text="; ".join(played.surprises), promised=True)
        return replace(record, outcome="violation", headline=headline, reason="", findings=(found,), decided=1)
    if played.verdict == "violation" and played.reason:  # it showed what it expects, but did not reach its end
        headline = "The run failed"
        return replace(
            record, outcome="infrastructure", headline=headline, reason=played.reason, findings=(), decided=0
        )
    return record


def versions_of(begun: Mapping[str, Any], product: Mapping[str, str]) -> dict[str, str]:
    """What was tested, and with what: the system, its image, splitbrain and Python."""
    logged = begun.get("versions")
    versions = {str(name): str(version) for name, version in logged.items()} if isinstance(logged, dict) else {}
    if product.get("version"):
        versions[product.get("product", "system")] = product["version"]
    if image := product.get("digest") or product.get("image"):
        versions["image"] = image
    return versions


def configuration_of(plan: Plan) -> RunConfiguration:
    """What differs from the defaults in a plan, apart from versions, addresses, kinds of faults, seed and load.

    That includes what defines the system under test: its commands, before placeholders and choices are filled in, and
    its image.
    """
    plan = plan.masked()
    defaults = _default_options(plan)
    settings: dict[str, Setting] = {
        name: ADDRESS.sub("{address}", forget_values(value)) if isinstance(value, str) else value
        for name, value in plan.options.items()
        if name in defaults and value != defaults[name] and name != PLANTED
    }
    image = _name_image(str(own_options(plan.options, plan.on).get("image", "")))
    if image not in ("", OFFICIAL, RECIPE) and image != _name_image(find_system(plan.system).image):
        settings["image"] = image
    for name in DISTINGUISHING:
        if (value := getattr(plan, name)) != getattr(Plan(), name):
            settings[name] = ",".join(sorted(value)) if isinstance(value, tuple) else value
    settings |= {name: bound for name, bound in msgspec.structs.asdict(plan.thresholds).items() if bound is not None}
    settings = dict(sorted((settings | plan.world).items()))  # as in the index, or the key would change when stored
    return RunConfiguration(short_name(plan.system).partition("@")[0], plan.workload, plan.on, settings)


def variant_of(plan: Plan) -> dict[str, Setting]:
    """What a plan sets beyond its configuration and its seed: the version, the load, and the pace of the faults."""
    plan = plan.masked()
    defaults = msgspec.structs.asdict(Plan())
    variant: dict[str, Setting] = {"system": short_name(plan.system)}
    for name, value in msgspec.structs.asdict(plan).items():
        is_left_out = name in ("system", "workload", "on", "seed", *DISTINGUISHING)
        if not is_left_out and isinstance(value, Setting) and value != defaults[name]:
            variant[name] = value
    if plan.episodes:
        variant["episodes"] = ",".join(plan.episodes)
    if image := own_options(plan.options, plan.on).get("image"):
        variant["image"] = image
    return dict(sorted(variant.items()))


def _name_image(reference: str) -> str:
    """The name of an image, without its tag, its digest and the default registry.

    >>> _name_image("docker.io/library/redis:7@sha256:1f"), _name_image("registry:5000/team/db:2")
    ('redis', 'registry:5000/team/db')
    """
    name = re.sub(r":[^:/]*$", "", reference.partition("@")[0])
    return name.removeprefix("docker.io/").removeprefix("library/")


def _default_options(plan: Plan) -> dict[str, Setting]:
    """The options that are part of a configuration; {} where a plug-in is missing."""
    try:
        selection = select(plan)
    except PlanError:
        return {}
    options = [*selection.system_options, *selection.workload.options]
    options += [option for option in selection.environment_options if option.name in COMPOSE_PROJECT]
    return {option.name: option.default for option in options}


def _findings(plan: Plan, result: Result, story: Story) -> list[Found]:
    """One for each kind of anomaly, with what the system promises about it."""
    faults = {fault.kind for fault in result.faults if fault.proven}
    return [
        Found(
            group.name,
            group.headline,
            group.text,
            is_promised(plan, faults, group.name, group.promises),
        )
        for group in story.groups
    ]


def is_promised(plan: Plan, faults: Collection[str], anomaly: str, broken: Sequence[str]) -> bool | None:
    """Whether the plan's system promises that an anomaly does not happen; None if it does not say.

    Args:
        faults: The kinds that happened.
        anomaly: Its kind.
        broken: The guarantees that it breaks, the most exact first.
    """
    return is_promised_by(find_system(plan.system), plan, faults, anomaly, broken)


def complete(store: Path) -> None:
    """Give a record to every judged run whose record is damaged or, as in older versions, missing."""
    for entry in index.run_folders(store) if store.is_dir() else ():
        run = Run(Path(entry.path))
        if index.read_run(run.path) or (story := read_story(run)) is None:
            continue
        try:
            record = make_record(run, run.plan(), run.result(), story)
        except (OSError, UsageError, msgspec.MsgspecError):
            continue  # it was cut off, or comes from another version
        run.write(index.RECORD, record.to_line())


def read_story(run: Run) -> Story | None:
    """The story that a run's reports were made from; None if it has none, or one of another version."""
    from splitbrain.reports.story import Story

    try:
        return msgspec.json.decode(run.file("story.json").read_bytes(), type=Story)
    except (OSError, UsageError, msgspec.MsgspecError):
        return None
