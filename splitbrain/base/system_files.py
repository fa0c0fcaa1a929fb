"""Loads a system from a Python file, for `splitbrain run ./my_store.py`.

The plan of such a run has the file's absolute path as its `system`. A run directory may come from someone else, and
loading a file executes it. So a file is loaded only after the user has explicitly run it, by a command or in a Python
test, which `allow` records:

- in the variable SPLITBRAIN_SYSTEM_FILES, for this process and its workers;
- in `$XDG_STATE_HOME/splitbrain/system-files`, for later commands such as `replay`, once the file has loaded.
"""

from __future__ import annotations

import contextlib
import hashlib
import inspect
import os
import shlex
import stat
import sys
import traceback
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from splitbrain.base.errors import PlanError
from splitbrain.base.output import escape_line

VARIABLE: Final = "SPLITBRAIN_SYSTEM_FILES"
"""The allowed files, one absolute path on each line."""
PROGRAMMING_ERRORS: Final = (NameError, AttributeError, TypeError, ImportError, SystemExit)
"""Exception types that indicate a bug, not a cluster fault."""

_loaded: dict[str, Any] = {}
_newly_allowed: set[str] = set()
"""The files that this process has allowed, and that have not loaded yet."""


def is_file(system: str) -> bool:
    """Whether a plan's `system` is a file, and not a registered name."""
    return system.endswith(".py")


def short_name(system: str) -> str:
    """Return a plan's `system` as it appears in titles and in the names of directories.

    >>> short_name("/project/my_store.py"), short_name("etcd@3.5")
    ('my_store', 'etcd@3.5')
    >>> short_name("etcd@/src/patched")
    'etcd@patched'
    """
    if is_file(system):
        return Path(system).stem
    product, at, version = system.partition("@")
    return product + at + Path(version).name


def allow(file: Path) -> str:
    """Record that the user asked to run this file. Returns the `system` of its plans."""
    path = _absolute_name(file)
    if len(path.splitlines()) != 1:
        raise PlanError(f"The name of a system file cannot contain a line break: {path!r}.")
    if path not in _allowed_for_process():
        os.environ[VARIABLE] = "\n".join([*_allowed_for_process(), path])
    _newly_allowed.add(path)
    return path


def _remember(path: str) -> None:
    """Allow a file for later commands."""
    if path not in _allowed_for_user():
        with contextlib.suppress(OSError):  # the run works without the list; later commands explain what to do
            _list_path().parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with _list_path().open("ab") as list_file:
                list_file.write(os.fsencode(path) + b"\n")


def _absolute_name(file: Path) -> str:
    """Make a path absolute. Follow links, unless the target lacks the suffix by which `is_file` recognizes it."""
    target = Path(os.path.realpath(file))  # `resolve` raises for a loop of links
    return str(target if target.suffix == ".py" else file.absolute())


def find_rejection(system: str) -> str:
    """Explain why a plan's `system` must not be loaded; "" if it may be."""
    if not is_file(system) or system in _allowed_for_process() or system in _allowed_for_user():
        return ""
    return (
        f"The plan's system is the file {system}, which is not loaded because you have never run it here."
        f" If you trust it, `splitbrain run {shlex.quote(system)} --dry-run` allows it."
    )


def load(system: str) -> Any:
    """Execute a file once, and return the system that it defines.

    Raises:
        PlanError: The file is not allowed, cannot be read, raises an exception, or does not define one system.
    """
    if not Path(system).is_absolute():
        system = _absolute_name(Path(system))
    rejection = find_rejection(system)
    if rejection:
        raise PlanError(rejection)
    if system not in _loaded:
        _loaded[system] = _load_file(Path(system))
    if system in _newly_allowed:
        _newly_allowed.remove(system)
        _remember(system)
    return _loaded[system]


def _load_file(file: Path) -> Any:
    try:
        if not stat.S_ISREG(file.stat().st_mode):  # reading a pipe would block
            raise PlanError(f"{file}: the system's file cannot be read: it is not a regular file.")
        source = file.read_bytes()
    except OSError as error:
        raise PlanError(f"{file}: the system's file cannot be read: {error.strerror}.") from error
    try:
        with contextlib.redirect_stdout(sys.stderr):  # standard output is for results
            module = _execute(file, source)
            return _find_system(file, module)
    except (PlanError, KeyboardInterrupt):
        raise
    except BaseException as error:
        raise PlanError(describe_error(file, error)) from error


def warn_unless_loaded(system: str) -> None:
    """If the system of a stored run is a file that cannot be loaded, tell the user what is ignored, and why."""
    try:
        if is_file(system):
            load(system)
    except PlanError as error:
        sys.stderr.write(escape_line(f"note: The system's guarantees and log patterns are ignored. {error}") + "\n")


def describe_failure(error: BaseException) -> str:
    """If a loaded system file is in the error's traceback, describe the error with its line; else return ""."""
    files = {frame.f_code.co_filename for frame, _line in traceback.walk_tb(error.__traceback__)}
    for system in _loaded:
        if system in files:
            return describe_error(Path(system), error)
    return ""


def report_bug_in_file(error: BaseException) -> None:
    """Log an error that the run survives, if it looks like a bug in a loaded file and not like a fault."""
    if not isinstance(error, PROGRAMMING_ERRORS):
        return
    sentence = describe_failure(error)
    if sentence:
        import logging

        logging.getLogger("system file").error("%s", sentence)


class SiblingFinder:
    """Finds the modules beside a user's file, but only when that file or one of them imports them.

    With the directory in `sys.path`, a library's optional import, such as `msvcrt`, would execute an untrusted file in
    it.
    """

    def __init__(self, directory: Path, package: str) -> None:
        self._directory = directory
        self._own_modules = {package}

    def find_spec(self, name: str, path: Sequence[str] | None, _target: ModuleType | None = None) -> ModuleSpec | None:
        if path is not None or _find_importer() not in self._own_modules:
            return None
        spec = PathFinder.find_spec(name, [str(self._directory)])
        if spec is not None:
            self._own_modules.add(name)
        return spec


def _find_importer() -> str:
    """Return the top-level name of the module whose `import` statement is being executed."""
    for frame, _line in traceback.walk_stack(inspect.currentframe()):
        module = str(frame.f_globals.get("__name__"))
        package = module.partition(".")[0]
        if module != __name__ and package not in ("importlib", "_frozen_importlib"):
            return package
    return ""


def _execute(file: Path, source: bytes) -> ModuleType:
    """Run the file in its own package, so that both `import client` and `from . import client` work."""
    path_hash = hashlib.sha256(os.fsencode(file)).hexdigest()[:12]
    package = ModuleType(f"system_file_{path_hash}")
    package.__path__ = [str(file.parent)]
    module = ModuleType(f"{package.__name__}.{file.stem}")
    module.__file__ = str(file)
    module.__package__ = package.__name__
    sys.modules[package.__name__] = package
    sys.modules[module.__name__] = module
    # This finder comes last, so that a file named redis.py still imports the library of that name.
    sys.meta_path.append(SiblingFinder(file.parent, package.__name__))
    exec(compile(source, file, "exec", dont_inherit=True), vars(module))  # noqa: S102 - the user asked for it
    return module


def _find_system(file: Path, module: ModuleType) -> Any:
    """Return the module's `SYSTEM`, or else an instance of the only system class that it defines."""
    system = getattr(module, "SYSTEM", None)
    if system is None:
        system = _find_only_system_class(file, module)
    if not _is_system(system):
        raise PlanError(f"{file}: SYSTEM must be an instance of a subclass of System, not {type(system).__name__}.")
    if isinstance(system, type):
        system = system()
    if not getattr(system, "name", ""):
        system.name = file.stem
    return system


def _find_only_system_class(file: Path, module: ModuleType) -> type:
    classes = []
    for value in vars(module).values():
        if isinstance(value, type) and value.__module__ == module.__name__ and _is_system(value):
            classes.append(value)
    if not classes:
        raise PlanError(f"{file} defines no system. `splitbrain init NAME` writes a file that does.")
    if len(classes) > 1:
        names = ", ".join(system_class.__name__ for system_class in classes)
        example = f"SYSTEM = {classes[-1].__name__}()"
        raise PlanError(f"{file} defines several systems ({names}). Choose one with a line such as `{example}`.")
    return classes[0]


def _is_system(value: object) -> bool:
    """`splitbrain/base` may not import the class `System`, so this tests for attributes that every system has."""
    return hasattr(value, "operations") and hasattr(value, "wait_ready")


def describe_error(file: Path, error: BaseException) -> str:
    """Describe an error with the last line of the user's own code: in the file, or in a module in its directory."""
    place = str(file)
    for frame, line in traceback.walk_tb(error.__traceback__):
        if Path(frame.f_code.co_filename).parent == file.parent:
            place = f"{frame.f_code.co_filename}, line {line}"
    message = str(error)
    if isinstance(error, SyntaxError) and error.filename:
        place = f"{error.filename}, line {error.lineno}"
        message = error.msg
    return f"{place}: {type(error).__name__}: {message}".rstrip(" :.") + "."


def _allowed_for_process() -> list[str]:
    return os.environ.get(VARIABLE, "").splitlines()


def _allowed_for_user() -> list[str]:
    try:
        return os.fsdecode(_list_path().read_bytes()).splitlines()
    except OSError:
        return []


def _list_path() -> Path:
    return find_state_directory() / "splitbrain" / "system-files"


def find_state_directory() -> Path:
    """Return the user's $XDG_STATE_HOME. It is never a relative path, as the current directory may be someone else's.

    Raises:
        FileNotFoundError: The user has no home directory.
    """
    state = Path(os.environ.get("XDG_STATE_HOME", ""))
    if not state.is_absolute():
        state = Path(os.path.expanduser("~/.local/state"))  # noqa: PTH111 - Path raises for a user without a home
    if not state.is_absolute():
        raise FileNotFoundError("the user has no home directory")
    return state
