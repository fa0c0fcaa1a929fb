"""Loads plugins from the Python files that `--plugin` or the variable SPLITBRAIN_PLUGINS names.

A file has a dict for each group of the registry that it adds to, named as the group in capitals:

    FAULTS = {"bitrot": BITROT}
    MODELS = {"small-queue": SMALL_QUEUE}

Loading a file executes it. So only the user names such files, and a stored run never does.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import shlex
import sys
import traceback
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from splitbrain.base.errors import PlanError
from splitbrain.base.system_files import SiblingFinder, describe_error

VARIABLE: Final = "SPLITBRAIN_PLUGINS"
"""The files, separated as in PATH. Worker processes inherit it."""


@contextlib.contextmanager
def using(files: Sequence[str]) -> Iterator[None]:
    """Add these files to the variable for the duration of a block.

    Raises:
        PlanError: A path contains the character that separates the files.
    """
    before = os.environ.get(VARIABLE)
    paths = [str(file.absolute()) for file in [*list_files(), *map(Path, files)]]
    for path in paths:
        if os.pathsep in path:
            raise PlanError(f"The path of a plugin file cannot contain {os.pathsep!r}: {path}.")
    if paths:
        os.environ[VARIABLE] = os.pathsep.join(paths)
    try:
        yield
    finally:
        os.environ.pop(VARIABLE, None)
        if before is not None:
            os.environ[VARIABLE] = before


def list_files() -> list[Path]:
    """Return the files that the variable names, each once, as absolute paths."""
    names = os.environ.get(VARIABLE, "").split(os.pathsep)
    files = [Path(os.path.realpath(name)) for name in names if name]
    return list(dict.fromkeys(files))


def add_to_command(command: str) -> str:
    """Append `--plugin FILE` for each file in use, so that a printed command works when it is pasted."""
    if not command:
        return ""
    options = [f"--plugin {shlex.quote(str(file))}" for file in list_files()]
    return " ".join([command, *options])


def locate_error(error: BaseException) -> str:
    """Return the last line of a plugin file in an error's traceback, as in "mine.py, line 7"; "" if there is none."""
    files = list_files()
    place = ""
    for frame, line in traceback.walk_tb(error.__traceback__):
        file = Path(frame.f_code.co_filename)
        if file in files:
            place = f"{file.name}, line {line}"
    return place


def read_group(file: Path, group: str) -> dict[str, Any]:
    """Return what a file adds to a group such as "faults", by name. The file is executed only once.

    Raises:
        PlanError: The file cannot be read, raises an exception, or has something other than a dict for this group.
    """
    plugins = getattr(_load(file), group.upper(), {})
    if not isinstance(plugins, dict) or not all(isinstance(name, str) for name in plugins):
        raise PlanError(f'{file}: {group.upper()} must be a dict by name, as in {group.upper()} = {{"mine": MINE}}.')
    return plugins


def _load(file: Path) -> ModuleType:
    path_hash = hashlib.sha256(os.fsencode(file)).hexdigest()[:12]
    name = f"plugin_file_{path_hash}"
    if name in sys.modules:  # also while it is being executed, so that the file itself may use the registry
        return sys.modules[name]
    if not os.path.isfile(file):  # noqa: PTH113 - Path raises for a name that is too long
        raise PlanError(f"There is no plugin file {file}.")

    module = ModuleType(name)
    module.__file__ = str(file)
    sys.modules[name] = module
    sys.meta_path.append(SiblingFinder(file.parent, name))
    try:
        with contextlib.redirect_stdout(sys.stderr):  # standard output is for results
            code = compile(file.read_bytes(), file, "exec", dont_inherit=True)
            exec(code, vars(module))  # noqa: S102 - the user asked for it
    except (Exception, SystemExit) as error:
        del sys.modules[name]
        raise PlanError(describe_error(file, error)) from error
    return module
