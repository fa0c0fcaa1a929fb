"""No later check, full disk or odd input loses a violation, or changes what a history means."""

from __future__ import annotations

import errno
import json
import os
import shutil
from pathlib import Path

import pytest

from splitbrain.archive.store import Run
from splitbrain.base.errors import HistoryError, StoreError
from splitbrain.formats import reader
from splitbrain.harness.cli import main
from splitbrain.harness.publishing import overview

BUGGY = "run --nodes 3 --time-limit 0.5 --quiet-period 0.1 --nemesis none --keys 1 --seed 1 --read follower"
REFUSED_CAS = """{"process":0,"type":"invoke","f":"write","value":5}
{"process":0,"type":"ok","f":"write","value":5}
{"process":0,"type":"invoke","f":"cas","value":[5,6]}
{"process":0,"type":"fail","f":"cas","value":[5,6,null]%s}
"""


def snapshot(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_a_check_keeps_a_stored_violation_and_stays_inside_its_run(tmp_path: Path) -> None:
    store = tmp_path / os.fsdecode(b"any\xffbytes")
    assert main([*BUGGY.split(), "--store", str(store), "--json"]) == 1
    before = snapshot(store)
    assert main(["check", str(store / "latest"), "--check-timeout", "0.000001"]) == 1
    assert main(["check", str(store / "latest")]) == 1
    assert snapshot(store) == before

    copy = shutil.copytree(store / "latest", tmp_path / "downloads" / "run")
    assert main(["check", str(copy)]) == 1
    assert not (tmp_path / "index.jsonl").exists()


def test_a_full_disk_after_the_verdict_does_not_hide_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write = Run.write

    def write_until_verdict(run: Run, name: str, content: bytes) -> Path:
        if (run.path / "verdict.json").exists():
            raise StoreError(f"{name}: cannot be written: No space left on device.")
        return write(run, name, content)

    def fail(_store: Path) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Run, "write", write_until_verdict)
    monkeypatch.setattr(overview, "refresh", fail)
    assert main([*BUGGY.split(), "--store", str(tmp_path)]) == 1
    assert "VIOLATION" in capsys.readouterr().out
    assert Run(tmp_path / "latest").result().outcome == "violation"


@pytest.mark.parametrize("is_long", [False, True])
@pytest.mark.parametrize(
    "text",
    [
        '{"process":0,"f":"read"}\n{"process":0,"type":"ok","f":"read","value":7,"value":null}\n',
        '{"process":0,"f":"read"}\n{"process":0,"type":"ok","f":"read","value":7,"v\\u0061lue":8}\n',
        '{"process":0,"f":"write","value":{"a":1,"a":2}}\n',
        '{"model":"register","model":"set","splitbrain":1}\n{"process":0,"f":"read"}\n',
        '[{"process":0,"process":1,"f":"read"}]',
        "{:process 0, :type :invoke, :f :write, :value 1, :value 2}\n",
    ],
)
def test_a_name_that_occurs_twice_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, is_long: bool
) -> None:
    if is_long:
        monkeypatch.setattr(reader, "LONG", 0)
    (tmp_path / "history").write_text(text)
    with pytest.raises(HistoryError, match="twice"):
        reader.read_history(tmp_path / "history")


@pytest.mark.parametrize("checker", ["linearizability", "read-your-writes", "sequential"])
@pytest.mark.parametrize(
    ("is_ours", "error", "is_observed"),
    [(True, "", False), (True, "timeout", False), (True, "mismatch", True), (False, "", True)],
)
def test_in_our_format_a_failed_cas_is_an_observation_only_if_its_error_says_so(
    tmp_path: Path, checker: str, is_ours: bool, error: str, is_observed: bool
) -> None:
    header = ""
    if is_ours:
        header = json.dumps({"splitbrain": 1}) + "\n"
    error_field = f',"error":"{error}"' if error else ""
    path = tmp_path / "history.jsonl"
    path.write_text(header + REFUSED_CAS % error_field)
    options = ["--model", "cas-register", "--fail-cas", "returned", "--check", checker]
    without_a_read = 2 if checker == "read-your-writes" else 0
    assert main(["check", str(path), *options]) == (1 if is_observed else without_a_read)
