"""A model is one declaration: a built-in one, or a plugin that follows docs/how-to/writing-a-model.md."""

import json
import shutil
import subprocess
import sys

import pytest

from splitbrain.base import registry
from splitbrain.checkers import models
from splitbrain.formats.validate import MODELS
from splitbrain.harness.analysis import suites
from splitbrain.harness.cli import main
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history import Header
from tests.support import ROOT

OFFERS = [("offer", "a", True), ("offer", "b", True)]


@pytest.fixture
def plugin(tmp_path):
    """The document's example, outside the repository."""
    return shutil.copy(ROOT / "examples" / "small_queue.py", tmp_path / "mine.py")


@pytest.fixture
def check(tmp_path):
    """Check one client's calls, each (f, argument, result). Returns the exit code and the verdicts by checker."""

    def run(calls, *options):
        events = []
        for f, argument, result in calls:
            events.append({"process": 0, "type": "invoke", "f": f, "value": argument})
            if result == "held":
                events.append({"process": 0, "type": "fail", "f": f, "error": "held"})
            else:
                events.append({"process": 0, "type": "ok", "f": f, "value": result})
        path = tmp_path / "history.jsonl"
        path.write_text("".join(json.dumps(event) + "\n" for event in events))
        command = [sys.executable, "-m", "splitbrain", "check", path, "--json", *options]
        ended = subprocess.run(command, capture_output=True, check=False, timeout=300)
        verdicts = json.loads(ended.stdout)["verdicts"]
        return ended.returncode, {verdict["checker"]: verdict for verdict in verdicts}

    return run


# ── a plugin ────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_model_in_a_file_is_listed_with_its_summary(plugin, capsys):
    assert main(["list", "models", "--plugin", str(plugin)]) == 0
    assert "a queue that holds two: offer, take" in capsys.readouterr().out


def test_it_is_checked_and_verified_by_its_own_checkers(plugin, check):
    code, verdicts = check([*OFFERS, ("take", None, "a")], "--plugin", plugin, "--model", "small-queue")
    assert code == 0
    for name in ("linearizability", "unique-ids"):
        assert verdicts[name]["answer"] == "valid"
        assert "not_rechecked" not in verdicts[name]


def test_its_fast_rule_needs_no_search_and_is_verified(plugin, check):
    code, verdicts = check([*OFFERS, ("offer", "c", True)], "--plugin", plugin, "--model", "small-queue")
    verdict = verdicts["linearizability"]
    assert code == 1
    assert [anomaly["name"] for anomaly in verdict["anomalies"]] == ["overfull"]
    assert verdict["counts"]["keys_searched"] == 0
    assert "not_rechecked" not in verdict


def test_the_search_decides_where_its_rule_does_not_apply(plugin, check):
    code, verdicts = check([*OFFERS, ("take", None, "b")], "--plugin", plugin, "--model", "small-queue")
    assert code == 1
    assert verdicts["linearizability"]["counts"]["keys_searched"] == 1


def test_a_wrong_fast_rule_causes_no_false_positive(plugin, check):
    source = plugin.read_text()
    plugin.write_text(source.replace("len(early) < 3", "len(early) < 2").replace("early[2]", "early[1]"))
    code, verdicts = check(OFFERS, "--plugin", plugin, "--model", "small-queue")
    assert code == 2
    assert "its certificate was refuted" in verdicts["linearizability"]["reason"]


def test_its_anomaly_gives_the_terminal_and_html_reports_their_headline(plugin, tmp_path, capsys):
    history = ROOT / "examples" / "histories" / "small-queue.jsonl"
    page = tmp_path / "page.html"
    assert main(["check", str(history), "--plugin", str(plugin), "--html", str(page)]) == 1
    assert "A queue held more than it can" in capsys.readouterr().out
    assert "A queue held more than it can" in page.read_text()


def test_a_later_command_in_one_process_may_name_other_plugins(plugin, tmp_path):
    history = str(ROOT / "examples" / "histories" / "small-queue.jsonl")
    assert main(["check", history, "--plugin", str(plugin)]) == 1
    renamed = tmp_path / "renamed.py"
    renamed.write_text(plugin.read_text().replace("small-queue", "tiny-queue"))
    assert main(["check", history, "--plugin", str(renamed), "--model", "tiny-queue"]) == 1


def test_a_model_that_nothing_can_check_is_rejected():
    with pytest.raises(ValueError, match="give it a step or checkers"):
        models.Model("idle", ("read",))


# ── the built-in models ──────────────────────────────────────────────────────────────────────────────────────────────


def test_every_name_of_the_file_format_is_an_entry_point_of_the_model_that_has_this_name():
    assert set(MODELS) == set(registry.names("models"))
    for name in MODELS:
        assert registry.load("models", name) is models.model(name)
        assert models.is_built_in(name)


@pytest.mark.parametrize("name", MODELS)
def test_a_synonym_is_read_and_checked_like_its_model(name):
    declared = models.model(name)
    assert MODELS[name] == MODELS[declared.name]
    suite = [checker.info.name for checker in suites.suite_of(Header(model=name))]
    assert suite == [checker.info.name for checker in suites.suite_of(Header(model=declared.name))]


def test_a_free_mutex_must_not_be_rejected_as_held(check):
    assert check([("acquire", None, None), ("acquire", None, "held")], "--model", "mutex")[0] == 0
    assert check([("acquire", None, "held")], "--model", "mutex")[0] == 1


def test_a_checker_that_a_plan_names_decides_even_if_the_workload_takes_it_only_as_advice():
    checkers = prepare_test({"workload": "queue", "check": ("linearizability",)}).checkers
    [checker] = [checker for checker in checkers if checker.info.name == "linearizability"]
    assert checker.info.role == "guarantee"
