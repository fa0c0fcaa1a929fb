"""Runs on a node: makes fsync and fdatasync of the server fail, or do nothing, by tracing its processes.

    python3 sync_faults.py error 14 15 27      from now on these processes and their children get EIO
    python3 sync_faults.py lying 14            success, without anything being written
    python3 sync_faults.py count               prints how many calls were changed so far
    python3 sync_faults.py off                 the kernel answers again; prints the same

The first two return when a call of the server was changed, which is the best evidence, or after WAIT_S without one.
strace changes the system calls themselves, so it works for every program and every user.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time  # noqa: TID251 - runs on a node, where there is no harness
from collections.abc import Sequence
from pathlib import Path

TRACE = Path("/run/splitbrain/sync.trace")
PID_FILE = Path("/run/splitbrain/sync.pid")
INJECTIONS = {"error": "error=EIO", "lying": "retval=0"}
CALLS = "fsync,fdatasync"
UNFINISHED = " <unfinished ...>"
ATTACH_S = 4.0
WAIT_S = 1.0
END_S = 4.0
PAUSE_S = 0.02


def start_tracing(kind: str, processes: Sequence[str]) -> str:
    """Trace the processes; returns the first call that was changed, or how many processes are traced.

    Args:
        kind: A key of INJECTIONS.
        processes: The pids. Their future children are traced, too.
    """
    TRACE.write_bytes(b"")
    command = ["strace", "-f"]
    for pid in processes:
        command += ["-p", pid]
    command += ["-e", f"trace={CALLS}", "-e", f"inject={CALLS}:{INJECTIONS[kind]}"]
    with TRACE.with_suffix(".errors").open("wb") as errors:
        tracer = subprocess.Popen(  # noqa: S603 - fixed arguments and pids
            [*command, "-o", str(TRACE)], stdin=subprocess.DEVNULL, stdout=errors, stderr=errors, start_new_session=True
        )
    PID_FILE.write_text(str(tracer.pid))

    # Wait until strace has attached, and then for the first call that it changes.
    for _ in range(int(ATTACH_S / PAUSE_S)):
        if count_attached() or tracer.poll() is not None:
            break
        time.sleep(PAUSE_S)
    else:
        sys.exit(f"strace attached to no process in {ATTACH_S:g} s")
    for _ in range(int(WAIT_S / PAUSE_S)):
        time.sleep(PAUSE_S)
        if changed := list_changed_calls():
            return changed[0]
        if tracer.poll() is not None:
            last_errors = TRACE.with_suffix(".errors").read_text()[-300:].strip()
            sys.exit(f"strace ended: {last_errors}")
    return f"{count_attached()} processes are traced; none has synced anything yet"


def count_attached() -> int:
    """The number of processes that strace has reported as traced."""
    return TRACE.with_suffix(".errors").read_text().count(" attached")


def stop_tracing() -> int:
    """Stop tracing; returns how many calls were changed."""
    if PID_FILE.exists():
        pid = int(PID_FILE.read_text())
        for _ in range(int(END_S / PAUSE_S)):
            try:
                os.kill(pid, signal.SIGTERM)
            except ProcessLookupError:
                break
            time.sleep(PAUSE_S)
        PID_FILE.unlink()
    return len(list_changed_calls())


def list_changed_calls() -> list[str]:
    """The intercepted calls from strace's output, without their pids."""
    lines = TRACE.read_text(errors="replace").splitlines() if TRACE.exists() else []
    calls = []
    unfinished: dict[str, str] = {}
    # Where two threads call at once, strace splits a call over two lines:
    #     14 fsync(3 <unfinished ...>
    #     14 <... fsync resumed>) = 0 (INJECTED)
    for line in lines:
        pid, _, text = " ".join(line.split()).partition(" ")
        if text.endswith(UNFINISHED):
            unfinished[pid] = text.removesuffix(UNFINISHED)
        elif text.endswith("(INJECTED)"):
            _, resumed, result = text.partition(" resumed>")
            if resumed and pid in unfinished:
                calls.append(unfinished.pop(pid) + result)
            else:
                calls.append(text)
    return calls


def main(verb: str, *pids: str) -> str:
    """Run one of the commands in the module docstring, and return what to print."""
    if verb == "count":
        return str(len(list_changed_calls()))
    if verb == "off":
        return str(stop_tracing())
    return start_tracing(verb, pids)


if __name__ == "__main__":
    sys.stdout.write(main(*sys.argv[1:]) + "\n")
