"""The HTML report as a file: self-contained, safe, small, and readable in both themes. tests/system tests its use."""

from __future__ import annotations

import base64
import hashlib
import itertools
import json
import math
import re
from collections.abc import Sequence
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.harness.publishing import saving
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.reports.html import Content, render_html
from splitbrain.reports.html.page import SCRIPTS
from splitbrain.reports.html.shell import bundle_scripts
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import EXIT_CODES
from tests.support import ROOT
from tests.support.synthetic_runs import (
    Anomaly,
    History,
    Verdict,
    busy_history,
    result_of,
    stale_anomaly,
    stale_history,
    write_run,
)

ASSETS = ROOT / "reports" / "html" / "assets"
FILES = [ASSETS / "page.css", *(ASSETS / f"{name}.js" for name in SCRIPTS)]
CODE_BYTES_MAX = 150_000


class ParsedPage(HTMLParser):
    """Elements and attributes of a page, and the text inside each kind of element."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.elements: list[tuple[str, dict[str, str | None]]] = []
        self.inside: dict[str, str] = {}
        self.open: list[str] = []
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, dict(attrs)))
        self.open.append(tag)

    def handle_data(self, data: str) -> None:
        name = self.open[-1] if self.open else ""
        self.inside[name] = self.inside.get(name, "") + data


def render_page(result: Result, history: History | None, **more: Any) -> str:
    return render_html(Content(result, build_counterexample(result, CounterexampleSources(history)), history, **more))


@pytest.fixture(scope="module")
def page() -> str:
    history = stale_history()
    return render_page(result_of(history, [stale_anomaly(history)]), history)


def test_the_html_report_is_self_contained(page: str) -> None:
    for tag, attributes in ParsedPage(page).elements:
        for name in ("src", "href", "action", "data", "poster", "srcset", "formaction"):
            value = attributes.get(name) or "#"
            assert value.startswith(("#", "data:")), f"<{tag} {name}={value}>"
    code = "".join(path.read_text(encoding="utf-8") for path in FILES)
    code = code.replace("http://www.w3.org/2000/svg", "")  # a name, not an address
    assert not re.search(r"https?://|@import|fetch\(|XMLHttpRequest|WebSocket|EventSource|sendBeacon|import\(", code)


def test_the_script_never_turns_text_into_markup(page: str) -> None:
    code = "".join(path.read_text(encoding="utf-8") for path in ASSETS.glob("*.js"))
    assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|eval\(|new Function|DOMParser", code)


def test_the_policy_allows_just_this_script_and_this_style(page: str) -> None:
    policy = re.search(r'http-equiv="Content-Security-Policy" content="([^"]*)"', page)
    assert policy
    for tag in ("script", "style"):
        content = re.search(rf"<{tag}>(.*?)</{tag}>", page, re.DOTALL)
        assert content
        digest = base64.b64encode(hashlib.sha256(content[1].encode()).digest()).decode()
        assert f"{tag}-src &#39;sha256-{digest}&#39;" in policy[1]
    assert "default-src &#39;none&#39;" in policy[1]
    assert "unsafe" not in policy[1]


def test_no_element_carries_script_or_inline_style(page: str) -> None:
    """The policy would reject them, and the page would look broken."""
    for tag, attributes in ParsedPage(page).elements:
        assert not [name for name in attributes if name.startswith("on") or name == "style"], tag


def test_code_and_style_are_small() -> None:
    style = (ASSETS / "page.css").read_bytes()
    assert len(style) + len(bundle_scripts(*SCRIPTS).encode()) <= CODE_BYTES_MAX


HOSTILE = "</script><script>alert(1)</script><!-- <style> ]]> \u2028 {{ 7*7 }}"


def test_hostile_values_are_escaped() -> None:
    history = stale_history(value_of=lambda value: f"{HOSTILE}{value}", key=HOSTILE)
    anomaly = msgspec.structs.replace(
        stale_anomaly(history, key=HOSTILE, sentence=HOSTILE), name=HOSTILE, before=HOSTILE
    )
    verdicts = (Verdict(HOSTILE, "invalid", HOSTILE, (anomaly,), {HOSTILE: 1}, {HOSTILE: 1.5}, HOSTILE),)
    fields = {
        "title": HOSTILE,
        "headline": HOSTILE,
        "reason": HOSTILE,
        "plan": {HOSTILE: {HOSTILE: [HOSTILE]}},
        "repeat": HOSTILE,
    }
    result = result_of(history, verdicts=verdicts, outcome="violation", **fields)
    hostile = render_page(result, history, commands=[(HOSTILE, HOSTILE)])
    clean = render_page(result_of(history, [stale_anomaly(history)]), history)
    for text in (hostile, clean):
        tags = [tag for tag, _ in ParsedPage(text).elements]
        assert tags.count("script") == 2  # the data and the code
    assert "alert(1)</script>" not in hostile
    title = ParsedPage(hostile).inside["title"]
    assert "{{ 7*7 }}" in title
    assert "49" not in title, "the value was evaluated as a template"


def test_the_embedded_data_matches_the_result(page: str) -> None:
    history = stale_history()
    block = re.search(r'<script type="application/json" id="data">(.*?)</script>', page, re.DOTALL)
    assert block
    data = json.loads(block[1])
    assert data["rows"] == data["total"] == 5
    assert [entry["decisive_op"] for entry in data["anomalies"]] == [stale_anomaly(history).decisive_op]
    assert [entry["stop"] for entry in data["faults"]] == [9_000_000, 14_000_000, None]


@pytest.mark.parametrize("outcome", sorted(EXIT_CODES))
def test_every_outcome_has_an_html_report(outcome: str) -> None:
    result = msgspec.structs.replace(result_of(stale_history()), outcome=outcome, reason="It rained.")
    page = render_page(result, None, history_error="The run recorded no history.")
    assert f'class="verdict {outcome}"' in page
    assert "It rained." in page
    assert "The run recorded no history." in page
    assert 'id="columns"' not in page


def test_the_finding_its_counterexample_and_its_reason_come_first(page: str) -> None:
    order = re.findall(r'<(?:section|article)[^>]* id="(\w+)"', page)
    assert order == ["verdict", "counterexample", "timeline", "findings", "faults", "checkers", "levels", "plan"]
    assert re.search(r"<h1[^>]*>Linearizability violated</h1>", page)
    assert page.count('<li data-n="') == 8  # five operations, and the faults since their node was last up to date


def test_many_anomalies_of_one_type_are_one_group_with_five_examples() -> None:
    history = stale_history()
    many = [stale_anomaly(history, sentence=f"sentence {number}.") for number in range(40)]
    other = msgspec.structs.replace(many[0], name="lost-write", guarantee="durability", sentence="A write is lost.")
    verdicts = (
        Verdict("c", "invalid", anomalies=tuple(many), counts={"anomalies": 4000}),
        with_checker_info(Verdict("d", "invalid", anomalies=(other,)), CheckerInfo("d")),
    )
    page = render_page(result_of(history, verdicts=verdicts, outcome="violation"), history)
    assert page.count('class="group"') == 2
    assert page.count("sentence ") == 5 + 40, "five are on the page, and the data of the timeline has all forty"
    assert '<b class="count">40+' in page
    assert "35 more like these" in page


def test_settings_of_the_plan_stand_beside_each_other() -> None:
    plan = {"nodes": 5, "nemesis": ["partition", "kill"], "options": {"replication": "async"}, "target": "leader"}
    page = render_page(result_of(stale_history(), plan=plan), None)
    settings = re.findall(r"<div><dt>([^<]*)</dt><dd>([^<]*)</dd></div>", page.partition('<section id="plan"')[2])
    assert settings == [("nemesis", "partition, kill"), ("nodes", "5"), ("replication", "async"), ("target", "leader")]


def test_a_broken_history_still_gives_an_html_report_that_names_the_problem(tmp_path: Path) -> None:
    history = stale_history()
    run = write_run(tmp_path, history, result_of(history, [stale_anomaly(history)]))
    run.history_path.write_bytes(b"{]\n")
    saving.write_reports(run, run.result())
    page = run.report_path.read_text(encoding="utf-8")
    assert "p2 read 3 after p7 had read 5" in page
    assert "history.jsonl, line 1" in page


def test_equal_runs_give_equal_html_reports() -> None:
    pages = {render_page(result_of(busy_history(300)), busy_history(300)) for _ in range(2)}
    assert len(pages) == 1


def test_an_anomaly_that_names_no_operation_has_no_picture() -> None:
    anomaly = Anomaly("n", "g", "Something is off.")
    page = render_page(result_of(History(stale_history().header, []), [anomaly]), None)
    assert "Something is off." in page
    assert 'class="picture"' not in page


# ── colours ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def read_themes() -> dict[str, dict[str, str]]:
    """Return the colours of the light and the dark theme by name. The two copies of the dark theme must be equal."""
    style = (ASSETS / "page.css").read_text(encoding="utf-8")
    style = style.replace("#fff;", "#ffffff;")
    blocks = re.findall(r':root(?:\[data-theme="(\w+)"\])? \{([^}]*--ground[^}]*)\}', style)
    light = []
    dark = []
    for theme, body in blocks:
        palette = dict(re.findall(r"--([\w-]+): (#[0-9a-f]{6})", body))
        if theme in ("", "light"):
            light.append(palette)
        else:
            dark.append(palette)
    assert len(light) == 1
    assert len(dark) == 2
    assert dark[0] == dark[1]
    return {"light": light[0], "dark": dark[0]}


def to_linear_rgb(colour: str) -> list[float]:
    """Convert "#rrggbb" in sRGB to three linear channels between 0 and 1."""
    channels = []
    for byte in bytes.fromhex(colour.removeprefix("#")):
        encoded = byte / 255
        if encoded <= 0.04045:
            channels.append(encoded / 12.92)
        else:
            channels.append(((encoded + 0.055) / 1.055) ** 2.4)
    return channels


def dot(weights: Sequence[float], channels: Sequence[float]) -> float:
    return sum(weight * channel for weight, channel in zip(weights, channels, strict=True))


def contrast(first: str, second: str) -> float:
    """Return the contrast ratio as WCAG 2.1 defines it. Text needs 4.5, and graphics need 3."""
    luminance_weights = (0.2126, 0.7152, 0.0722)
    darker, lighter = sorted(dot(luminance_weights, to_linear_rgb(colour)) for colour in (first, second))
    return (lighter + 0.05) / (darker + 0.05)


TEXT_COLOURS = (
    "ink",
    "soft",
    "faint",
    "bad",
    "good",
    "caution",
    "fault-ink",
    "accent",
    "fail-text",
)


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_text_is_readable(theme: str) -> None:
    colours = read_themes()[theme]
    for name in TEXT_COLOURS:
        for background in ("ground", "surface"):
            assert contrast(colours[name], colours[background]) >= 4.5, f"{name} on {background}"
    for name, background in (
        ("bad", "bad-ground"),
        ("good", "good-ground"),
        ("lead-ink", "lead"),
        ("ink", "sunken"),
        ("surface", "bad"),
    ):
        assert contrast(colours[name], colours[background]) >= 4.5, f"{name} on {background}"


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_marks_stand_out_from_the_background(theme: str) -> None:
    colours = read_themes()[theme]
    for name in ("ok", "fail", "info", "bad", "fault"):
        assert contrast(colours[name], colours["surface"]) >= 3.0, name
    assert contrast("#ffffff", colours["ok-box"]) >= 4.5, "words inside a box"


VISION_MATRICES = {  # Machado, Oliveira and Fernandes 2009, severity 1.0, on linear RGB
    "normal": ((1, 0, 0), (0, 1, 0), (0, 0, 1)),
    "protan": ((0.152286, 1.052583, -0.204868), (0.114503, 0.786281, 0.099216), (-0.003882, -0.048116, 1.051998)),
    "deutan": ((0.367322, 0.860646, -0.227968), (0.280085, 0.672501, 0.047413), (-0.011820, 0.042940, 0.968881)),
    "tritan": ((1.255528, -0.076749, -0.178779), (-0.078411, 0.930809, 0.147602), (0.004733, 0.691367, 0.303900)),
}


def to_lab(linear_rgb: list[float]) -> list[float]:
    """Convert to CIE L*a*b* under D65, in which distance approximates the perceived difference."""
    rgb_to_xyz = ((0.4124, 0.3576, 0.1805), (0.2126, 0.7152, 0.0722), (0.0193, 0.1192, 0.9505))
    white_point = (0.9505, 1.0, 1.089)
    compressed = []
    for row, white in zip(rgb_to_xyz, white_point, strict=True):
        relative = dot(row, linear_rgb) / white
        if relative > 0.008856:
            compressed.append(relative ** (1 / 3))
        else:
            compressed.append(7.787 * relative + 16 / 116)
    x, y, z = compressed
    return [116 * y - 16, 500 * (x - y), 200 * (y - z)]


def perceive(colour: str, vision: str) -> list[float]:
    """Return the L*a*b* of the colour that a person with this kind of vision sees."""
    mixed = [dot(row, to_linear_rgb(colour)) for row in VISION_MATRICES[vision]]
    return to_lab([min(1.0, max(0.0, channel)) for channel in mixed])


@pytest.mark.parametrize("vision", sorted(VISION_MATRICES))
@pytest.mark.parametrize("theme", ["light", "dark"])
def test_outcome_colours_are_distinct_under_colour_blindness(theme: str, vision: str) -> None:
    colours = read_themes()[theme]
    for first, other in itertools.combinations(("ok", "fail", "info"), 2):
        distance = math.dist(perceive(colours[first], vision), perceive(colours[other], vision))
        assert distance >= 40, f"{first} and {other}"


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_failed_operations_are_not_red_like_anomalies(theme: str) -> None:
    red, _, blue = to_linear_rgb(read_themes()[theme]["fail"])
    assert red < 1.5 * blue
