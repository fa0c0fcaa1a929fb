"""Kill a hunt on `local` with SIGKILL at ten points in time, and list what is left of it after `splitbrain cleanup`.

    sudo python benchmarks/runs/killed_hunt.py                    as root, with a separate disk for each node
    sudo python benchmarks/runs/killed_hunt.py --user nobody      that user must be able to run this Python

Each hunt has its own directories for undo logs, temporary files and disks. So its `cleanup` touches no other run, and
this program looks only for that hunt's resources. It exits with 1 if anything is left.
"""

import argparse
import hashlib
import os
import pwd
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from splitbrain.base import commands
from splitbrain.base.host_resources import list_mounts_below

EXAMPLES = Path(__file__).resolve().parents[2] / "examples" / "any-language"
SPLITBRAIN = [sys.executable, "-m", "splitbrain"]
# Besides the store, each node has a daemon that ignores signals and holds no file of the run.
DAEMON = "setsid sh -c 'trap \"\" TERM HUP; exec sleep 600' </dev/null >/dev/null 2>&1"
SERVER = f"{DAEMON} & FIXED=1 exec {sys.executable} {EXAMPLES}/store.py {{node}} {{port}} {{peers}} {{data}}"
HUNT = ["hunt", "--server", SERVER, "--client", f"{sys.executable} {EXAMPLES}/client.py", "--nodes", "3", "-c", "2"]
HUNT += ["--rate", "20", "--run-time", "4", "--interval", "0.5", "--fault-duration", "1", "--keep-going", "--jobs", "1"]
MOMENTS = (
    ("the undo log", "state/splitbrain/*.jsonl", 0.0),
    ("the run's directory", "tmp/splitbrain-2*", 0.0),
    ("the run's directory", "tmp/splitbrain-2*", 0.1),
    ("the network", "tmp/splitbrain-2*/n3/probes", 0.0),
    ("the first log", "tmp/splitbrain-2*/n1/server.log", 0.05),
    ("the network", "tmp/splitbrain-2*/n3/probes", 0.1),
    ("the history", "tmp/splitbrain-work-*/*/2*/history*", 0.7),
    ("the history", "tmp/splitbrain-work-*/*/2*/history*", 1.6),
    ("the history", "tmp/splitbrain-work-*/*/2*/history*", 3.0),
    ("the logs' copy", "tmp/splitbrain-work-*/*/2*/nodes/n3", 0.0),
)
"""What must appear, its files below the hunt's directory, and the seconds from then until the kill."""
WAIT_S = 120.0
DYING_S = 5.0
"""How long a process that was killed may take to disappear."""


def list_leftovers(directory, run_ids):
    """List what exists of the hunt in `directory`, by kind. It queries the kernel, and not the hunt's undo logs."""
    link_names = [f"sb{hashlib.sha256(run_id.encode()).hexdigest()[:6]}" for run_id in run_ids]
    # The store stays on purpose, and so does the note of which Python files the user has run.
    files = [*(directory / "tmp").iterdir(), *(directory / "state").glob("splitbrain/*")]
    return {
        "process": list_processes(directory),
        "mount": list_mounts_below(str(directory)),
        "loop device": find_lines(["losetup", "--list"], [str(directory)]),
        "namespace": find_lines(["ip", "netns"], run_ids),
        "link": find_lines(["ip", "-oneline", "link"], link_names),
        "route": find_lines(["ip", "route", "show", "table", "all"], link_names),
        "file": list(map(str, files)),
    }


def list_processes(directory):
    """The processes that have inherited the hunt's TMPDIR."""
    processes = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if f"TMPDIR={directory}/".encode() in (process / "environ").read_bytes():
                processes.append(f"{process.name} {(process / 'comm').read_text().strip()}")
    return processes


def find_lines(command, words):
    """The lines of a command's output that have one of the words."""
    return [line for line in commands.check(command).splitlines() if any(word in line for word in words)]


def wait_until(condition, limit_s):
    """Return whether the condition became true in time."""
    deadline_s = time.monotonic() + limit_s
    while not condition():
        if time.monotonic() > deadline_s:
            return False
        time.sleep(0.005)
    return True


def kill_hunt(directory, account, seed, pattern, delay_s):
    """Start a hunt, kill it, and clean up. Returns what existed just after the kill, and what is left in the end."""
    for path in (directory, directory / "tmp", directory / "state"):
        path.mkdir(exist_ok=True)
        path.chmod(0o755)
        os.chown(path, account.pw_uid, account.pw_gid)
    temporary = str(directory / "tmp")
    directories = {"TMPDIR": temporary, "SPLITBRAIN_VOLUMES": temporary, "XDG_STATE_HOME": str(directory / "state")}
    settings = {"cwd": directory, "env": os.environ | directories, "stdout": subprocess.DEVNULL}
    settings |= {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []}
    # A first run tries only some of the fault types, so each hunt gets one. Only root can inject a power loss.
    kinds = ("power", "power", "pause") if account.pw_uid == 0 else ("kill", "partition", "pause")
    fault = kinds[seed % len(kinds)]
    words = [*SPLITBRAIN, *HUNT, "--nemesis", fault, "--seed", str(seed), "--store", "store"]

    with subprocess.Popen(words, stderr=subprocess.PIPE, text=True, **settings) as hunt:
        has_appeared = wait_until(lambda: any(directory.glob(pattern)) or hunt.poll() is not None, WAIT_S)
        time.sleep(delay_s)
        was_running = hunt.poll() is None
        hunt.kill()
        errors = hunt.stderr.read()
    # The directory of a run is splitbrain-<run>-<token>.
    run_ids = {path.name.partition("-")[2].rpartition("-")[0] for path in directory.glob("tmp/splitbrain-2*")}
    before = list_leftovers(directory, run_ids)
    subprocess.run([*SPLITBRAIN, "cleanup", "--on", "local"], check=True, **settings)
    if not (has_appeared and was_running):
        sys.exit(f"The hunt did not get as far as {pattern}: {errors}")
    wait_until(lambda: not list_processes(directory), DYING_S)
    return before, list_leftovers(directory, run_ids)


def main():
    """Print a line for each kill time, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--user", default="root", help="who hunts and cleans up")
    account = pwd.getpwnam(parser.parse_args().user)
    is_clean = True
    for seed, (name, pattern, delay_s) in enumerate(MOMENTS, 1):
        with tempfile.TemporaryDirectory(prefix="killed-hunt-") as directory:
            before, after = kill_hunt(Path(directory).resolve(), account, seed, pattern, delay_s)
        counts = ", ".join(f"{kind} {len(things)}" for kind, things in before.items() if things)
        left = [f"{kind} {thing}" for kind, things in after.items() for thing in things]
        print(f"{delay_s:4.2f} s after {name}: {counts}; left: {'; '.join(left) or 'nothing'}", flush=True)
        is_clean = is_clean and not left
    return 0 if is_clean else 1


if __name__ == "__main__":
    sys.exit(main())
