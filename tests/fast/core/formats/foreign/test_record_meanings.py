"""What a record of a whole operation means: its outcome, its values, its times and its process."""

import json

import pytest

from splitbrain.formats.fields import Names
from splitbrain.formats.foreign.porcupine import read_page
from splitbrain.formats.foreign.records import translate
from splitbrain.formats.validate import MalformedError

REJECTED = "rejected"
MISSING = "missing"
GET = {"f": "get"}
PUT = {"f": "put", "input": "a"}
CAS = {"f": "cas", "old": "a", "new": "b"}
DELETE = {"f": "delete"}


def read(*records):
    """Each field is named after its role."""
    records = [{"process": 0, "key": "k", "start": 10, "end": 20} | record for record in records]
    return translate(records, Names({name: name for record in records for name in record}))


def find_outcome(*records):
    try:
        return read(*records).events[1]["type"]
    except MalformedError:
        return REJECTED


@pytest.mark.parametrize(
    ("fields", "outcomes"),
    [
        ({"ok": 1, "unknown": "False"}, "ok ok ok ok"),
        ({"ok": 0}, "rejected info fail info"),
        ({"ok": False, "unknown": False}, "rejected rejected fail rejected"),
        ({"ok": False, "found": False}, "ok info fail info"),
        ({"ok": "perhaps"}, "rejected rejected rejected rejected"),
        ({"type": "ok", "unknown": True}, "info info info info"),
        ({"type": "ok", "end": None}, "rejected rejected rejected rejected"),
        ({"type": "fail", "error": "refused"}, "fail fail fail fail"),
        *[
            ({"type": "fail", "error": error}, "info info info info")
            for error in ("Timed out", "deadline exceeded", "unknown", "maybe", "EOF", "reset by peer", "broken pipe")
        ],
        *[({"error": error}, "ok ok ok ok") for error in (None, "", "OK", "<nil>")],
        *[({"error": error}, "info info info info") for error in ({}, "refused", "empty")],
        ({"error": "not found"}, "ok info info info"),
        *[({"end": end}, "info info info info") for end in (None, 0, -1, 2**62)],
        *[({"start": 0, "end": end}, "ok ok ok ok") for end in (0, 2**62 - 1)],
        *[(times, "rejected rejected rejected rejected") for times in ({"end": 9}, {"end": "soon"}, {"start": -1})],
        ({"output": "x", "end": None}, "rejected info info info"),
        *[({"output": "x", "end": None, name: "true"}, "info info info info") for name in ("error", "unknown")],
        ({"output": "x", "end": None, "type": "fail"}, "fail fail fail fail"),
        ({"output": True}, "ok ok ok ok"),
        ({"output": False}, "ok info fail rejected"),
        ({"output": 0}, "ok ok rejected ok"),
        ({"output": 0, "ok": True}, "ok ok ok ok"),
        ({"output": "fail"}, "ok fail fail fail"),
        ({"output": "unknown"}, "ok info info info"),
        ({"output": "a"}, "ok ok rejected rejected"),
        ({"output": ["a", "b"]}, "ok rejected ok rejected"),
        ({"output": "", "found": True}, "rejected ok ok rejected"),
    ],
    ids=str,
)
def test_the_outcomes_of_a_get_a_put_a_cas_and_a_delete(fields, outcomes):
    assert [find_outcome(record | fields) for record in (GET, PUT, CAS, DELETE)] == outcomes.split()


@pytest.mark.parametrize(
    ("record", "other", "outcome"),
    [
        (PUT | {"output": ""}, PUT | {"output": "ok"}, "info"),
        (PUT | {"output": ""}, CAS | {"output": "ok"}, "ok"),
        (PUT | {"output": "", "type": "ok"}, PUT | {"output": "ok"}, "ok"),
        (PUT | {"output": "", "ok": True}, PUT | {"output": "ok"}, "ok"),
        (PUT | {"error": ""}, PUT | {"error": None}, "info"),
        (PUT | {"error": ""}, PUT, "ok"),
        (PUT | {"error": "", "type": "ok"}, PUT | {"error": None}, "ok"),
        (DELETE | {"found": False}, PUT | {"found": False}, "ok"),
        (DELETE | {"found": True}, PUT | {"found": False}, REJECTED),
        (DELETE | {"found": False}, PUT, REJECTED),
        *[(DELETE | {"output": False}, {"f": f, "input": 1}, "ok") for f in ("add", "contains")],
        *[
            (GET | {"found": True, "output": ""}, write, "ok")
            for write in (PUT | {"input": ""}, CAS | {"new": ""}, {"f": "append", "value": ""})
        ],
        (PUT | {"end": 15_000}, PUT | {"start": 30, "end": 20_000}, REJECTED),  # the ends seem to have another unit
        (PUT | {"end": 14_999}, PUT | {"start": 30, "end": 20_000}, "ok"),
        (PUT | {"end": 15_000}, PUT | {"start": 30, "end": 20_000, "process": 1}, "ok"),
    ],
)
def test_an_outcome_depends_on_the_conventions_that_other_records_show(record, other, outcome):
    assert find_outcome(record, other) == outcome


@pytest.mark.parametrize(
    ("records", "has_compared"),
    [
        ([CAS | {"output": False}], True),
        ([CAS | {"output": "mismatch"}], True),
        ([CAS | {"type": "mismatch"}], True),
        ([CAS | {"type": "fail", "error": "mismatch: c"}], True),
        ([CAS | {"type": "ok", "ok": False}], True),
        ([CAS | {"type": "fail", "ok": False}], False),
        ([CAS | {"ok": False}], False),
        ([CAS | {"output": False}, CAS | {"type": "fail"}], False),
        ([CAS | {"output": False}, CAS | {"type": "fail", "error": {}}], True),
        ([CAS | {"output": False}, PUT | {"output": False}, PUT], False),
        ([CAS | {"output": False}, PUT | {"output": False, "error": "refused"}], True),
    ],
)
def test_a_failed_cas_is_a_mismatch_only_if_it_certainly_ran(records, has_compared):
    assert read(*records).has_mismatches == has_compared


@pytest.mark.parametrize(
    ("record", "values"),
    [
        (GET, [None, MISSING]),
        (GET | {"value": 1, "output": 2}, [None, 2]),
        (GET | {"value": 1, "output": None}, [None, 1]),
        (GET | {"output": 0, "found": False}, [None, None]),
        ({"f": "dequeue", "output": 0, "error": "empty"}, [None, None]),
        *[({"f": f, "input": 1, "output": True}, [1, 1]) for f in ("put", "append", "enqueue", "push")],
        *[({"f": "cas", "old": 1, name: 2, "output": True}, [[1, 2], [1, 2]]) for name in ("new", "input", "value")],
        ({"f": "increment", "output": 7}, [1, 7]),
        ({"f": "increment", "input": 2, "value": 7}, [2, 7]),
        ({"f": "contains", "input": 2}, [2, MISSING]),
        ({"f": "txn", "input": [["r", 1, None]]}, [[["r", 1, None]], MISSING]),
        ({"f": "txn", "input": [["w", 1, 2]]}, [[["w", 1, 2]], [["w", 1, 2]]]),
    ],
)
def test_the_argument_and_the_result_are_kept_and_never_invented(record, values):
    assert [event.get("value", MISSING) for event in read(record).events] == values


def test_a_completion_keeps_all_that_checkers_read():
    fields = {"node": "n2", "session": "s", "version": 3, "token": 4, "applied": 5, "type": "fail", "error": "busy"}
    assert read(PUT | fields).events[1].items() >= fields.items()


@pytest.mark.parametrize(
    ("unit", "time", "time_ns"),
    [
        *[(unit, 2, 2 * 1000**power) for power, unit in enumerate(["_ns", "_us", "_ms", "_s"])],
        *[(unit, "2", 2 * 1000**power) for power, unit in enumerate(["_nanos", "_micros", "_millis"])],
        *[("", 10**9 * scale + 0.5, 10**18 + 500_000_000 // scale) for scale in (1, 10**3, 10**6)],
        ("", "1970-01-01T01:00:02.0000000019+01:00", 2_000_000_001),
        ("", "1970-01-01T00:00:02,5", 2_500_000_000),
        ("", "1970-01-01T00:00:02Z", 2_000_000_000),
    ],
)
def test_times_become_exact_nanoseconds(unit, time, time_ns):
    events = translate([PUT | {f"start{unit}": time, f"end{unit}": time}], Names()).events
    assert [event["time"] for event in events] == [time_ns, time_ns]


@pytest.mark.parametrize("start", [19, 20, 21])
def test_only_overlapping_operations_of_a_client_get_two_processes_of_one_session(start):
    first, _, second, _ = read(PUT | {"start": start, "end": 30}, PUT).events
    assert (first["process"] != second["process"]) == (start < 20)
    assert second.get("session", second["process"]) == first["process"]


def read_visualization(description, partitions=1):
    element = {"ClientId": 3, "Start": 0, "End": 1, "OriginalStart": 5, "OriginalEnd": 9, "Description": description}
    return read_page(f"data = {json.dumps({'Partitions': [{'History': [element]}] * partitions})}")[0]


@pytest.mark.parametrize("partitions", [1, 2, 3])
def test_each_partition_of_porcupine_is_a_separate_object(partitions):
    assert len({record["key"] for record in read_visualization("get() -> 1", partitions)}) == partitions


@pytest.mark.parametrize(
    ("description", "fields"),
    [
        ("Get('k') → \"x\"", {"key": "k", "value": "x"}),
        ("get() -> <nil>", {"key": None, "value": None}),
        ("get() -> unknown", {"type": "info"}),
        ("put(-12)", {"key": None, "value": -12, "type": "ok"}),
        ("delete(1) -> fail", {"key": 1, "type": "fail"}),
        ("cas(1, 2) -> false", {"key": None, "value": [1, 2], "type": "fail"}),
        ("cas(0, 1, 2) -> true", {"key": 0, "value": [1, 2], "type": "ok"}),
    ],
)
def test_a_description_of_porcupine_is_an_operation(description, fields):
    assert read_visualization(description)[0].items() >= (fields | {"process": 3, "start": 5, "end": 9}).items()


@pytest.mark.parametrize("text", ["get()", "put()", "put(1, 2, 3)", "put(x1)", "put(1) -> false", "cas(1, 2)", "f(1)"])
def test_an_ambiguous_description_is_rejected(text):
    with pytest.raises(MalformedError):
        read_visualization(text)
