"""Compares the reports of a run of the leader-follower store with its history and its servers' logs.

`read_truth` derives the leaders, the targets and times of faults, and the reads that violated a session guarantee. It
parses the raw files, and uses no code of the checkers or the reports. Each `compare_…` asserts that one report agrees.
"""

from __future__ import annotations

import contextlib
import gzip
import html
import io
import json
import re
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from splitbrain.harness.cli import main

Json = dict[str, Any]
GUARANTEES = ("linearizability", "read-your-writes", "monotonic-reads")
MAIN_JOB = f"--nemesis partition,clock-skew --check {','.join(GUARANTEES)}"
WEAK = "--replication async --read follower"
FAMILIES = {"partition": "partition", "clock-skew": "clock", "kill": "crash", "pause": "pause"}
SLACK_NS = 30_000_000
WIDTHS = (30, 40, 60, 80, 160)


@dataclass
class Fault:
    name: str
    kind: str
    nodes: list[str]
    detail: str
    start_ns: int
    injected_ns: int
    healing_ns: int = 0
    healed_ns: int = 0


@dataclass
class Truth:
    """What happened in a run.

    Attributes:
        elections: By (node, generation), the earliest and the latest time at which it can have been elected.
        writes: The (invocation, completion) of each acknowledged write.
        stale: By guarantee, the invocations of the reads that violate it.
        hops: By guarantee, how many reads tested it on another node.
    """

    elections: dict[tuple[str, int], tuple[float, float]]
    writes: list[tuple[Json, Json]]
    faults: list[Fault]
    stale: dict[str, list[Json]]
    hops: Counter[str]
    end_ns: int


def run_job(options: str, store: Path) -> tuple[int, Path]:
    """Return the exit code and the directory of a run."""
    return main(["run", *options.split(), "--store", str(store)]), (store / "latest").resolve()


# ── the truth ────────────────────────────────────────────────────────────────────────────────────────────────────────


def read_truth(run: Path) -> Truth:
    _header, *events = map(json.loads, gzip.decompress((run / "history.jsonl.gz").read_bytes()).splitlines())
    running = {}
    pairs = []
    for event in events:
        if event.get("type", "invoke") == "invoke":
            running[event["process"], event["f"]] = event
        elif event["type"] == "ok" and (event["process"], event["f"]) in running:
            pairs.append((running[event["process"], event["f"]], event))
    writes = [(call, response) for call, response in pairs if call["f"] == "write"]
    stale, hops = _follow_sessions(events, pairs)
    return Truth(_read_elections(run, writes), writes, _read_faults(pairs), stale, hops, events[-1]["time"])


def _read_faults(pairs: list[tuple[Json, Json]]) -> list[Fault]:
    faults = {}
    for call, response in pairs:
        value = response.get("value")
        if call["f"].startswith("start-"):
            faults[value["fault"]] = Fault(
                value["fault"], value["kind"], value["nodes"], value["detail"], call["time"], response["time"]
            )
        elif call["f"].startswith("stop-"):
            faults[value["fault"]].healing_ns = call["time"]
            faults[value["fault"]].healed_ns = response["time"]
    return list(faults.values())


def _follow_sessions(events: list[Json], pairs: list[tuple[Json, Json]]) -> tuple[dict[str, list[Json]], Counter[str]]:
    """A read is stale if its session had written, or read, a newer write of that key.

    A write is newer if it has a higher version, or if it began after the other had been acknowledged.
    """
    acknowledged_at = {call["value"]: response["index"] for call, response in pairs if call["f"] == "write"}
    began_at = {event["value"]: event["index"] for event in events if event["f"] == "write" and "type" not in event}
    final_index = next(event["index"] for event in events if event["f"] == "final-reads")
    latest_begin = {}
    stale: dict[str, list[Json]] = {"read-your-writes": [], "monotonic-reads": []}
    hops = Counter[str]()
    newest = {}
    last_node = {}
    for call, response in pairs:
        if call["f"] not in ("read", "write"):
            continue
        for guarantee, f in (("read-your-writes", "write"), ("monotonic-reads", "read")):
            earlier = (call.get("session", call["process"]), call["key"], f)
            if call["f"] == "read" and earlier in newest:
                hops[guarantee] += call["index"] < final_index and last_node.get(earlier) not in (
                    None,
                    response["node"],
                )
                is_older = acknowledged_at.get(response.get("value"), len(events)) < latest_begin[earlier]
                if is_older or response["version"] < newest[earlier]:
                    stale[guarantee].append(call)
        own = (call.get("session", call["process"]), call["key"], call["f"])
        newest[own] = max(response["version"], newest.get(own, []))
        latest_begin[own] = max(began_at.get(response.get("value"), -1), latest_begin.get(own, -1))
        if response.get("value") is not None:
            last_node[own] = response["node"]
    return stale, hops


def _read_elections(run: Path, writes: list[tuple[Json, Json]]) -> dict[tuple[str, int], tuple[float, float]]:
    plan = json.loads((run / "plan.json").read_text())
    elections = {}
    for log in run.glob("nodes/*/*.log"):
        for stamp, number in re.findall(r"(?m)^(\S+) (?:n\d+ )?leader of generation (\d+)", log.read_text()):
            generation = int(number)
            if plan["on"] == "sim":
                earliest_ns = latest_ns = max(0, float(stamp) * 1e9 - _read_start(run)["clock_ns"])
            else:
                # The timestamp may be skewed. But a quorum acknowledges no write of an older generation afterwards.
                older = [call["time"] for call, response in writes if response["version"][0] < generation]
                newer = [response["time"] for _, response in writes if response["version"][0] >= generation]
                earliest_ns = max(older, default=0) if plan["options"]["replication"] == "quorum" else 0
                latest_ns = min(newer, default=float("inf"))
            elections[log.parent.name, generation] = (earliest_ns, latest_ns)
    return elections


def _read_start(run: Path) -> Json:
    entries = map(json.loads, (run / "log.jsonl").read_text().splitlines())
    return next(entry for entry in entries if entry["event"] == "history")


def restamp_as_on_docker(run: Path, truth: Truth) -> None:
    """Give the logs of a simulated run the timestamps of the nodes' skewed clocks, and write its reports again."""
    start = _read_start(run)
    start_s = datetime.fromisoformat(start["at"]).timestamp()
    for log in run.glob("nodes/*/*.log"):
        lines = []
        for line in log.read_text().splitlines():
            stamp, _, message = line.partition(" ")
            time_ns = float(stamp) * 1e9 - start["clock_ns"]
            offset_s = _find_offset_s(truth, log.parent.name, time_ns)
            lines.append(f"{start_s + time_ns / 1e9 + offset_s:.6f} {message}\n")
        log.write_text("".join(lines))
    end = datetime.fromtimestamp(start_s + truth.end_ns / 1e9 + 1, UTC).isoformat()
    entries = [start, {"at": end, "event": "phase", "name": "tear down"}]
    (run / "log.jsonl").write_text("".join(f"{json.dumps(entry)}\n" for entry in entries))
    verdict = json.loads((run / "verdict.json").read_text())
    verdict["plan"]["on"] = "docker"
    (run / "verdict.json").write_text(json.dumps(verdict))
    (run / "plan.json").write_text(json.dumps(verdict["plan"]))
    (run / "counterexample.json").unlink()
    show(run, "files")


def _find_offset_s(truth: Truth, node: str, time_ns: float) -> float:
    for fault in truth.faults:
        if fault.kind == "clock-skew" and node in fault.nodes and fault.injected_ns <= time_ns < fault.healed_ns:
            return int(re.findall(rf"{node} (\S+) ms", fault.detail)[0]) / 1000
    return 0.0


# ── the reports ──────────────────────────────────────────────────────────────────────────────────────────────────────


def show(run: Path, report_format: str, width: int = 80) -> str:
    with pytest.MonkeyPatch.context() as patch, contextlib.redirect_stdout(io.StringIO()) as output:
        patch.setenv("COLUMNS", str(width))
        main(["show", str(run), "--format", report_format])
    return output.getvalue()


def compare_reports(run: Path, truth: Truth, widths: tuple[int, ...] = WIDTHS) -> None:
    compare_json(run, truth)
    compare_html(run, truth)
    compare_junit(run, truth)
    for width in widths:
        compare_terminal(show(run, "terminal", width), truth)
        compare_details(show(run, "details", width), truth)


def compare_json(run: Path, truth: Truth) -> None:
    verdict = json.loads((run / "verdict.json").read_text())
    reported = [(fault["kind"], fault["nodes"], fault["start_ns"], fault["stop_ns"]) for fault in verdict["faults"]]
    assert reported == [(fault.kind, fault.nodes, fault.start_ns, fault.healed_ns) for fault in truth.faults]
    findings = {finding["kind"]["name"]: (finding["count"], finding["at_least"]) for finding in verdict["findings"]}
    counterexample = json.loads((run / "counterexample.json").read_text())
    groups = {group["name"]: group for group in counterexample.get("groups", ())}
    for guarantee, reads in truth.stale.items():
        assert findings.get(guarantee, (0, False)) == (len(reads), False)
        density = Counter(dict(enumerate(groups.get(guarantee, {}).get("density", ()))))
        assert +density == _count_by_hundredth(reads, truth)
    _compare_rows(" ".join(f"{row['guarantee']} {row['detail']}" for row in counterexample["guarantees"]), truth)
    _compare_leaders(counterexample["nodes"], truth)


def compare_html(run: Path, truth: Truth) -> None:
    page = (run / "report.html").read_text()
    body, _, scripts = page.partition("<body>")[2].partition('<script type="application/json" id="data">')
    text = " ".join(html.unescape(re.sub(r"<[^>]*>", " ", body)).split())
    _compare_rows(text, truth)
    _compare_fault_counts(text, truth)

    timeline = json.loads(scripts.partition("</script>")[0])
    _compare_leaders(timeline["nodes"], truth)
    _compare_fault_spans(timeline, truth)
    groups = re.findall(r'<b class="count">([\d,]+\+?)</b>.*?<small>(.*?)</small>(.*?)</summary>', body)
    del groups[: len(json.loads((run / "verdict.json").read_text())["titles"])]
    for guarantee, reads in truth.stale.items():
        marked = {anomaly["decisive_op"] for anomaly in timeline["anomalies"] if anomaly["name"] == guarantee}
        marked.update(index for kind in timeline["further"] if kind["name"] == guarantee for index in kind["ops"])
        assert marked == {read["index"] for read in reads}
        if reads:
            name = guarantee.replace("-", " ")
            [(count, plot)] = [(count, plot) for count, note, plot in groups if note.startswith(f"{name} ·")]
            assert count == f"{len(reads):,}"
            assert set(map(int, re.findall(r"M(\d+) \d+v", plot))) == set(_count_by_hundredth(reads, truth))
    if groups:
        total = sum(int(re.sub(r"\D", "", count)) for count, _, _ in groups)
        assert f"{total:,} anomal" in text


def compare_junit(run: Path, truth: Truth) -> None:
    cases = {case.get("name"): case for case in ElementTree.parse(run / "junit.xml").iter("testcase")}
    text = " ".join(f"{name} {case.findtext('system-out')}" for name, case in cases.items())
    _compare_rows(text, truth)
    _compare_fault_counts(text, truth)
    assert cases["durability"].find("skipped") is not None
    for guarantee, reads in truth.stale.items():
        assert (cases[guarantee].find("failure") is not None) == bool(reads)
        assert cases[guarantee].find("skipped") is None
    for fault in truth.faults:
        [line] = [line for line in text.splitlines() if line.startswith(f"{fault.name}: ")]
        assert f"from {fault.start_ns / 1e9:.2f} s to {fault.healed_ns / 1e9:.2f} s" in line
        assert all(node in line for node in fault.nodes)


def compare_terminal(output: str, truth: Truth) -> None:
    text = " ".join(output.split())
    _compare_rows(text, truth)
    _compare_fault_counts(text, truth)
    for reads in truth.stale.values():
        assert not reads or re.search(rf"found .*(?<!at least )\b{len(reads):,} read", text)


def compare_details(output: str, truth: Truth) -> None:
    if re.search(r"(?m)^VALID", output):  # it has the timeline of the whole run
        assert set(re.findall(r"(?m)^ (n\d) .*[━=]", output)) == {node for node, _ in truth.elections}
        rows = re.findall(r"(?m)^ (partition|clock-skew) +(\S)", output)
        assert {kind for kind, _ in rows} == {fault.kind for fault in truth.faults} & {"partition", "clock-skew"}
        assert len({sign for _, sign in rows}) == len(rows)


def _count_by_hundredth(reads: list[Json], truth: Truth) -> Counter[int]:
    return Counter(min(99, 100 * read["time"] // truth.end_ns) for read in reads)


def _compare_rows(text: str, truth: Truth) -> None:
    assert "durability Not checked." in text
    if any(truth.stale.values()):
        assert "not linearizable. The checker stops at the first violation of each key." in text
    for guarantee, reads in truth.stale.items():
        if reads:
            assert f"{guarantee} {len(reads):,} violation" in text
        elif truth.hops[guarantee]:
            assert f"{guarantee} Checked {truth.hops[guarantee]:,} read" in text
        else:
            assert re.search(rf"{guarantee} Checked [\d,]+ reads after a \w+; none went to another replica", text)


def _compare_fault_counts(text: str, truth: Truth) -> None:
    for kind, count in Counter(fault.kind for fault in truth.faults).items():
        assert f" {count} {kind.replace('-', ' ')}" in text


def _compare_fault_spans(timeline: Json, truth: Truth) -> None:
    bands = [(band["family"], round(band["start"] * 1000), round(band["stop"] * 1000)) for band in timeline["faults"]]
    assert bands == [(FAMILIES[fault.kind], fault.start_ns, fault.healed_ns) for fault in truth.faults]
    proven = {band["id"] for band in timeline["faults"] if band["proven"]}
    for row in timeline["nodes"]:
        faults = [fault for fault in truth.faults if row["node"] in fault.nodes and fault.name in proven]
        for span, fault in zip(row.get("troubles", ()), faults, strict=True):
            assert span["family"] == FAMILIES[fault.kind]
            assert fault.start_ns <= span["start_ns"] <= fault.injected_ns + SLACK_NS
            assert fault.healing_ns <= span["stop_ns"] <= fault.healed_ns


def _compare_leaders(rows: list[Json], truth: Truth) -> None:
    """Every leader is shown, and no other. Unless it is marked as ambiguous, it is shown at the right time."""
    terms: dict[tuple[str, int], list[Json]] = {}
    for row in rows:
        for role in row.get("roles", ()):
            if role["state"] != "follower":
                terms.setdefault((row["node"], role.get("generation", 0)), []).append(role)
    first_generation = min(response["version"][0] for _, response in truth.writes)  # older ones predate the history
    assert {term for term in truth.elections if term[1] >= first_generation} <= set(terms) <= set(truth.elections)
    kills = [fault for fault in truth.faults if fault.kind == "kill"]
    for term, roles in terms.items():
        if any(role.get("is_time_ambiguous") for role in roles):
            assert any(fault.kind == "clock-skew" and term[0] in fault.nodes for fault in truth.faults)
            continue
        earliest_ns, latest_ns = truth.elections[term]
        assert earliest_ns - SLACK_NS <= roles[0]["start_ns"] <= latest_ns + SLACK_NS, term
        # A server still responds while it is being killed.
        stop_ns = next(
            (kill.injected_ns for kill in kills if kill.start_ns == roles[-1]["stop_ns"]), roles[-1]["stop_ns"]
        )
        for call, response in truth.writes:
            if (response["node"], response["version"][0]) == term:
                assert call["time"] <= stop_ns + SLACK_NS, term
