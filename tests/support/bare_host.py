"""Makes every machine look the same to the fast tests, by replacing what the standard library reports about it.

Only the project, Python and the temporary directory exist. So there is no program, no /proc or /sys, no Docker socket
and no ../shared. The user is `nobody`, with an empty home directory, on two x86-64 cores.

Limitations: `sys.platform` stays real, because the standard library depends on it. The kernel still lets root ignore
file permissions. C extensions, and code that runs while tests are collected, see the real machine.
"""

from __future__ import annotations

import errno
import os
import pwd
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support import ROOT

REAL_UID = os.geteuid()
NOBODY_UID = pwd.getpwnam("nobody").pw_uid
DEVICES = ("/dev/null", "/dev/stdin", "/dev/fd")
KEPT_VARIABLES = ("PYTHON", "PYTEST_", "SPLITBRAIN_TORTURE", "SPLITBRAIN_HISTORIES", "TORTURE_S")
"""Prefixes of the environment variables that configure the test session."""
HOST_EVENTS = {"open": 0, "os.listdir": 0, "os.scandir": 0, "os.mkdir": 0, "socket.connect": 1}
"""Python's audit events that name a path, and the index of that argument."""


class BareHost:
    """Hides the machine inside `activate`. To block `open` too, an audit hook passes HOST_EVENTS to `audit`."""

    def __init__(self) -> None:
        self.is_active = False
        self._visible: tuple[str, ...] = ()

    @contextmanager
    def activate(self, home: Path) -> Iterator[None]:
        """Hide the machine. `home` is an empty directory directly below pytest's base temporary directory."""
        paths = [ROOT, home.parent, tempfile.gettempdir(), sys.executable, *sys.path]
        paths += [Path(path).resolve() for path in paths]
        self._visible = tuple({f"{path}/" for path in [*paths, *DEVICES] if path})
        with pytest.MonkeyPatch.context() as patch:
            for name in list(os.environ):
                if not name.startswith(KEPT_VARIABLES):
                    patch.delenv(name)
            patch.setenv("PATH", os.defpath)
            patch.setenv("HOME", str(home))
            patch.setenv("XDG_STATE_HOME", str(home / "state"))
            patch.setattr("os.getuid", lambda: NOBODY_UID)
            patch.setattr("os.geteuid", lambda: NOBODY_UID)
            patch.setattr("platform.machine", lambda: "x86_64")
            patch.setattr("os.cpu_count", lambda: 2)
            patch.setattr("os.sched_getaffinity", lambda _pid: {0, 1}, raising=False)
            # These raise no audit event.
            patch.setattr("os.stat", partial(self._stat, os.stat))
            patch.setattr("os.lstat", partial(self._stat, os.lstat))
            patch.setattr("os.readlink", partial(self._readlink, os.readlink))
            patch.setattr("os.access", partial(self._access, os.access))
            patch.setattr("os.supports_follow_symlinks", {*os.supports_follow_symlinks, os.stat})  # shutil reads it
            patch.setattr("splitbrain.harness.environments.docker.engine._MACHINES", {})
            _clear_host_caches()
            self.is_active = True
            try:
                yield
            finally:
                self.is_active = False
                _clear_host_caches()

    def audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        self._require_visible(arguments[HOST_EVENTS[event]])

    def _is_visible(self, path: Any) -> bool:
        if not self.is_active or not isinstance(path, str | bytes | os.PathLike):  # a descriptor, or an IP address
            return True
        name = os.path.normpath(os.fsdecode(path))
        if name.startswith(".."):
            name = os.path.normpath(Path.cwd() / name)
        prefix = name.rstrip("/") + "/"
        if not name.startswith("/") or prefix.startswith(self._visible):
            return True
        return any(visible.startswith(prefix) for visible in self._visible)  # their parents exist too

    def _require_visible(self, path: Any) -> None:
        if not self._is_visible(path):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), os.fspath(path))

    def _access(self, real_access: Callable[..., bool], path: Any, mode: int, **options: Any) -> bool:
        return self._is_visible(path) and real_access(path, mode, **options)

    def _readlink(self, real_readlink: Callable[..., str], path: Any, **options: Any) -> str:
        self._require_visible(path)
        return real_readlink(path, **options)

    def _stat(self, real_stat: Callable[..., os.stat_result], path: Any, **options: Any) -> os.stat_result:
        """The real user's files belong to `nobody`."""
        self._require_visible(path)
        status = real_stat(path, **options)
        if not self.is_active or status.st_uid != REAL_UID:
            return status
        _, (fields, named_fields) = status.__reduce__()
        mode, inode, device, links, _uid, *rest = fields
        return os.stat_result((mode, inode, device, links, NOBODY_UID, *rest), named_fields)


HOST = BareHost()


def _clear_host_caches() -> None:
    """Environments cache what they learn about the machine, and one session may run tests of several tiers."""
    for name, module in list(sys.modules.items()):
        if name.startswith("splitbrain.harness.environments."):
            for value in vars(module).values():
                if hasattr(value, "cache_clear"):
                    value.cache_clear()
