"""The result of a write is used, mentioned in the report, or rejected. It never gives the opposite verdict."""

import json
import re

import pytest

from splitbrain.harness.cli import main

PUT = {"op": "put", "arg": "x", "result": "ok"}
GET = {"op": "get", "result": "x"}


@pytest.fixture
def check(tmp_path, capsys):
    """Check operations that ran one after another. Returns the exit code, and the output with whitespace collapsed."""

    def run(operations, *options):
        records = [{"start": 2 * row, "end": 2 * row + 1} | fields for row, fields in enumerate(operations)]
        path = tmp_path / "file"
        path.write_text(json.dumps(records))
        code = main(["check", str(path), *options])
        printed = capsys.readouterr()
        return code, " ".join((printed.err + printed.out).split())

    return run


@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ({"result": "ok"}, 1),
        ({"result": True}, 1),
        ({"result": "y"}, 1),
        ({"result": "timeout"}, 0),
        ({"result": False}, 0),
        ({"result": None}, 0),
        ({"result": "EIO"}, 254),
        ({"err": {}}, 0),
        ({"retries": 2}, 1),
        ({"panne": "E17"}, 254),
    ],
)
def test_a_put_that_is_missed_is_a_violation_only_if_it_succeeded(ending, code, check):
    assert check([PUT, PUT | {"arg": "y"} | ending, GET])[0] == code


@pytest.mark.parametrize(
    ("ending", "name"), [({"result": "EIO"}, "put:result"), ({"panne": -1}, "panne"), ({"panne": True}, "panne")]
)
def test_a_response_can_be_declared_an_error(ending, name, check):
    assert check([PUT, PUT | {"arg": "y"} | ending, GET], "--names", f"error={name}")[0] == 0


@pytest.mark.parametrize(
    "operations",
    [
        [{"op": "append", "arg": "y", "result": "y"}],
        [{"op": "delete", "found": False}],
        [{"op": "delete", "result": False}],
        [{"op": "delete"}, {"op": "get", "result": "", "found": True}],
    ],
)
def test_a_response_that_no_model_checks_is_rejected_with_an_option_that_keeps_the_reads(operations, check):
    code, text = check([PUT, *operations, GET])
    assert code == 254
    assert check([PUT, *operations, GET], *re.search(r"--names \S+", text)[0].split())[0] == 1


@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ({"status": "ok", "result": False}, 1),
        ({"Output": {"Ok": False}}, 1),
        ({"ok": False}, 0),
        ({"status": "fail"}, 0),
    ],
)
def test_a_failed_cas_is_an_observation_if_it_certainly_ran(ending, code, check):
    operations = [PUT, {"op": "cas", "old": "x", "new": "y"} | ending, GET]
    actual, text = check(operations)
    assert actual == code
    assert "--fail-cas" in text
    assert check(operations, "--fail-cas", "drop")[0] == 0
    assert check(operations, "--fail-cas", "mismatch")[0] == 1


def test_an_empty_error_is_one_where_others_are_null(check):
    assert check([PUT | {"err": None}, PUT | {"arg": "y", "err": ""}, GET])[0] == 0
    assert check([PUT | {"err": ""}, PUT | {"arg": "y", "err": ""}, GET])[0] == 1


@pytest.mark.parametrize(("answer", "code"), [(True, 0), (False, 1)])
def test_the_result_of_a_remove_from_a_set_is_checked(answer, code, check):
    operations = [{"op": "add", "arg": 1, "result": True}, {"op": "remove", "arg": 1, "result": answer}]
    assert check([*operations, {"op": "contains", "arg": 2, "result": False}])[0] == code


@pytest.mark.parametrize(("initial", "code"), [("0", 0), ("7", 1)])
def test_the_keys_of_a_store_may_start_with_a_number(initial, code, check):
    operations = [GET | {"result": 0}, PUT | {"arg": 1}, GET | {"result": 1}]
    assert check(operations, "--initial", initial)[0] == code
