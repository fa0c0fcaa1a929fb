"""Checks every claim of a counterexample against the lines of history.jsonl and of the nodes' logs.

This oracle knows the sentences of the counterexample and the log lines of the leader-follower store, and shares no code
with what writes the counterexample. An unknown sentence counts as a problem, so that no new one goes unchecked.

Everything is plain JSON here. An event without a "type" is an invocation, and an operation is named by the index of its
invocation.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from splitbrain.archive.store import Run
from splitbrain.formats.files import read_content

Json = dict[str, Any]

MOMENTS_MAX = 9
ROUNDING = 0.06
"""A counterexample gives a duration with two digits, so it may be off by this fraction."""
UNITS_NS = {"µs": 1e3, "ms": 1e6, "s": 1e9}
FAULT_VERBS = {  # singular, plural
    "kill": ("is killed", "are killed"),
    "pause": ("is paused", "are paused"),
    "power": ("loses power", "lose power"),
}
END_WORDS = {"partition": "heals", "kill": "again", "power": "again", "pause": "resume"}

ELECTED_LINE = r"leader of generation (?P<generation>\d+)"
ELECTED_LINE_WITH_END = ELECTED_LINE + r", log ends at \((?P<end_generation>\d+), (?P<end_index>\d+)\)"
DROPPED_LINE = r"dropped (?P<count>\d+) entries after (?P<after>\d+)"
ELECTION_SENTENCE = (
    r"(?:The others elect (?P<chosen>\w+)|(?P<winner>\w+) is elected)(?:; its log lacks (?P<lacked>.+?))?\."
    r"(?: (?P<old_leader>\w+) still (?P<verb>acknowledges|serves) (?P<count>[\d,]+)"
    r" (?:write|request|transaction|read)s?\.)?"
)
DELETION_SENTENCE = (
    r"(?P<node>\w+)(?: follows (?P<leader>\w+), and)? deletes (?P<count>[\d,]+) log entr(?:y|ies),"
    r" (?:that of )?(?P<value>.+?)(?: among them)?\."
)


def find_false_claims(run: Path) -> list[str]:
    """Return a sentence for each claim of a run's counterexample that the run's other files do not support."""
    oracle = CounterexampleOracle(run)
    moments = oracle.counterexample.get("moments", [])
    problems = [problem for moment in moments for problem in oracle.check_moment(moment)]

    times_ns = [moment["time_ns"] for moment in moments]
    numbers = [moment["number"] for moment in moments]
    if times_ns != sorted(times_ns) or numbers != list(range(1, len(moments) + 1)):
        problems.append("the moments are not in order")

    problems += oracle.check_faults_are_complete()

    groups = oracle.counterexample.get("groups", ())
    has_example = any(group.get("ops") for group in groups) or any(each["form"] == "audit" for each in moments)
    decisive_count = sum(moment.get("decisive", False) for moment in moments)
    if len(moments) > MOMENTS_MAX or decisive_count != int(has_example):
        problems.append(f"{len(moments)} moments, of which {decisive_count} are decisive")

    for group in groups:
        if group["name"] == "lost-write":
            problems += oracle.check_lost_writes(group)
    return problems


class CounterexampleOracle:
    """The files of one run directory.

    Attributes:
        completions: The completion of each client operation, by the index of its invocation.
        logs: Each node's log, as (nanoseconds on the clock of the history, text).
    """

    def __init__(self, run: Path) -> None:
        self.run = run
        self.counterexample = json.loads((run / "counterexample.json").read_text())
        _header, *lines = read_content(Run(run).history_path).decode().splitlines()
        self.events: list[Json] = [json.loads(line) for line in lines]
        self.completions = _pair_events(self.events)
        run_log = [json.loads(line) for line in (run / "log.jsonl").read_text().splitlines()]
        origin_ns = next(entry["clock_ns"] for entry in run_log if entry["event"] == "history")
        self.logs = {path.parent.name: _read_log(path, origin_ns) for path in sorted(run.glob("nodes/*/server.log"))}

    def check_moment(self, moment: Json) -> Iterator[str]:
        """Yield the problems of one line of the counterexample."""
        text = moment["text"]
        if "log" in moment:
            log = moment["log"]
            line = self.logs[log["node"]][log["line"] - 1]
            if line != (moment["time_ns"], log["text"]):
                yield f"{text} names a line of the log that is another one: {line}"
        rules = {
            "fault": self._is_true_fault,
            "healed": self._is_true_healing,
            "election": self._is_true_election,
            "deletion": self._is_true_deletion,
            "operation": self._is_true_operation,
            "group": self._is_true_group,
            "audit": self._is_true_audit,
        }
        is_true = rules.get(moment["form"])
        if is_true is None or not is_true(moment):
            yield f"not shown: {text}"

    def check_faults_are_complete(self) -> Iterator[str]:
        """Check that each fault that began in the context is a step, or lies in a group that counts its type."""
        moments = self.counterexample.get("moments")
        if not moments:
            return
        start_ns, end_ns = self.counterexample["context_ns"]
        groups = [moment for moment in moments if moment["form"] == "group"]
        for fault in self._list_faults_without_step(start_ns, end_ns):
            word = fault["kind"].split("-")[0]
            if not any(word in group["text"] and fault["start_ns"] <= group["stop_ns"] for group in groups):
                yield f"{fault['fault']} is missing"

    def _list_faults_without_step(self, start_ns: int, end_ns: int) -> list[Json]:
        """List the faults that began in an interval, and have no step of their own."""
        shown = {moment.get("fault") for moment in self.counterexample["moments"]}
        faults = json.loads((self.run / "verdict.json").read_text())["faults"]
        return [fault for fault in faults if start_ns <= fault["start_ns"] <= end_ns and fault["fault"] not in shown]

    def _is_true_group(self, moment: Json) -> bool:
        """Whether at least as many events of each type happened in a group's time, on the nodes that it names."""
        start_ns, stop_ns = moment["time_ns"], moment["stop_ns"]
        faults = self._list_faults_without_step(start_ns, stop_ns)
        *phrases, last = moment["text"].split("; ")
        if abs(float(last.removeprefix("the last at ").removesuffix(" s.")) - stop_ns / 1e9) > 0.006:
            return False
        for phrase in phrases:
            count, word, *_ = phrase.split()
            nodes = set(re.findall(r"\bn\d\b", phrase))
            if pattern := {"leader": ELECTED_LINE, "log": DROPPED_LINE}.get(word):
                times_ns = [time_ns for node in nodes for time_ns, _ in self._search_log(node, pattern)]
                actual = sum(start_ns <= time_ns <= stop_ns for time_ns in times_ns)
            else:
                same_type = [fault for fault in faults if fault["kind"].startswith(word.removesuffix("s"))]
                actual = sum(nodes.issuperset(fault["nodes"]) for fault in same_type)
            if actual < int(count):
                return False
        return True

    def _is_true_audit(self, moment: Json) -> bool:
        """Whether an audit ended then, with these values for a key that the example's operation was last to change."""
        subject = re.search(r" for (?:the element \S+ of )?(\S+), while", moment["text"])
        if subject is None or not moment["text"].startswith("In an audit, "):
            return False
        answers = {}
        for nodes, value in re.findall(
            r"((?:n\d(?:, | and )?)+) had (.+?)(?= for |, n\d| and n\d|\.$)", moment["text"]
        ):
            answers |= dict.fromkeys(re.findall(r"n\d", nodes), None if value == "nothing" else value)
        claim = (subject[1], answers, self._operations[0]["index"])
        for event in self.events:
            if event["f"] == "audit" and abs(event["value"]["ended_s"] * 1e9 - moment["time_ns"]) <= 1:
                differences = event["value"]["differences"]
                return claim in [(each["key"], each["answers"], each["changed_by"]) for each in differences]
        return False

    def _search_log(self, node: str, pattern: str) -> Iterator[tuple[int, re.Match[str]]]:
        for time_ns, text in self.logs[node]:
            if match := re.match(pattern, text):
                yield time_ns, match

    # ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _find_fault_events(self, fault: str, prefix: str) -> tuple[Json, Json]:
        """Return the invocation and the completion that start or stop a fault; `prefix` is "start-" or "stop-"."""
        last_invocations = {}  # by function
        for event in self.events:
            if event["process"] != "nemesis" or not event["f"].startswith(prefix):
                continue
            value = event.get("value")
            if "type" not in event:
                last_invocations[event["f"]] = event
            elif isinstance(value, dict) and value.get("fault") == fault:
                return last_invocations[event["f"]], event
        raise AssertionError(f"there is no {prefix} of {fault}")

    def _is_true_fault(self, moment: Json) -> bool:
        invocation, completion = self._find_fault_events(moment["fault"], "start-")
        fault = completion["value"]
        text = moment["text"]
        measured = json.loads((self.run / "verdict.json").read_text())["faults"]
        evidence = next(each for each in measured if each["fault"] == moment["fault"])
        if (" (unverified)" in text) == evidence["proven"]:
            return False
        text = text.replace(" (unverified)", "")
        if " (confirmed only after these steps)" in text:
            operations = [step for step in self.counterexample["moments"] if step["form"] == "operation"]
            if operations[-1]["time_ns"] >= completion["time"]:
                return False
            text = text.replace(" (confirmed only after these steps)", "")
        if duration := re.search(r", for (?P<number>[\d.]+) (?P<unit>µs|ms|s)\.$", text):
            stop, _ = self._find_fault_events(moment["fault"], "stop-")
            actual_ns = stop["time"] - moment["time_ns"]
            claimed_ns = float(duration["number"]) * UNITS_NS[duration["unit"]]
            if abs(claimed_ns - actual_ns) > ROUNDING * actual_ns:
                return False
            text = f"{text[: duration.start()]}."
        if offset := re.search(r" of up to ([\d,]+) ms", text):
            if _parse_number(offset[1]) != round(evidence["offset_ms"]):
                return False
            text = text.replace(offset[0], "")
        # A crash may occur at any time until the nemesis operation completes.
        latest_ns = completion["time"] if fault["kind"] in ("power", "kill") else invocation["time"]
        is_in_time = invocation["time"] <= moment["time_ns"] <= latest_ns
        return is_in_time and text in _list_fault_sentences(fault)

    def _is_true_healing(self, moment: Json) -> bool:
        invocation, completion = self._find_fault_events(moment["fault"], "stop-")
        fault = completion["value"]
        text = moment["text"]
        names_nodes = fault["kind"] == "partition" or all(node in text for node in fault["nodes"])
        return invocation["time"] == moment["time_ns"] and names_nodes and END_WORDS.get(fault["kind"], "ends") in text

    # ── elections and deletions ──────────────────────────────────────────────────────────────────────────────────────

    def _is_true_election(self, moment: Json) -> bool:
        time_ns = moment["time_ns"]
        if twins := re.match(r"(\w+) is elected for the same generation as (\w+)\.", moment["text"]):
            node, twin = twins.groups()
            generation = dict(self._search_log(node, ELECTED_LINE))[time_ns]["generation"]
            return any(line["generation"] == generation for _, line in self._search_log(twin, ELECTED_LINE))

        claim = re.fullmatch(ELECTION_SENTENCE, moment["text"])
        if claim is None:
            return False
        line = dict(self._search_log(claim["chosen"] or claim["winner"], ELECTED_LINE_WITH_END)).get(time_ns)
        if line is None:
            return False
        if claim["lacked"]:
            log_end = [int(line["end_generation"]), int(line["end_index"])]
            if not any(answer["version"] > log_end for answer in self._find_answers(claim["lacked"], time_ns)):
                return False
        if claim["old_leader"]:
            served = self._count_served(claim["old_leader"], time_ns, reads=claim["verb"] == "serves")
            return served == _parse_number(claim["count"])
        return True

    def _find_answers(self, value: str, until_ns: int) -> Iterator[Json]:
        """Yield the versioned completions, up to a time, of the example's operations that wrote or read a value."""
        for operation in self.counterexample["operations"]:
            completion = self.completions.get(operation["index"], {})
            values = [self.events[operation["index"]].get("value"), completion.get("value")]
            if "version" in completion and completion["time"] <= until_ns and value in json.dumps(values):
                yield completion

    def _count_served(self, node: str, since_ns: int, *, reads: bool) -> int:
        """Count the reads, or the changes, that a leader served between another's election and its own end."""
        elections = [line for time_ns, line in self._search_log(node, ELECTED_LINE) if time_ns < since_ns]
        generation = int(elections[-1]["generation"])
        ends_ns = [time_ns for time_ns, _ in self._search_log(node, "no longer leader|started|now ")]
        until_ns = next(time_ns for time_ns in ends_ns if time_ns > since_ns)
        count = 0
        for index, completion in self.completions.items():
            invocation = self.events[index]
            was_served = completion["type"] == "ok" and completion.get("node") == node
            if not was_served or not since_ns <= invocation["time"] <= until_ns or _is_read(invocation) != reads:
                continue
            if reads or "version" not in completion or completion["version"][0] == generation:
                count += 1
        return count

    def _is_true_deletion(self, moment: Json) -> bool:
        if rollback := re.fullmatch(r"(\w+) rolls its log back\.", moment["text"]):
            return moment["time_ns"] in dict(self._search_log(rollback[1], DROPPED_LINE))
        claim = re.fullmatch(DELETION_SENTENCE, moment["text"])
        if claim is None:
            return False
        node = claim["node"]
        for time_ns, line in self._search_log(node, DROPPED_LINE):
            if time_ns != moment["time_ns"] or int(line["count"]) != _parse_number(claim["count"]):
                continue
            following = self._search_log(node, r"following (\w+)")
            leaders = [match[1] for since_ns, match in following if since_ns <= time_ns]
            if claim["leader"] and [claim["leader"]] != leaders[-1:]:
                return False
            answers = self._find_answers(claim["value"], time_ns)
            return any(answer["node"] == node and _was_dropped(answer, line) for answer in answers)
        return False

    # ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _is_true_operation(self, moment: Json) -> bool:
        index = moment["operation"]
        invocation = self.events[index]
        completion = self.completions.get(index, {})
        outcome = completion.get("type", "info")
        text = moment["text"]
        names = {
            operation["index"]: operation.get("name") or operation["client"]
            for operation in self.counterexample["operations"]
        }
        if moment["time_ns"] not in (invocation["time"], completion.get("time", invocation["time"])):
            return False
        if not text.startswith(f"{names[index]} "):
            return False
        if ", acknowledged" in text and not (outcome == "ok" and f"acknowledged by {completion['node']}." in text):
            return False
        if re.search(r" from n\d", text) and f" from {completion['node']}" not in text:
            return False
        if "key" in invocation and invocation["key"] not in text:
            return False
        if "outcome unknown" in text:
            return outcome == "info"
        if invocation["f"] == "read" and (failure := re.search(r", but the operation fails(?:: (.*?))?…?\.$", text)):
            return outcome == "fail" and completion.get("error", "").startswith(failure[1] or "")
        return self._has_true_values(text, invocation, completion)

    @property
    def _operations(self) -> list[Json]:
        """The operations of the counterexample's example. If it is about a missed change, that comes first."""
        return [operation for operation in self.counterexample["operations"] if not operation.get("is_source")]

    def _has_true_values(self, text: str, invocation: Json, completion: Json) -> bool:
        argument: Any = invocation.get("value")
        result = completion.get("value")
        match invocation["f"]:
            case "read":
                return self._is_true_read(text, invocation.get("key", ""), result)
            case "txn":
                gone = re.search(r"\. (\S+) is (?:gone|missing)\.$", text)
                return gone is None or self._is_gone(json.loads(gone[1]), invocation["index"])
            case "cas":
                words = ["nothing" if value is None else str(value) for value in argument[:2]]
                return all(word in text for word in words)
            case "dequeue":
                if result is None or completion["type"] == "fail":
                    return " empty" in text
                return " empty" not in text and str(result) in text
            case "acquire":
                return ", while p" not in text or self._is_held_by_another(invocation, text)
        return argument is None or str(argument) in text

    def _is_true_read(self, text: str, key: str, result: Any) -> bool:
        _, _, answer = text.rpartition(": ")
        if answer.endswith(" is not there."):
            return json.loads(answer.removesuffix(" is not there.")) not in (result or [])
        if answer.endswith(" is there."):
            return json.loads(answer.removesuffix(" is there.")) in result
        if answer == "not found.":
            return result is None
        if ", an older value" in text and not self._is_older(key, result):
            return False
        value = answer.removesuffix(".").removesuffix(", an older value")
        is_shortened = value.startswith("[…")
        return is_shortened or value in (str(result), json.dumps(result, separators=(",", ":")))

    def _is_older(self, key: str, value: Any) -> bool:
        """Whether a value was there before the counterexample's write began, and nothing wrote it again."""
        write_index = self._operations[0]["index"]
        versions = [read["version"] for read in self._find_reads(key, value) if "version" in read]
        if versions and max(versions) < self.completions[write_index]["version"]:
            return True
        writers = self._find_writers(key, value)
        return len(writers) == 1 and self._find_end_index(writers[0]) < write_index

    def _find_writers(self, key: str, value: Any) -> list[int]:
        """Return the operations that may have written a value to a key."""
        writers = []
        for event in self.events:
            if "type" in event or event.get("key") != key or event["f"] not in ("write", "cas"):
                continue
            written = event["value"][1] if event["f"] == "cas" else event["value"]
            has_failed = self.completions.get(event["index"], {}).get("type") == "fail"
            if written == value and not has_failed:
                writers.append(event["index"])
        return writers

    def _find_reads(self, key: str, value: Any) -> Iterator[Json]:
        """Yield the completions of the reads that returned this value."""
        for index, completion in self.completions.items():
            is_read_of_key = self.events[index]["f"] == "read" and completion.get("key") == key
            if is_read_of_key and completion["type"] == "ok" and completion.get("value") == value:
                yield completion

    def _find_end_index(self, index: int) -> float:
        """Return the index of an operation's completion; infinity if it has none."""
        return float(self.completions.get(index, {}).get("index", math.inf))

    def _is_gone(self, value: Any, since_index: int) -> bool:
        """Whether no list that is read from then on has the value, although its append was acknowledged before."""
        writer = self._operations[0]["index"]
        key = next(key for f, key, element in self.events[writer]["value"] if f == "append" and element == value)
        if self.completions[writer]["type"] != "ok" or self._find_end_index(writer) > since_index:
            return False
        for index, completion in self.completions.items():
            if index < since_index or completion["type"] != "ok":
                continue
            for f, step_key, elements in completion["value"]:
                if f == "r" and step_key == key and value in (elements or []):
                    return False
        return True

    def _is_held_by_another(self, acquire: Json, text: str) -> bool:
        """Whether another client had the lock, and had not invoked a release when this one got it."""
        grants = [operation for operation in self._operations if self.events[operation["index"]]["f"] == "acquire"]
        holder = next(grant for grant in grants if grant["index"] != acquire["index"])
        first_grant = self.completions[holder["index"]]
        second_grant = self.completions[acquire["index"]]
        for event in self.events[: second_grant["index"]]:
            is_release_request = event["f"] == "release" and "type" not in event and event.get("key") == acquire["key"]
            if is_release_request and event["value"] == first_grant["value"]:
                return False
        return f"while {holder['client']} holds it" in text and first_grant["index"] < second_grant["index"]

    # ── lost writes ──────────────────────────────────────────────────────────────────────────────────────────────────

    def check_lost_writes(self, group: Json) -> Iterator[str]:
        """Check a group's counts, and that no final read shows a lost write, or what may have come after it."""
        lost = json.loads((self.run / "certificates" / "durability.json").read_text())["lost"]
        acknowledged = {
            index
            for index, completion in self.completions.items()
            if self.events[index]["f"] != "read" and completion["type"] == "ok"
        }
        counts = re.match(r"(?:at least )?([\d,]+)(?: of ([\d,]+))? ", group["text"])
        assert counts is not None
        if [_parse_number(count) for count in counts.groups() if count] != [len(lost), len(acknowledged)]:
            yield f"{group['text']}: there are {len(lost)} of {len(acknowledged)}"
        if sum(part["count"] for part in group["parts"]) != len(lost) or not set(lost) <= acknowledged:
            yield f"the parts of {group['text']} do not add up"
        covered = len(self._find_deleted(acknowledged) - set(lost))
        if "more" in group and f"another {covered:,} were deleted" not in group["more"]:
            yield f"{group['more']}: there are {covered}"
        before_final_reads = max(event["index"] for event in self.events if event["f"] == "final-reads")
        for index in lost:
            if not self._is_lost(index, before_final_reads):
                yield f"write {index} is there"

    def _find_deleted(self, changes: set[int]) -> set[int]:
        """Return the changes whose entries the node that acknowledged them dropped afterwards."""
        deleted = set()
        for node in self.logs:
            for time_ns, line in self._search_log(node, DROPPED_LINE):
                for index in changes:
                    completion = self.completions[index]
                    if completion["node"] == node and completion["time"] <= time_ns and _was_dropped(completion, line):
                        deleted.add(index)
        return deleted

    def _is_lost(self, write_index: int, before_final_reads: int) -> bool:
        """Whether all final reads of the write's key show something older, by its version or by real time."""
        key = self.events[write_index]["key"]
        final_reads = [
            completion
            for index, completion in self.completions.items()
            if index > before_final_reads and completion["type"] == "ok" and completion["key"] == key
        ]
        if not final_reads:
            return False
        version = self.completions[write_index]["version"]
        if all(read.get("version", [0, 0]) < version for read in final_reads):
            return True
        return all(self._was_written_before(write_index, key, read.get("value")) for read in final_reads)

    def _was_written_before(self, before_index: int, key: str, value: Any) -> bool:
        """Whether the one write of a value was over, or its value was seen, before an operation began."""
        writers = self._find_writers(key, value)
        if len(writers) != 1:
            return value is None and not writers  # the initial value
        [writer] = writers
        if self._find_end_index(writer) < before_index:
            return True
        for index, completion in self.completions.items():
            shows_value = completion["type"] == "ok" and completion.get("value") == value
            is_between = index > writer and completion["index"] < before_index
            if shows_value and is_between and self.events[index].get("key") == key:
                return True
        return False


def _pair_events(events: list[Json]) -> dict[int, Json]:
    completions = {}
    open_invocations: dict[Any, int] = {}  # by process
    for event in events:
        if event["process"] == "nemesis":
            continue
        if event.get("type", "invoke") == "invoke":
            open_invocations[event["process"]] = event["index"]
        else:
            completions[open_invocations.pop(event["process"])] = event
    return completions


def _read_log(path: Path, origin_ns: int) -> list[tuple[int, str]]:
    lines = []
    for line in path.read_text().splitlines():
        seconds, text = line.split(" ", 1)
        lines.append((round(float(seconds) * 1e9) - origin_ns, text))
    return lines


def _list_fault_sentences(fault: Json) -> list[str]:
    """Return every sentence that describes the start of a fault correctly."""
    kind = fault["kind"]
    nodes = fault["nodes"]
    subject = _join_names(nodes)
    if fault.get("roles") == ["leader"] and len(nodes) == 1:
        subject += ", the leader,"
    if kind in FAULT_VERBS:
        singular, plural = FAULT_VERBS[kind]
        verb = plural if len(nodes) > 1 else singular
        return [f"{subject} {verb}."]
    if kind == "clock-skew":
        return [f"Clock skew on {subject.removesuffix(',')}."]
    if kind != "partition":
        return [f"The {kind} fault begins on {_join_names(nodes)}: {fault['facts']['summary']}."]

    sentences = [f"Partition: {fault.get('detail')}."]
    sides = fault.get("detail", "").split(" | ")
    if len(sides) == 2 and sides[0].split() == nodes:
        others = sides[1].split()
        sentences.append(f"A partition separates {sides[0]} from {sides[1]}.")
        sentences.append(f"A partition isolates {subject} from {_join_names(others)}.")
        if len(nodes) == 1:
            count = ["no", "one", "two", "three", "four"][len(others)]
            sentences.append(f"A partition isolates {subject} from the other {count}.")
    return sentences


def _join_names(names: list[str]) -> str:
    *others, last = names
    return f"{', '.join(others)} and {last}" if others else last


def _parse_number(text: str) -> int:
    return int(text.replace(",", ""))


def _is_read(invocation: Json) -> bool:
    if invocation["f"] == "txn":
        return all(step[0] == "r" for step in invocation["value"])
    return bool(invocation["f"] == "read")


def _was_dropped(completion: Json, dropped_line: re.Match[str]) -> bool:
    """Whether the log entry of a response is among those that a line of DROPPED_LINE names."""
    _, log_index = completion["version"]
    after = int(dropped_line["after"])
    return bool(after < log_index <= after + int(dropped_line["count"]))
