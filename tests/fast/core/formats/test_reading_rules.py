"""Both sides of the rules by which events are accepted, ordered and translated."""

import numpy as np
import pytest

from splitbrain.base import redaction
from splitbrain.formats import normalize
from splitbrain.formats.foreign import jepsen_long_fork, jepsen_nemesis, jepsen_versions
from splitbrain.formats.foreign.initial_value import list_first_values
from splitbrain.formats.foreign.jepsen_directory import read_directory
from splitbrain.formats.foreign.jepsen_text import read_text
from splitbrain.formats.key_value import reshape_changes
from splitbrain.formats.reader import read_history
from splitbrain.formats.recorder import redact_error
from splitbrain.formats.responses import ResponseCheck
from splitbrain.formats.validate import WrittenEvent
from splitbrain.formats.writer import write_edn, write_jsonl
from splitbrain.history import Header, History
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.reasons import Reason, find_reason
from splitbrain.history.ties import Ties


def parse(text):
    """Read the lines of a history.txt, with semicolons between them."""
    return read_text(text.replace("; ", "\n") + "\n").events


RESPONSES = [
    ("register", "cas", [1, 2], [[1, 2], (1, 2), [1, 2, 3], None], [[2, 1], [1, 3, 2]]),
    ("counter", "increment", 1, [2, None], ["2", [2]]),
    ("transactions", "txn", [["r", 1, None]], [[["r", 1, 5]]], [[], [["r", 1]], [["r", 2, 5]], [["w", 1, 5]]]),
    ("transactions", "txn", [["w", 1, 5]], [[("w", 1, 5)]], [[["w", 1, 6]], [["w", 1, 5]] * 2]),
    ("transactions", "txn", [["append", 1, 5]], [[["append", 1, 5]]], [[["append", 1, 6]]]),
    ("bank", "read", ["a", "b"], [{"b": 1, "a": 2}], [{"a": 1}, {"a": 1, "b": 1, "c": 1}]),
    (
        "kafka",
        "send",
        [["send", "a", 5]],
        [[["send", "a", [0, 5]]]],
        [[["send", "a", [5, 0]]], [["send", "b", [0, 5]]]],
    ),
    ("kafka", "poll", [["poll"]], [[["poll", {}]], [["poll", {}]] * 2], [[]]),
    ("kafka", "drain", ["a"], [{}, {"a": []}], [{"b": []}]),
    ("kafka", "assign", {"a": 1}, [{"a": 1}], [{"a": 2}]),
    ("watch", "watch", {"key": "a", "from": 1}, [{"key": "a", "from": 1}], [{"key": "a", "from": 2}]),
    ("watch", "watch", {"key": "a"}, [], [{"key": "a"}]),
    ("plugin", "cas", [1, 2], [[2, 1]], []),
]


@pytest.mark.parametrize(("model", "f", "argument", "fitting", "others"), RESPONSES)
def test_a_response_that_does_not_fit_its_request_is_indeterminate(model, f, argument, fitting, others):
    check, op = ResponseCheck(Header(1, model)), Op(f=f, value=argument)
    for response in [*map(op.ok, fitting), op.fail("no"), *(op.info("no", value) for value in others)]:
        assert check.sanitize(op, response) == response
    for value in others:
        done = check.sanitize(op, op.ok(value, node="n2"))
        assert (done.type, done.value, done.node) == ("info", None, "n2")


@pytest.mark.parametrize(("span", "allowed"), [(1000, 10), (10**12, 10**9)])
@pytest.mark.parametrize("start", [0, 5000])
def test_times_may_go_back_by_a_hundredth_and_a_second_at_most_in_any_blocks(start, span, allowed):
    for excess in (0, 1):
        times = np.array([start, -1, start + span, 0, start + span - allowed - excess, start + span])
        is_fault = np.arange(6) == 3
        for cut in range(6):
            for header in (Header(), Header(1), Header(order="session")):
                check = normalize.TimeCheck(header).add(times[:cut], is_fault[:cut]).add(times[cut:], is_fault[cut:])
                assert check.disagrees == (excess == 1 and header == Header())


@pytest.mark.parametrize(("turns", "count"), [([2], 1), ([1, 1], 2), ([2, 2], 6), ([1, 2, 1], 12)])
def test_a_tie_has_one_order_for_each_interleaving_of_its_turns(turns, count):
    rows = []
    for process, own in enumerate(turns):
        rows += [(time, process, step) for step, time in enumerate([0, *[1] * 2 * own, 2])]
    events = [
        Op(index, time, process, ("invoke", "ok")[step % 2], "write", value=(process, step))
        for index, (time, process, step) in enumerate(sorted(rows))
    ]
    ties = Ties(History(Header(model="register"), events, "cut", (len(turns) + 1,)))
    assert (ties.has_more_orders_than(count - 1), ties.has_more_orders_than(count)) == (True, False)
    assert len({tuple(op.value for op in order.events) for order in ties.list_orders()}) == count
    for order in [*ties.list_orders(), ties.reverse(), ties.loosen()]:
        assert [order.events[index].value for index in order.unknown] == [(0, 2)]
        assert (order.header.model, order.truncated, len(order.events)) == ("register", "cut", len(events))
        assert all((op.process if op.session is None else op.session) == op.value[0] for op in order.events)


COUNTS = [
    ([1, 2], [2], True),
    ([2, 2], [], True),
    ([2, 2], [2], False),
    ([1, 2], [3], False),
    ([1, 1], [], True),
    ([1, 1], [2], False),
]


@pytest.mark.parametrize(("increments", "reads", "expected"), COUNTS)
def test_values_may_be_counts_only_if_single_increments_of_their_key_reach_them(increments, reads, expected):
    operations = [("increment", "k", value) for value in increments] + [("read", "k", value) for value in reads]
    assert normalize.may_be_counts([*operations, ("increment", "other", 1)]) == expected


FIRST_VALUES = [
    ("0 :invoke :cas [5 6]; 0 :ok :cas [5 6]", [5]),
    ("0 :invoke :cas [5 6]; 0 :fail :cas [5 6]; 0 :invoke :read nil; 0 :ok :read 7", [7]),
    ("0 :invoke :read nil; 1 :invoke :cas [5 6]; 0 :ok :read 6", []),
    ("0 :invoke :get nil; 1 :invoke :put 6; 0 :ok :get 6", []),
    ("0 :invoke :read nil; 0 :ok :read 6; 1 :invoke :write 6; 0 :invoke :read nil; 0 :ok :read nil", [6, None]),
    ("1 :invoke :write 0; 0 :invoke :read nil; 0 :ok :read 0; 1 :ok :write 0", [0]),
    ("1 :invoke :write 0; 0 :invoke :read nil; 0 :ok :read 0; 0 :invoke :read nil; 0 :ok :read 3", [3]),
    ("1 :invoke :put 1; 0 :invoke :get nil; 1 :ok :put 1; 1 :invoke :get nil; 1 :ok :get 8; 0 :ok :get 7", [7]),
]


@pytest.mark.parametrize(("text", "values"), FIRST_VALUES)
def test_a_first_value_is_unwritten_and_requested_before_any_change_is_acknowledged(text, values):
    assert list_first_values(History(Header(), parse(text))) == values


@pytest.mark.parametrize("change", ["7 1 2", "7 [1 2]", "7 {:to 2 :from 1}", "7 {:old 1 :new 2}"])
def test_a_cas_behind_a_key_becomes_old_and_new(change):
    events = parse(f"1 :invoke :read [7 nil]; 0 :invoke :cas [{change}]; 2 :invoke :cas [8 3 4]; 0 :ok :cas [{change}]")
    assert [op.value for op in reshape_changes(events)[1:]] == [[7, [1, 2]], [8, [3, 4]], [7, [1, 2]]]
    assert reshape_changes(events[1:]) == events[1:]


@pytest.mark.parametrize(("form", "key"), [("{}", None), ("[0 {}]", 0)])
def test_versions_are_dropped_only_if_no_invocation_has_one(form, key):
    text = "0 :invoke :read {}; :nemesis :info :kill [1 2]; 0 :ok :read {}; 1 :invoke :cas {}; 1 :ok :cas {}"
    events = parse(text.format(*map(form.format, ["[nil nil]", "[1 4]", "[nil [4 2]]", "[2 [4 2]]"])))
    functions = {"read", "write", "cas"}
    assert jepsen_versions.has_versions(events, functions)
    assert not jepsen_versions.has_versions(events, functions | {"add"})
    for other in (":read [0 [nil 4]]", ":write [0 [1 4]]", ":write 4"):
        assert not jepsen_versions.has_versions(events + parse(f"2 :invoke {other}"), functions)
    plain = [(op.key, op.value) for op in jepsen_versions.drop_versions(events)]
    assert plain == [(key, None), (None, [1, 2]), (key, 4), (key, [4, 2]), (key, [4, 2])]


@pytest.mark.parametrize(
    ("step", "is_fork"), [(":w 1 1", True), (":r 0 1", True), (":w 0 2", False), (":append 1 1", False)]
)
def test_long_fork_writes_each_key_once(step, is_fork):
    events = parse(f"0 :invoke :write [[:w 0 1]]; 0 :ok :write [[:w 0 1]]; 0 :invoke :write [[{step}]]")
    assert jepsen_long_fork.choose_model(events) == ("long-fork" if is_fork else "transactions")
    for model in ("", "transactions", "register"):
        assert jepsen_long_fork.has_misnamed_transactions(events, {"read", "write", "txn"}, model) == (
            model != "register"
        )
    assert not jepsen_long_fork.has_misnamed_transactions(events + parse("1 :invoke :write 3"), {"write"}, "")


ACTIONS = [
    ("kill-pd", "start-pd", {"b": 1, "a": 1}, "kill", ["a", "b"]),
    ("kill", "start", {"a": 1}, "kill", ["a"]),
    ("pause-kv", "resume-kv", {"a": 1}, "pause", ["a"]),
    ("start", "stop", {"a": "paused"}, "pause", ["a"]),
    ("strobe-clock", "reset-clock", {"a": 1}, "clock-skew", ["a"]),
    ("start", "stop", "Cut off {:a [:c] :b [:c] :c [:a :b]}", "partition", ["c"]),
    ("start-partition-ring", "heal", ["isolated", {"a": ["c"], "b": [], "c": ["a"]}], "partition", ["a", "c"]),
]


@pytest.mark.parametrize(("start", "stop", "result", "kind", "nodes"), ACTIONS)
def test_the_actions_of_a_nemesis_start_and_stop_a_fault_on_their_nodes(start, stop, result, kind, nodes):
    rows = [{"f": start}, {"f": start, "value": result}, {"f": stop}, {"f": stop, "error": "timeout"}, {"f": stop}]
    original = [WrittenEvent(process=NEMESIS, type="info", **row) for row in rows]
    events = jepsen_nemesis.translate(original)
    assert [op.f for op in events] == [f"start-{kind}"] * 2 + [f"stop-{kind}"] * 3
    assert [op.type for op in events] == ["invoke", "ok", "invoke", "info", "ok"]
    assert (events[1].value["nodes"], events[4].value["all"]) == (nodes, True)
    assert list(jepsen_nemesis.list_facts(events)) == [kind]
    for field in ("fault", "proven"):
        ours = [*original, WrittenEvent(process=NEMESIS, type="info", f=stop, value={field: 1})]
        assert jepsen_nemesis.translate(ours) == ours


FAILED_SET = "{:set {:valid? false :stable-count 1 %s}}"
DIRECTORIES = [
    (":isolation :repeatable-read", "", "levels", ("snapshot-isolation",)),
    (":isolation :serializable :consistency-models [:repeatable-read]", "", "levels", ("repeatable-read",)),
    (":consistency-model :quorum :isolation :serializable", "", "levels", ("serializable",)),
    ("run --consistency-models a --consistency-models=b,c", "", "levels", ("b", "c")),
    (':isolation-level "read_uncommitted"', "", "reads_uncommitted", True),
    (':isolation-level "read_committed"', "", "reads_uncommitted", False),
    ("run -w g-set", "{:reads [[1 2 3]]}", "models", ("eventual-set", "counter-bounds")),
    (":model {:value -3} :invoke", ":model {:value nil}", "initial", -3),
    (":invoke :model {:value 3} :invoke", ":model {:value nil}", "initial", None),
    ("maelstrom.core", "", "initial", None),
    ("", FAILED_SET % ":stale-count 1", "models", ("set-full", "set-final")),
    ("", FAILED_SET % ":lost-count 1 :duplicated-count 1", "models", ("set-full", "set-final")),
    ("", FAILED_SET % ":stale-count 1 :duplicated-count 1", "models", ("set-final",)),
    ("", "{:valid? true :stable-count 1 :stale-count 1}", "models", ("set-final",)),
    ("", "{:valid? false :a {:valid? :unknown} :b {:valid? true} :c {}}", "failed_parts", ("a",)),
    ("", "{:a {\n  :valid? true}\n :valid? :unknown ]", "verdict", "unknown"),
]


@pytest.mark.parametrize(("log", "results", "field", "expected"), DIRECTORIES)
def test_the_log_and_the_results_give_the_settings_of_a_directory(tmp_path, log, results, field, expected):
    (tmp_path / "jepsen.log").write_text(log)
    (tmp_path / "results.edn").write_text(results)
    assert getattr(read_directory(tmp_path), field) == expected


@pytest.mark.parametrize("write", [write_edn, write_jsonl])
@pytest.mark.parametrize("key", [None, 0])
@pytest.mark.parametrize("is_long", [False, True])
def test_a_copy_keeps_all_that_checkers_use(tmp_path, monkeypatch, write, key, is_long):
    monkeypatch.setattr("splitbrain.formats.reader.LONG", 0 if is_long else 10**9)
    events = [
        Op(0, 0, 0, "invoke", "read", key, session=0, final=True),
        Op(1, 5, 0, "ok", "read", key, False, "n1", 0, (1, 2), token=(3, 4), applied=(5, 6), final=True),
        Op(2, 6, 1, "invoke", "write", key),
        Op(3, 7, 1, "info", "write", key, error="timeout"),
    ]
    settings = {"initial": 0, "nil_reads": "unknown", "order": "session", "fail_cas": "mismatch", "truncated": "cut"}
    for name, value in settings.items():
        for unknown in ((), (2,)):
            header = Header(1, "register", **{name: value})
            with (tmp_path / "copy").open("wb") as stream:
                write(History(header, events, header.truncated, unknown), stream)
            copy = read_history(tmp_path / "copy")
            assert (copy.header, copy.truncated, copy.unknown) == (header, header.truncated, unknown)
            assert list(copy.events) == events


@pytest.mark.parametrize("indent", ["", "  ", "\t"])
@pytest.mark.parametrize("before", ["0 :ok :read 1", "0 :fail :read nil timeout", ":nemesis :info :start nil"])
def test_an_event_is_never_taken_for_the_rest_of_the_previous_line(before, indent):
    assert len(parse(f"{before}; {indent}1 :invoke :read nil; {indent}:nemesis :info :stop nil")) == 3


@pytest.mark.parametrize("reason", Reason)
def test_a_secret_that_is_spelled_like_a_reason_does_not_erase_it(reason):
    redaction.add(reason.value)
    assert find_reason(redact_error(reason.with_message("details"))) is reason
