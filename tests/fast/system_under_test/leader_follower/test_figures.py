"""The figures of one run, from a history small enough to count by hand."""

from splitbrain.history import Header, History
from splitbrain.history.op import NEMESIS, Op
from splitbrain.verdicts.result import Counts, Result
from splitbrain.verdicts.verdict import Verdict
from tests.support.figures import measure
from tests.support.synthetic_runs import about

SECOND = 1_000_000_000


def make_history(*events):
    """Each event is (seconds, process, type, f, value or version)."""
    ops = []
    for index, (at, process, kind, f, payload) in enumerate(events):
        version = payload if isinstance(payload, tuple) else None
        value = payload if isinstance(payload, dict) else None
        time_ns = int(at * SECOND)
        ops.append(
            Op(index=index, time=time_ns, process=process, type=kind, f=f, key="x", value=value, version=version)
        )
    return History(Header(), tuple(ops))


def make_result(lost=0):
    durability = "invalid" if lost else "valid"
    verdicts = [
        Verdict("statistics", "valid", role="measure", measures={"write_ms_p50": 4.0, "unavailable_s_max": 1.5}),
        about("durability", durability, counts={"anomalies": lost}),
    ]
    return Result("valid", "", "", Counts(0, 0, 0, 0), tuple(verdicts), duration_ns=10 * SECOND)


CUT = {"fault": "partition-1", "kind": "partition", "proven": True}
RUN = make_history(
    (0.0, 0, "invoke", "write", None),
    (0.5, 0, "ok", "write", (1, 1)),
    (1.0, NEMESIS, "invoke", "start-partition", None),
    (1.0, NEMESIS, "ok", "start-partition", CUT),
    (1.5, 1, "invoke", "write", None),
    (2.0, 1, "ok", "write", (2, 2)),  # within the fault, by the new leader
    (2.1, 0, "invoke", "write", None),
    (2.2, 0, "ok", "write", (1, 2)),  # and one by the old leader, which cannot know
    (2.5, 0, "invoke", "write", None),
    (3.0, NEMESIS, "invoke", "stop-partition", None),
    (3.0, NEMESIS, "ok", "stop-partition", CUT),
    (3.5, 0, "ok", "write", (1, 3)),  # invoked within the fault and completed after it: counts for neither rate
    (4.5, 0, "invoke", "write", None),
    (5.0, 0, "ok", "write", (1, 4)),  # the old leader, more than a second after the healing
    (5.0, 1, "invoke", "read", None),
    (5.0, 1, "ok", "read", (1, 4)),
    (5.0, 1, "invoke", "write", None),
    (6.0, 1, "info", "write", None),
)


def test_acknowledged_writes_are_counted_by_where_they_fall() -> None:
    figures = measure(RUN, make_result())
    assert figures.acked == 5
    assert figures.acked_per_s_in_faults == 2 / 2.0
    assert figures.acked_per_s_outside == 2 / (5.0 - 2.0)


def test_overlapping_faults_are_not_counted_twice() -> None:
    kill = {"fault": "kill-1", "kind": "kill", "proven": True}
    figures = measure(
        make_history(
            (1.0, NEMESIS, "invoke", "start-partition", None),
            (1.0, NEMESIS, "ok", "start-partition", CUT),
            (2.0, NEMESIS, "invoke", "start-kill", None),
            (2.0, NEMESIS, "ok", "start-kill", kill),
            (2.1, 0, "invoke", "write", None),
            (2.2, 0, "ok", "write", (1, 1)),
            (3.0, NEMESIS, "invoke", "stop-partition", None),
            (3.0, NEMESIS, "ok", "stop-partition", CUT),
            (4.0, NEMESIS, "invoke", "stop-kill", None),
            (4.0, NEMESIS, "ok", "stop-kill", kill),
            (5.0, 0, "invoke", "write", None),
            (5.0, 0, "ok", "write", (1, 2)),
        ),
        make_result(),
    )
    assert figures.acked_per_s_in_faults == 1 / 3.0
    assert figures.acked_per_s_outside == 1 / 2.0


def test_writes_of_a_replaced_leader_are_distinguished_by_whether_it_could_know() -> None:
    figures = measure(RUN, make_result())
    assert (figures.deposed_acks, figures.deposed_acks_clear) == (3, 1)


def test_measures_of_the_checkers_are_copied() -> None:
    figures = measure(RUN, make_result(lost=7))
    assert figures.lost == 7
    assert figures.write_ms_p50 == 4.0
    assert figures.unavailable_s_max == 1.5
    assert figures.broken == {"durability"}


def test_a_run_without_events_has_figures_too() -> None:
    figures = measure(make_history(), make_result())
    assert figures.acked == 0
    assert figures.acked_per_s_in_faults == 0.0
    assert figures.acked_per_s_outside == 0.0
