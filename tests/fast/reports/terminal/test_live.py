"""Live progress: plain lines in a pipe, a steady panel on a terminal, and little overhead."""

from __future__ import annotations

import io
import itertools
import re
import threading
from typing import Any

import msgspec
import pytest
from rich.console import Console

from splitbrain.harness.publishing.terminal import following_logs
from splitbrain.history.op import NEMESIS
from splitbrain.observations.upgrades import make_upgrade_event
from splitbrain.plan import Plan
from splitbrain.plan.plan import Service
from splitbrain.reports.terminal.console import EscapingConsole
from splitbrain.reports.terminal.live import PHASES, LivePanel
from tests.support.synthetic_runs import MS, SECOND, Op, busy_history

PLAN = Plan(seed=7, nemesis=("partition", "kill"))


class FakeClock:
    """The run's clock, which only the test moves."""

    def __init__(self) -> None:
        self.now_ns = 5 * SECOND

    def __call__(self) -> int:
        return self.now_ns


def make_console(terminal: bool = False, width: int = 110) -> Console:
    settings: dict[str, Any] = {}
    if terminal:
        settings["_environ"] = {"TERM": "xterm-256color"}
    return Console(file=io.StringIO(), width=width, height=40, force_terminal=terminal, highlight=False, **settings)


def output_of(screen: Console) -> str:
    return screen.file.getvalue()


def feed(panel: LivePanel, clock: FakeClock, events: list[Op], began_ns: int) -> None:
    for op in events:
        clock.now_ns = began_ns + (op.time or 0)
        panel.event(op)


def invocation(process: int, at_ns: int) -> Op:
    return Op(index=0, time=at_ns, process=process, type="invoke", f="read", key="k")


def fault(verb: str, name: str, type_: str = "ok", **fields: object) -> Op:
    value = {"fault": name, **fields}
    return Op(index=0, time=SECOND, process=NEMESIS, type=type_, f=f"{verb}-partition", value=value)


def test_a_pipe_gets_the_plan_the_header_each_phase_and_a_line_every_five_seconds() -> None:
    clock = FakeClock()
    screen = make_console()
    with LivePanel(PLAN, clock, header=["reproduce  splitbrain run --seed 7"], console=screen) as panel:
        panel.phase("provision")
        clock.now_ns += 90 * SECOND  # a slow start delays no line later on
        panel.phase("main")
        feed(panel, clock, list(busy_history(600).events), clock.now_ns)
        panel.phase("analyze")
    lines = output_of(screen).splitlines()
    assert lines[0].startswith("leader-follower / register on sim   5 nodes   10 clients")
    assert "faults partition, kill   seed 7" in lines[0]
    assert lines[1] == "reproduce  splitbrain run --seed 7"

    moments = []  # (phase, seconds) of each further line
    for line in lines[2:]:
        match = re.match(r" *([\d.]+) s  (\w+)", line)
        assert match
        moments.append((match[2], float(match[1])))
    assert moments[0] == ("provision", 0.0)
    assert moments[1] == ("main", 90.0)
    assert moments[-1][0] == "analyze"
    main_times = [seconds for phase, seconds in moments if phase == "main"]
    steps = [later - earlier for earlier, later in itertools.pairwise(main_times)]
    assert len(steps) >= 5
    assert all(5 <= step < 7 for step in steps)


def test_provisioning_progress_is_one_line_per_step_in_a_pipe_and_keeps_the_height_of_the_panel() -> None:
    clock = FakeClock()
    screen = make_console()
    with LivePanel(PLAN, clock, console=screen) as panel:
        panel.phase("provision")
        for line in ("", "fetching", "unpacking"):
            panel.news("building x, step 1/2: RUN make", line)
        panel.news("building x, step 2/2: COPY a b", "")
    assert [line.strip() for line in output_of(screen).splitlines()[2:]] == [
        "building x, step 1/2: RUN make",
        "building x, step 2/2: COPY a b",
    ]
    with LivePanel(PLAN, clock, console=make_console(terminal=True)) as panel:
        panel.phase("provision")
        before = render_panel(panel)
        panel.news("building x, step 1/2: RUN make", "\x1b[31mfetching")
        during = render_panel(panel)
        panel.phase("set up")
        after = render_panel(panel)
    assert "building x, step 1/2: RUN make" in during
    assert "fetching" in during
    assert "\x1b[31mf" not in during
    assert len({text.count("\n") for text in (before, during, after)}) == 1
    assert "building" not in after


def test_quiet_hides_provisioning_progress() -> None:
    screen = make_console()
    with LivePanel(PLAN, FakeClock(), quiet=True, console=screen) as panel:
        panel.news("building x", "")
    assert output_of(screen) == ""


def render_panel(panel: LivePanel) -> str:
    screen = make_console()
    screen.print(panel.picture())
    return output_of(screen)


def test_piped_output_has_no_control_codes() -> None:
    clock = FakeClock()
    screen = make_console()
    with LivePanel(PLAN, clock, header=["run  \x1b[2Jevil"], console=screen) as panel:
        panel.phase("ma\x1b[31min")
        panel.event(fault("start", "p\x1b-1", detail="\x1b]0;x\x07"))
        feed(panel, clock, list(busy_history(300).events), clock.now_ns)
    assert not re.search("[\x00-\x09\x0b-\x1f]", output_of(screen))


def test_the_numbers_are_those_of_the_events() -> None:
    clock = FakeClock()
    panel = LivePanel(PLAN, clock, console=make_console())
    panel.phase("main")
    for process in range(10):
        panel.event(invocation(process, 0))
    outcomes = ["ok", "ok", "ok", "ok", "ok", "fail", "fail", "info"]
    errors = {"ok": None, "fail": "no", "info": "timeout"}
    for process, outcome in enumerate(outcomes):
        latency_ns = (process + 1) * MS
        read = invocation(process, latency_ns)
        panel.event(msgspec.structs.replace(read, index=1, type=outcome, value=1, error=errors[outcome]))
    clock.now_ns += 2 * SECOND
    panel.event(invocation(20, SECOND + MS))
    panel.event(Op(index=2, time=SECOND + 2 * MS, process=20, type="ok", f="read", key="k", value=1))
    line = panel.plain_line()
    assert panel.counts == {"ok": 6, "fail": 2, "info": 1}
    assert "6 ok, 2 failed, 1 indeterminate" in line
    assert "2 in flight" in line
    assert "8 ops/s" in line, "the last whole second"
    assert "p50 3.0 ms, p99 5.0 ms" in line


def test_phases_after_the_last_operation_do_not_repeat_its_numbers() -> None:
    clock = FakeClock()
    screen = make_console()
    with LivePanel(PLAN, clock, console=screen) as panel:
        panel.phase("main")
        feed(panel, clock, list(busy_history(300).events), clock.now_ns)
        panel.phase("heal")
        panel.phase("quiet")
    heal, quiet = output_of(screen).splitlines()[-2:]
    assert " ok, " in heal
    assert " ok, " not in quiet


def test_faults_are_named_while_they_are_active() -> None:
    panel = LivePanel(PLAN, FakeClock(), console=make_console())
    panel.event(Op(index=0, time=1, process=NEMESIS, type="invoke", f="start-partition"))
    assert panel.faults == {}
    panel.event(fault("start", "partition-1", detail="n1 | n2 n3"))
    panel.event(fault("start", "partition-2", nodes=["n4"]))
    assert panel.faults == {"partition-1": "partition n1 | n2 n3", "partition-2": "partition n4"}
    assert "faults: partition n1 | n2 n3, partition n4" in panel.plain_line()
    panel.event(fault("stop", "partition-1", "info"))
    assert "partition-1" in panel.faults, "a fault stays active if its stop is indeterminate"
    panel.event(fault("stop", "partition-1"))
    assert list(panel.faults) == ["partition-2"]


def test_fault_events_of_any_shape_are_tolerated() -> None:
    panel = LivePanel(PLAN, FakeClock(), console=make_console())
    for value in (None, 3, "x", [], {"fault": 7, "nodes": None}, {"fault": None}):
        for f in ("start-kill", "stop-kill", "", "odd"):
            panel.event(Op(index=0, time=None, process=NEMESIS, type="ok", f=f, value=value))
    assert panel.plain_line()


def test_events_without_times_are_still_counted() -> None:
    panel = LivePanel(PLAN, FakeClock(), console=make_console())
    panel.event(Op(index=0, time=None, process=1, type="invoke", f="read"))
    panel.event(Op(index=1, time=None, process=1, type="ok", f="read"))
    assert panel.counts["ok"] == 1
    assert panel.latency_ns() is None


def test_quiet_is_silent() -> None:
    clock = FakeClock()
    screen = make_console()
    with LivePanel(PLAN, clock, header=["x"], quiet=True, console=screen) as panel:
        panel.phase("main")
        feed(panel, clock, list(busy_history(300).events), clock.now_ns)
    assert output_of(screen) == ""
    assert panel.counts["ok"] > 200, "it still counts"


def test_a_terminal_gets_a_panel_that_goes_away() -> None:
    clock = FakeClock()
    screen = make_console(terminal=True)
    with LivePanel(PLAN, clock, header=["reproduce  splitbrain run --seed 7"], console=screen) as panel:
        panel.phase("main")
        feed(panel, clock, list(busy_history(300).events), clock.now_ns)
    text = output_of(screen)
    assert "╭" in text
    assert "in flight" in text
    shown_last = text.rpartition("╯")[2]
    assert "\x1b[2K" in shown_last, "the panel's lines are erased at the end"
    assert "\x1b[?25h" in shown_last, "the cursor is shown again"


@pytest.mark.parametrize("width", [60, 80, 110, 200])
def test_the_panel_fits_and_its_lines_do_not_jump(width: int) -> None:
    clock = FakeClock()
    heights = set()
    panel = LivePanel(PLAN, clock, console=make_console(width=width))
    events = list(busy_history(900).events)
    for number, phase in enumerate([*PHASES, "one of another name"]):
        panel.phase(phase)
        feed(panel, clock, events[number * 60 : number * 60 + 60], 5 * SECOND)
        for name in range(number):
            panel.event(fault("start", f"partition-{name}", detail="n1 n2 n3 | n4 n5"))
        screen = make_console(width=width)
        screen.print(panel.picture())
        lines = output_of(screen).splitlines()
        heights.add(len(lines))
        assert max(len(line) for line in lines) <= width
        assert phase in output_of(screen)
    assert heights == {10 + PLAN.nodes}


def test_recovery_is_shown_between_healing_and_the_quiet_period() -> None:
    panel = LivePanel(PLAN, FakeClock(), console=make_console(width=200))
    screen = make_console(width=200)
    panel.phase("recover")
    screen.print(panel.picture())
    assert "heal  recover  quiet" in output_of(screen)
    assert "╌" not in output_of(screen), "the main phase is over, so its bar is full"


def test_more_faults_than_fit_are_counted() -> None:
    panel = LivePanel(PLAN, FakeClock(), console=make_console())
    screen = make_console()
    for name in range(5):
        panel.event(fault("start", f"partition-{name}", detail="n1 | n2"))
    screen.print(panel.picture())
    assert "and 3 more" in output_of(screen)


def test_the_last_minute_of_each_fault_is_drawn_and_nodes_show_their_faults() -> None:
    clock = FakeClock()
    panel = LivePanel(PLAN, clock, console=make_console())
    began_ns = clock.now_ns

    def feed_at(second: int, op: Op) -> None:
        feed(panel, clock, [msgspec.structs.replace(op, time=second * SECOND)], began_ns)

    for second in range(100):
        feed_at(second, invocation(1, 0))
        feed_at(second, invocation(1, 0).ok(1))
        if second == 10:
            feed_at(second, fault("start", "partition-1", detail="n1 | n2", nodes=["n1"]))
        elif second == 70:
            feed_at(second, fault("stop", "partition-1"))
            feed_at(second, fault("start", "kill-1", detail="n3", nodes=["n3"]))
    text = render_panel(panel)
    assert re.findall(r"│ (n\d \w+)", text)[:4] == ["n1 up", "n2 up", "n3 partition", "n4 up"]
    strips = re.findall("partition (.*?)  +([╌▒]+)", text)
    assert [where for where, _ in strips] == ["n3", "n1 | n2"], "active faults come first"
    (_, active_strip), (_, ended_strip) = strips
    seconds_per_cell = 60 / len(active_strip)
    seconds = [strip.count("▒") * seconds_per_cell for strip in (active_strip, ended_strip)]
    # The last minute runs from second 39 to 99, and the faults changed at second 70.
    assert seconds == pytest.approx([29, 31], abs=2 * seconds_per_cell)
    assert active_strip.endswith("▒")
    assert ended_strip.startswith("▒")


def test_nodes_show_their_last_log_line_even_if_another_log_is_gone() -> None:
    panel = LivePanel(PLAN, FakeClock(), console=make_console())
    asked_all = threading.Event()

    class FakeLogs:
        nodes = ("n1", "n2", "n3")

        def log_tail(self, node: str) -> str:
            if node == "n3":
                asked_all.set()
            logs = {"n2": "started\nleader of generation 2\x1b[2J\n"}
            return logs[node]  # raises for the other nodes

    with following_logs(FakeLogs(), panel.logged):
        assert asked_all.wait(60)
    assert re.search("n2 up +leader of generation 2", render_panel(panel))
    assert "\x1b" not in render_panel(panel)


def test_many_nodes_share_a_row() -> None:
    panel = LivePanel(msgspec.structs.replace(PLAN, nodes=11), FakeClock(), console=make_console())
    assert "n1 up   n2 up   n3 up" in render_panel(panel)


def test_the_oldest_pending_operation_is_listed_first() -> None:
    clock = FakeClock()
    panel = LivePanel(PLAN, clock, console=make_console())
    feed(panel, clock, [invocation(2, 0), invocation(1, 2 * SECOND), invocation(3, 2 * SECOND)], clock.now_ns)
    panel.event(msgspec.structs.replace(invocation(3, 0).ok(1), time=3 * SECOND))
    clock.now_ns = 5 * SECOND + 4 * SECOND
    assert panel.pending_operations()[0][0] == 2
    assert [process for process, _ in panel.pending_operations()] == [2, 1]
    assert "waiting: p2 read k" in render_panel(panel)


def test_a_pipe_that_closes_does_not_stop_the_run() -> None:
    class ClosedPipe(io.StringIO):
        def write(self, _text: str) -> int:
            raise BrokenPipeError

    clock = FakeClock()
    with LivePanel(PLAN, clock, header=["x"], console=EscapingConsole(file=ClosedPipe())) as panel:
        panel.phase("main")
        feed(panel, clock, list(busy_history(300).events), clock.now_ns)
    assert panel.counts["ok"] > 200


@pytest.mark.parametrize("quiet", [False, True])
def test_a_pipe_gets_the_warnings_about_what_is_tested_but_not_those_of_drivers(quiet: bool) -> None:
    screen = make_console()
    with LivePanel(PLAN, FakeClock(), quiet=quiet, console=screen) as panel:
        panel.phase("provision")
        panel.warn("image: Testing our own build")
        panel.phase("main")
        panel.warn("driver: connection lost")
    assert "Testing our own build" in output_of(screen)
    assert "connection lost" not in output_of(screen)


def test_each_upgraded_node_gets_one_line() -> None:
    screen = make_console()
    with LivePanel(PLAN, FakeClock(), console=screen) as panel:
        panel.event(make_upgrade_event("n2", "before", "3.6"))
        panel.event(make_upgrade_event("n2", "stopping"))
        panel.event(make_upgrade_event("n2", "started", "3.7"))
    assert output_of(screen).splitlines()[1:] == ["   0.0 s  upgrade       n2 starts version 3.7"]


def test_nodes_have_the_names_of_their_services() -> None:
    services = tuple(Service(name=name, is_called=name == "app", is_hit=True) for name in ("app", "app", "db"))
    screen = make_console()
    panel = LivePanel(Plan(nodes=3, services=services), FakeClock(), console=screen)
    panel.event(fault("start", "partition-1", nodes=["n3"], detail="n3 | n1 n2"))
    assert panel.plain_line().endswith("partition db | app-1 app-2")
    screen.print(panel.picture())
    assert "app-2 up" in output_of(screen)
    assert "db partition" in output_of(screen)


def test_the_panel_names_outcomes_as_the_summary_does() -> None:
    screen = make_console(width=80)
    screen.print(LivePanel(PLAN, FakeClock(), console=screen).picture())
    assert "0 ok   0 failed   0 indeterminate" in output_of(screen)


@pytest.mark.parametrize("terminal", [True, False])
def test_only_a_terminal_wraps_messages_and_never_inside_a_word_or_the_header(terminal: bool) -> None:
    screen = make_console(terminal, width=40)
    command = "reproduce  splitbrain run --seed 7 --nemesis partition,clock-skew"
    path = "store/leader-follower-register/20270101T170756-b162f3/clients.log"
    lines = ["The server does not support the", "clock-skew fault. See", path]
    with LivePanel(PLAN, FakeClock(), header=[command], console=screen) as panel:
        panel.phase("set up")
        panel.warn(" ".join(lines))
    printed = re.sub(r"\x1b\[[\d;]*m", "", output_of(screen))
    separator = "\n" if terminal else " "
    assert separator.join(lines) in printed
    assert command in printed
