"""Renders the HTML report of a run: this module prepares the values for `template.html`.

Everything that comes from a system under test reaches the HTML report in one of two ways: through the template, which
escapes it, or through data blocks, which the script only ever writes as text.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from markupsafe import Markup, escape

from splitbrain.base.words import format_count, format_number, join_words, name_services
from splitbrain.history import History
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.plan.plan import name_system
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.counterexample.logs import UNTIMED, TimedLogLine
from splitbrain.reports.counterexample.nodes import describe_versions
from splitbrain.reports.counterexample.services import find_services
from splitbrain.reports.counterexample.structure import AnomalyGroup, Step
from splitbrain.reports.coverage import list_advice, list_met_requirements, list_undetectable_bugs
from splitbrain.reports.html.clocks import plot_clocks
from splitbrain.reports.html.drawings import SYMBOLS, draw_cycle, draw_density, draw_levels
from splitbrain.reports.html.messages import NetworkMessage
from splitbrain.reports.html.picture import draw_counterexample
from splitbrain.reports.html.shell import bundle_scripts, content_policy, embed_json, load_template, read_assets
from splitbrain.reports.html.timeline_data import ANOMALIES_MAX, TimelineData, build_timeline_data
from splitbrain.reports.levels import BOXES
from splitbrain.reports.rows import find_rows, list_dependencies
from splitbrain.reports.summary import (
    GLYPHS,
    RESULT_GLYPHS,
    ROW_GLYPHS,
    describe_faults,
    format_fault_name,
    list_shown_verdicts,
    summarize_faults,
    summarize_verdict,
)
from splitbrain.reports.terminal.fault_coverage import FIGURES, describe_roles_and_phase, format_figures
from splitbrain.reports.terminal.report import format_counterexample
from splitbrain.reports.text import (
    LABEL_LIMIT,
    NAME_LIMIT,
    NOTE_LIMIT,
    PARAGRAPH_LIMIT,
    TEXT_LIMIT,
    TITLE_LIMIT,
    format_duration,
    format_name,
    format_time,
    sanitize,
)
from splitbrain.verdicts.anomalies import NumberedAnomaly, list_anomalies, sort_worst_first
from splitbrain.verdicts.hierarchy import OF_SESSIONS, list_implied
from splitbrain.verdicts.result import CoverageGap, FaultEvidence, Result
from splitbrain.verdicts.states import LevelState, choose_lattice, find_level_states
from splitbrain.verdicts.verdict import Anomaly, Outcome, Verdict

SCRIPTS: Final = (
    "data",
    "wording",
    "filter",
    "tracks",
    "draw",
    "draw_nodes",
    "draw_operations",
    "charts",
    "details",
    "order",
    "panels",
    "export",
    "timeline",
    "address",
    "controls",
    "pointer",
    "page",
)
"""In the order in which they are joined into one script."""
EXAMPLES_MAX: Final = 5
"""How many anomalies of each group are written out."""
FAULTS_MAX: Final = 500
"""How many faults the table lists. The plots have all."""
GROUP_KEYS_MAX: Final = 4
CYCLE_KEYS_MAX: Final = 3
EVIDENCE_MAX: Final = 8
FIGURES_MAX: Final = 60
"""How many figures, and how many parts, of a verdict are listed."""
_ICON: Final = (
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32"><circle cx="16" cy="16" r="16" fill="{}"/>'
    '<text x="16" y="24" font-size="22" text-anchor="middle" fill="#fff" font-family="sans-serif">{}</text></svg>'
)
_ICON_COLOURS: Final[dict[Outcome, str]] = {"valid": "#1b7350", "violation": "#b3261e"}
_INCONCLUSIVE_COLOUR: Final = "#8a5a00"
_OUTCOME_LABELS: Final = {"infrastructure": "run failed", "harness": "splitbrain failed"}
_RESULT_LABELS: Final = {"valid": "held", "invalid": "violated", "unknown": "inconclusive"}
FILTERS: Final = (
    ("p:3|4  k:k17  n:n2", "client, key, node"),
    ("f:read|cas  s:fail|info", "function, outcome"),
    ("v:5  err:timeout", "value or error that contains this"),
    ("t:4.2..9", "in flight during this interval"),
    ("lat:>50ms", "slower than this"),
    ("during:partition", "while a fault was active"),
    ("anomaly:lost-write  is:anomaly", "part of these anomalies, or of any"),
    ("i:31807", "index of the request in the history"),
    ("with:31807|31809", "these as well, whatever the other words say"),
    ("timeout", "any other word, anywhere"),
)


@dataclass(frozen=True)
class Content:
    """The input of the HTML report. Only result and counterexample are required.

    Attributes:
        history: None when it cannot be read, and `history_error` says why.
        levels: verdicts about weaker levels of consistency, which do not count for the outcome.
        logs: the servers' log lines, by time.
        messages: the messages between the nodes of a simulation, by time.
        commands: as (label, command). The first reproduces the run; the others are folded away.
        versions: the software that made the run, as (name, version).
        wall_ns: when the history began, since 1970; None where time is simulated or unknown.
    """

    result: Result
    counterexample: Counterexample
    history: History | None = None
    history_error: str = ""
    levels: Sequence[Verdict] = ()
    logs: Sequence[TimedLogLine] = ()
    messages: Sequence[NetworkMessage] = ()
    commands: Sequence[tuple[str, str]] = ()
    versions: Sequence[tuple[str, str]] = ()
    wall_ns: int | None = None


def render_html(content: Content) -> str:
    """Return the HTML report as self-contained HTML."""
    numbered_anomalies = list_anomalies(content.result)
    timeline = TimelineData(facts={}, columns="")
    if content.history is not None:
        timeline = build_timeline_data(
            content.result, content.counterexample, content.history, content.logs, content.messages, content.wall_ns
        )
    style = read_assets("page.css")
    script = bundle_scripts(*SCRIPTS)
    return load_template("template.html").render(
        **_describe_verdict(content),
        **_describe_counterexample(content, numbered_anomalies),
        **_describe_findings(content, numbered_anomalies),
        **_describe_run(content),
        examples=sum("finding" in anomaly for anomaly in timeline.facts.get("anomalies", ())) or 1,
        filters=FILTERS,
        untimed_logs=[line.log for line in content.logs if line.kind == UNTIMED],
        history_error=sanitize(content.history_error, PARAGRAPH_LIMIT),
        data=embed_json(timeline.facts),
        packed=timeline.columns,
        policy=content_policy(style, script),
        style=style,
        script=script,
    )


# ── the verdict ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _describe_verdict(content: Content) -> dict[str, Any]:
    """Return the values for the top of the HTML report."""
    result = content.result
    sign = GLYPHS[result.outcome].unicode
    gaps = _find_fatal_gaps(result)
    notes = [result.truncated, *result.notes]
    lead = ""
    if not gaps:  # the gaps of an untested run say more than these two
        lead = content.counterexample.summary
        notes.insert(0, result.reason)
    seed = f"seed {format_name(result.plan['seed'], 24)}" if "seed" in result.plan else ""
    return {
        "outcome": result.outcome,
        "word": _OUTCOME_LABELS.get(result.outcome, result.outcome).capitalize(),
        "sign": sign,
        "icon": _ICON.format(_ICON_COLOURS.get(result.outcome, _INCONCLUSIVE_COLOUR), sign),
        "title": sanitize(result.title, TITLE_LIMIT),
        "seed": seed,
        "lead": lead,
        "notes": [sanitize(note, limit=4000) for note in notes if note],
        "facts": _list_facts(content),
        "gaps": [sanitize(gap.detail, limit=800) for gap in gaps],
        "errors": [(sanitize(error.error, TEXT_LIMIT), error.count) for error in result.errors],
        "advice": [sanitize(advice, TEXT_LIMIT) for advice in list_advice(result)] if gaps else [],
        "row_glyphs": ROW_GLYPHS,
        "shown": list_met_requirements(result),
        "untested": (*content.counterexample.untested, *list_undetectable_bugs(result)),
    }


def _find_fatal_gaps(result: Result) -> list[CoverageGap]:
    """Return the gaps that make a run untested."""
    if result.outcome != "untested":
        return []
    return [gap for gap in result.gaps if not gap.is_tolerated]


def _list_facts(content: Content) -> Iterator[tuple[str, str]]:
    """Summarize system, load, faults and versions, as (label, text)."""
    result = content.result
    if result.plan:
        yield "System", _summarize_system(result.plan)
    yield "Load", _summarize_load(result)
    if result.faults or (result.plan and result.verdicts):
        yield "Faults", describe_faults(result)
    for row in content.counterexample.nodes:
        if row.versions:
            yield f"Version of {row.node}", describe_versions(row)


def _summarize_system(plan: Mapping[str, Any]) -> str:
    system = sanitize(name_system(str(plan.get("system")), plan.get("options", {})), LABEL_LIMIT)
    nodes = format_count(plan["nodes"], "node") if isinstance(plan.get("nodes"), int) else ""
    if isinstance(groups := plan.get("groups"), dict) and groups:
        nodes += f" with {sanitize(join_words(list(groups)), LABEL_LIMIT)}"
    environment = plan.get("on")
    where = (
        "simulated" if environment_traits(environment).is_simulated else f"on {sanitize(str(environment), limit=20)}"
    )
    return ", ".join(filter(None, (system, nodes, where)))


def _summarize_load(result: Result) -> str:
    text = format_count(result.counts.operations, "operation") if result.verdicts else "operations not counted"
    if isinstance(result.plan.get("concurrency"), int):
        text = f"{format_count(result.plan['concurrency'], 'client')}, {text}"
    if result.has_duration:
        text += f" in {format_duration(result.duration_ns)}"
    return text


# ── the counterexample ────────────────────────────────────────────────────────────────────────────────────────────────


def _describe_counterexample(content: Content, numbered_anomalies: Sequence[NumberedAnomaly]) -> dict[str, Any]:
    """Return the values for the section "Counterexample"."""
    counterexample = content.counterexample
    history = content.history
    cycle = None
    if (
        history
        and counterexample.links
        and (numbered := _find_counterexample_anomaly(numbered_anomalies, counterexample))
    ):
        cycle = draw_cycle(numbered.anomaly, history.operations)
    return {
        "counterexample": counterexample,
        "steps": _format_steps(counterexample.moments),
        "why": _mark_up(counterexample.why.text, option=counterexample.why.option) if counterexample.why else "",
        "cycle": cycle,
        "components": _list_cycles(numbered_anomalies, history) if history else {},
        "picture": draw_counterexample(counterexample),
        "as_text": format_counterexample(counterexample),
        "decisive": _find_decisive_index(counterexample),
    }


def _find_decisive_index(counterexample: Counterexample) -> int:
    """Return the operation that "Show on the timeline" selects."""
    for step in counterexample.moments:
        if step.decisive and step.operation is not None:
            return step.operation
    return counterexample.operations[0].index if counterexample.operations else 0


def _format_steps(steps: Sequence[Step]) -> list[dict[str, Any]]:
    times_ns = [step.time_ns for step in steps if step.time_ns is not None]
    # Show enough digits for a 10,000th of the counterexample's length, but no more than milliseconds.
    step_ns = max(1_000_000, (max(times_ns, default=0) - min(times_ns, default=0)) // 10_000)
    rows = []
    for step in steps:
        time = "" if step.time_ns is None else format_time(step.time_ns, step_ns).removesuffix(" s")
        bold_nodes = () if step.decisive else step.nodes
        text = _mark_up(step.text, bold_nodes)
        rows.append({"number": step.number, "time": time, "text": text, "decisive": step.decisive, "log": step.log})
    return rows


def _mark_up(text: str, nodes: Sequence[str] = (), option: str = "") -> Markup:
    """Escape a sentence of the counterexample, with the names of these nodes in bold and the option as code."""
    html = str(escape(text))
    for node in nodes:
        whole_word = rf"(?<![\w-]){re.escape(str(escape(node)))}(?![\w-])"
        html = re.sub(whole_word, r"<b>\g<0></b>", html)
    if option:
        html = html.replace(str(escape(option)), f"<code>{escape(option)}</code>")
    return Markup(html)  # noqa: S704 - everything in it is escaped


def _find_counterexample_anomaly(
    numbered_anomalies: Sequence[NumberedAnomaly], counterexample: Counterexample
) -> NumberedAnomaly | None:
    """Return the anomaly that the counterexample is about, if any. Prefer one of the same type."""
    # Beside the transactions that it names, a counterexample may show reads that only bear witness.
    named = {operation.index for operation in counterexample.operations if operation.name}
    required = named or {operation.index for operation in counterexample.witness}
    if not required:
        return None
    fitting = [numbered for numbered in numbered_anomalies if required <= set(numbered.anomaly.ops)]
    return min(fitting, key=lambda numbered: numbered.anomaly.name != counterexample.groups[0].name, default=None)


def _list_cycles(numbered_anomalies: Sequence[NumberedAnomaly], history: History) -> dict[str, list[tuple[int, str]]]:
    """List the HTML report's dependency cycles as (finding number, description), by strongly connected component."""
    cycles: dict[str, list[tuple[int, str]]] = {}
    for numbered in numbered_anomalies[:ANOMALIES_MAX]:
        if not list_dependencies(numbered.anomaly):
            continue
        match numbered.anomaly.certificate.get("component"):
            case {"first": int(first), "size": int(size)}:
                component = f"Component of {format_count(size, 'transaction')}, from event {format_number(first)}"
            case _:
                component = "Component not computed"
        cycles.setdefault(component, []).append((numbered.number, _summarize_cycle(numbered.anomaly, history)))
    return cycles


def _summarize_cycle(anomaly: Anomaly, history: History) -> str:
    """Return a text such as "G1c: 2 transactions on k1, k2, from 4.20 s"."""
    edges = list_dependencies(anomaly)
    text = f"{sanitize(anomaly.name, NAME_LIMIT)}: {format_count(len(edges), 'transaction')}"
    keys = list(dict.fromkeys(format_name(edge.key, 24) for edge in edges if edge.key is not None))
    if keys:
        text += f" on {', '.join(keys[:CYCLE_KEYS_MAX])}"
    if len(keys) > CYCLE_KEYS_MAX:
        text += " and others"
    rows = find_rows(history.operations, anomaly.ops)
    start_ns = min((int(history.operations.invoke_ns[row]) for row in rows), default=-1)
    if start_ns >= 0:
        text += f", from {format_time(start_ns)}"
    return text


# ── findings and levels ──────────────────────────────────────────────────────────────────────────────────────────────


def _describe_findings(content: Content, numbered_anomalies: Sequence[NumberedAnomaly]) -> dict[str, Any]:
    """Return the values for the sections on anomalies and consistency models."""
    counterexample = content.counterexample
    has_gaps = bool(_find_fatal_gaps(content.result))
    undecided = []
    for verdict in content.result.verdicts:
        # After a violation, coverage gaps are usually its consequence. The list of checkers still has them.
        is_explained = has_gaps or content.result.outcome == "violation"
        is_shown_above = verdict.role == "guarantee" or (is_explained and verdict.role == "coverage")
        if verdict.answer == "unknown" and not is_shown_above:
            undecided.append((_format_title(sanitize(verdict.checker, NAME_LIMIT)), summarize_verdict(verdict)))
    # The titles come first. They describe anomalies that the other groups count.
    counted = counterexample.groups[len(content.result.titles) :] or counterexample.groups
    return {
        "anomalies_total": sum(group.count for group in counted),
        "anomaly_types": len(counted),
        "is_lower_bound": any(group.at_least for group in counted),
        "groups": [_describe_group(group, numbered_anomalies, content) for group in counterexample.groups],
        "undecided": undecided,
        "levels": None if has_gaps else _describe_levels([*content.result.verdicts, *content.levels], content.result),
    }


def _format_title(name: str) -> str:
    """Turn "read-your-writes" into "Read your writes"."""
    return f"{name[:1].upper()}{name[1:]}".replace("-", " ")


def _describe_group(
    group: AnomalyGroup, numbered_anomalies: Sequence[NumberedAnomaly], content: Content
) -> dict[str, Any]:
    """Describe one anomaly type, with a few examples."""
    anomalies = [
        numbered.anomaly
        for numbered in numbered_anomalies
        if numbered.anomaly.name == group.name and numbered.verdict.checker == group.checker
    ]
    examples = [_describe_example(anomaly, content.history) for anomaly in anomalies[:EXAMPLES_MAX]]
    if not examples and group.ops:  # the counterexample found this kind by itself
        examples = [{"sentence": "", "op": group.ops[0], "cycle": None}]
    more = ""
    if len(anomalies) > EXAMPLES_MAX:
        more = f"{format_number(group.count - EXAMPLES_MAX)} more like these"

    if len(group.keys) > GROUP_KEYS_MAX:
        keys = format_count(len(group.keys), "key")
    else:
        keys = ", ".join(format_name(key, 24) for key in group.keys)
    guarantee = sanitize(group.guarantee, NAME_LIMIT).replace("-", " ")
    return {
        "count": group.count,
        "at_least": group.at_least,
        "text": f"{group.phrase}, {group.cause}" if group.cause else group.phrase,
        "note": " · ".join(filter(None, (guarantee, keys, group.more, group.limit))),
        "density": draw_density(group.density, content.result.faults, content.result.duration_ns),
        "parts": [
            {"count": part.count, "text": part.text, "time": _format_interval(part.start_ns, part.stop_ns)}
            for part in group.parts
        ],
        "examples": examples,
        "more": more,
    }


def _describe_example(anomaly: Anomaly, history: History | None) -> dict[str, Any]:
    index = anomaly.decisive_op
    if index is None and anomaly.ops:
        index = anomaly.ops[0]
    cycle = draw_cycle(anomaly, history.operations) if history else None
    return {"sentence": sanitize(anomaly.sentence, TEXT_LIMIT), "op": index, "cycle": cycle}


def _format_interval(start_ns: int | None, stop_ns: int | None) -> str:
    if start_ns is None or stop_ns is None:
        return ""
    return f"{start_ns / 1e9:.2f} to {format_time(stop_ns)}"


def _describe_levels(verdicts: Sequence[Verdict], result: Result) -> dict[str, Any] | None:
    """Show the levels of consistency as a picture, and as rows for a small screen."""
    levels = choose_lattice(verdicts)
    if not levels:
        return None
    states = find_level_states(verdicts)
    lacking = {name for row in result.guarantees if row.checker and row.advice for name in list_implied(row.guarantee)}
    untested = [name for name in OF_SESSIONS if not lacking.isdisjoint(list_implied(name))]
    if result.outcome == "untested" or any(not gap.is_tolerated for gap in result.gaps):
        untested = list(states.keys() - {row.guarantee for row in result.guarantees if row.outcome == "valid"})
    held = [name for name in untested if name in states and states[name].state == "held"]
    states |= dict.fromkeys(held, LevelState("unknown", "not tested"))
    rows = []
    for level in levels:
        state, note = states[level]
        box = BOXES[level]
        rows.append({"state": state, "sign": SYMBOLS[state], "title": box.title, "meaning": box.meaning, "note": note})
    return {"picture": draw_levels(levels, states), "rows": rows}


# ── commands, faults, checkers and plan ──────────────────────────────────────────────────────────────────────────────


def _describe_run(content: Content) -> dict[str, Any]:
    """Return the values for the sections on how the run was made and checked."""
    result = content.result
    services = find_services(content.counterexample)
    return {
        "commands": content.commands,
        "versions": content.versions,
        "is_simulated": environment_traits(result.plan.get("on")).is_simulated,
        "faults": [_describe_fault(number, fault, services) for number, fault in enumerate(result.faults[:FAULTS_MAX])],
        "faults_total": len(result.faults),
        "fault_summary": summarize_faults(result),
        "figure_names": FIGURES,
        "clocks": plot_clocks(content.history, result.duration_ns) if content.history else (),
        "checkers": [_describe_checker(verdict) for verdict in list_shown_verdicts(result)],
        "plan": list_settings(result),
    }


def _describe_checker(verdict: Verdict) -> dict[str, Any]:
    figures = [(name, format_number(count)) for name, count in verdict.counts.items()]
    figures += [(name, f"{measure:,.4g}") for name, measure in verdict.measures.items()]
    return {
        "name": sanitize(verdict.checker, NAME_LIMIT),
        "answer": verdict.answer,
        "sign": RESULT_GLYPHS[verdict.answer].unicode,
        "word": _RESULT_LABELS[verdict.answer],
        "said": summarize_verdict(verdict),
        "figures": [(sanitize(name.replace("_", " "), NAME_LIMIT), text) for name, text in figures[:FIGURES_MAX]],
        "parts": [_describe_checker(part) for part in sort_worst_first(verdict.parts)[:FIGURES_MAX]],
    }


def _describe_fault(number: int, fault: FaultEvidence, services: Mapping[str, str]) -> dict[str, Any]:
    return {
        "number": number,
        "name": name_services(format_fault_name(fault), services),
        "start": f"{fault.start_ns / 1e9:.2f} s",
        "length": "never healed" if fault.stop_ns is None else format_duration(fault.stop_ns - fault.start_ns),
        "proven": fault.proven,
        "hit": describe_roles_and_phase(fault),
        "figures": format_figures(fault),
        "evidence": [name_services(sanitize(text, NOTE_LIMIT), services) for text in fault.evidence[:EVIDENCE_MAX]],
    }


def list_settings(result: Result) -> list[tuple[str, str]]:
    """List (name, value) for every field of the plan. Its options stand beside the other fields."""
    settings = dict(result.plan)
    if isinstance(settings.get("options"), dict):
        options = settings.pop("options")
        settings.update(options)
    return [(sanitize(name, NAME_LIMIT), _format_setting(value)) for name, value in sorted(settings.items())]


def _format_setting(value: Any) -> str:
    if value in ("", None):
        return "–"
    if isinstance(value, list) and all(isinstance(element, str) for element in value):
        return sanitize(", ".join(value), NOTE_LIMIT) or "–"
    return format_name(value, 400)
