"""The time windows of faults, derived from their events."""

from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.faults import fault_windows


def fault_value(fault, proven=True, evidence="seen", **more):
    return {"fault": fault, "kind": "partition", "nodes": ["n1"], "proven": proven, "evidence": evidence, **more}


def events(*rows):
    """Events of the nemesis, one per microsecond. A row is (f, type), perhaps with a value and then an error."""

    def make_event(index, f, type_, value=None, error=None):
        return Op(index=index, time=index * 1000, process=NEMESIS, type=type_, f=f, value=value, error=error)

    return [make_event(index, *row) for index, row in enumerate(rows)]


START_AND_STOP = (
    ("start-partition", "invoke"),
    ("start-partition", "ok", fault_value("partition-1", detail="n1 | n2")),
    ("stop-partition", "invoke"),
    ("stop-partition", "ok", fault_value("partition-1", evidence="passes")),
)


def test_a_window_runs_from_invoked_injection_to_completed_healing():
    (window,) = fault_windows(events(*START_AND_STOP))
    assert window.id == "partition-1"
    assert window.kind == "partition"
    assert window.nodes == ("n1",)
    assert window.detail == "n1 | n2"
    assert window.start_index == 0
    assert window.stop_index == 3
    assert window.start_ns == 0
    assert window.stop_ns == 3000
    assert (window.injected_proven, window.healed_proven) == (True, True)
    assert window.evidence == ("seen", "passes")


def test_a_fault_that_was_never_healed_stays_open():
    (window,) = fault_windows(events(*START_AND_STOP[:3]))
    assert window.stop_ns is None
    assert window.stop_index is None
    assert window.healed_proven is False
    assert window.overlaps(100, 200)
    assert not window.overlaps(-5, -1)


def test_an_injection_whose_end_is_unknown_counts_as_active_and_unverified():
    (window,) = fault_windows(events(START_AND_STOP[0]))
    assert window.start_index == 0
    assert window.stop_index is None
    assert window.injected_proven is False
    (window,) = fault_windows(events(START_AND_STOP[0], ("start-partition", "info", None, "timeout")))
    assert (window.injected_proven, window.evidence) == (False, ("start-partition: timeout",))


def test_an_injection_that_did_not_happen_is_not_a_fault():
    assert fault_windows(events(START_AND_STOP[0], ("start-partition", "fail", None, "refused"))) == []
    for error in ("no-target: nobody is leader now", "nothing-to-cut: ", "unknown-fault: start-partition"):
        assert fault_windows(events(START_AND_STOP[0], ("start-partition", "info", None, error))) == []


def test_a_healing_that_found_nothing_to_heal_closes_the_window_without_proof():
    (window,) = fault_windows(
        events(
            START_AND_STOP[0],
            ("start-partition", "info", None, "crashed"),
            START_AND_STOP[2],
            ("stop-partition", "info", None, "nothing-to-heal"),
        )
    )
    assert (window.stop_index, window.healed_proven) == (3, False)


def test_an_indeterminate_healing_leaves_the_window_open_for_the_next_attempt():
    indeterminate = ("stop-partition", "info", None, "timeout")
    (window,) = fault_windows(events(*START_AND_STOP[:3], indeterminate))
    assert window.stop_index is None
    (window,) = fault_windows(events(*START_AND_STOP[:3], indeterminate, *START_AND_STOP[2:]))
    assert (window.stop_index, window.healed_proven) == (5, True)


def test_faults_of_two_types_may_overlap():
    kill = {**fault_value("kill-1"), "kind": "kill"}
    windows = fault_windows(
        events(
            *START_AND_STOP[:2],
            ("start-kill", "invoke"),
            ("start-kill", "ok", kill),
            *START_AND_STOP[2:],
            ("stop-kill", "invoke"),
            ("stop-kill", "ok", kill),
        )
    )
    assert [(window.id, window.start_index, window.stop_index) for window in windows] == [
        ("partition-1", 0, 5),
        ("kill-1", 2, 7),
    ]


def test_a_healing_without_a_fault_is_ignored():
    assert fault_windows(events(*START_AND_STOP[2:])) == []


def test_client_events_are_not_faults():
    assert fault_windows([Op(index=0, time=0, process=3, type="invoke", f="start-up")]) == []


def test_a_healing_that_did_not_happen_leaves_the_fault_active():
    early = (("stop-partition", "invoke"), ("stop-partition", "fail", None, "not-now: no power"))
    (window,) = fault_windows(events(*START_AND_STOP[:2], *early, *START_AND_STOP[2:]))
    assert (window.stop_index, window.healed_proven) == (5, True)
    assert window.evidence == ("seen", "passes")
