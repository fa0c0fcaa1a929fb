"""The run directories in `recordings/`, and the table that lists their expected outcomes."""

import json
import shutil
from pathlib import Path

from splitbrain.archive.store import FORMAT, FORMAT_FILE, Run
from splitbrain.harness.analysis.run_facts import Failure
from splitbrain.harness.runs.preparation import resolve_stored
from splitbrain.harness.runs.read_back import read_and_check
from splitbrain.verdicts.result import Result

RECORDINGS = Path(__file__).parent / "recordings"


def read_table() -> dict[str, list[str]]:
    """Return the other cells of each row, by the name of its recording."""
    lines = (RECORDINGS / "table.txt").read_text().splitlines()
    rows = [line.split() for line in lines if line and not line.startswith("#")]
    return {name: cells for name, *cells in rows}


def copy_recording(name: str, directory: Path) -> Run:
    """Copy a recording. Each node whose log it leaves out gets a harmless one."""
    run = Run(shutil.copytree(RECORDINGS / name, directory, dirs_exist_ok=True))
    (run.path / FORMAT_FILE).write_text(str(FORMAT))
    for node in run.plan().node_names():
        logs = run.path / "nodes" / node
        if not logs.exists():
            logs.mkdir(parents=True)
            (logs / "server.log").write_text("ready\n")
    return run


def analyze(run: Run) -> Result:
    """Analyze a copy as the end of a run does. `failure.json` says how the run itself failed."""
    stored = run.read_optional("failure.json")
    failure = Failure(**json.loads(stored)) if stored else None
    _, result = read_and_check(resolve_stored(run), run.path, failure=failure)
    return result


def format_findings(result: Result) -> list[str]:
    """Write the findings as the table does."""
    states = {each.kind.name: "unclear" if each.is_unclear else json.dumps(each.guaranteed) for each in result.findings}
    return sorted(f"{name}={state}" for name, state in states.items())
