"""Minimal histories on both sides of each rule, with exactly the claims that the verifier's definition makes true."""

from contextlib import suppress
from functools import partial
from itertools import permutations, product

import pytest
from msgspec.structs import replace

from splitbrain.checkers.certificates import GaveUpError, invariants, log_anomalies, total_queue, watches
from splitbrain.checkers.certificates.counters import CounterClaim
from splitbrain.checkers.certificates.durability import verify_durability
from splitbrain.checkers.certificates.events import operations
from splitbrain.checkers.certificates.sequential import verify_sequential
from splitbrain.checkers.certificates.transaction_edges import EdgeRules
from splitbrain.checkers.certificates.transaction_facts import TxnHistory
from splitbrain.checkers.certificates.transaction_levels import LEVELS
from splitbrain.checkers.certificates.transaction_orders import list_order_problems
from splitbrain.history.op import NEMESIS
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.handwritten import around, build, call


def accuse(events, rule, key="k", **certificate):
    """The claim names all operations, and the one that began last is decisive."""
    ops = tuple(index for index, op in enumerate(events) if op.type == "invoke")
    return Anomaly(rule, "", "", key=key, ops=ops, decisive_op=ops[-1], rule=rule, certificate=certificate)


def confirms(verifier, events, anomaly=None, **certificate):
    """Without an anomaly, the claim is that the history is valid. None if the verifier gives up."""
    verdict = Verdict("", "invalid", anomalies=(anomaly,)) if anomaly else Verdict("", "valid", certificate=certificate)
    with suppress(GaveUpError):
        return not any(check() for check in verifier(build(events, splitbrain=1), verdict))
    return None


def txn(polled=None, end="ok", process=0, f="txn", **sent):
    """It polls, and then sends. Both are maps from messages to offsets."""
    request = [["poll"], *(["send", "k", message] for message in sent)]
    records = [[offset, message] for message, offset in (polled or {}).items()]
    response = [["poll", {"k": records}], *(["send", "k", [offset, message]] for message, offset in sent.items())]
    return call(f, request, response, end, process)


def poll(**polled):
    return txn(polled, f="poll")


send = partial(txn, f="send")
ASSIGN, JOIN = call("assign", {"k": 0}), call("subscribe", {"k": 0}, key="g")
DRAIN = call("drain", ["k"], {"k": []})
OF_ISOLATION = {"aborted-read", "precommitted-read", "circular-read", "torn-transaction"}
LOGS = [  # the claims are about the message a, the other message b, and offset 0
    (send(a=0) + send(b=1) + ASSIGN + poll(a=0, b=1), ""),
    (send(b=0) + send(a=0), "inconsistent-offsets"),
    (send(a=0, end="info") + send(b=0), ""),
    (send(a=0, end="info") + poll(a=1), "duplicate"),
    (poll(a=0), "invented-message"),
    (poll(b=0), ""),
    (send(a=0, end="fail") + poll(a=0), "aborted-read"),
    (send(a=0, end="fail") + DRAIN, ""),
    (txn({"a": 0}, a=0), "precommitted-read"),
    (send(a=0) + DRAIN, "lost-write"),
    (send(a=0) + call("drain", ["other"], {"other": []}), ""),
    (send(a=0) + call("drain", ["k"], end="info"), ""),
    (send(a=0) + call("drain", ["k"], {"k": [[0, "a"]]}), ""),
    (around(send(a=0), DRAIN), ""),
    (around(send(a=0), poll(a=0) + DRAIN), "lost-write"),
    (send(a=0, end="info") + poll(a=0) + DRAIN, "lost-write"),
    (send(a=0, end="info") + around(poll(a=0), DRAIN), ""),
    (txn(a=0) + DRAIN, "lost-write torn-transaction"),
    (txn(a=0, b=1, end="info") + poll(b=1) + DRAIN, "torn-transaction"),
    (txn(a=0, b=1, end="info") + ASSIGN + DRAIN, ""),
    (send(a=0, b=1, end="info") + ASSIGN + poll(b=1), ""),
    (send(a=0) + ASSIGN + poll(b=1), "lost-write poll-skip"),
    (send(a=0) + call("assign", {"k": 1}) + poll(b=1), ""),
    (send(a=0) + ASSIGN + poll(b=1) + poll(c=2), ""),
    (poll(b=1) + poll(b=1), "nonmonotonic-poll"),
    (txn({"b": 1}, "fail") + poll(b=1), ""),
    (send(b=1, a=0), "nonmonotonic-send"),
    (send(b=1) + send(a=0), "nonmonotonic-send offset-goes-back"),
    (send(b=1) + send(a=0) + poll(), "nonmonotonic-send"),
    (send(b=1) + send(a=0) + poll(a=2), "nonmonotonic-send duplicate"),
    (send(b=0) + send(a=1) + poll(b=2), "nonmonotonic-send"),
    (send(b=1, end="info") + poll(b=1) + send(a=0), "offset-goes-back"),
    (around(send(b=1), send(a=0)), ""),
    (send(a=0) + JOIN + poll(b=1), "group-skip"),
    (send(a=2) + JOIN + poll(b=1), ""),
    (send(a=0) + call("subscribe", ["k"], key="g") + poll(b=1), ""),  # the group may have started there
    (send(a=1) + call("subscribe", ["k"], key="g") + poll(c=0) + poll(b=2), "group-skip"),
    (send(a=0) + JOIN + poll(a=0) + poll(b=1), ""),
    (send(a=0) + JOIN + call("commit", {"k": 0}) + poll(b=1), "group-skip"),
    (send(a=0) + JOIN + call("commit", {"k": 1}) + poll(b=1), ""),
    (send(a=0) + call("commit", {"k": 1}, key="h") + JOIN + poll(b=1), "group-skip"),
    (send(a=0) + call("subscribe", {"k": None}, key="g") + poll(b=1), ""),
    (JOIN + txn({"b": 0}) * 2, "processed-twice"),
    (JOIN + txn({"b": 0}) + txn({"c": 1}), ""),
    (JOIN + txn({"b": 0}, "info", c=1) + txn({"b": 0}), ""),
    (JOIN + call("commit", {"k": 0}) + txn({"b": 0}) * 2, "processed-twice"),
    (JOIN + txn({"b": 0}) + call("commit", {"k": 0}) + txn({"b": 0}), ""),
    (JOIN + txn({"b": 0}) + call("commit", {"k": 1}) + txn({"b": 0}), "processed-twice"),
]


def shows_in_log(events, rule, is_isolated=True, **certificate):
    anomaly = accuse(events, rule, values=["a", "b"], offset=0, **certificate)
    with suppress(KeyError):  # it names a message that nobody sent
        return not log_anomalies.check_log_anomaly(operations(build(events)), anomaly, is_isolated=is_isolated)
    return False


@pytest.mark.parametrize(("events", "true"), LOGS)
def test_exactly_the_true_claims_about_a_log_are_confirmed(events, true):
    rules = {rule for _, names in LOGS for rule in names.split()}
    assert {rule for rule in rules if shows_in_log(events, rule)} == set(true.split())
    assert {rule for rule in rules if shows_in_log(events, rule, False)} == set(true.split()) - OF_ISOLATION


def test_a_read_of_its_output_proves_that_a_transaction_committed_only_with_isolation():
    events = JOIN + txn({"b": 0}, "info", c=1) + poll(c=1) + txn({"b": 0})
    assert shows_in_log(events, "processed-twice")
    assert not shows_in_log(events, "processed-twice", False)


def test_a_circular_read_is_a_chain_of_reads_from_the_decisive_op_to_itself():
    events = txn({"c": 2}, a=0, b=1) + txn({"a": 0, "d": 3}, c=2, d=3)
    chains = [chain for length in (1, 2, 3) for chain in product((0, 2), repeat=length)]
    confirmed = [chain for chain in chains if shows_in_log(events, "circular-read", chain=chain)]
    assert confirmed == [(2, 2), (2, 0, 2), (2, 2, 2)]


def change(f, value, revision=None, result=None, key="k"):
    """Without a revision, it is indeterminate."""
    return call(f, value, result, "ok" if revision else "info", key=key, version=revision and (0, revision))


def stream(*responses, start=1, prefix=""):
    return call("watch", {"prefix": prefix, "from": start}) + call("events", None, list(responses))


put, delete, read_at = partial(change, "put"), partial(change, "delete", None), partial(call, "read-at", key="k")
K3, J3, K4 = ["put", "k", "a", 3], ["put", "j", "a", 3], ["put", "k", "a", 4]
PUT_AND_DELETE = change("txn", [["put", "k", "a"], ["delete", "j"]])
STREAMS = [  # the claims are about the key k and revision 3
    (stream(2, [K3, J3], 3, [K4], start=3), ""),
    (stream(2), ""),
    (stream(3, start=3), "lost-event"),
    (stream([J3], [J3]), "lost-event"),
    (stream([K4], start=4), ""),
    (stream(4, prefix="j"), ""),
    (stream([K3], start=4), "wrong-filter"),
    (stream([K3], start=5), "wrong-filter unordered-event"),
    (stream([K3], prefix="j"), "wrong-filter"),
    (stream([K3, K3]), "repeated-event"),
    (stream([K3, K4, K3]), "repeated-event unordered-event"),
    (stream(2, 3, [K3]), "bad-bookmark"),
    (stream([J3], [K3]), "split-revision"),
]


@pytest.mark.parametrize(("watched", "true"), STREAMS)
def test_exactly_the_true_claims_about_a_stream_are_confirmed(watched, true):
    events = put("a", 3) + watched
    for rule in {rule for _, names in STREAMS for rule in names.split()}:
        assert confirms(watches.verify_watch, events, accuse(events, rule, revision=3)) == (rule in true), rule


@pytest.mark.parametrize(
    ("rule", "events", "expected"),
    [
        ("lost-event", put("a", 2) + put("a", 3, key="j") + stream(4), False),
        ("revision-goes-back", put("b", 3) + put("a", 3), True),
        ("revision-goes-back", put("b", 2) + put("a", 3), False),
        ("revision-goes-back", put("b", 4) + put("a", 5), False),
        ("revision-goes-back", around(put("b", 4), put("a", 3)), False),
        ("revision-goes-back", stream(3) + delete(3, False), False),
        ("revision-goes-back", stream([K3, K4]) + delete(3, False), True),
        ("revision-goes-back", read_at(3) + read_at(1) + delete(3, True), True),
        ("invented-event", put("a", 3) + delete(3, False, "j") + stream([K3], 3), False),
        ("invented-event", around(put("a", 3), put("a", 3)) + stream([K3]), True),
        ("invented-event", put("a", 2) + stream([K3]), True),
        ("invented-event", stream(3), False),
        ("invented-event", put("b") + stream([K3]), True),
        ("invented-event", stream(2) + put("a") + stream([K3]), None),
        ("invented-event", stream([K3]) + put("a"), True),
        ("invented-event", put("a") + stream([K3, K4]), True),
        ("invented-event", put("a") * 2 + stream([K3, K4]), None),
        ("invented-event", put("a") + put("b") + stream([K3, ["put", "k", "b", 4]]), None),
        ("partial-transaction", change("txn", [K3[:3], J3[:3]]) + stream([K3]), True),
        ("partial-transaction", change("txn", [K3[:3], J3[:3]]) + stream([K3], prefix="k"), None),
        ("partial-transaction", PUT_AND_DELETE + stream([K3]), None),
        ("partial-transaction", put("a", 2, key="j") + PUT_AND_DELETE + stream([K3]), True),
        ("partial-transaction", put("a", 2, key="j") + PUT_AND_DELETE + put("a") + stream([K3]), None),
        ("partial-transaction", put("a", 2, key="j") + PUT_AND_DELETE + stream([K3], prefix="k"), None),
        ("resurrected-key", put("a", 1) + delete(2, True) + delete(3, True), True),
        ("resurrected-key", put("a", 2) + delete(3, True), False),
        ("vanished-key", put("a", 3) + delete(3, False), True),
        ("vanished-key", around(put("a", 4), delete(3, False)), False),
        ("vanished-key", put("a", 2) + delete() + delete(3, False), None),
        ("vanished-key", put("a", 2) + change("txn", [J3[:3], ["delete", "k", False]], 3), True),
        ("wrong-previous", stream([[*K3, None], [*J3, "b"], [*K4, "b"]]), False),
        ("wrong-previous", put("b", 2) + stream([["delete", "k", None, 3, "c"]]), True),
        ("wrong-previous", put("c", 1) + put("b") + stream([[*K3, "b"]], start=3), None),
        ("wrong-previous", put("c", 1) + put("d") + stream([[*K3, "b"]], start=3), True),
        ("wrong-previous", put("c", 1) + put("b") + stream([[*K3, "b"]], start=2), True),
        ("wrong-previous", put("b") + put("c", 2) + stream([[*K3, "b"]], start=3), True),
        ("wrong-old-value", put("a", 3) + put("b", 4) + read_at(3, "a"), False),
        ("wrong-old-value", put("a", 3) + put("b", 4) + read_at(3, "b"), True),
        ("wrong-old-value", put("a", 3) + put("b", 4) + read_at(4, "b"), False),
    ],
)
def test_a_claim_about_a_revision_is_confirmed_refuted_or_left_to_a_search(rule, events, expected):
    assert confirms(watches.verify_watch, events, accuse(events, rule, revision=3)) is expected


enqueue, dequeue = partial(call, "enqueue", key="k"), partial(call, "dequeue", None, key="k")
EMPTY, TAKER = dequeue(), dequeue(end="info")


@pytest.mark.parametrize(
    ("events", "pairs", "exactly_once", "at_least_once"),
    [
        (enqueue(1) + EMPTY + TAKER, [(0, 2)], True, True),
        (enqueue(1, end="info") + EMPTY, [(0, 2)], False, False),
        (around(enqueue(1), EMPTY), [(0, 1)], False, False),
        (enqueue(1) + around(EMPTY, TAKER), [(0, 2)], False, False),
        (enqueue(1) + dequeue(1) + EMPTY, [(0, 4)], False, False),
        (enqueue(1) + EMPTY * 2, [(0, 2)], True, False),
        (enqueue(1) + dequeue(2) + EMPTY + dequeue(3), [(0, 4)], True, False),
        (enqueue(1) + around(EMPTY, dequeue(2)), [(0, 2)], True, True),
        (enqueue(1) + TAKER + EMPTY, [(0, 4), (0, 4)], False, False),
        (enqueue(1) + enqueue(2) + TAKER + EMPTY, [(0, 6), (2, 6)], True, True),
        (enqueue(1) + TAKER + EMPTY + enqueue(2) + TAKER + EMPTY, [(0, 4), (6, 10)], False, False),
    ],
)
def test_elements_are_lost_if_too_few_dequeues_can_have_taken_them(events, pairs, exactly_once, at_least_once):
    anomaly = accuse(events, "queue-lost", pairs=pairs)
    assert confirms(total_queue.verify_exactly_once, events, anomaly) == exactly_once
    assert confirms(total_queue.verify_at_least_once, events, anomaly) == at_least_once


@pytest.mark.parametrize(
    ("events", "pairs", "exactly_once", "at_least_once"),
    [
        (enqueue(1) + dequeue(1) * 2, [], False, True),
        ((enqueue(1) + dequeue(1)) * 2, [], True, True),
        (enqueue(1, end="fail") + dequeue(1), [], False, True),
        (dequeue(1) + enqueue(1) + dequeue(1), [], False, False),
        (enqueue(1) + EMPTY, [(0, 2)], False, False),
        (enqueue(1) + enqueue(2, end="info"), [(0, 2)], False, False),
        (enqueue(1) + EMPTY + TAKER + EMPTY, [(0, 4)], False, True),
        (around(enqueue(1), EMPTY) + TAKER, [(0, 4)], True, True),
        (enqueue(1) + around(EMPTY, TAKER), [(0, 3)], True, True),
        (enqueue(1) + enqueue(2) + TAKER, [(0, 4), (2, 4)], False, False),
    ],
)
def test_a_queue_is_valid_if_each_element_has_its_own_dequeue(events, pairs, exactly_once, at_least_once):
    keys = [{"key": "k", "doubtful": pairs}]
    assert confirms(total_queue.verify_exactly_once, events, keys=keys) == exactly_once
    assert confirms(total_queue.verify_at_least_once, events, keys=keys) == at_least_once


write, read, add = partial(call, "write", key="k"), partial(call, "read", None, key="k"), partial(call, "add", key="k")
FAULT = call("start-kill", process=NEMESIS) + call("stop-kill", process=NEMESIS)
AT_N1, MISS_AT_N1, MISS_AT_N2 = write(1, node="n1"), read(node="n1"), read(node="n2")
SEEN = AT_N1 + read(1)


def alternate(count):
    """Writes whose acknowledging node changes each time, and ends as n2."""
    return [op for left in range(count, 0, -1) for op in write(10 + left, node=f"n{1 + left % 2}") + read(10 + left)]


@pytest.mark.parametrize(
    ("events", "is_valid"),
    [
        (SEEN + read(), False),
        (SEEN + MISS_AT_N1, False),
        (SEEN + MISS_AT_N2, True),
        (SEEN + MISS_AT_N1 + read(1), True),
        (SEEN + MISS_AT_N1 + call("cas", [1, 2], key="k"), True),
        (SEEN + MISS_AT_N1 + call("cas", [1, 2], end="info", key="k"), False),
        (SEEN + FAULT + MISS_AT_N1, True),
        (FAULT + SEEN + MISS_AT_N1 + FAULT, False),
        (FAULT + around(AT_N1, FAULT) + read(1) + MISS_AT_N1, True),
        (around(AT_N1, MISS_AT_N1), True),
        (around(AT_N1, alternate(1)) + read(1) + MISS_AT_N1, True),
        (AT_N1 + MISS_AT_N2, False),
        (SEEN + write(2, node="n1") + MISS_AT_N2, False),
        (AT_N1 + write(2, node="n1") + MISS_AT_N1 + read(2), True),
        (AT_N1 + read(node="n2", applied=(0, 0)), True),
        (AT_N1 + MISS_AT_N2 + read(1) + write(2, node="n1") + read(1, node="n2"), True),
        (alternate(9) + SEEN + MISS_AT_N1, False),
        (alternate(10) + SEEN + MISS_AT_N1, True),
        (alternate(10) + SEEN * 39 + MISS_AT_N1, True),
        (alternate(10) + SEEN * 40 + MISS_AT_N1, False),
    ],
)
def test_an_overwritten_write_was_durable_if_lag_explains_each_read_that_missed_it(events, is_valid):
    keys = [{"key": "k", "by": "real-time", "final": len(events) + 2}]
    assert confirms(verify_durability, events + write(9, node="n1") + read(9), keys=keys) == is_valid


@pytest.mark.parametrize(
    ("verifier", "events", "certificate", "holds"),
    [
        (invariants.verify_final_set, add(1) + read([]) + read([1]), {}, True),
        (invariants.verify_final_set, add(1) + read([], final=True) + read([1]), {}, False),
        (invariants.verify_final_set, around(read([1]), add(1) + add(2)), {}, True),
        (invariants.verify_final_set, add(1) + read([1, 1]), {"element": 1}, False),
        (invariants.verify_final_set, add(1) + add(2) + read([1, 3]), {"element": 1}, True),
        (invariants.verify_bank, read({"a": 0, "b": 2}), {"total": 2}, True),
        (invariants.verify_bank, read({"a": 0, "b": 2}), {"total": 3}, False),
        (invariants.verify_bank, read({"a": 0, "b": 2}) + read({"b": 2}), {}, False),
        (invariants.verify_bank, read({"a": 0, "b": 2.0}), {}, False),
        (invariants.verify_bank, read({"a": -1, "b": 2}), {}, False),
        (invariants.verify_bank, read({"a": -1, "b": 2}), {"overdraft": True}, True),
        (invariants.verify_comments, write(1) + call("insert", 2) + add(3) + read([1, 3]), {}, False),
        (invariants.verify_comments, around(write(1), write(2)) + read([2]) + read([1]), {}, True),
    ],
)
def test_an_invariant_or_its_violation_is_confirmed_but_never_both(verifier, events, certificate, holds):
    assert confirms(verifier, events, **certificate) == holds
    assert confirms(verifier, events, accuse(events, "", **certificate)) != holds


@pytest.mark.parametrize(
    "events",
    [
        write(1) + read(1) + write(2) + read(2),
        write(1) + write(2, key="j") + read(1) + read(1),
        write(1) + call("cas", [1, 2], key="k") + read(2),
        write(1, key="j") + read() + read() + write(1),
        write(1) + write(None) + read(),
        write(1) + read(1) + write(1),
    ],
)
def test_no_rule_gives_an_edge_against_the_order_of_a_correct_session(events):
    ops = range(0, len(events), 2)
    reasons = [{"rule": rule} for rule in ("session", "read-from", "initial", "unknown")]
    for rule, reader, *path in product(("overwrites", "overwritten"), ops, ops, ops):
        reasons.append({"rule": rule, "read": reader, "path": list(dict.fromkeys(path))})
    anomalies = []
    for (first, then), reason in product(permutations(ops, 2), reasons):
        circle = [{"before": first, "after": then, "rule": "session"}, {"before": then, "after": first, **reason}]
        anomalies.append(accuse(events, "order-cycle", edges=[], circle=circle))
    assert all(check() for check in verify_sequential(build(events), Verdict("", "invalid", anomalies=anomalies)))


def parse_transactions(text):
    """In "wx1 ry0, rx1", 0 is the initial value. The transactions are one session, and are named 0, 2, 4, ..."""
    steps = [[[f, key, int(value) or None] for f, key, value in each.split()] for each in text.split(",")]
    return TxnHistory(build([op for each in steps for op in call("txn", each)]))


def parse_edges(text):
    return [[int(edge[0]), int(edge[3]), edge[1:3], edge[4:]] for edge in text.split()]


@pytest.mark.parametrize(
    ("history", "cycle", "weakest"),
    [
        ("wx1 ry1, wy1 rx1", "0wr2x 2wr0y", "read-committed"),
        ("rx1, wx1", "0so2 2wr0x", "strong-session-read-committed"),
        ("rx1, wx1", "0rt2 2wr0x", "strong-read-committed"),
        ("wx1 wy1, rx1 ry0", "0wr2x 2rw0y", "monotonic-atomic-view"),
        ("wx1 wy1, ry0 rx1", "0wr2x 2rw0y", "read-atomic"),
        ("wx1, rx0", "0so2 2rw0x", "strong-session-read-atomic"),
        ("wx1, rx1 wy1, ry1 rx0", "0wr2x 2wr4y 4rw0x", "causal-cerone"),
        ("wx1 wy1, rx1 wx2 ry0", "0ww2x 2rw0y", "parallel-snapshot-isolation"),
        ("wx1, rx1 ry0, wy1, ry1 rx0", "0wr2x 2rw4y 4wr6y 6rw0x", "snapshot-isolation"),
        ("wx1, rx1 ry0, rx0 wy1", "0wr2x 2rw4y 4rw0x", "serializable"),
    ],
)
def test_a_cycle_is_forbidden_from_its_level_upwards_wherever_it_starts(history, cycle, weakest):
    facts, edges = parse_transactions(history), parse_edges(cycle)
    for level, start in product(LEVELS.values(), range(len(edges))):
        rotated = edges[start:] + edges[:start]
        assert EdgeRules(facts, level).is_forbidden_cycle(rotated) == level.implies(LEVELS[weakest]), level
        assert not EdgeRules(facts, level).is_forbidden_cycle(rotated[1:])


def test_a_proof_must_refute_both_orders_of_two_versions():
    rules = EdgeRules(parse_transactions("rx0 wx1 wy1, rx0 wx2 wy2"), LEVELS["snapshot-isolation"])
    forward, backward = parse_edges("0ww2x 2rw0x"), parse_edges("2ww0x 0rw2x")
    cycles = [forward, backward, backward[:1], *map(parse_edges, ("2ww0y 0rw2x", "2wr0x 0rw2x", "2rw0x 0ww2x 2wr0x"))]
    order = {"key": "x", "first": 0, "then": 2}
    for first, second in product(cycles, cycles):
        is_proof = (first, second) == (forward, backward)
        cases = [{"decisions": [], "edges": edges} for edges in (first, second)]
        assert rules.is_proof({"decisions": [], "split": order, "cases": cases}) == is_proof
        assert rules.is_proof({"decisions": [order | {"edges": second}], "edges": first}) == is_proof


@pytest.mark.parametrize(
    ("events", "first_read", "true"),
    [
        (add(1) + read(0) + read(1), 2, {"counter-excess"}),
        (around(read(0), add(1)) + read(1), 0, set()),
        (around(read(1), add(1)) + read(1), 0, set()),
        (read(0) + add(1) + read(0), 0, {"counter-few"}),
        (read(0) + around(add(1), read(0)), 0, set()),
        (read(0) + around(add(1), read(1)), 0, set()),
    ],
)
def test_an_addition_that_overlaps_one_of_two_reads_may_lie_between_them_or_not(events, first_read, true):
    ops = {op.invoke: op for op in operations(build(events))}
    claim = CounterClaim({"from": first_read, "to": max(ops)}, ops, [], ops[max(ops)], 0)
    assert set(filter(claim.shows, ("counter-few", "counter-excess"))) == true


def test_inconsistent_versions_do_not_prove_durability():
    events = write(1, version=(1, 1)) + write(2, version=(1, 2)) + read(1, version=(1, 2))
    assert not confirms(verify_durability, events, keys=[{"key": "k", "by": "versions", "final": 4}])


@pytest.mark.parametrize(
    ("certificate", "seen", "holds"),
    [
        ({"level": "strong-session-serializable", "order": [0, 1, 4]}, 1, True),
        ({"level": "strong-session-serializable", "order": [0, 4, 1]}, None, False),
        ({"level": "causal", "commits": [0, 1, 4]}, None, False),
    ],
)
def test_a_transaction_follows_all_overlapping_predecessors_in_its_session(certificate, seen, holds):
    events = around(call("txn", [["w", "x", 1]]), call("txn", [["w", "y", 1]])) + call("txn", [["r", "y", seen]])
    facts = TxnHistory(build([replace(event, session="s") for event in events], model="transactions"))
    assert any(list_order_problems(facts, certificate)) != holds
