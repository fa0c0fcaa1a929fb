"""Files with other fields than ours: they get the original's verdict or a rejection, never the opposite."""

import json
import re
from collections import Counter
from datetime import UTC, datetime

import msgspec
import pytest

from splitbrain.base.errors import HistoryError
from splitbrain.formats import blocks, reader
from splitbrain.formats.writer import format_edn
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.analysis.whole_history import check_file
from splitbrain.harness.cli import main
from splitbrain.randomness.streams import Random
from tests.support.oracle.sequential import OBJECTS, is_linearizable, random_history


def as_lines(records):
    return "".join(json.dumps(record, separators=(",", ":")) + "\n" for record in records)


def as_edn(records):
    return "".join(format_edn(record) + "\n" for record in records)


@pytest.fixture
def check(tmp_path, capsys):
    """Check records, or a text. Returns the exit code, and the output with whitespace collapsed."""

    def run(content, *options):
        path = tmp_path / "file"
        path.write_text(content if isinstance(content, str) else as_lines(content))
        code = main(["check", str(path), *options])
        printed = capsys.readouterr()
        return code, " ".join((printed.err + printed.out).split())

    return run


# ── generated ────────────────────────────────────────────────────────────────────────────────────────────────────────

TIMES = ("time", "timestamp", "ts", "t", "at", "Time", "time_us", "wallClock", "nanos", "zeit")
TWO_TIMES = (
    ("start", "end"),
    ("call_ns", "return_ns"),
    ("Call", "Return"),
    ("invokeTime", "completeTime"),
    ("t0", "t1"),
    ("sent_at", "received_at"),
    ("time", "end"),
    ("begin_ms", "finish_ms"),
)
KEYS = ("key", "key", "Key", "k", "register", "obj", "key_name", "partitionKey", "path")
PROCESSES = ("process", "client", "ClientId", "worker")
HARMLESS = ({}, {"source": "generator"}, {"meta": {"name": "a"}}, {"host": "n1", "retries": 0}, {"trace": "0xf3"})
CLOCKS = (
    lambda tick: 10 * tick,
    lambda tick: 1_700_000_000 + tick / 100,
    lambda tick: datetime.fromtimestamp(1_700_000_000 + tick, UTC).isoformat(),
)


def make_events(random):
    """Return the events of two registers that start at 0, with a tick each, and the verdict of brute force."""
    queues = []
    is_valid = True
    for number, key in enumerate("ab"):
        events = random_history(random, OBJECTS["register"])
        is_valid &= is_linearizable(events, OBJECTS["register"])
        fields = [
            {"process": 100 * number + op.process, "type": op.type, "f": op.f, "value": op.value} for op in events
        ]
        queues.append([event | {"key": key} for event in fields])
    merged = []
    while any(queues):
        merged.append(random.choice([queue for queue in queues if queue]).pop(0) | {"tick": len(merged)})
    return merged, is_valid


def record_events(random, events, clock):
    """One record for each event. Sometimes the logs of the clients are joined, with indexes of their own or of all."""
    name = random.choice(TIMES)
    records = [{**event, name: clock(event["tick"])} for event in events]
    if random.random() < 0.7:
        records.sort(key=lambda record: record["process"])
    numbering = random.choice(("none", "none", "lines", "clients"))
    if numbering != "none":
        counts = Counter()
        for record in records:
            owner = record["process"] if numbering == "clients" else None
            record["index"] = counts[owner]
            counts[owner] += 1
    return records


def record_operations(random, events, clock):
    """One record for each operation, in any order."""
    start, end = random.choice(TWO_TIMES)
    status = random.choice(("type", "status"))
    running = {}
    records = []
    for event in events:
        if event["type"] == "invoke":
            record = {**event, start: clock(event["tick"]), end: None}
            del record["type"]
            running[event["process"]] = record
            record[status] = "info"
            records.append(record)
        else:
            record = running[event["process"]]
            record |= {status: event["type"], end: clock(event["tick"])}
            if event["f"] == "read":
                record["value"] = event["value"]
    random.shuffle(records)
    return records


def disguise(random, events):
    """Return the text of a file that a recorder could have written for these events."""
    records = random.choice((record_events, record_operations))(random, events, random.choice(CLOCKS))
    names = {"key": random.choice(KEYS), "process": random.choice(PROCESSES), "f": random.choice(("f", "op"))}
    harmless = random.choice(HARMLESS)
    written = []
    for record in records:
        fields = [(names.get(name, name), value) for name, value in (record | harmless).items() if name != "tick"]
        random.shuffle(fields)
        written.append(dict(fields))
    return random.choice((as_lines, json.dumps, as_edn))(written)


def follow_advice(path):
    """Return the outcome of a file, and how many of the options that its rejections print were needed."""
    names = []
    for advice_count in range(4):
        options = CheckOptions(path, model="register", initial="0", names=names)
        try:
            _, result = check_file(options, options.new_budget(str))
        except HistoryError as error:
            advice = re.search(r"add --names (\S+)", str(error))
            assert advice, error
            names += advice[1].split(",")
        else:
            return result.outcome, advice_count
    raise AssertionError(f"the options {names} did not help")


@pytest.mark.parametrize("long", [reader.LONG, 0])
def test_a_history_under_other_names_keeps_its_verdict_or_is_rejected_with_the_option(long, tmp_path, monkeypatch):
    monkeypatch.setattr(reader, "LONG", long)
    path = tmp_path / "file"
    tally = Counter()
    for seed in range(100):
        random = Random(seed + long)
        events, is_valid = make_events(random)
        path.write_text(disguise(random, events))
        outcome, advice_count = follow_advice(path)
        assert outcome in (("valid", "untested") if is_valid else ("violation",)), seed
        tally[outcome, advice_count > 0] += 1
    assert all(
        tally[outcome, was_rejected] >= 3 for outcome in ("valid", "violation") for was_rejected in (True, False)
    )


# ── ignored and doubtful fields ──────────────────────────────────────────────────────────────────────────────────────


def list_events(*operations, **more):
    """Each operation is (process, f, value), or has further fields after these."""
    events = []
    for process, f, value, *own in operations:
        fields = {"process": process, "f": f, **more, **(own[0] if own else {})}
        events.append(fields | {"type": "invoke", "value": None if f == "read" else value})
        events.append(fields | {"type": "ok", "value": value})
    return events


def numbered(events):
    return [{"index": index} | event for index, event in enumerate(events)]


STALE = ((0, "write", 1), (0, "write", 2), (1, "read", 1))


@pytest.mark.parametrize("long", [reader.LONG, 0])
def test_the_report_names_the_ignored_fields(long, check, monkeypatch):
    monkeypatch.setattr(reader, "LONG", long)
    code, text = check(numbered(list_events(*STALE, source="generator")))
    assert code == 1
    assert "Ignored fields: source." in text


@pytest.mark.parametrize("name", ["k", "slot"])
def test_a_key_is_recognised_by_its_name_or_by_its_values(name, check):
    operations = [(0, "write", 1, "a"), (0, "write", 2, "b"), (1, "read", 1, "a"), (1, "read", 2, "b")]
    events = list_events(*((*operation, {name: key}) for *operation, key in operations))
    code, text = check(events)
    assert code == 254
    assert f"--names key={name} " in text
    assert check(events, "--names", f"key={name}")[0] == 0
    assert check(events, "--names", f"ignore={name}")[0] == 1


def test_a_key_that_changes_late_in_a_long_file_is_not_ignored(tmp_path):
    path = tmp_path / "file"
    path.write_text(as_lines(list_events(*STALE, k="a")))
    with pytest.raises(blocks.NeedsWholeFileError, match="translated"):
        blocks.BlockReader(path, {})


@pytest.mark.parametrize("long", [reader.LONG, 0])
@pytest.mark.parametrize(("late_ns", "code"), [(1_000, 1), (3 * 10**9, 254)])
def test_times_may_go_back_only_a_little_against_the_indexes(late_ns, code, long, check, monkeypatch):
    monkeypatch.setattr(reader, "LONG", long)
    events = [event | {"time": event["index"] * 10**9} for event in numbered(list_events(*STALE))]
    events[3]["time"] = events[4]["time"] + late_ns
    assert check(events)[0] == code


def test_indexes_that_count_for_each_client_are_rejected_without_times_too(check):
    events = numbered(list_events(*STALE[:2])) + numbered(list_events(STALE[2]))
    assert check(events)[0] == 254
    assert check(events, "--names", "ignore=index")[0] == 1


@pytest.mark.parametrize("names", ["kye=k", "key", "key=absent", "start=value"])
def test_names_that_cannot_be_applied_are_rejected(names, check):
    assert check(list_events(*STALE), "--names", names)[0] == 254


# ── advice ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def list_records(names, endings):
    """Two puts and a get of the first value, which is stale only if the second put succeeded."""
    operations = [("SET", "a", 1), ("SET", "a", 2), ("GET", "a", 1), ("SET", "b", 3)]
    first, second = endings
    rows = [
        (1, *operation, 20 * row, 20 * row + 10, second if row == 1 else first)
        for row, operation in enumerate(operations)
    ]
    return [dict(zip(names.split(), row, strict=True)) for row in rows]


@pytest.mark.parametrize(
    ("names", "endings", "advice", "code"),
    [
        ("client op key value start end acked", (True, False), "ok=acked", 0),
        ("client op key value start end acked", (True, True), "ok=acked", 1),
        ("client op key value start end timeout", (False, True), "unknown=timeout", 0),
        ("client op key value start end error_message", (None, "timeout"), "error=error_message", 0),
        ("client op key value start end how", ("OK", "TIMEOUT"), "type=how", 0),
        ("thread what k v t0 t1 res", ("OK", "TIMEOUT"), "f=what,value=v,type=res,start=t0,end=t1,key=k", 0),
        ("conn cmd k v t1 t0 res", ("OK", "OK"), "f=cmd,process=conn,value=v,type=res,start=t1,end=t0,key=k", 1),
    ],
)
def test_a_suggestion_can_be_pasted(names, endings, advice, code, check):
    records = list_records(names, endings)
    assert f"add --names {advice} " in check(records)[1]
    assert check(records, "--names", advice)[0] == code


@pytest.mark.parametrize(
    ("names", "endings", "question"),
    [
        ("client op key value start_ms latency_ms http_status", (200, 503), "rewrite the file"),
        ("client op key value start_ms zahl http_status", (200, 503), "start=FIELD,end=FIELD"),
        ("client op key value start end http_status", (200, 503), "http_status (200, 503)"),
        ("client op key value start end code", (0, 14), "type=code and for each value"),
        ("client op key value start end failed", (False, True), "type=failed and for each value"),
        ("client op key value start end acked", (True, None), "type=acked and for each value"),
        ("client op key value start end acked", (False, False), "the operation is not ok"),
        ("client op slot wert t0 t1 status", ("ok", "ok"), "Unmapped fields: slot, wert"),
    ],
)
def test_ambiguous_fields_must_be_specified_and_are_not_guessed(names, endings, question, check):
    code, text = check(list_records(names, endings))
    assert code == 254
    assert question in text
    assert "add --names" not in text


@pytest.mark.parametrize(
    ("status", "meaning", "code"),
    [(503, "unknown=503", 0), (409, "fail=409", 0), (201, "ok=201", 1), (503, "fail=409", 254), (None, "ok=201", 254)],
)
def test_names_say_what_the_values_of_a_status_mean(status, meaning, code, check):
    records = list_records("client op key value start end http_status", (200, status))
    assert check(records, "--names", f"type=http_status,ok=200,{meaning}")[0] == code


def test_names_say_which_events_are_invocations(check):
    events = list_events(*STALE)
    for event in events:
        event["phase"] = {"invoke": "req", "ok": "resp"}[event.pop("type")]
    assert check(events, "--names", "type=phase,invoke=req,ok=resp")[0] == 1
    assert "add type=FIELD" in check(events, "--names", "invoke=req,ok=resp")[1]
    assert "rewrite the file" in check(events, "--names", "duration=latency_ms")[1]


# ── whole operations ─────────────────────────────────────────────────────────────────────────────────────────────────


def porcupine_operation(start, f, value, output=None):
    request = {"Op": f, "Key": "a", "Value": value}
    return {"ClientId": 0, "Input": request, "Call": start, "Output": output or {"Value": ""}, "Return": start + 10}


@pytest.mark.parametrize(("start", "code"), [(9, 0), (11, 1)])
def test_operations_of_porcupine_may_overlap_although_they_name_one_client(start, code, check):
    operations = [porcupine_operation(0, 1, "x"), porcupine_operation(start, 0, "")]
    assert check(json.dumps(operations))[0] == 254
    assert check(json.dumps(operations), "--names", "get=0,put=1")[0] == code


def test_a_part_of_a_response_that_is_not_understood_is_rejected(check):
    code, text = check([porcupine_operation(0, "put", "x", {"Version": 3})])
    assert code == 254
    assert "Output.Version" in text


@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ({"end": None}, 0),
        ({"end": 2**63 - 1}, 0),
        ({"err": "context deadline exceeded"}, 0),
        ({"ok": False}, 0),
        ({"ok": 0}, 0),
        ({"ok": "false"}, 0),
        ({"unknown": "false"}, 1),
        ({"ok": "perhaps"}, 254),
        ({"status": "failed", "error": "timeout"}, 0),
        ({"status": "failed"}, 1),
        ({"err": "OK"}, 1),
        ({"status": "perhaps"}, 254),
        ({"acked": False}, 254),
    ],
)
def test_a_put_may_take_effect_late_unless_its_record_says_how_it_ended(ending, code, check):
    records = [
        {"op": "put", "value": "x", "start": 0, "end": 1},
        {"op": "put", "value": "y", "start": 2, "end": 3} | ending,
        {"op": "get", "value": "x", "start": 4, "end": 5},
        {"op": "get", "value": "y", "start": 6, "end": 7},
    ]
    assert check(records)[0] == code


@pytest.mark.parametrize(
    ("ending", "code"),
    [({"end": 5}, 1), ({"end": -60}, 254), ({"end": 0}, 254), ({}, 254), ({"end": 0, "err": "timeout"}, 0)],
)
def test_a_stale_response_is_not_dropped_for_its_end(ending, code, check):
    records = [
        {"op": "put", "value": "x", "start": 0, "end": 1},
        {"op": "put", "value": "y", "start": 2, "end": 3},
        {"op": "get", "value": "x", "start": 4} | ending,
        {"op": "get", "value": "y", "start": 6, "end": 7},
    ]
    assert check(records)[0] == code


@pytest.mark.parametrize(
    ("start", "end", "scale", "code"),
    [("start_ms", "end_ns", 10**6, 1), ("start_ms", "end", 10, 254), ("start", "end", 10**6, 254)],
)
def test_times_whose_units_may_differ_are_rejected(start, end, scale, code, check):
    records = [
        {"client": process, "op": f, "value": value, start: 2 * row + 1, end: (2 * row + 2) * scale}
        for row, (process, f, value) in enumerate(STALE)
    ]
    assert check(records)[0] == code


def test_a_rejection_is_short_whatever_the_file_holds(check):
    records = [{"op": "put", "value": 1, "start": 0, "end": 1, f"status{row}": "u"} for row in range(500)]
    page = '<html>data = {"Partitions":[{"History":[{"ClientId":0,"Start":"\\ud800","End":2,"Description":"put(1)"}]}]}'
    invocation, completion = list_events(STALE[0])
    for content in (records, page, [invocation, completion | {"process": "x" * 3000}]):
        code, text = check(content)
        assert code == 254
        assert len(text) < 1200


@pytest.mark.parametrize("answer", [{"err": "ErrNoKey"}, {"found": False}, {"status": "not_found"}])
def test_a_get_that_found_nothing_shows_a_lost_put(answer, check):
    put = {"op": "put", "value": "x", "start": 0, "end": 1}
    assert check([put, {"op": "get", "start": 2, "end": 3} | answer])[0] == 1


@pytest.mark.parametrize(
    ("descriptions", "code"),
    [
        (["put('a', 'x, y')", "get('a') -> 'x, y'"], 0),
        (["put('a', 'x')", "append('a', 'y')", "get('a') -> 'x'"], 1),
        (["write(1)", "cas(1, 2) -> ok", "cas(1, 3) -> fail", "read() -> 2"], 0),
        (["write(1)", "read() -> null"], 1),
        (["put('a', 'x', '0') -> ('OK')"], 254),
    ],
)
def test_the_html_visualization_of_porcupine_is_read_if_its_descriptions_are_understood(descriptions, code, check):
    elements = [
        {"ClientId": 0, "Start": 10 * number, "End": 10 * number + 5, "Description": description}
        for number, description in enumerate(descriptions)
    ]
    data = msgspec.json.encode({"Partitions": [{"History": elements}]}).decode()
    assert check(f"<!doctype html>\n<script>const data = {data}\nrender(data)</script>")[0] == code


def test_events_without_processes_are_paired_only_where_that_is_clear(check):
    events = [{name: value for name, value in event.items() if name != "process"} for event in list_events(*STALE)]
    assert check(events)[0] == 1
    read, answer = events[-2:]
    assert check([*events[:-2], read, read, answer, answer])[0] == 254
