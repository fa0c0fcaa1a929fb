"""`splitbrain run ./my_store.py`: a system in a file, and when that file is executed."""

from __future__ import annotations

import importlib.util
import json
import os
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain import Plan, resolve, run_plan
from splitbrain.base import system_files
from splitbrain.base.errors import PlanError
from splitbrain.harness.cli import main
from tests.support import ROOT

Output = pytest.CaptureFixture[str]
SHORT = ["--time-limit", "0.3", "--quiet-period", "0", "--nemesis", "none", "--seed", "1"]
HONEST = """from pathlib import Path

from store_beside_it import MyStore

Path(__file__).with_name("executed").touch()
SYSTEM = MyStore(honest=True)
"""


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The current directory, with mine/honest.py, which imports a module beside it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SPLITBRAIN_STORE", raising=False)
    monkeypatch.setenv("CI", "true")  # no browser
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    begin_session(monkeypatch, "me")
    Path("mine").mkdir()
    shutil.copy(ROOT / "examples/my_store/my_store.py", "mine/store_beside_it.py")
    Path("mine/honest.py").write_text(HONEST)
    yield tmp_path
    sys.modules.pop("store_beside_it", None)


def begin_session(monkeypatch: pytest.MonkeyPatch, user: str) -> None:
    """Forget all that a new process of this user would not know."""
    monkeypatch.setenv("XDG_STATE_HOME", str(Path.cwd() / user))
    monkeypatch.setenv(system_files.VARIABLE, "")
    monkeypatch.setattr(system_files, "_loaded", {})
    Path("mine/executed").unlink(missing_ok=True)


def make_run(capsys: Output, *words: str) -> dict:
    assert main(["run", *words, *SHORT, "--json"]) == 0, capsys.readouterr()
    return json.loads(capsys.readouterr().out)


def test_a_file_runs_and_later_commands_find_it_from_another_directory(
    directory: Path, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    result = make_run(capsys, "./mine/honest.py")
    run = Path(result["run"]).resolve()
    assert run.parent == directory / "store" / "honest-register"
    assert result["title"] == "honest / register on sim"

    begin_session(monkeypatch, "me")
    monkeypatch.chdir(directory / "store")
    for command in ("replay", "show", "check"):
        assert main([command, str(run)]) == 0
        assert capsys.readouterr().err == ""
    assert main([*shlex.split(result["repeat"])[1:], "--dry-run"]) == 0
    assert json.loads(capsys.readouterr().out) == result["plan"]


def test_the_file_of_someone_elses_run_is_not_executed_until_the_user_runs_it(
    capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = make_run(capsys, "mine/honest.py")["run"]
    assert Path("mine/executed").exists()

    begin_session(monkeypatch, "someone-else")
    for words in (f"show {run}", f"check {run}"):
        assert main(words.split()) == 0
        assert "you have never run it here" in capsys.readouterr().err
    for words in ("show --format files", "show store --web", "runs index --rebuild"):
        assert main(words.split()) == 0
    for words in ("replay", "shrink", f"run {run}/plan.json --dry-run", f"run {run}/plan.json --help"):
        assert main(words.split()) == 254
        assert "honest.py --dry-run` allows it" in capsys.readouterr().err
    assert not Path("mine/executed").exists()

    assert main(["run", "mine/honest.py", "--dry-run"]) == 0
    assert main(["replay"]) == 0


@pytest.mark.parametrize("kind", [dict, Plan])
def test_a_file_that_python_code_runs_is_trusted(kind: type) -> None:
    finished = run_plan(kind(system="mine/honest.py", nodes=3, nemesis=(), time_limit_s=0.3, quiet_s=0.0))
    assert finished.result.counts.ok
    assert finished.plan.system == str(Path("mine/honest.py").resolve())
    with pytest.raises(PlanError, match=r"There is no file 'mine/other\.py'"):
        run_plan(kind(system="mine/other.py"))


def test_the_remedy_works_for_a_relative_path() -> None:
    with pytest.raises(PlanError, match="never run it here") as refused:
        resolve({"system": "mine/honest.py"})
    remedy = str(refused.value).split("`")[1]
    assert main(shlex.split(remedy)[1:]) == 0
    assert resolve({"system": "mine/honest.py"}).system.name == "my-store"


def test_a_plan_names_a_file_beside_itself(capsys: Output) -> None:
    Path("mine/plan.toml").write_text('system = "honest.py"\n')
    assert make_run(capsys, "mine/plan.toml")["plan"]["system"] == str(Path("mine/honest.py").resolve())


def test_the_only_class_of_a_file_is_its_system(capsys: Output) -> None:
    Path("mine/other.py").write_text("from .store_beside_it import MyStore\nclass Other(MyStore):\n    nodes = 4\n")
    assert main(["run", "mine/other.py", "--dry-run"]) == 0
    assert json.loads(capsys.readouterr().out)["nodes"] == 4


CLASSES = "from store_beside_it import MyStore\nfrom splitbrain.harness.products import Option\nclass A(MyStore):\n"


@pytest.mark.parametrize(
    ("source", "sentence"),
    [
        ("x = 1\ny = (\n", "bad.py, line 2: SyntaxError: '(' was never closed."),
        ("x = 1\n\nimport nowhere\n", "bad.py, line 3: ModuleNotFoundError: No module named 'nowhere'."),
        ("import json\njson.loads('')\n", "bad.py, line 2: JSONDecodeError: Expecting value"),
        ("import sys\nsys.exit(0)\n", "bad.py, line 2: SystemExit: 0."),
        ("raise BaseException('x')\n", "bad.py, line 1: BaseException: x."),
        ("import broken_beside_it\n", "broken_beside_it.py, line 1: ZeroDivisionError: division by zero."),
        ("x = 1\n", "bad.py defines no system."),
        ("SYSTEM = 'etcd'\n", "SYSTEM must be an instance of a subclass of System, not str."),
        (CLASSES + "    pass\nclass B(A):\n    pass\n", "defines several systems (A, B)."),
        (CLASSES + "    def check_plan(self, plan):\n        plan.nodse\n", "bad.py, line 5: AttributeError: "),
        (CLASSES + "    options = (Option('rate', 1, ''),)\n", "The option --rate of bad is taken"),
    ],
)
def test_an_error_in_the_file_gets_a_one_line_error(source: str, sentence: str, capsys: Output) -> None:
    Path("mine/bad.py").write_text(source)
    Path("mine/broken_beside_it.py").write_text("1 / 0\n")
    assert main(["run", "mine/bad.py"]) == 254
    (complaint,) = capsys.readouterr().err.splitlines()
    assert sentence in complaint


@pytest.mark.parametrize(("method", "code"), [("wait_ready", 255), ("client", 2)])
def test_an_error_that_shows_only_during_the_run_is_named_with_its_line(method: str, code: int, capsys: Output) -> None:
    Path("mine/bad.py").write_text(f"{CLASSES}    def {method}(self, *_):\n        return tpyo\n")
    assert main(["run", "mine/bad.py", *SHORT]) == code
    printed = " ".join(capsys.readouterr().out.split())
    assert "line 5: NameError: name 'tpyo' is not defined." in printed
    assert "harness itself" not in printed


def test_init_prints_a_command_that_loads_the_file_that_it_wrote(capsys: Output) -> None:
    assert main(["init", "my-db"]) == 0
    (command,) = [line for line in capsys.readouterr().out.splitlines() if line.startswith("  splitbrain run ")]
    assert main([*shlex.split(command)[1:], "--help"]) == 0
    assert "options of my_db_system:\n  --read primary|replica" in capsys.readouterr().out


@pytest.mark.parametrize(("method", "code"), [("wait_ready", 255), ("client", 2)])
def test_an_exit_in_the_file_is_not_a_verdict(method: str, code: int, capsys: Output) -> None:
    Path("mine/bad.py").write_text(f"{CLASSES}    def {method}(self, *_):\n        raise SystemExit(0)\n")
    assert main(["run", "mine/bad.py", *SHORT]) == code
    assert "line 5: SystemExit: 0." in " ".join(capsys.readouterr().out.split())


def test_an_exit_before_the_run_is_not_a_verdict(capsys: Output) -> None:
    Path("mine/bad.py").write_text(f"{CLASSES}    def check_plan(self, plan):\n        raise SystemExit(0)\n")
    assert main(["run", "mine/bad.py", "--dry-run"]) == 254
    assert "line 5: SystemExit: 0." in capsys.readouterr().err


def test_only_the_file_can_import_the_modules_beside_it(directory: Path) -> None:
    Path("mine/planted.py").touch()
    assert main(["run", "mine/honest.py", "--dry-run"]) == 0
    assert importlib.util.find_spec("planted") is None
    assert str(directory / "mine") not in sys.path  # workers get this path


def test_a_file_that_fails_to_load_is_not_remembered() -> None:
    Path("mine/bad.py").touch()
    assert main(["run", "mine/bad.py", "--dry-run"]) == 254
    assert main(["run", "mine/honest.py", "--dry-run"]) == 0
    assert Path("me/splitbrain/system-files").read_text() == f"{Path('mine/honest.py').resolve()}\n"


def test_the_output_of_the_file_is_not_part_of_the_result(capsys: Output) -> None:
    Path("mine/loud.py").write_text(f"{HONEST}print('hello')\n")
    assert main(["run", "mine/loud.py", "--dry-run"]) == 0
    printed = capsys.readouterr()
    assert json.loads(printed.out)["on"] == "sim"
    assert "hello" in printed.err


@pytest.mark.parametrize(
    "words",
    [
        "run deep.toml --dry-run",
        "run deep.json --dry-run",
        "nightly deep.toml",
        "run long.toml --dry-run",
        "nightly long.toml",
        "run --runs 99999999999999999999",
        "run loop.py --dry-run",
        "run pipe.py --dry-run",
        "run --dry-run --on local --server true --client true --init-command=\udcff",
        "run --dry-run --on local --nemesis kill --server true --client true --server-files LONG",
    ],
)
def test_invalid_input_is_a_usage_error(words: str, capsys: Output) -> None:
    Path("deep.toml").write_text("a=" + "[" * 5000)
    Path("deep.json").write_text('{"a":' + "[" * 5000)
    Path("long.toml").write_text("seed=" + "9" * 5000)
    Path("loop.py").symlink_to("loop.py")
    os.mkfifo("pipe.py")
    assert main(words.replace("LONG", "x" * 5000).split()) == 254
    assert len(capsys.readouterr().err.splitlines()) == 1
