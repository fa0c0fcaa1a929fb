"""`call_within` interrupts a computation at its deadline, on any thread, and never after it has returned."""

import cProfile
import gc
import sys
import threading
import time

import pytest

from splitbrain.harness.base.deadline import TimeIsUp, call_within
from splitbrain.harness.base.memory import gc_paused


def forever():
    while True:
        pass


def test_the_result_comes_back():
    assert call_within(60, divmod, 7, 2) == (3, 1)
    with pytest.raises(ZeroDivisionError):
        call_within(60, divmod, 7, 0)


def test_an_endless_loop_is_ended_on_the_main_thread_and_on_others():
    ended = []

    def work():
        with pytest.raises(TimeIsUp):
            call_within(0.05, forever)
        ended.append(threading.current_thread())

    threads = [threading.Thread(target=work) for _ in range(3)]
    for thread in threads:
        thread.start()
    work()
    for thread in threads:
        thread.join()
    assert len(set(ended)) == 4


def test_a_handler_of_all_exceptions_does_not_keep_it_alive():
    def stubborn():
        while True:
            try:
                forever()
            except Exception:
                continue

    with pytest.raises(TimeIsUp):
        call_within(0.05, stubborn)


@pytest.mark.filterwarnings("error::pytest.PytestUnraisableExceptionWarning")
def test_a_timeout_that_a_finalizer_swallows_is_raised_again():
    """Python would print what `__del__` raises, and go on. Nothing is printed, as nothing is wrong."""

    class Slow:
        def __del__(self):
            forever()

    def work():
        Slow()
        forever()

    with pytest.raises(TimeIsUp):
        call_within(0.05, work)


def test_nothing_is_raised_once_the_call_is_over():
    """Each call ends near its deadline. Whether or not it times out, later code must not be interrupted."""

    def busy(seconds):
        end = time.process_time() + seconds
        while time.process_time() < end:
            pass

    before = set(threading.enumerate())
    for step in range(200):
        try:
            call_within(0.002, busy, 0.0018 + step * 2e-6)
        except TimeIsUp:
            continue
    busy(0.6)
    assert not [thread for thread in set(threading.enumerate()) - before if thread.name == "deadline"]


def test_other_tests_are_charged_only_for_the_processor():
    assert call_within(0.5, time.sleep, 0.7) is None


def test_an_outer_deadline_ends_an_inner_call():
    with pytest.raises(TimeIsUp):
        call_within(0.05, call_within, 60, forever)


def test_it_works_under_a_profiler():
    with cProfile.Profile():
        assert call_within(60, int) == 0
        with pytest.raises(TimeIsUp):
            call_within(0.05, forever)
        assert sum(range(1000)) == 499_500


def test_arguments_are_released_after_the_call():
    class Large:
        pass

    gc.disable()
    try:
        held = [Large()]
        call_within(60, len, held)
        del held
        assert not [obj for obj in gc.get_objects() if isinstance(obj, Large)]
    finally:
        gc.enable()


def test_a_timeout_during_cleanup_leaves_no_thread_behind():
    """Raises after the first C call of the cleanup. A lock that this call took would never be released."""
    alarms = []
    before = set(threading.enumerate())

    def interrupt(frame, event, _argument):
        if event == "c_return" and frame.f_code is not work.__code__:
            raise TimeIsUp

    def work():
        alarms.extend(thread for thread in set(threading.enumerate()) - before if thread.name == "deadline")
        sys.setprofile(interrupt)

    with gc_paused(), pytest.raises(TimeIsUp):
        call_within(600, work)
    [alarm] = alarms
    alarm.join(120)
    assert not alarm.is_alive()
