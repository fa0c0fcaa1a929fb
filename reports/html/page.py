"""Assembles the page of a run: the values for the template, and the data for the script.

Everything that comes from a system under test reaches the page in one of two ways: through the template, which escapes
it, or through data blocks, which the script only ever writes as text.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
from markupsafe import Markup, escape

from splitbrain.harness.base.system_files import short_name
from splitbrain.harness.history import History
from splitbrain.harness.history.faults import fault_windows
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.result import FaultProof, Result
from splitbrain.harness.history.verdict import Outcome, Verdict
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.reports.html.clocks import plot_clocks
from splitbrain.reports.html.drawings import SIGNS, draw_cycle, draw_density, draw_levels
from splitbrain.reports.html.messages import NetworkMessage, pack_messages
from splitbrain.reports.html.operations import pack_operations
from splitbrain.reports.html.orders import find_orders, pack_orders
from splitbrain.reports.html.packing import Blobs
from splitbrain.reports.html.picture import draw_story
from splitbrain.reports.html.shell import bundle_scripts, content_policy, load_template, read_assets
from splitbrain.reports.levels import choose_lattice, find_level_states
from splitbrain.reports.rows import find_rows, has_times, list_dependencies
from splitbrain.reports.story import Story
from splitbrain.reports.story.logs import TimedLogLine
from splitbrain.reports.story.nodes import describe_versions
from splitbrain.reports.story.structure import AnomalyGroup, LogLine, Moment
from splitbrain.reports.strength import list_blind_spots, list_shown
from splitbrain.reports.summary import (
    ANSWER_GLYPHS,
    GLYPHS,
    NumberedAnomaly,
    format_fault_name,
    format_outcome,
    list_findings,
    sort_worst_first,
    summarize_faults,
    summarize_verdict,
)
from splitbrain.reports.terminal.coverage import FIGURES, describe_circumstance, format_figures
from splitbrain.reports.terminal.report import format_story
from splitbrain.reports.text import (
    format_count,
    format_duration,
    format_json,
    format_moment,
    format_name,
    format_number,
    sanitize,
)

SCRIPTS: Final = (
    "data",
    "wording",
    "filter",
    "lanes",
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
ANOMALIES_MAX = 100
EXAMPLES_MAX = 5
FAULTS_MAX = 500
_ICON: Final = (
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32"><circle cx="16" cy="16" r="16" fill="{}"/>'
    '<text x="16" y="24" font-size="22" text-anchor="middle" fill="#fff" font-family="sans-serif">{}</text></svg>'
)
_ICON_COLOURS: Final[dict[Outcome, str]] = {"valid": "#1b7350", "violation": "#b3261e"}
_WORDS: Final = {"infrastructure": "run failed", "harness": "splitbrain failed"}
_ANSWERS: Final = {"valid": "held", "invalid": "broken", "unknown": "not decided"}
FILTERS: Final = (
    ("p:3|4  k:k17  n:n2", "client, key, node"),
    ("f:read|cas  s:fail|info", "function, outcome"),
    ("v:5  err:timeout", "value or error that contains this"),
    ("t:4.2..9", "under way in these seconds"),
    ("lat:>50ms", "slower than this"),
    ("during:partition", "while a fault was active"),
    ("anomaly:lost-write  is:anomaly", "part of these anomalies, or of any"),
    ("i:31807", "index of the request in the history"),
    ("with:31807|31809", "these as well, whatever the other words say"),
    ("timeout", "any other word, anywhere"),
)


@dataclass(frozen=True)
class Content:
    """The input of the page. Only result and story are required.

    Attributes:
        history: None when it cannot be read, and `trouble` says why.
        levels: verdicts about weaker levels of consistency, which do not count for the outcome.
        logs: the servers' log lines, by time.
        messages: the messages between the nodes of a simulation, by time.
        commands: suggested next steps, as (label, command).
        versions: the software that made the run, as (name, version).
        shrunk: the content of shrunk.json, if `splitbrain shrink` made the run.
        wall_ns: when the history began, since 1970; None where time is simulated or unknown.
    """

    result: Result
    story: Story
    history: History | None = None
    trouble: str = ""
    levels: Sequence[Verdict] = ()
    logs: Sequence[TimedLogLine] = ()
    messages: Sequence[NetworkMessage] = ()
    commands: Sequence[tuple[str, str]] = ()
    versions: Sequence[tuple[str, str]] = ()
    shrunk: Mapping[str, Any] = field(default_factory=dict)
    wall_ns: int | None = None


def render_html(content: Content) -> str:
    """The page as text."""
    result = content.result
    story = content.story
    history = content.history
    all_findings = list_findings(result)
    style = read_assets("page.css")
    script = bundle_scripts(*SCRIPTS)
    data, packed = _build_script_data(content, all_findings) if history is not None else ({}, "")
    example = _find_story_finding(all_findings, story)
    cycle = draw_cycle(example.anomaly, history.operations) if example and history and story.links else None
    decisive = [moment.operation for moment in story.moments if moment.decisive and moment.operation is not None]
    gaps = [gap for gap in result.gaps if not gap.is_tolerated] if result.outcome == "untested" else []
    return load_template("template.html").render(
        outcome=result.outcome,
        word=_WORDS.get(result.outcome, format_outcome(result).lower()).capitalize(),
        sign=GLYPHS[result.outcome][0],
        icon=_ICON.format(_ICON_COLOURS.get(result.outcome, "#8a5a00"), GLYPHS[result.outcome][0]),
        title=sanitize(result.title, 200),
        seed=f"seed {format_name(result.plan['seed'], 24)}" if "seed" in result.plan else "",
        story=story,
        lead="" if gaps else story.summary,
        notes=[
            sanitize(note, 4000) for note in ("" if gaps else result.reason, result.truncated, *result.notes) if note
        ],
        gaps=[sanitize(gap.detail, 800) for gap in gaps],
        errors=[(sanitize(error.error, 200), error.count) for error in result.errors],
        advice=[sanitize(advice, 400) for advice in dict.fromkeys(gap.advice for gap in gaps)],
        shown=list_shown(result),
        facts=_list_facts(content),
        steps=_format_moments(story.moments),
        why=_mark_up(story.why.text, option=story.why.option) if story.why else "",
        cycle=cycle,
        components=_list_cycles(all_findings, history) if history else {},
        picture=draw_story(story),
        as_text=format_story(story),
        decisive=decisive[0] if decisive else next((operation.index for operation in story.operations), 0),
        examples=len(data.get("anomalies", ())),
        anomalies_total=sum(group.count for group in story.groups),
        groups=[_describe_group(group, all_findings, content) for group in story.groups],
        tested=[(_format_title(passed.checker), passed.summary) for passed in story.tested],
        undecided=[
            (_format_title(sanitize(verdict.checker, 60)), summarize_verdict(verdict))
            for verdict in result.verdicts
            if verdict.answer == "unknown" and not (gaps and verdict.role == "coverage")
        ],
        untested=(*story.untested, *list_blind_spots(result)),
        levels=None if gaps else _describe_levels(content),
        commands=content.commands,
        versions=content.versions,
        is_simulated=environment_traits(result.plan.get("on")).is_simulated,
        faults=[_describe_fault(number, fault) for number, fault in enumerate(result.faults[:FAULTS_MAX])],
        faults_total=len(result.faults),
        fault_summary=summarize_faults(result),
        figure_names=FIGURES,
        clocks=plot_clocks(history, result.duration_ns) if history else (),
        checkers=[_describe_checker(verdict) for verdict in sort_worst_first(result.verdicts)],
        plan=list_settings(result),
        filters=FILTERS,
        trouble=sanitize(content.trouble, 1000),
        packed=packed,
        policy=content_policy(style, script),
        style=style,
        script=script,
        data=format_json(data).replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e"),
    )


def _mark_up(text: str, names: Sequence[str] = (), option: str = "") -> Markup:
    """Escape a sentence of the story, with node names in bold and the option as code."""
    marked = str(escape(text)).replace("&#34;done&#34;", "“done”")
    for name in names:
        marked = re.sub(
            rf"(?<![\w-]){re.escape(str(escape(name)))}(?![\w-])", lambda match: f"<b>{match[0]}</b>", marked
        )
    if option:
        marked = marked.replace(str(escape(option)), f"<code>{escape(option)}</code>")
    return Markup(marked)  # noqa: S704 - everything in it is escaped


def _format_title(text: str) -> str:
    return f"{text[:1].upper()}{text[1:]}".replace("-", " ")


# ── the first screen ─────────────────────────────────────────────────────────────────────────────────────────────────


def _list_facts(content: Content) -> Iterator[tuple[str, str]]:
    """Summarize system, load and faults, as (label, text)."""
    result = content.result
    plan = content.result.plan
    on = plan.get("on")
    where = "simulated" if environment_traits(on).is_simulated else f"on {sanitize(str(on), 20)}"
    if plan:
        nodes = format_count(int(plan["nodes"]), "node") if isinstance(plan.get("nodes"), int) else ""
        yield "System", ", ".join(filter(None, (sanitize(short_name(str(plan.get("system"))), 40), nodes, where)))
    operations = format_count(result.counts.operations, "operation")
    length = f" in {format_duration(result.duration_ns)}" if result.duration_ns > 0 else ""
    clients = f"{format_count(plan['concurrency'], 'client')}, " if isinstance(plan.get("concurrency"), int) else ""
    if before := content.shrunk.get("before"):
        operations = f"shrunk to {operations} of {format_number(before['operations'])}"
        clients = ""
    yield "Load", f"{clients}{operations}{length}"
    if result.faults:
        kinds = Counter(sanitize(fault.kind, 24) for fault in result.faults)
        proven = all(fault.proven for fault in result.faults)
        leaders = all(fault.roles == ("leader",) for fault in result.faults)
        named = ", ".join(format_count(count, kind) for kind, count in kinds.most_common(4))
        yield "Faults", f"{named}{' of the leader' if leaders else ''}, {'all proven' if proven else 'some unproven'}"
    elif plan:
        yield "Faults", "none"
    for row in content.story.nodes:
        if row.versions:
            yield f"Version of {row.node}", describe_versions(row)


def _format_moments(moments: Sequence[Moment]) -> list[dict[str, Any]]:
    """The numbered lines, with times as exact as they need to be."""
    times = [moment.time_ns for moment in moments if moment.time_ns is not None]
    step_ns = max(1_000_000, (max(times) - min(times)) // 10_000) if times else 0
    return [
        {
            "number": moment.number,
            "time": "" if moment.time_ns is None else format_moment(moment.time_ns, step_ns).removesuffix(" s"),
            "text": _mark_up(moment.text, () if moment.decisive else moment.nodes),
            "decisive": moment.decisive,
            "log": moment.log,
        }
        for moment in moments
    ]


def _find_story_finding(candidates: Sequence[NumberedAnomaly], story: Story) -> NumberedAnomaly | None:
    """Return the checker's finding that the story is about, if there is one."""
    # Beside the transactions that it names, a story may show reads that only bear witness.
    named = {operation.index for operation in story.operations if operation.name}
    shown = named or {operation.index for operation in story.operations}
    fitting = [finding for finding in candidates if shown and shown <= set(finding.anomaly.ops)]
    return min(fitting, key=lambda finding: finding.anomaly.name != story.groups[0].name, default=None)


def _list_cycles(all_findings: Sequence[NumberedAnomaly], history: History) -> dict[str, list[tuple[int, str]]]:
    """List the page's dependency cycles as (finding number, description), by strongly connected component."""
    cycles: dict[str, list[tuple[int, str]]] = {}
    for finding in all_findings[:ANOMALIES_MAX]:
        edges = list_dependencies(finding.anomaly)
        if not edges:
            continue
        keys = list(dict.fromkeys(format_name(edge[3], 24) for edge in edges if edge[3] is not None))
        text = f"{sanitize(finding.anomaly.name, 60)}: {format_count(len(edges), 'transaction')}"
        text += f" on {', '.join(keys[:3])}{' and others' if len(keys) > 3 else ''}" if keys else ""
        began_ns = [
            int(history.operations.invoke_ns[row]) for row in find_rows(history.operations, finding.anomaly.ops)
        ]
        text += f", from {format_moment(min(began_ns))}" if began_ns and min(began_ns) >= 0 else ""
        match finding.anomaly.certificate.get("component"):
            case {"first": int(first), "size": int(size)}:
                component = f"Component of {format_count(size, 'transaction')}, from event {format_number(first)}"
            case _:
                component = "Component not computed"
        cycles.setdefault(component, []).append((finding.number, text))
    return cycles


# ── findings, levels, faults, checkers ───────────────────────────────────────────────────────────────────────────────


def _describe_group(group: AnomalyGroup, all_findings: Sequence[NumberedAnomaly], content: Content) -> dict[str, Any]:
    """One kind of anomaly, with a few examples."""
    own = [item for item in all_findings if item.anomaly.name == group.name and item.verdict.checker == group.checker]
    names = [format_name(key, 24) for key in group.keys[:4]]
    keys = format_count(len(group.keys), "key") if len(group.keys) > 4 else ", ".join(names)
    operations = content.history.operations if content.history else None
    examples = [
        {
            "sentence": sanitize(item.anomaly.sentence, 2000),
            "op": item.anomaly.culprit if item.anomaly.culprit is not None else next(iter(item.anomaly.ops), None),
            "cycle": draw_cycle(item.anomaly, operations) if operations else None,
        }
        for item in own[:EXAMPLES_MAX]
    ]
    return {
        "count": group.count,
        "at_least": group.at_least,
        "text": f"{group.phrase}{', ' if group.cause else ''}{group.cause}",
        "note": " · ".join(filter(None, (sanitize(group.guarantee, 60).replace("-", " "), keys, group.more))),
        "density": draw_density(group.density, content.result.faults, content.result.duration_ns),
        "parts": [
            {"count": part.count, "text": part.text, "time": _format_interval(part.start_ns, part.stop_ns)}
            for part in group.parts
        ],
        "examples": examples or [{"sentence": "", "op": op, "cycle": None} for op in group.ops[:1]],
        "more": f"{format_number(group.count - EXAMPLES_MAX)} more like these" if len(own) > EXAMPLES_MAX else "",
    }


def _format_interval(start_ns: int | None, stop_ns: int | None) -> str:
    if start_ns is None or stop_ns is None:
        return ""
    return f"{start_ns / 1e9:.2f} to {format_moment(stop_ns)}"


def _describe_levels(content: Content) -> dict[str, Any] | None:
    """The levels of consistency as a picture, and as rows for a small screen."""
    verdicts = [*content.result.verdicts, *content.levels]
    levels = choose_lattice(verdicts)
    states = find_level_states(verdicts)
    if not levels:
        return None
    rows = [
        {
            "state": states[level.name].state,
            "sign": SIGNS[states[level.name].state],
            "title": level.title,
            "meaning": level.meaning,
            "note": states[level.name].note,
        }
        for level in levels
    ]
    return {"picture": draw_levels(levels, states), "rows": rows}


def _describe_checker(verdict: Verdict) -> dict[str, Any]:
    figures = [(name.replace("_", " "), format_number(number)) for name, number in verdict.counts.items()]
    figures += [(name.replace("_", " "), f"{number:,.4g}") for name, number in verdict.measures.items()]
    return {
        "name": sanitize(verdict.checker, 60),
        "answer": verdict.answer,
        "sign": ANSWER_GLYPHS[verdict.answer][0],
        "word": _ANSWERS[verdict.answer],
        "said": summarize_verdict(verdict),
        "figures": [(sanitize(name, 60), number) for name, number in figures[:60]],
        "parts": [_describe_checker(part) for part in sort_worst_first(verdict.parts)][:60],
    }


def _describe_fault(number: int, fault: FaultProof) -> dict[str, Any]:
    return {
        "number": number,
        "name": format_fault_name(fault),
        "start": f"{fault.start_ns / 1e9:.2f} s",
        "length": "never lifted" if fault.stop_ns is None else format_duration(fault.stop_ns - fault.start_ns),
        "proven": fault.proven,
        "hit": describe_circumstance(fault),
        "figures": format_figures(fault),
        "evidence": [sanitize(sentence, 400) for sentence in fault.evidence[:8]],
    }


def list_settings(result: Result) -> list[tuple[str, str]]:
    """List (name, value) for every field of the plan, with its options flattened in."""
    options = result.plan.get("options")
    settings = {
        name: value for name, value in result.plan.items() if name != "options" or not isinstance(options, dict)
    }
    settings |= options if isinstance(options, dict) else {}
    return [(sanitize(name, 60), _format_setting(value)) for name, value in sorted(settings.items())]


def _format_setting(value: Any) -> str:
    if isinstance(value, list) and all(isinstance(item, str) for item in value):
        return sanitize(", ".join(value), 400) or "–"
    return format_name(value, 400) if value not in ("", None) else "–"


# ── what the script gets ─────────────────────────────────────────────────────────────────────────────────────────────


def _build_script_data(content: Content, all_findings: Sequence[NumberedAnomaly]) -> tuple[dict[str, Any], str]:
    """What the timeline needs: plain facts, and the packed columns."""
    history = content.history
    story = content.story
    result = content.result
    assert history is not None
    blobs = Blobs()
    anomalies = list_examples(story, all_findings[:ANOMALIES_MAX])
    marked = [index for anomaly in anomalies for index in anomaly["ops"]]
    facts = pack_operations(blobs, history, marked)
    broken = [finding.anomaly.key for finding in all_findings if finding.verdict.answer == "invalid"]
    undecided = any(verdict.answer == "unknown" for verdict in result.verdicts)
    pack_orders(blobs, find_orders(history, broken, undecided=undecided))
    events = _fault_events(history, result) if has_times(history.operations) else {}
    lines = [line for pair in events.values() for line in pair]
    _pack_logs(blobs, sorted([*content.logs, *lines], key=lambda line: line.time_ns))
    pack_messages(blobs, content.messages)
    data = {
        **facts,
        "columns": blobs.layout,
        "nodes": msgspec.to_builtins(story.nodes),
        "began_ms": None if content.wall_ns is None else content.wall_ns / 1e6,
        "faults": [
            _fault_data(fault) | {"events": [line.log.line for line in events.get(fault.fault, ())]}
            for fault in result.faults[:FAULTS_MAX]
        ],
        "anomalies": anomalies,
    }
    return data, blobs.text


def list_examples(story: Story, all_findings: Sequence[NumberedAnomaly]) -> list[dict[str, Any]]:
    """The anomalies that a reader steps through, the one of the story first."""
    shown = [operation.index for operation in story.operations]
    anomalies: list[dict[str, Any]] = [
        {
            "name": sanitize(finding.anomaly.name, 60),
            "guarantee": sanitize(finding.anomaly.guarantee, 60),
            "sentence": sanitize(finding.anomaly.sentence, 1000),
            "ops": list(finding.anomaly.ops[:200]),
            "culprit": finding.anomaly.culprit,
            "finding": finding.number,
        }
        for finding in all_findings
    ]
    if shown:
        decisive = next((operation.index for operation in story.operations if operation.decisive), shown[-1])
        group = story.groups[0]
        first: dict[str, Any] = {
            "name": sanitize(group.name, 60),
            "guarantee": sanitize(group.guarantee, 60),
            "sentence": story.summary,
            "ops": shown,
            "culprit": decisive,
        }
        same = [one for one in anomalies if one["culprit"] == decisive and {*shown} <= {*one["ops"]}][:1]
        anomalies = [*(same or [first]), *(one for one in anomalies if one not in same)]
    return anomalies


def _fault_data(fault: FaultProof) -> dict[str, Any]:
    return {
        "id": sanitize(fault.fault, 60),
        "kind": sanitize(fault.kind, 40),
        "name": format_fault_name(fault),
        "start": fault.start_ns / 1000,
        "stop": None if fault.stop_ns is None else fault.stop_ns / 1000,
        "proven": fault.proven,
    }


def _fault_events(history: History, result: Result) -> dict[str, list[TimedLogLine]]:
    """Return the start and stop events of each fault as log lines, by fault id."""
    shown = {fault.fault for fault in result.faults[:FAULTS_MAX]}
    events = {op.index: op for op in history.fault_events}
    lines = {}
    for window in fault_windows(history.fault_events):
        ends = [events[index] for index in (window.certain_from, window.stop_index) if index in events]
        if window.id in shown:
            lines[window.id] = [
                TimedLogLine(op.time or 0, LogLine("fault", "", op.index, _event_text(op)), "fault") for op in ends
            ]
    return lines


def _event_text(op: Op) -> str:
    """Describe a fault event: "start-partition: n1 | n2 n3, the link is cut"."""
    value = op.value if isinstance(op.value, dict) else {}
    evidence = value["evidence"] if isinstance(value.get("evidence"), list) else [value.get("evidence")]
    parts = [value.get("detail") or " ".join(map(str, value.get("nodes") or ())), *evidence, op.error]
    return sanitize(f"{op.f}: {', '.join(str(part) for part in parts if part)}", 400)


def _pack_logs(blobs: Blobs, logs: Sequence[TimedLogLine]) -> None:
    """The lines of all servers and the events of faults, by time."""
    files = list(dict.fromkeys((line.log.node, line.log.file) for line in logs))
    codes = {file: code for code, file in enumerate(files)}
    blobs.add("log.time", [line.time_ns // 1000 for line in logs], by_difference=True)
    blobs.add("log.file", [codes[line.log.node, line.log.file] for line in logs])
    blobs.add("log.line", [line.log.line for line in logs], by_difference=True)
    blobs.add("log.kind", [("", "event", "error", "fault").index(line.kind) for line in logs])
    blobs.add_texts("log.texts", [line.log.text for line in logs])
    blobs.add_texts("log.nodes", [sanitize(node, 60) for node, _ in files])
