"""Builds the record of a run: its entry in the store's index (`splitbrain/archive/`).

A record says what was tested and what was found. Its configuration decides which findings of different runs count as
the same one, so it leaves out whatever varies between runs of one setup: versions, addresses, seeds and load.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from splitbrain.archive import index
from splitbrain.archive.record import DECIDED, Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.store import FORMAT, Run
from splitbrain.base.errors import PlanError, StoreError, UsageError
from splitbrain.base.system_files import short_name
from splitbrain.base.words import shorten_message
from splitbrain.harness.clients.choices import forget_values
from splitbrain.harness.planning.selection import find_system, select
from splitbrain.interfaces.options import unprefix_options
from splitbrain.interfaces.product_protocol import OFFICIAL, RECIPE
from splitbrain.plan import Plan, Setting
from splitbrain.verdicts.anomalies import list_anomalies, list_implying, merge_symptoms
from splitbrain.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.reports.counterexample import Counterexample

BUG_OPTION: Final = "bug"
"""The option that seeds a bug. It stands for a regression of the code, so it is not part of the configuration."""
DISTINGUISHING_FIELDS: Final = ("nodes", "target", "partition", "combine", "check", "level")
"""Fields of a plan that change what can be found. If such plans shared a finding, one would hide the other's."""
COMPOSE_PROJECT: Final = ("compose_file", "service")
"""The options of the compose environment that say which system runs there."""
ADDRESS: Final = re.compile(r"(?<![\w.-])(?:\d{1,3}(?:\.\d{1,3}){3}|localhost)(?::\d+)?(?![\w.-])")
"""An IPv4 address or localhost, with an optional port."""
EVIDENCE_MAX: Final = 600
MEASURES: Final = {
    "ok_share": "ok_share",
    "unavailable_s": "unavailable_s_max",
    "p50_ms": "latency_ms_p50",
    "p99_ms": "latency_ms_p99",
}
"""For each field of a record: the name of its measure in the verdict of the checker `statistics`."""


def update_record(run: Run, plan: Plan, result: Result, counterexample: Counterexample) -> None:
    """Rewrite the record of a run that was checked again, keeping its nightly run and expectations.

    Nothing outside that directory is written, since the run may lie anywhere.
    """
    earlier_records = index.read_run(run.path)
    if not earlier_records:
        return
    earlier = earlier_records[-1]
    record = make_record(run, plan, result, counterexample, nightly=earlier.nightly)
    record = msgspec.structs.replace(
        record, configuration=earlier.configuration, expect=earlier.expect, finds=earlier.finds, file=earlier.file
    )
    try:
        run.write(index.RECORD, record.to_line())
    except StoreError as error:
        sys.stderr.write(f"The run's record was not updated. {error}\n")
        return
    if record.outcome != earlier.outcome or record.findings != earlier.findings:
        sys.stderr.write("The verdict has changed. `splitbrain runs index` updates the store's index.\n")


def add_to_index(run: Run, records: Sequence[Record]) -> bool:
    """Add records to the index of a run's store. If the index cannot be written, warn and return False."""
    store = run.path.parent.parent
    try:
        index.add(store, records)
    except StoreError as error:
        sys.stderr.write(f"The run was not added to the index. {error}\n")
        return False
    return True


def make_record(run: Run, plan: Plan, result: Result, counterexample: Counterexample, *, nightly: str = "") -> Record:
    """Build the record of a checked run. `nightly` is the date of the batch that it belongs to; "" for none."""
    first_entry = run.first_log_entry()
    began_at = str(first_entry.get("at", ""))[: len("2025-01-31T23:59:59")]
    why_undecided = _explain_undecided(result)
    return Record(
        run=f"{run.path.parent.name}/{run.run_id}",
        at=f"{began_at}+00:00",
        configuration=configuration_of(plan),
        name=plan.name or "",
        faults=tuple(sorted(plan.nemesis)),
        variant=variant_of(plan),
        outcome=result.outcome,
        headline=counterexample.headline,
        reason=why_undecided,
        caveats=result.caveats,
        failovers=result.failovers,
        findings=tuple(_list_findings(result)),
        symptoms=tuple(symptom.kind.name for symptom in result.descriptions),
        title=result.titles[0].finding.headline if result.titles else "",
        seed=plan.seed,
        decided=0 if why_undecided else 1,
        nightly=nightly,
        page=run.report_path.name if run.report_path.is_file() else "",
        versions=versions_of(first_entry, run.product()),
        operations=result.counts.operations,
        duration_s=round(result.duration_ns / 1e9, 1),
        **_collect_measures(result),
    )


def _collect_measures(result: Result) -> dict[str, Any]:
    """Return the fields of a record that hold availability and latency, if the run has measured them."""
    measures: dict[str, float] = {}
    for verdict in result.verdicts:
        measures.update(verdict.measures)
    return {field: round(measures[name], 4) for field, name in MEASURES.items() if name in measures}


def _explain_undecided(result: Result) -> str:
    """Explain why a run does not count as evidence; "" if it counts.

    A violation can lack coverage too. It still counts, but the run then says nothing about other anomalies.
    """
    if result.outcome not in DECIDED:
        return result.reason or result.headline
    for verdict in result.verdicts:
        if verdict.role == "coverage" and verdict.answer == "unknown":
            return verdict.reason or verdict.summary
    rest = result.for_campaigns
    return "" if rest.outcome in DECIDED else rest.reason


def versions_of(first_log_entry: Mapping[str, Any], product: Mapping[str, str]) -> dict[str, str]:
    """Return the versions of splitbrain and Python from a run's log, and of the system and its image from `product`."""
    versions = {}
    logged = first_log_entry.get("versions")
    if isinstance(logged, dict):
        versions = {str(name): str(version) for name, version in logged.items()}
    if product.get("version"):
        versions[product.get("product", "system")] = product["version"]
    image = product.get("digest") or product.get("image")
    if image:
        versions["image"] = image
    return versions


def configuration_of(plan: Plan) -> RunConfiguration:
    """Return what differs from the defaults in a plan, apart from versions, addresses, fault types, seed and load.

    That includes what defines the system under test: its commands, before placeholders and choices are filled in, and
    its image.
    """
    plan = plan.masked()
    settings = _find_changed_options(plan)

    image = _shorten_image(str(unprefix_options(plan.options, plan.on).get("image", "")))
    if image not in ("", OFFICIAL, RECIPE) and image != _shorten_image(find_system(plan.system).image):
        settings["image"] = image

    default_plan = Plan()
    for name in DISTINGUISHING_FIELDS:
        value = getattr(plan, name)
        if value != getattr(default_plan, name):
            settings[name] = ",".join(sorted(value)) if isinstance(value, tuple) else value
    for name, bound in msgspec.structs.asdict(plan.thresholds).items():
        if bound is not None:
            settings[name] = bound
    settings.update(plan.world)
    for name, group in plan.list_groups().items():
        settings[f"groups.{name}"] = f"{group.nodes} of {_shorten_image(group.image) or group.service or name}"

    system_name, _, _version = short_name(plan.system).partition("@")
    # Sort as the index does. Otherwise the configuration's key would change when it is stored.
    sorted_settings = dict(sorted(settings.items()))
    return RunConfiguration(system=system_name, workload=plan.workload, on=plan.on, settings=sorted_settings)


def _find_changed_options(plan: Plan) -> dict[str, Setting]:
    """Return the options that differ from their defaults, with addresses and sampled choices made generic."""
    defaults = _find_default_options(plan)
    changed: dict[str, Setting] = {}
    for name, value in plan.options.items():
        if name == BUG_OPTION or name not in defaults or value == defaults[name]:
            continue
        if isinstance(value, str):
            value = ADDRESS.sub("{address}", forget_values(value))
        changed[name] = value
    return changed


def variant_of(plan: Plan) -> dict[str, Setting]:
    """Return what a plan sets beyond its configuration and seed: the version, the load, and the pace of the faults."""
    plan = plan.masked()
    defaults = msgspec.structs.asdict(Plan())
    variant: dict[str, Setting] = {"system": short_name(plan.system)}
    for name, value in msgspec.structs.asdict(plan).items():
        is_omitted = name in (
            "name",
            "system",
            "workload",
            "on",
            "seed",
            "failovers",
            "failover_wait_s",
            *DISTINGUISHING_FIELDS,
        )
        if not is_omitted and isinstance(value, Setting) and value != defaults[name]:
            variant[name] = value
    if plan.scenarios:
        variant["scenarios"] = ",".join(plan.scenarios)
    image = unprefix_options(plan.options, plan.on).get("image")
    if image:
        variant["image"] = image
    for name, group in plan.list_groups().items():
        variant |= {f"groups.{name}.{field}": value for field, value in group.list_options().items()}
    return dict(sorted(variant.items()))


def _shorten_image(reference: str) -> str:
    """Return the name of an image without its tag, its digest and the default registry.

    >>> _shorten_image("docker.io/library/redis:7@sha256:1f"), _shorten_image("registry:5000/team/db:2")
    ('redis', 'registry:5000/team/db')
    """
    name = re.sub(r":[^:/]*$", "", reference.partition("@")[0])
    return name.removeprefix("docker.io/").removeprefix("library/")


def _find_default_options(plan: Plan) -> dict[str, Setting]:
    """Return the default of each option that is part of a configuration; {} if a plugin is missing."""
    try:
        selection = select(plan)
    except PlanError:
        return {}
    options = [*selection.system_options, *selection.lifecycle_options, *selection.workload.options]
    options += [option for option in selection.environment_options if option.name in COMPOSE_PROJECT]
    return {option.name: option.default for option in options}


def _list_findings(result: Result) -> Iterator[RecordedAnomaly]:
    """Yield each anomaly type, once for each of its signatures. Unclear ones are neither bugs nor expected."""
    anomalies = [numbered.anomaly for numbered in list_anomalies(result)]
    for finding in merge_symptoms(result):
        if finding.is_unclear:
            continue
        name = finding.kind.name
        identities = dict.fromkeys(anomaly.identity for anomaly in anomalies if anomaly.name == name)
        for identity in identities or [name]:
            evidence = next((each.sentence for each in anomalies if each.identity == identity and not each.ops), "")
            yield RecordedAnomaly(
                anomaly=identity,
                headline=finding.headline,
                text=finding.text,
                guaranteed=finding.guaranteed,
                evidence=shorten_message(evidence, EVIDENCE_MAX),
                implied_by=list_implying(finding, result),
            )


def add_missing_records(store: Path) -> None:
    """Give a record to every checked run whose record is damaged or missing."""
    if not store.is_dir():
        return
    for entry in index.run_directories(store):
        run = Run(Path(entry.path))
        if index.read_run(run.path) or run.read_format() != FORMAT:
            continue
        counterexample = read_counterexample(run)
        if counterexample is None:
            continue
        try:
            record = make_record(run, run.plan(), run.result(), counterexample)
        except (OSError, UsageError, msgspec.MsgspecError):
            continue  # it is truncated
        run.write(index.RECORD, record.to_line())


def read_counterexample(run: Run) -> Counterexample | None:
    """Read the counterexample that a run's reports were made from; None if it has none, or one of another version."""
    from splitbrain.reports.counterexample import Counterexample

    try:
        return run.decode("counterexample.json", Counterexample)
    except UsageError:
        return None
