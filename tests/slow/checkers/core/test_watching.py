"""A run is stopped only for a violation that its whole history has too, and at most a quarter later."""

import msgspec
import pytest

from splitbrain.checkers.core import watching
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.watching import Watcher, can_watch
from splitbrain.checkers.datatypes.grow_only import AppendOnly
from splitbrain.checkers.durability.checker import Durability
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.sessions import Sessions
from splitbrain.history import Header, History
from splitbrain.randomness.streams import Random
from tests.support.oracle.faulty_register import register_events
from tests.support.oracle.guarantees import SUBSETS
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.sequential import OBJECTS, as_keys, is_linearizable, random_history
from tests.support.synthetic_histories import Script


@pytest.fixture
def every_prefix(monkeypatch):
    monkeypatch.setattr(watching, "FIRST_CHECK_EVENTS", 1)
    monkeypatch.setattr(watching, "GROWTH", 1)


def find_stop(checker, header, events):
    """Return the index of the event at which the run is stopped, or None."""
    watcher = Watcher(header, [checker])
    return next((op.index for op in events if watcher.read(msgspec.json.encode(op))), None)


def is_broken(checker, header, events):
    return checker.check(History(header, events), Budget(60)).answer == "invalid"


def test_a_register_is_stopped_exactly_if_it_is_invalid(every_prefix):
    header = Header(splitbrain=1, model="cas-register", fail_cas="returned")
    stops = 0
    for seed in range(30):
        events = register_events(seed, most=16)
        is_stopped = find_stop(Linearizability(), header, events) is not None
        assert is_stopped == is_broken(Linearizability(), header, events), seed
        stops += is_stopped
    assert 0 < stops < 30


@pytest.mark.parametrize("name", OBJECTS)
def test_an_object_is_stopped_exactly_if_brute_force_finds_no_linearization(name, every_prefix):
    spec = OBJECTS[name]
    for seed in range(20):
        operations = random_history(Random(seed), spec)
        stop = find_stop(Linearizability(), spec.header(name), as_keys(Random(seed), [operations]))
        assert (stop is None) == is_linearizable(operations, spec), seed


@pytest.mark.parametrize("versions", ["none", "global", "key"])
def test_sessions_are_stopped_only_if_their_whole_history_is_invalid(versions, every_prefix):
    header = Header(splitbrain=1, model="register")
    stops = 0
    for seed in range(30):
        checker = Sessions(SUBSETS[seed % len(SUBSETS)])
        events = Replicas(seed).history(most=12, keys=2, versions=versions)
        if find_stop(checker, header, events) is not None:
            stops += 1
            assert is_broken(checker, header, events), seed
    assert stops


def test_versions_that_a_later_response_contradicts_stop_nothing(every_prefix):
    script = Script(model="session")
    script.write(1, 1, (1, 9))
    script.write(1, 2, (1, 2))
    script.read(1, 2, (1, 2))
    assert is_broken(Sessions(), script.header, script.events)
    script.write(1, 3, (1, 2))
    assert not is_broken(Sessions(), script.header, script.events)
    assert find_stop(Sessions(), script.header, script.events) is None


def test_a_compare_and_set_that_returns_false_has_replaced_nothing(every_prefix):
    script = Script(model="cas-register")
    script.write(1, 1)
    script.event(1, "invoke", "cas", [1, 2])
    script.event(1, "ok", "cas", False)
    script.read(1, 1, None)
    assert find_stop(Linearizability(), script.header, script.events) is None


@pytest.mark.parametrize("writes", [60, 333, 500])
def test_a_run_is_stopped_at_most_a_quarter_after_its_violation(writes):
    script = Script(model="register")
    for value in range(writes):
        script.write(1, value)
    script.read(2, 0, None)
    broken_at = len(script.events) - 1
    for value in range(writes, 2 * writes):
        script.write(1, value)
    assert broken_at <= find_stop(Linearizability(), script.header, script.events) <= 1.25 * broken_at


def test_a_checker_that_needs_the_end_of_a_run_or_its_real_time_cannot_stop_it():
    assert can_watch(Sessions(), Header(model="register"))
    assert not can_watch(Sessions(), Header(model="register", order="session"))
    assert not can_watch(Durability(), Header(model="register"))


def test_a_list_is_stopped_exactly_if_brute_force_finds_no_linearization(every_prefix):
    spec = OBJECTS["log"]
    for seed in range(200):
        operations = random_history(Random(seed), spec)
        stop = find_stop(AppendOnly(), spec.header("log"), as_keys(Random(seed), [operations]))
        assert (stop is None) == is_linearizable(operations, spec), seed
