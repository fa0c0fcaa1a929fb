"""The HTML report of a history file, even if no checker can check it."""

import sys
from pathlib import Path
from types import ModuleType

import pytest

from splitbrain.base import commands
from splitbrain.harness.cli import main
from splitbrain.harness.publishing.html_reports import current_versions
from splitbrain.harness.publishing.saving import write_reports
from tests.support import ROOT
from tests.support.synthetic_runs import result_of, stale_anomaly, stale_history, write_run

STALE = ROOT / "examples" / "histories" / "stale-read.jsonl"
STRANGE = '{"process":0,"type":"invoke","f":"dance","value":1}\n{"process":0,"type":"ok","f":"dance","value":1}\n'


def test_check_writes_an_html_report_beside_its_verdict(tmp_path, capsys):
    page = tmp_path / "page.html"
    assert main(["check", str(STALE), "--html", str(page)]) == 1
    printed = capsys.readouterr().out
    assert "Stale read" in printed
    assert printed.endswith(f" report      {page}\n")
    text = page.read_text(encoding="utf-8")
    assert "Stale read</h1>" in text
    assert 'id="columns"' in text


@pytest.mark.parametrize(
    ("content", "headline"), [(STALE.read_text(), "Stale read"), (STRANGE, "could not be decided")]
)
def test_report_writes_the_html_report_of_a_history_file(content, headline, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CI", "true")  # no browser
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    Path("mine.jsonl").write_text(content)
    assert main(["show", "mine.jsonl", "--web"]) == 0
    page = Path(capsys.readouterr().out.strip())
    assert page.parent.parent == tmp_path
    text = page.read_text(encoding="utf-8")
    assert f"{headline}</h1>" in text
    assert 'id="columns"' in text


def test_the_html_report_of_a_run_names_commits_and_the_tested_image(tmp_path, monkeypatch):
    clone = tmp_path / "clone"
    system = ModuleType("mine")
    clone.mkdir()
    (clone / "mine.py").write_text("class Mine: pass\n")
    system.__file__ = str(clone / "mine.py")
    exec((clone / "mine.py").read_text(), system.__dict__)
    monkeypatch.setitem(sys.modules, "mine", system)
    assert "mine.py" not in current_versions(system.Mine()), "git does not know it"
    for words in ("init -q", "add .", "-c user.name=a -c user.email=a@b commit -qm first"):
        assert not commands.run(["git", *words.split()], directory=clone).returncode
    versions = current_versions(system.Mine())
    commit = commands.check(["git", "rev-parse", "--short=12", "HEAD"], directory=clone).strip()
    assert versions["mine.py"] == f"commit {commit}"
    (clone / "mine.py").write_text("class Mine: changed = 1\n")
    assert current_versions(system.Mine())["mine.py"] == f"commit {commit} with changes"

    history = stale_history()
    run = write_run(tmp_path / "run", history, result_of(history, [stale_anomaly(history)]))
    run.log("run", versions=versions)
    run.write("product.json", b'{"product":"etcd","version":"3.6.4","image":"etcd:x","digest":"sha256:12ab"}')
    write_reports(run, run.result())
    page = run.report_path.read_text(encoding="utf-8")
    for fragment in (f"<dt>mine.py</dt><dd><code>commit {commit}<", "<code>etcd 3.6.4<", "<code>etcd:x sha256:12ab<"):
        assert fragment in page


def test_the_html_report_and_the_terminal_say_why_the_official_image_did_not_run(tmp_path, capsys) -> None:
    history = stale_history()
    run = write_run(tmp_path / "run", history, result_of(history, [stale_anomaly(history)]))
    run.log("run", versions={})
    run.write("product.json", b'{"product":"etcd","image":"ours:1","fall_back":"etcd:1 cannot be pulled"}')
    write_reports(run, run.result())
    assert "<dt>not official</dt><dd><code>etcd:1 cannot be pulled<" in run.report_path.read_text(encoding="utf-8")
    main(["show", str(run.path)])
    assert "This is an unofficial build, because etcd:1 cannot be pulled." in capsys.readouterr().out
