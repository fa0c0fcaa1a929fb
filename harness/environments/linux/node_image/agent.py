"""Runs on a node: executes the harness's commands, so that a command needs no SSH session, shell or interpreter.

Requests arrive on stdin, and responses leave on stdout as their commands end. Each is one line of JSON:

    [7, ["cat"], "aGk="]      a number, the arguments, and the input in Base64
    [7, 0, "hi", ""]          the same number, the exit status, stdout and stderr

The programs in RESIDENT run in this process, and so do the requests to a tracer or a running packet queue.
The agent exits when its input and all its threads have ended.
"""

from __future__ import annotations

import base64
import contextlib
import importlib
import json
import subprocess
import sys
import threading
from pathlib import Path

DIRECTORY = Path(__file__).parent
RESIDENT = {f"{DIRECTORY}/{name}.py": name for name in ("connect", "faketime_clocks", "process_clocks")}
"""Modules by path. Each has a thread-safe `main`, which takes the program's arguments and returns its output."""
PYTHON = ["python3", "-I", "-S"]
WRITING = threading.Lock()


def execute(arguments: list[str], stdin: bytes) -> tuple[int, str, str]:
    """Run a command, and return its exit status as a shell would, its stdout and its stderr."""
    if arguments[: len(PYTHON)] == PYTHON:
        path, *rest = arguments[len(PYTHON) :]
        if path in RESIDENT:
            return 0, sys.modules[RESIDENT[path]].main(*rest), ""
        if path == f"{DIRECTORY}/file_calls.py" and rest[0] != "attach":
            return 0, importlib.import_module("file_calls").handle_request(*rest, stdin), ""
        if path == f"{DIRECTORY}/link_queue.py":
            with contextlib.suppress(OSError):  # the program has to start the queue
                return 0, importlib.import_module("link_queue").send_request(rest[-1], stdin).decode(), ""
    try:
        ended = subprocess.run(arguments, input=stdin, capture_output=True, start_new_session=True, check=False)  # noqa: S603 - no shell
    except FileNotFoundError:
        return 127, "", f"{arguments[0]}: command not found"
    status = ended.returncode if ended.returncode >= 0 else 128 - ended.returncode
    return status, ended.stdout.decode(errors="replace"), ended.stderr.decode(errors="replace")


def respond(request: bytes, length_max: int) -> None:
    """Handle one request. Only the first `length_max` characters of each output are sent."""
    number, arguments, stdin = json.loads(request)
    try:
        status, output, errors = execute(arguments, base64.b64decode(stdin))
    except Exception as error:  # as if the program had crashed
        status, output, errors = 1, "", f"{type(error).__name__}: {error}"
    with WRITING:
        sys.stdout.write(json.dumps([number, status, output[:length_max], errors[:length_max]]) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    sys.path.append(str(DIRECTORY))
    for module in RESIDENT.values():
        importlib.import_module(module)
    for line in sys.stdin.buffer:
        threading.Thread(target=respond, args=(line, int(sys.argv[1]))).start()
