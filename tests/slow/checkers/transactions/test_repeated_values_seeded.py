"""Hand-written and larger histories whose values repeat: levels, witnesses, the budget and the window during a run."""

import re
from itertools import count
from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.checkers.transactions import registers, window
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.table import tabulate_history
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.reports.counterexample.examples import choose_example
from splitbrain.reports.counterexample.links import name_transactions
from splitbrain.verdicts.anomalies import find_kind
from splitbrain.verdicts.hierarchy import BY_NAME, LEVELS
from tests.support.oracle.verification import verify

HEADER = Header(splitbrain=1, model="transactions")
# name: (history, the weakest level that it violates or "")
CASES = {
    "the same value twice": ("0 ok wx1; 0 ok wx1; 1 ok rx1", ""),
    "overwritten twice": ("0 ok wx1; 0 ok wx2; 1 ok wx2; 2 ok rx1", "strong-snapshot-isolation"),
    "an own write hides others": ("0 ok wx1; 1 ok wx1 rx1; 2 ok wx2 rx1", "read-committed"),
    "indeterminate and late": ("0 info wx1 wy1; 1 ok wx2; 2 ok rx1; 2 ok ry1", ""),
    "indeterminate and seen in part": ("0 info wx1 wy1; 2 ok rx1; 2 ok ry", "causal"),
    "failed, but another wrote the same": ("0 fail wx1; 1 ok wx1; 2 ok rx1", ""),
    "write skew": ("0 ok rx wy1 | 1 ok ry wx1", "serializable"),
    "lost update": ("0 ok rx wx1 | 1 ok rx wx1", "parallel-snapshot-isolation"),
    "fractured read": ("0 ok wx1 wy1; 1 ok wx2 wy2; 2 ok rx2 ry1", "read-atomic"),
    "fractured read, healed by a third": ("0 ok wx1 wy1; 1 ok wx2 wy2; 3 ok wy1; 2 ok rx2 ry1", ""),
    "long fork": ("0 ok wx1 | 1 ok wy1 | 2 ok rx1 ry | 3 ok rx ry1", "snapshot-isolation"),
}


def parse(text):
    """Parse "0 ok wx1; 1 ok rx1 | 2 ok rx": process, outcome, micro-operations. Transactions joined by | overlap.

    Here "wx1" writes 1 to x, "rx1" reads 1 from x, and "rx" reads null.
    """
    events = []
    for group in text.split(";"):
        transactions = [transaction.split() for transaction in group.split("|")]
        for process, _, *words in transactions:
            append_event(events, int(process), "invoke", [parse_step(word) for word in words])
        for process, outcome, *words in transactions:
            append_event(events, int(process), outcome, [parse_step(word) for word in words])
    return events


def parse_step(word):
    f, key, *digits = word
    value = int("".join(digits)) if digits else None
    return [f, key, value]


def append_event(events, process, event_type, steps):
    events.append(Op(index=len(events), process=process, type=event_type, f="txn", value=steps))


def one_after_another(*steps):
    """Return a history with one transaction for each micro-operation, one after the other."""
    events = []
    for step in steps:
        append_event(events, 0, "invoke", [step])
        append_event(events, 0, "ok", [step])
    return events


def draw_steps(random):
    steps = []
    for f in random.choices("rw", k=random.randint(1, 3)):
        key = random.choice("xyz")
        value = random.randint(1, 4) if f == "w" else None
        steps.append([f, key, value])
    return steps


def execute(steps, state):
    """Apply a transaction to `state`, and return its micro-operations with the values that it read."""
    results = []
    for f, key, value in steps:
        if f == "w":
            state[key] = value
        results.append([f, key, state.get(key)])
    return results


def simulate(seed, length, indeterminate):
    """Return `length` transactions of four clients on a correct store. The fraction `indeterminate` times out."""
    random = Random(seed)
    state = {}
    running = {}  # client: (micro-operations, results); the results are None until the transaction has taken effect
    events = []
    processes = [0, 1, 2, 3]  # the current process of each client
    while length or running:
        client = random.randrange(4)
        steps, results = running.pop(client, (None, None))
        if results:
            if random.random() > indeterminate:
                append_event(events, processes[client], "ok", results)
            else:
                append_event(events, processes[client], "info", steps)
                processes[client] += 4  # the client continues as a new process
        elif steps:
            running[client] = (steps, execute(steps, state))
        elif length:
            length -= 1
            steps = draw_steps(random)
            running[client] = (steps, None)
            append_event(events, processes[client], "invoke", steps)
    return events


def check(events, level="", initial=None):
    history = History(replace(HEADER, initial=initial), events)
    verdict = Transactions(level).check(history, Budget(60))
    assert verify(history, verdict) == []
    return verdict


@pytest.mark.parametrize("name", CASES)
def test_a_case_violates_exactly_its_levels(name):
    text, weakest = CASES[name]
    for level in LEVELS:
        is_broken = any(level.implies(BY_NAME[other]) for other in weakest.split())
        expected = "invalid" if is_broken else "valid"
        assert check(parse(text), level.name).answer == expected, level


@pytest.mark.parametrize("seed", [267, 336, 589])
def test_the_order_respects_paths_between_two_indeterminate_transactions(seed):
    assert check(simulate(seed, 25, 0.4)).answer == "valid"


def test_a_witness_keeps_a_write_conflict_on_an_unread_key():
    events = parse("0 ok wa1; 0 ok wa1; 0 ok ra1; 1 ok rx wy1 wz1 | 2 ok ry wx1 wz1")
    (anomaly,) = check(events, "snapshot-isolation").anomalies
    assert anomaly.ops == (6, 7)
    assert anomaly.sentence.count("wrote z = 1") == 2


def test_unique_values_are_decided_where_there_are_too_many_pairs_of_versions():
    writes = "".join(f"0 ok wx{value};" for value in range(1, 2_100))
    assert check(parse(writes + "1 ok rx2099")).answer == "valid"
    (anomaly,) = check(parse(writes + "1 ok rx2098")).anomalies
    assert anomaly.sentence.startswith("T3 read x = 2098. Only T1 wrote 2098, and T2 overwrote it with 2099")


@pytest.mark.parametrize("level", ["causal", "parallel-snapshot-isolation"])
def test_an_indeterminate_transaction_does_not_see_later_ones_of_its_session(level):
    write_skew = "2 ok ra wb1 | 3 ok rb wa1"  # so that no serial order decides it
    events = parse(f"1 ok rz; 1 ok rz; 1 ok wx1; 1 ok rx; 0 info wx; 0 ok wy1 | 1 ok ry; {write_skew}")
    assert check(events, level).answer == "valid"


def test_read_atomic_follows_the_session_through_a_transaction_that_was_also_read():
    session = "0 ok wz1; 0 ok wz1; 0 ok wx2; 0 ok wy1; 0 ok ry1 rx1"
    events = parse(f"1 ok wx1; 2 ok wx1; {session}; 3 ok ra wb1 | 4 ok rb wa1")
    assert check(events, "strong-session-read-atomic").answer == "valid"


REPEATS = "9 ok wq1; 9 ok wq1; 9 ok rq1;"
"""Harmless transactions with a repeated value."""


@pytest.mark.parametrize(
    ("text", "level", "name"),
    [
        ("0 ok rx1 wx1", "", "future-read"),
        ("0 ok wx1 wx2; 1 ok rx1", "serializable", "G1b"),
        ("0 ok wx1 ry1 | 1 ok wy1 rx1", "serializable", "G1c"),
        ("0 ok wx1 wy1 | 1 ok rx1 ry", "", "non-monotonic-read"),
        ("0 ok wx1 wy1 | 1 ok rx1 ry", "serializable", "non-monotonic-read"),
        ("0 ok rx wx1 | 1 ok rx wx2", "serializable", "lost-update"),
        ("0 ok rx wx1 | 1 ok rx wx2", "", "lost-update"),
        (CASES["long fork"][0], "serializable", "G-nonadjacent"),
    ],
)
def test_a_repeated_value_elsewhere_does_not_rename_an_anomaly(text, level, name):
    assert check(parse(text), level).anomalies[0].name == name
    assert check(parse(REPEATS + text), level).anomalies[0].name == name


def test_a_witness_lists_reads_in_the_order_in_which_they_ran():
    (anomaly,) = check(parse(REPEATS + "0 ok wx1 wy1 | 1 ok ry1 rx"), "monotonic-atomic-view").anomalies
    assert "T2 read y = 1 and read x = null." in anomaly.sentence


def test_a_repeated_value_beside_a_list_says_why_it_is_not_checked():
    verdict = check(one_after_another(["append", "y", 1], ["w", "x", 1], ["w", "x", 1], ["r", "x", 1]))
    assert verdict.reason.endswith("values may repeat only in a history without lists.")


def test_write_skew_is_named():
    anomaly = check(parse("0 ok wx1 wy1; 0 ok wx1 wy1; 1 ok rx1 wy2 | 2 ok ry1 wx2")).anomalies[0]
    assert "This is write skew" in anomaly.sentence


def test_a_stale_read_with_many_writers_names_only_the_one_that_overwrote_them():
    (anomaly,) = check(parse("0 ok wx1; 0 ok wx1; 0 ok wx1; 0 ok wx2; 1 ok rx1")).anomalies
    assert anomaly.sentence.startswith("T2 read x = 1. Every write of 1 ended before T1 or began after this read")


@pytest.mark.parametrize(
    ("f", "query", "description"), [("rp", [">", 5], "with a value > 5"), ("rr", ["a", "b"], "from a to b")]
)
def test_a_row_outside_the_scan_violates_every_level(f, query, description):
    verdict = check(one_after_another(["w", "x", 1], [f, query, {"x": 1}]))
    (anomaly,) = verdict.anomalies
    assert anomaly.name == "stray-row"
    assert anomaly.guarantee == "read-uncommitted"
    assert anomaly.sentence.startswith(f"T1 read x = 1, but it had queried only keys {description}.")
    matching_scan = one_after_another(["w", "x", 1], ["rp", ["<", 5], {"x": 1}])
    assert verify(History(HEADER, matching_scan), verdict)


@pytest.mark.parametrize(
    ("initial", "steps", "wrong"),
    [
        ({"x": 1, "y": "b"}, [["r", "x", 1], ["r", "z", None], ["r", "y", "b"]], 1),
        ({"7": 1}, [["r", 7, 1]], None),
        ({"x": {"a": 1}}, [["r", "x", {"a": 1}]], 1),
        ({"x": 1, "y": 9}, [["rp", [">", 5], {"y": 9}]], {}),
        ({"x": [1], "y": [2, 3]}, [["r", "x", [1]], ["append", "y", 4], ["r", "y", [2, 3, 4]]], [1, 3, 4]),
    ],
)
def test_each_key_starts_with_its_own_value(initial, steps, wrong):
    assert check(one_after_another(*steps), initial=initial).answer == "valid"
    f, key, _ = steps[-1]
    assert check(one_after_another(*steps[:-1], [f, key, wrong]), initial=initial).answer == "invalid"


@pytest.mark.parametrize("values", [(1, 2), (1, 1, 2)])
def test_a_key_may_look_like_the_companion_of_a_predicate(values):
    key = {"key": "x", "is": []}
    writes = [["w", key, value] for value in values]
    verdict = check(one_after_another(*writes, ["r", key, 1]))
    assert verdict.anomalies[0].key == key


def test_the_smaller_of_two_violations_is_the_witness():
    skew = "0 ok rx wy1 | 1 ok ry wx1"
    ring = "2 ok ra wb1 | 3 ok rb wc1 | 4 ok rc wa1"
    (anomaly,) = check(parse(f"{skew}; {ring}; 0 ok wz1; 0 ok wz1; 0 ok rz1")).anomalies
    assert anomaly.ops == (0, 1)


@pytest.mark.extended
def test_a_large_witness_is_confirmed_without_trying_all_orders():
    """Each of 26 overlapping transactions misses the write of the next one."""
    keys = "abcdefghijklmnopqrstuvwxyz"
    ring = "|".join(f"{number} ok r{keys[number - 1]} w{key}1" for number, key in enumerate(keys))
    (anomaly,) = check(parse(f"{ring}; 0 ok wA1; 0 ok wA1; 0 ok rA1"), "serializable").anomalies
    assert anomaly.rule == "txn-witness"
    assert len(anomaly.ops) == 26


def test_the_counterexample_numbers_transactions_as_the_checker_does():
    keys = "abcdefg"  # more transactions than a counterexample shows
    events = parse("|".join(f"{number} ok r{keys[number - 1]} w{key}1" for number, key in enumerate(keys)))
    (anomaly,) = check(events).anomalies
    names = name_transactions(choose_example(History(HEADER, events), find_kind(anomaly.name), [anomaly]))
    assert 1 < len(names) < len(keys)
    assert all(f"{name}: event {index} " in anomaly.sentence for index, name in names.items())


@pytest.mark.parametrize(
    ("f", "query", "answer"),
    [
        ("rp", [">", 3], "valid"),
        ("rp", ["<", 3], "invalid"),
        ("rr", ["a", "b"], "valid"),
        ("rr", ["a", "z"], "invalid"),
    ],
)
def test_a_null_row_means_the_same_as_no_row(f, query, answer):
    assert check(one_after_another(["w", "x", 1], [f, query, {"x": None}])).answer == answer


@pytest.mark.parametrize(
    ("scan", "answer"),
    [
        (["rp", [">", 3], {"9": 5, "10": 6, "a": 7}], "valid"),
        (["rp", [">", 3], {"9": 5, "a": 7}], "invalid"),
        (["rr", [2, 10], {"9": 5, "10": 6}], "valid"),
        (["rr", [2, 10], {"10": 6}], "invalid"),
        (["rr", [2, 9], {"9": 5, "10": 6}], "invalid"),
        (["rr", ["0", "z"], {"a": 7}], "valid"),
    ],
)
def test_scans_find_number_keys_by_their_names_and_compare_them_as_numbers(scan, answer):
    assert check(one_after_another(["w", 9, 5], ["w", 10, 6], ["w", "a", 7], scan)).answer == answer


@pytest.mark.parametrize(("key", "reason"), [("1", 'the key 1 from the key "1"'), (1.5, "and 1.5 is not")])
def test_a_scan_is_not_checked_if_its_result_cannot_name_a_key(key, reason):
    verdict = check(one_after_another(["w", 1, 5], ["w", key, 5], ["rp", [">", 3], {}]))
    assert verdict.answer == "unknown"
    assert reason in verdict.reason


@pytest.mark.parametrize("obstacle", [["w", 1.5, 5], ["append", "y", 1]])
def test_a_scan_that_cannot_be_checked_does_not_hide_a_garbage_read(obstacle):
    (anomaly,) = check(one_after_another(["w", "x", 1], obstacle, ["rr", ["a", "b"], {}], ["r", "x", 7])).anomalies
    assert anomaly.name == "garbage-read"


def test_a_read_before_all_its_writers_says_so():
    (anomaly,) = check(parse("0 ok rx1; 1 ok wx1; 2 ok wx1")).anomalies
    assert anomaly.sentence.startswith("T1 read x = 1. Every transaction that wrote that state began after T1 had")


def test_an_intermediate_read_is_not_called_a_cycle():
    verdict = with_checker_info(check(parse("0 ok wx1 wx2; 1 ok rx1")), Transactions.info)
    assert "intermediate value" in find_kind(verdict.anomalies[0].name, verdicts=[verdict]).one


def test_the_headline_names_write_skew():
    headlines = {kind.name: kind.headline for kind in Transactions.info.kinds}
    assert "Write skew" in headlines["G2-item-realtime"]
    assert "Write skew" not in headlines["G-single"]


def test_an_inconclusive_verdict_has_figures_and_advice():
    clock_readings = count(step=20 * 10**9)  # the time limit expires at the first deadline check within the search
    verdict = Transactions().check(History(HEADER, simulate(1, 200, 0.1)), Budget(60, clock_readings.__next__))
    figures = r"[\d,]+ constraints on \d+ reads? are unsolved; \d+ reads have up to \d+ possible writers"
    assert re.fullmatch(rf"{figures}\. More distinct values, or fewer clients, would help\.", verdict.reason)


def test_weaker_levels_do_not_get_the_whole_time_limit_once_a_violation_is_known(monkeypatch):
    granted_s = []
    find_order = registers.find_order

    def record_time(problem, level, seconds_left, steps_max):
        granted_s.append(seconds_left())
        return find_order(problem, level, seconds_left, steps_max)

    monkeypatch.setattr(registers, "find_order", record_time)
    history = History(HEADER, parse(REPEATS + "0 ok wx1; 1 ok rx"))
    assert Transactions().check(history, Budget(600, lambda: 0)).answer == "invalid"
    assert granted_s[0] == 600
    assert max(granted_s[1:]) <= 5


def test_the_search_checks_the_deadline_after_each_read_that_it_constrains():
    facts = Facts(tabulate_history(History(HEADER, simulate(1, 60, 0))))
    outcome = registers.RegisterCheck(facts, False, Budget(0, lambda: 0)).check(BY_NAME["serializable"])
    assert " on 1 read " in outcome.why_inconclusive


@pytest.fixture
def watch(monkeypatch):
    """Return a function that passes events through a window of 20 transactions, and returns the anomalies."""
    for name, value in {"WINDOW": 20, "CHECK_INTERVAL": 5, "CHECK_S": 60}.items():
        monkeypatch.setattr(window, name, value)

    def run(events):
        checker = Transactions().watch(HEADER)
        anomalies = [anomaly for op in events for anomaly in checker.event(op)]
        assert checker.held() <= 40
        return anomalies

    return run


@pytest.mark.parametrize(("seen", "is_violation"), [(1, False), (None, True)])
def test_a_single_write_counts_as_a_transaction_during_a_run(watch, seen, is_violation):
    events = [
        Op(index=0, process=0, type="invoke", f="write", key="x", value=1),
        Op(index=1, process=0, type="ok", f="write", key="x"),
    ]
    for _ in range(4):
        append_event(events, 0, "invoke", [["r", "x", None]])
        append_event(events, 0, "ok", [["r", "x", seen]])
    assert bool(watch(events)) is is_violation


@pytest.mark.parametrize("indeterminate", [0, 0.05, 0.3])
def test_the_window_accepts_a_correct_store_whose_keys_outlive_the_window(watch, indeterminate):
    assert watch(simulate(1, 150, indeterminate)) == []


def test_the_window_accepts_an_indeterminate_write_that_takes_effect_after_the_window(watch):
    assert watch(parse("1 info wx9;" + "0 ok wx1;" * 48 + "0 ok rx9")) == []


@pytest.mark.parametrize("read", [["r", "x", None], ["rr", ["a", "z"], {}], ["rp", [">", 0], {}]])
def test_the_window_finds_a_stale_read_of_a_key_that_outlives_the_window(watch, read):
    events = parse("0 ok wx1; 0 ok rx1;" * 24 + "0 ok wx2; 1 ok rx")
    events[-2:] = [replace(op, value=[read]) for op in events[-2:]]
    (early,) = watch(events)
    (late,) = check(events).anomalies
    assert early.name == late.name
    assert early.guarantee == late.guarantee
    assert early.decisive_op == 98
    assert "event 98 of process 1" in early.sentence
