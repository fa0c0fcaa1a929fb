"""The sessions and the values that `cluster.record` puts into a history."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from threading import Thread
from uuid import UUID

import pytest

from splitbrain.base.errors import UsageError
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.testing.cluster import DrivenCluster, DrivenRun


class UnstartedRun(DrivenRun):
    def __init__(self, workload="register"):
        super().__init__(prepare_test({"workload": workload}), store=None)
        self.events = []

    def _record(self, op):
        self.events.append(op)
        return op

    def do(self, f="read", value=None, result=None, **options):
        with DrivenCluster(self).record(f, "k", value, **options) as call:
            call.value = result
        return self.events[-1]


def test_a_new_thread_is_a_new_session_unless_it_names_one():
    run = UnstartedRun()
    for session in (None, None, "ann", "ann"):
        thread = Thread(target=run.do, kwargs={"session": session})
        thread.start()
        thread.join()
    assert [op.process for op in run.events[::2]] == [0, 1, 2, 2]
    assert run.do().process == run.do().process == 3


def test_each_task_is_a_session():
    run = UnstartedRun()

    async def visit():
        run.do()
        await asyncio.sleep(0)
        run.do()

    async def main():
        run.do()
        await asyncio.gather(visit(), visit())
        await asyncio.to_thread(run.do)
        await asyncio.to_thread(run.do)
        run.do()

    asyncio.run(main())
    assert [op.process for op in run.events[::2]] == [0, 1, 2, 1, 2, 3, 4, 0]


@pytest.mark.parametrize(
    ("workload", "f", "written", "result", "recorded"),
    [
        ("register", "write", 1, Decimal(1), 1),
        ("register", "write", 1, "garbage", "garbage"),
        ("register", "write", (1, 2), (1, 2), [1, 2]),
        ("register", "write", UUID(int=1), UUID(int=1), str(UUID(int=1))),
        ("set", "add", 1, {2, 1}, [1, 2]),
    ],
)
def test_driver_types_are_converted(workload, f, written, result, recorded):
    run = UnstartedRun(workload)
    run.do(f, written)
    assert repr(run.do(result=result).value) == repr(recorded)


@pytest.mark.parametrize("result", [b"1", memoryview(b"1"), "1", [(1,)], ["1"], {"v": 1}, float("nan"), object()])
@pytest.mark.parametrize(("workload", "f"), [("register", "write"), ("set", "add")])
def test_other_results_are_rejected_even_in_another_thread(workload, f, result):
    run = UnstartedRun(workload)
    run.do(f, 1)
    with ThreadPoolExecutor() as pool:
        error = pool.submit(run.do, result=result).exception()
    assert run.rejection == str(error)
    assert (run.events[-1].type, run.events[-1].value) == ("fail", None)


def test_a_cas_returns_a_boolean_and_not_a_row_count():
    run = UnstartedRun()
    assert run.do("cas", (1, 2), False).error == "mismatch"
    with pytest.raises(UsageError, match="True or False"):
        run.do("cas", (1, 2), 0)
    assert run.events[-1].type == "info"
