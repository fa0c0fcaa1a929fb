"""Each piece of evidence of a valid run is removed or damaged in turn. Each requirement that needs it then fails."""

import json
import shutil
from dataclasses import replace

import pytest
from msgspec import structs

from splitbrain.archive.store import Run
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.formats.reader import read_history
from splitbrain.harness.analysis.run_facts import find_log_checkers
from splitbrain.harness.health.crashes import warn_of_crashes
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.recovery import check_recovery
from splitbrain.harness.health.requirements import REQUIREMENTS
from splitbrain.harness.health.upgrade import UPGRADED
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.read_back import read_and_check
from splitbrain.history.op import FINAL_READS, NEMESIS
from splitbrain.history.reasons import Reason
from splitbrain.observations.servers import read_servers
from splitbrain.plan.groups import Group
from splitbrain.verdicts.verdict import Verdict

DOUBT = "a loss may be hidden"
PLAN = {
    "workload": "session",
    "nodes": 3,
    "concurrency": 3,
    "rate": 15.0,
    "time_limit_s": 14.0,
    "quiet_s": 0.5,
    "seed": 1,
    "options": {"read": "session"},
    "faults": [
        {"kind": "partition", "at_s": 1.0, "duration_s": 2.0, "target": "leader"},
        {"kind": "kill", "at_s": 4.0, "duration_s": 2.0, "target": "leader"},
    ],
}


@pytest.fixture(scope="module")
def valid_run(tmp_path_factory):
    finished = execute(prepare_test(PLAN), tmp_path_factory.mktemp("valid"))
    finished.assert_valid()
    return finished


class RunCopy:
    """A copy of the run, with its events as data that a test changes."""

    def __init__(self, finished, directory):
        self.test = finished.test
        self.run = Run(shutil.copytree(finished.run.path, directory))
        self.header, *self.events = map(json.loads, self.run.history_path.read_text().splitlines())
        self.servers = self.events[-1]["value"]
        self.caveats = []
        self.marker = next(event["index"] for event in self.events if event["f"] == FINAL_READS)

    def answers(self, *, final=None):
        """Return the completions of clients: all of them, or only those after (or before) the final reads began."""
        completions = [event for event in self.events if event["process"] != NEMESIS and "type" in event]
        if final is None:
            return completions
        return [event for event in completions if (event["index"] > self.marker) == final]

    def faults(self, f=""):
        """The values of the nemesis' completions."""
        completions = [event for event in self.events if event["process"] == NEMESIS and event.get("type") == "ok"]
        return [event["value"] for event in completions if f in event["f"]]

    def observation(self, name):
        """The value of the last event with this `f`, or of the last result of this probe."""
        events = [event for event in self.events if event["process"] == NEMESIS and isinstance(event["value"], dict)]
        return [event["value"] for event in events if name in (event["f"], event["value"].get("probe"))][-1]

    def remove(self, is_unwanted):
        """Remove events, as if they had never been recorded."""
        self.events = [event for event in self.events if not is_unwanted(event)]
        self.renumber()

    def renumber(self):
        for index, event in enumerate(self.events):
            event["index"] = index
        self.servers["events"] = len(self.events)

    def save(self):
        self.run.history_path.write_text("".join(f"{json.dumps(line)}\n" for line in [self.header, *self.events]))

    def evidence(self):
        history = read_history(self.run.history_path)
        _, unread = find_log_checkers(self.run, self.test.plan, self.test.system, history)
        return RecordedRun(
            history=history,
            plan=self.test.plan,
            servers=read_servers(history.events),
            unread_logs=unread,
            caveats=self.caveats,
        )


def reject(answers):
    for answer in answers:
        answer.update(type="fail", error="refused")


def change_all(values, **changes):
    for value in values:
        value.update(changes)


def leave_a_replica_behind(copy):
    difference = {"key": "k1", "answers": {"n1": "7", "n2": None, "n3": "7"}}
    copy.observation("audit").update(state="behind", behind=["n2"], differences=[difference])


def let_the_limit_expire_without_a_write(copy):
    copy.servers["recovery"].update(kind="set", seconds=3)
    invocations = {}
    for event in copy.events:
        if "type" not in event:
            invocations[event["process"]] = event
        elif event["process"] != NEMESIS and event["time"] > 5e9:
            event["index"] = invocations[event["process"]]["index"] = None
    copy.remove(lambda event: event["index"] is None and event["f"] == "write")


def reject_all_reads(copy):
    reject(answer for answer in copy.answers(final=False) if answer["f"] == "read")


def reject_everything_after_3_s(copy):
    reject(answer for answer in copy.answers() if answer["time"] > 3e9)


def remove_the_kill(copy):
    copy.remove(lambda event: event["f"].endswith("-kill"))


def omit_a_value(copy):
    unmet = {"request": "read", "clauses": ["value != `null`"], "is_read": True, "only_lacks_fields": True}
    copy.answers()[0].update(type="info", error=Reason.MALFORMED, unmet=unmet)
    copy.events.append({"process": "nemesis", "type": "info", "f": "derived-conditions", "value": {"read": "value"}})


def garble_an_answer(copy):
    copy.answers()[-1].update(type="info", error=Reason.MALFORMED.with_message("a list"))


def keep_only_a_partition_that_affects_no_traffic(copy):
    remove_the_kill(copy)
    change_all(copy.faults("stop-"), reached=None, unmet=True)


def let_a_killed_node_answer(copy):
    change_all(copy.answers(), node=copy.faults("start-kill")[0]["nodes"][0])


def move_the_faults_before_all_operations(copy):
    faults = [event for event in copy.events if event["f"].startswith(("start-", "stop-"))]
    change_all(faults, time=0)
    copy.events = faults + [event for event in copy.events if event not in faults]
    copy.renumber()


def let_one_node_answer(copy):
    change_all(copy.answers(), node="n1")
    copy.servers["only_leader_answers"] = False


def keep_the_cluster_unhealthy(copy):
    reject(copy.answers(final=True))
    copy.observation("ready").update(ending="timed out", problem="there is no leader")
    copy.remove(lambda event: event["f"] == "probe" and event["value"]["probe"] == "reads")


def fail_after_the_faults(copy, limit_kind="estimate"):
    copy.servers["recovery"].update(kind=limit_kind, seconds=1.0)
    reject([each for each in copy.answers() if each["time"] > 7e9])


class Doubting:
    info = CheckerInfo(name="doubting", polls_budget=True)

    def check(self, history, budget):
        return Verdict(checker="doubting", answer="valid", caveat=DOUBT)


def add_a_checker_with_a_doubt(copy):
    copy.test = replace(copy.test, checkers=(*copy.test.checkers, Doubting()))
    copy.caveats = [DOUBT]


def ask_for_an_upgrade(copy):
    plan = structs.replace(copy.test.plan, options=copy.test.plan.options | {"upgrade_to": "2"})
    copy.test = replace(copy.test, plan=plan)


def upgrade_all_nodes_at_once(copy):
    ask_for_an_upgrade(copy)
    marker = copy.events[copy.marker]
    for node in copy.test.plan.node_names():
        for step in ("confirmed", "started"):
            copy.events.insert(copy.marker, {**marker, "f": "upgrade", "value": {"node": node, "step": step}})
    copy.renumber()


def never_accept_writes_again(copy):
    copy.observation("writes").update(ending="timed out", problem="all writes failed")


def time_out_before_the_faults(copy):
    first_fault = next(event["index"] for event in copy.events if event["f"].startswith("start-"))
    change_all([each for each in copy.answers() if each["index"] < first_fault], type="fail", error="timeout")


def lose_track_of_a_server(copy):
    copy.servers["exits"] = [{"node": "n2", "code": None, "last_lines": "", "started_s": 0, "noticed_s": 1}]


def overrun_the_default_stop(copy):
    limit = {"name": "stop", "seconds": 30.0, "kind": "default"}
    copy.servers["overruns"] = [{"limit": limit, "node": "n2", "detail": "n2 was killed."}]


def let_every_node_lead_beside_a_coordinator(copy):
    copy.test = replace(copy.test, plan=structs.replace(copy.test.plan, groups={"etcd": Group(role="coordinator")}))
    value = {"node": None, "known_by": "turns", "all_lead": True}
    copy.events.insert(copy.marker, {**copy.events[copy.marker], "f": "leader", "value": value})
    copy.renumber()


def continue_for_an_hour_without_faults(copy):
    copy.test = replace(copy.test, plan=structs.replace(copy.test.plan, faults=None, time_limit_s=3600))
    for event in copy.events[copy.marker :]:
        event["time"] += 3600 * 10**9


# by type of evidence: the damage that removes it
DAMAGES = {
    "_need_every_node_upgraded": ask_for_an_upgrade,
    "_need_service_with_mixed_versions": upgrade_all_nodes_at_once,
    "_need_every_kind_of_operation": reject_all_reads,
    "_need_enough_successes": lambda copy: reject(copy.answers()[19:]),
    "_need_fitting_responses": garble_an_answer,
    "_need_service": reject_everything_after_3_s,
    "_need_every_kind_of_fault": remove_the_kill,
    "_need_proven_faults": lambda copy: change_all(copy.faults("start-kill"), proven=None),
    "_need_unrefuted_faults": let_a_killed_node_answer,
    "_need_affected_traffic": keep_only_a_partition_that_affects_no_traffic,
    "_need_operations_during_faults": move_the_faults_before_all_operations,
    "_note_faults_without_proof": lambda copy: change_all(copy.faults("start-kill"), without_proof=True),
    "_note_checker_caveats": add_a_checker_with_a_doubt,
    "_note_skipped_faults": remove_the_kill,
    "_note_an_unchanged_leader": lambda copy: copy.servers.update(leaders=[]),
    "_need_a_fault_on_the_leader": lambda copy: change_all(copy.faults(), roles=["follower"]),
    "_need_distinct_replicas": let_every_node_lead_beside_a_coordinator,
    "_need_faults_until_the_end": continue_for_an_hour_without_faults,
    "_need_several_nodes": let_one_node_answer,
    "_note_overload": time_out_before_the_faults,
    "_need_fitting_conditions": omit_a_value,
    "_need_the_whole_history": lambda copy: copy.servers.update(events=len(copy.events) + 1),
    "_need_final_reads": lambda copy: reject(copy.answers(final=True)),
    "_need_responsive_nodes": keep_the_cluster_unhealthy,
    "_need_recovered_workload": fail_after_the_faults,
    "_need_no_late_outage": lambda copy: fail_after_the_faults(copy, "set"),
    "_need_tested_limit": let_the_limit_expire_without_a_write,
    "_need_equal_replicas": leave_a_replica_behind,
    "_need_watched_servers": lose_track_of_a_server,
    "_need_passed_probes": never_accept_writes_again,
    "_need_enough_time_to_stop": overrun_the_default_stop,
    "_need_every_log": lambda copy: shutil.rmtree(copy.run.path / "nodes" / "n2"),
}


def test_the_undamaged_run_meets_every_requirement(valid_run, tmp_path):
    copy = RunCopy(valid_run, tmp_path / "run")
    copy.save()
    _, result = read_and_check(copy.test, copy.run.path)
    assert result.outcome == "valid"
    assert result.gaps == []
    assert result.requirements == valid_run.result.requirements
    assert {requirement.name for requirement in result.requirements if requirement.shown} == REQUIREMENTS.keys() - {
        "plan"
    }


@pytest.mark.parametrize("is_overloaded", [False, True])
def test_a_system_that_never_kept_up_does_not_violate_its_recovery_limit(valid_run, tmp_path, is_overloaded):
    copy = RunCopy(valid_run, tmp_path / "run")
    copy.servers["recovery"].update(kind="set")
    never_accept_writes_again(copy)
    if is_overloaded:
        time_out_before_the_faults(copy)
    copy.save()
    assert (check_recovery(copy.evidence()) is None) == is_overloaded


def list_needs():
    cases = []
    for name, (needs, _) in [*REQUIREMENTS.items(), ("upgrade", UPGRADED)]:
        # A warning is no missing evidence: see test_crashes.py.
        cases += [pytest.param(name, need, id=need.__name__) for need in needs if need is not warn_of_crashes]
    return cases


@pytest.mark.parametrize(("name", "need"), list_needs())
def test_a_requirement_does_not_survive_the_loss_of_evidence_that_it_declares(valid_run, tmp_path, name, need):
    copy = RunCopy(valid_run, tmp_path / "run")
    DAMAGES[need.__name__](copy)  # a KeyError means that a new need has no entry in DAMAGES yet
    copy.save()
    [gap, *_] = need(copy.evidence())
    _, result = read_and_check(copy.test, copy.run.path)
    [requirement] = [requirement for requirement in result.requirements if requirement.name == name]
    assert not requirement.shown
    assert structs.replace(gap, rule=gap.rule or need.__name__.split("_", 2)[2]) in requirement.gaps
    is_mild = need.__name__ in ("_need_recovered_workload", "_need_tested_limit")  # see also test_recovery.py
    assert gap.is_tolerated == (is_mild or need.__name__.startswith("_note_"))
    if not gap.is_tolerated:
        assert result.outcome == "untested"
        assert gap.detail in result.reason
        assert gap.advice
        assert gap.advice in result.reason


@pytest.mark.parametrize(("kind", "outcome"), [("default", "untested"), ("estimate", "untested"), ("set", "violation")])
def test_a_cluster_that_accepts_no_write_again_is_flagged_only_with_a_limit(valid_run, tmp_path, kind, outcome):
    copy = RunCopy(valid_run, tmp_path / "run")
    copy.servers["recovery"]["kind"] = kind
    never_accept_writes_again(copy)
    copy.save()
    _, result = read_and_check(copy.test, copy.run.path)
    assert result.outcome == outcome
    assert not any("healthy" in requirement.shown for requirement in result.requirements)


@pytest.mark.parametrize("position", [-1, -2])
@pytest.mark.parametrize("value", [None, {}, {"exits": 7}, "text"])
def test_a_run_is_untested_without_a_readable_record_of_its_servers(valid_run, tmp_path, position, value):
    copy = RunCopy(valid_run, tmp_path / "run")
    copy.events[position]["value"] = value
    copy.save()
    _, result = read_and_check(copy.test, copy.run.path)
    assert result.outcome == "untested"
    assert "It is unknown whether servers exited" in result.reason


@pytest.mark.parametrize("f", ["start-partition", "stop-partition", "start-kill", "stop-kill"])
def test_a_run_is_untested_without_the_evidence_of_any_step_of_a_fault(valid_run, tmp_path, f):
    copy = RunCopy(valid_run, tmp_path / "run")
    del copy.faults(f)[0]["proven"]
    copy.save()
    _, result = read_and_check(copy.test, copy.run.path)
    assert result.outcome == "untested"


@pytest.mark.parametrize("share", [0.01, 0.5, 0.9, 0.99])
def test_a_history_that_was_truncated_at_the_end_of_a_line_is_not_valid(valid_run, tmp_path, share):
    copy = RunCopy(valid_run, tmp_path / "run")
    del copy.events[int(share * len(copy.events)) :]
    copy.save()
    _, result = read_and_check(copy.test, copy.run.path)
    assert result.outcome == "untested"
