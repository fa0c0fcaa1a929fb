"""A result is valid only if each guarantee that the user named was tested."""

import json

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Sessions
from splitbrain.checkers.sessions.definition import MR, RYW
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.outcome import decide, decide_for_search
from splitbrain.harness.analysis.rows import Scope
from splitbrain.harness.cli import main
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.plan import Plan
from splitbrain.verdicts.result import ALWAYS_REFUSED, MOSTLY_UNAVAILABLE, CoverageGap, RequirementResult
from splitbrain.verdicts.verdict import Verdict
from tests.support.synthetic_histories import Script
from tests.support.synthetic_servers import make_servers

BOTH = (RYW, MR)


def build_history(writer, *readers, value=5):
    """One session writes at a node, and then reads at others."""
    script = Script()
    script.write(1, 5, node=writer)
    for node in readers:
        script.read(1, value, node=node)
    return script.history()


def decide_run(history, named=BOTH, **fields):
    plan = Plan(**{"nodes": 3, "workload": "session", **fields})
    servers = make_servers(
        events=len(history.events), only_leader_answers=True
    )  # the system's requirement is not enough
    durability = Verdict("durability", "valid", guarantees={"durability": "valid"})
    verdicts = [Sessions(BOTH).check(history, Budget()), durability]
    return decide(verdicts, [], scope=Scope(named, run=RecordedRun(history, plan, servers)))


@pytest.mark.parametrize(
    ("nodes", "fields", "untested", "advice"),
    [
        (("n1", "n2", "n3"), {}, [], ""),
        (("n1", "n2", "n2"), {}, [MR], "--client"),
        (("n1", "n1", "n1"), {"options": {"client": "redis://{host}:{port}"}}, [RYW, MR], "--only-leader-answers"),
        (("n1", "n1", "n1"), {"options": {"read": "default"}}, [RYW, MR], "--read"),
        (("n1", "n1", "n1"), {"workload": "register"}, [RYW, MR], "-w session"),
        ((None, None, None), {}, [RYW, MR], "report the node"),
        (("n1", "n1", "n1"), {"options": {"only_leader_answers": True, "read": "follower"}}, [RYW, MR], "--read"),
        (("n1", "n1", "n1"), {"nodes": 1}, [], ""),
        (("n1", "n1", "n1"), {"options": {"read": "primary"}}, [], ""),
        (("n1", "n1", "n1"), {"options": {"only_leader_answers": True}}, [], ""),
        (("n1", "n1"), {"options": {"only_leader_answers": True}}, [MR], "twice"),
    ],
)
def test_a_session_must_move_unless_only_the_leader_serves_reads(nodes, fields, untested, advice):
    decision = decide_run(build_history(*nodes), **fields)
    assert [row.guarantee for row in decision.guarantees if row.outcome == "untested"] == untested
    assert decision.outcome == ("untested" if untested else "valid")
    assert advice in decision.reason


def test_without_names_one_tested_guarantee_other_than_durability_is_enough():
    assert decide_run(build_history("n1", "n2"), named=()).clause == "Read-your-writes and durability held"
    assert decide_run(build_history("n1", "n1"), named=()).outcome == "untested"


def test_a_named_guarantee_without_a_checker_is_untested():
    decision = decide_run(build_history("n1", "n2"), named=(RYW, "serializable"))
    assert decision.outcome == "untested"
    assert "-w txn --check serializable" in decision.reason


def test_a_violation_outranks_an_untested_guarantee():
    result = analyze(build_history("n1", "n2", value=None), [Sessions(BOTH)], Budget(), named=BOTH)
    assert (result.exit_code, [row.outcome for row in result.guarantees]) == (1, ["violation", "untested"])


@pytest.mark.parametrize(("names", "code"), [(MR, 0), (RYW, 2), (f"{MR},{RYW}", 2), (f"linearizability,{RYW}", 2)])
def test_a_file_in_which_no_writer_reads_does_not_test_read_your_writes(names, code, tmp_path, capsys):
    steps = [(0, "write"), (1, "read"), (1, "read")]
    events = [{"process": p, "type": type_, "f": f, "value": 1} for p, f in steps for type_ in ("invoke", "ok")]
    path = tmp_path / "history.jsonl"
    path.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    assert main(["check", str(path), "--check", names, "--json"]) == code
    rows = {row["guarantee"]: row["outcome"] for row in json.loads(capsys.readouterr().out)["guarantees"]}
    assert rows == {name: "untested" if name == RYW else "valid" for name in names.split(",")}


@pytest.mark.parametrize(
    ("readers", "rule", "outcome"),
    [
        (["n2"], MOSTLY_UNAVAILABLE, "valid"),
        (["n2"], ALWAYS_REFUSED, "valid"),
        (["n2"], "final_reads", "untested"),
        ([], MOSTLY_UNAVAILABLE, "untested"),
    ],
)
def test_a_run_of_a_search_counts_if_it_tested_some_guarantee(readers, rule, outcome):
    result = analyze(build_history("n1", *readers), [Sessions(BOTH)], Budget(), named=BOTH)
    result = replace(result, requirements=(RequirementResult("operations", gaps=(CoverageGap("", rule=rule),)),))
    assert (result.for_campaigns.outcome, decide_for_search(result).outcome) == ("untested", outcome)


def test_a_guarantee_without_its_own_checker_names_the_checker_that_found_a_violation():
    verdict = Verdict(checker="append-only", answer="invalid", summary="Lost.", guarantees={"append-only": "invalid"})
    row, _ = decide([verdict], [], scope=Scope(["durability"])).guarantees
    assert row.detail == "Checked only as a part of append-only."
