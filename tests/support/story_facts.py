"""Derives every claim of a story again, from the lines of history.jsonl and of the nodes' logs.

It knows the sentences of the story and the log lines of the store, and shares no code with what writes the story:

    problems(run_directory)      [] or one sentence for each claim that the files do not show

An unknown sentence counts as a problem, so that no new one goes unchecked.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from splitbrain.harness.archive.store import Run
from splitbrain.harness.history.files import read_content

NOTHING = "nothing"
READS = ("read", "r")


class Facts:
    """One run directory."""

    def __init__(self, run: Path) -> None:
        self.run = run
        lines = read_content(Run(run).history_path).decode().splitlines()
        self.header, self.events = json.loads(lines[0]), [json.loads(line) for line in lines[1:]]
        self.story = json.loads((run / "story.json").read_text())
        started = [json.loads(line) for line in (run / "log.jsonl").read_text().splitlines()]
        self.clock_ns = next(event["clock_ns"] for event in started if event["event"] == "history")
        self.logs = {log.parent.name: self._log(log) for log in sorted(run.glob("nodes/*/server.log"))}
        self.ends: dict[int, dict[str, Any]] = {}
        begun: dict[Any, int] = {}
        for event in self.events:
            if event["process"] == "nemesis":
                continue
            if event.get("type", "invoke") == "invoke":
                begun[event["process"]] = event["index"]
            else:
                self.ends[begun.pop(event["process"])] = event

    def _log(self, path: Path) -> list[tuple[int, str]]:
        """(nanoseconds on the clock of the history, text) of each line."""
        rows = (line.split(" ", 1) for line in path.read_text().splitlines())
        return [(round(float(stamp) * 1e9) - self.clock_ns, text) for stamp, text in rows]

    def logged(self, node: str, pattern: str) -> Iterator[tuple[int, re.Match[str]]]:
        for time_ns, text in self.logs[node]:
            if (match := re.match(pattern, text)) is not None:
                yield time_ns, match

    # ── one moment ───────────────────────────────────────────────────────────────────────────────────────────────────

    def check(self, moment: dict[str, Any]) -> Iterator[str]:
        """Yield the problems of one line of the story."""
        text = moment["text"]
        if (log := moment.get("log")) is not None:
            path_line = self.logs[log["node"]][log["line"] - 1]
            if path_line[1] != log["text"] or path_line[0] != moment["time_ns"]:
                yield f"{text} names a line of the log that is another one: {path_line}"
        rules: dict[str, Callable[[dict[str, Any]], bool]] = {
            "fault": self._fault,
            "lifted": self._lifted,
            "election": self._election,
            "deletion": self._deletion,
            "operation": self._operation,
        }
        if moment["form"] not in rules or not rules[moment["form"]](moment):
            yield f"not shown: {text}"

    def _nemesis(self, moment: dict[str, Any], verb: str) -> tuple[dict[str, Any], dict[str, Any]]:
        """Invocation and completion of the fault that the line is about."""
        for position, event in enumerate(self.events):
            value = event.get("value")
            if event["process"] != "nemesis" or not isinstance(value, dict) or value.get("fault") != moment["fault"]:
                continue
            if event["f"].startswith(verb) and event.get("type") == "ok":
                invoked = [e for e in self.events[:position] if e["process"] == "nemesis" and e["f"] == event["f"]]
                return [e for e in invoked if "type" not in e][-1], event
        raise AssertionError(f"there is no {verb} of {moment['fault']}")

    def _fault(self, moment: dict[str, Any]) -> bool:
        invoked, done = self._nemesis(moment, "start-")
        value = done["value"]
        text = moment["text"]
        if (length := re.search(r", for ([\d.]+) (µs|ms|s)\.$", text)) is not None:
            unit_ns = {"µs": 1e3, "ms": 1e6, "s": 1e9}[length[2]]
            lasted_ns = self._nemesis(moment, "stop-")[0]["time"] - moment["time_ns"]
            if abs(float(length[1]) * unit_ns - lasted_ns) > 0.06 * lasted_ns:
                return False
            text = f"{text[: length.start()]}."
        nodes = value["nodes"]
        leader = value.get("roles") == ["leader"]
        names = " and ".join(filter(None, [", ".join(nodes[:-1]), nodes[-1]]))
        who = f"{names}, the leader," if leader and len(nodes) == 1 else names
        s = "" if len(nodes) > 1 else "s"
        sides = value.get("detail", "").split(" | ")
        expected = {
            "kill": [f"{who} {'are' if len(nodes) > 1 else 'is'} killed."],
            "pause": [f"{who} {'are' if len(nodes) > 1 else 'is'} paused."],
            "power": [f"{who} lose{s} power."],
            "clock": [f"{who} {'have their clocks' if len(nodes) > 1 else 'has its clock'} changed."],
            "partition": [f"The network is cut: {value.get('detail')}."],
        }.get(value["kind"], [f"The fault {value['kind']} begins on {names}."])
        if value["kind"] == "partition" and len(sides) == 2 and sides[0].split() == nodes:
            others = sides[1].split()
            count = ["no", "one", "two", "three", "four"][len(others)]
            expected += [f"The network cuts {who} off from the other {count}."] if len(nodes) == 1 else []
            rest = " and ".join([", ".join(others[:-1]), others[-1]]) if len(others) > 1 else others[0]
            expected += [f"The network cuts {who} off from {rest}."]
            expected += [f"The network splits into {sides[0]} and {sides[1]}."]
        latest_ns = done["time"] if value["kind"] == "power" else invoked["time"]
        return value["proven"] and invoked["time"] <= moment["time_ns"] <= latest_ns and text in expected

    def _lifted(self, moment: dict[str, Any]) -> bool:
        invoked, done = self._nemesis(moment, "stop-")
        value = done["value"]
        text = moment["text"]
        words = {"partition": "whole again", "kill": "again", "power": "again", "pause": "resume", "clock": "again"}
        named = value["kind"] == "partition" or all(node in text for node in value["nodes"])
        return invoked["time"] == moment["time_ns"] and named and words.get(value["kind"], "ends") in text

    def _election(self, moment: dict[str, Any]) -> bool:
        text = moment["text"]
        if (twins := re.match(r"(\w+) is elected for the same generation as (\w+)\.", text)) is not None:
            own, other = (dict(self.logged(node, r"leader of generation (\d+)")) for node in twins.groups())
            return own[moment["time_ns"]][1] in {match[1] for match in other.values()}
        match = re.fullmatch(
            r"(?:The others elect (\w+)|(\w+) is elected)(?:, whose log lacks (.+?))?\."
            r"(?: (\w+) still (says \"done\" to|answers) ([\d,]+) (write|request|transaction|read)s?\.)?",
            text,
        )
        if match is None:
            return False
        node = match[1] or match[2]
        times = dict(self.logged(node, r"leader of generation (\d+), log ends at \((\d+), (\d+)\)"))
        if moment["time_ns"] not in times:
            return False
        elected = times[moment["time_ns"]]
        if match[3] and not self._lacks(match[3], (int(elected[2]), int(elected[3])), moment["time_ns"]):
            return False
        return not match[4] or self._still(match[4], moment["time_ns"], match[5], int(match[6].replace(",", "")))

    def _lacks(self, value: str, end: tuple[int, int], time_ns: int) -> bool:
        """Whether the value was answered before, with a version after the end of that log."""
        return any(tuple(done["version"]) > end for done in self._answers_with(value, time_ns))

    def _answers_with(self, value: str, time_ns: int) -> Iterator[dict[str, Any]]:
        """The answers up to a time to those operations of the example that wrote or read a value."""
        for operation in self.story["operations"]:
            done = self.ends.get(operation["index"], {})
            values = [self.events[operation["index"]].get("value"), done.get("value")]
            if "version" in done and done["time"] <= time_ns and value in json.dumps(values):
                yield done

    def _still(self, node: str, since_ns: int, what: str, count: int) -> bool:
        """What a leader answered between the election of another one and the end of its own leadership."""
        led = [(t, m) for t, m in self.logged(node, r"leader of generation (\d+)") if t < since_ns]
        generation = int(led[-1][1][1])
        ends = [t for t, _ in self.logged(node, r"no longer leader|started|now ") if t > since_ns]
        answered = 0
        for index, done in self.ends.items():
            begun = self.events[index]
            if done["type"] != "ok" or done.get("node") != node or not since_ns <= begun["time"] <= ends[0]:
                continue
            is_read = begun["f"] == "read" or (begun["f"] == "txn" and all(step[0] == "r" for step in begun["value"]))
            if what == "answers":
                answered += is_read
            else:
                answered += not is_read and done.get("version", [generation])[0] == generation
        return answered == count

    def _deletion(self, moment: dict[str, Any]) -> bool:
        match = re.fullmatch(
            r"(\w+)(?: follows (\w+), and)? deletes ([\d,]+) log entr(?:y|ies), (?:that of )?(.+?)(?: among them)?\.",
            moment["text"],
        )
        if match is None:
            return False
        for time_ns, dropped in self.logged(match[1], r"dropped (\d+) entries after (\d+)"):
            if time_ns == moment["time_ns"] and int(dropped[1]) == int(match[3].replace(",", "")):
                following = [m[1] for t, m in self.logged(match[1], r"following (\w+)") if t <= time_ns]
                answers = self._answers_with(match[4], time_ns)
                indexes = [done["version"][1] for done in answers if done["node"] == match[1]]
                inside = any(0 < index - int(dropped[2]) <= int(dropped[1]) for index in indexes)
                return inside and match[2] in (None, *following[-1:])
        return False

    # ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _operation(self, moment: dict[str, Any]) -> bool:
        begun = self.events[moment["operation"]]
        done = self.ends.get(moment["operation"])
        text = moment["text"]
        names = {op["index"]: op.get("name") or op["client"] for op in self.story["operations"]}
        if moment["time_ns"] not in (begun["time"], (done or begun)["time"]):
            return False
        if not text.startswith(f"{names[begun['index']]} "):
            return False
        if 'says "done"' in text and not (done and done["type"] == "ok" and f"{done['node']} says" in text):
            return False
        if re.search(r" from n\d", text) and f" from {done['node']}" not in text:  # type: ignore[index]  # it is there
            return False
        if "key" in begun and begun["key"] not in text:
            return False
        if "gets no answer" in text:
            return done is None or done["type"] == "info"
        if begun["f"] == "read" and text.endswith(", but is refused."):
            return done is not None and done["type"] == "fail"
        return self._answer(text, begun, done)

    def _answer(self, text: str, begun: dict[str, Any], done: dict[str, Any] | None) -> bool:
        """Whether the values in the sentence are those of the events."""
        value = begun.get("value")
        answer = (done or {}).get("value")
        if begun["f"] == "read":
            if "is not there." in text:
                missing = json.loads(text.rpartition(": ")[2].removesuffix(" is not there."))
                return missing not in (answer or [])
            if text.endswith(" is there."):
                return json.loads(text.rpartition(": ")[2].removesuffix(" is there.")) in answer
            if text.endswith(": nothing there."):
                return answer is None
            shown = text.rpartition(": ")[2].removesuffix(".").removesuffix(", an older value")
            older = ", an older value" not in text or self._is_older(begun, answer)
            return older and (
                shown in (str(answer), json.dumps(answer, separators=(",", ":"))) or shown.startswith("[…")
            )
        if begun["f"] == "txn":
            gone = re.search(r"\. (\S+) is (?:gone|missing)\.$", text)
            return gone is None or self._is_gone(json.loads(gone[1]), begun)
        if begun["f"] == "cas":
            return all(str(NOTHING if part is None else part) in text for part in value[:2])
        if begun["f"] == "dequeue":
            empty = answer is None or (done or {})["type"] == "fail"
            return (" empty" in text) == empty and (empty or str(answer) in text)
        if begun["f"] == "acquire":
            return ", while p" not in text or self._both_hold(begun, text)
        return value is None or str(value) in text

    def _is_older(self, read: dict[str, Any], answer: Any) -> bool:
        """Whether the value was there before the write of the example was begun, and nothing wrote it again."""
        write = self.events[self.story["operations"][0]["index"]]
        writers = [
            index
            for index in self._writes(read["key"])
            if (self.events[index]["value"][1] if self.events[index]["f"] == "cas" else self.events[index]["value"])
            == answer
        ]
        if (versions := self._versions(read["key"], answer)) and max(versions) < self.ends[write["index"]]["version"]:
            return True
        over = [self.ends[index]["index"] for index in writers if index in self.ends]
        return len(writers) == 1 and len(over) == 1 and over[0] < write["index"]

    def _writes(self, key: str) -> list[int]:
        """The invocations of all writes of a key that may have happened."""
        invoked = [event for event in self.events if event.get("key") == key and event["f"] in ("write", "cas")]
        invoked = [event for event in invoked if "type" not in event]
        return [e["index"] for e in invoked if self.ends.get(e["index"], {"type": "info"})["type"] != "fail"]

    def _versions(self, key: str, value: Any) -> list[list[int]]:
        """The versions that reads of this value reported."""
        reads = (end for index, end in self.ends.items() if self.events[index]["f"] == "read" and end.get("key") == key)
        return [
            end["version"] for end in reads if end.get("value") == value and end["type"] == "ok" and "version" in end
        ]

    def _is_gone(self, value: Any, begun: dict[str, Any]) -> bool:
        """Whether no list that is read from then on has the value, though its append was acknowledged before."""
        writer = self.story["operations"][0]["index"]
        key = next(step[1] for step in self.events[writer]["value"] if step[0] == "append" and step[2] == value)
        if self.ends[writer]["type"] != "ok" or self.ends[writer]["index"] > begun["index"]:
            return False
        for index, end in self.ends.items():
            if index < begun["index"] or end["type"] != "ok":
                continue
            if any(step[0] == "r" and step[1] == key and value in (step[2] or []) for step in end["value"]):
                return False
        return True

    def _both_hold(self, begun: dict[str, Any], text: str) -> bool:
        """Whether another client had the lock and did not ask to release it before this one got it."""
        grants = [op for op in self.story["operations"] if self.events[op["index"]]["f"] == "acquire"]
        holder = next(op for op in grants if op["index"] != begun["index"])
        token = self.ends[holder["index"]]["value"]
        got = self.ends[begun["index"]]["index"]
        invoked = (
            e for e in self.events[:got] if e["f"] == "release" and e.get("key") == begun["key"] and "type" not in e
        )
        released = any(event["value"] == token for event in invoked)
        return (
            f"while {holder['client']} holds it" in text and self.ends[holder["index"]]["index"] < got and not released
        )

    # ── counts ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def count_problems(self) -> Iterator[str]:
        """Each of the lost writes that are counted is gone: no final read shows it, or what may have come after it."""
        for group in self.story.get("groups", ()):
            if group["name"] != "lost-write":
                continue
            match = re.match(r"(?:at least )?([\d,]+)(?: of ([\d,]+))? ", group["text"])
            assert match is not None
            lost = json.loads((self.run / "certificates" / "durability.json").read_text())["lost"]
            done = [
                index for index, end in self.ends.items() if self.events[index]["f"] != "read" and end["type"] == "ok"
            ]
            if [int(number.replace(",", "")) for number in match.groups() if number] != [len(lost), len(done)]:
                yield f"{group['text']}: there are {len(lost)} of {len(done)}"
            if sum(part["count"] for part in group["parts"]) != len(lost) or not set(lost) <= set(done):
                yield f"the parts of {group['text']} do not add up"
            covered = len(self._deleted(set(done)) - set(lost))
            if "more" in group and f"another {covered:,} were deleted" not in group["more"]:
                yield f"{group['more']}: there are {covered}"
            last = max(event["index"] for event in self.events if event["process"] == "nemesis" or event["f"] != "read")
            yield from (f"write {index} is there" for index in lost if not self._is_lost(index, last))

    def _deleted(self, done: set[int]) -> set[int]:
        """The changes whose entries the node that acknowledged them dropped afterwards."""
        return {
            index
            for node in self.logs
            for time_ns, dropped in self.logged(node, r"dropped (\d+) entries after (\d+)")
            for index in done
            if self.ends[index]["node"] == node
            and self.ends[index]["time"] <= time_ns
            and 0 < self.ends[index]["version"][1] - int(dropped[2]) <= int(dropped[1])
        }

    def _is_lost(self, index: int, last: int) -> bool:
        key = self.events[index]["key"]
        version = self.ends[index]["version"]
        finals = [end for begun, end in self.ends.items() if begun > last and end["type"] == "ok" and end["key"] == key]
        if finals and all(end.get("version", [0, 0]) < version for end in finals):
            return True
        return bool(finals) and all(self._was_written_before(index, key, end.get("value")) for end in finals)

    def _was_written_before(self, index: int, key: str, value: Any) -> bool:
        """Whether the one write of a value was over, or its value was seen, before an operation was begun."""
        writers = [self.events[other] for other in self._writes(key)]
        writers = [op for op in writers if (op["value"][1] if op["f"] == "cas" else op["value"]) == value]
        if len(writers) != 1:
            return value is None and not writers
        seen = [end["index"] for begun, end in self.ends.items() if begun > writers[0]["index"] and end["type"] == "ok"
                and self.events[begun].get("key") == key and end.get("value") == value]  # fmt: skip
        return min([self.ends.get(writers[0]["index"], {"index": 1 << 60})["index"], *seen]) < index


def problems(run: Path) -> list[str]:
    """Return the claims of a story that the files of its run do not support."""
    facts = Facts(run)
    moments = facts.story.get("moments", [])
    messages = [problem for moment in moments for problem in facts.check(moment)]
    times = [moment["time_ns"] for moment in moments]
    if times != sorted(times) or [moment["number"] for moment in moments] != [*range(1, len(moments) + 1)]:
        messages.append("the moments are not in order")
    examples = any(group.get("ops") or group["name"] == "slow-recovery" for group in facts.story.get("groups", ()))
    if len(moments) > 7 or sum(moment.get("decisive", False) for moment in moments) != examples:
        messages.append(f"{len(moments)} moments, and not one of them is decisive")
    return [*messages, *facts.count_problems()]
